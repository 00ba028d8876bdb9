//! Gives freed memory back to the operating system.

use std::time::Duration;

use plimsoll_host::{Host, Task};

const INTERVAL: Duration = Duration::from_secs(30);
/// The value with which glibc begins.
#[cfg(target_env = "gnu")]
const LARGE_BLOCK_BYTES: libc::c_int = 128 << 10;

/// Each snapshot of a controller takes several times the size of the metadata for a moment. The allocator of glibc would keep
/// those pages, and take further ones when its free blocks lie badly.
///
/// Not for a process with a storage node, which would pay for fresh pages with each large batch.
pub(super) fn keep_trimming(host: &Host) -> Task {
    // Unless it is set, this limit follows the largest block. So does the free end of a thread's heap, which no trim releases.
    #[cfg(target_env = "gnu")]
    // SAFETY: the call takes the allocator's lock, and changes only where later blocks come from.
    let _is_set = unsafe { libc::mallopt(libc::M_MMAP_THRESHOLD, LARGE_BLOCK_BYTES) };
    let clock = host.clock.clone();
    host.tasks.spawn("heap", async move {
        loop {
            clock.sleep(INTERVAL).await;
            #[cfg(target_env = "gnu")]
            // SAFETY: the call takes the allocator's locks, and touches only free blocks.
            let _has_released = unsafe { libc::malloc_trim(0) };
        }
    })
}
