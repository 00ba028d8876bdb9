//! Gives freed memory back to the operating system.

use std::time::Duration;

use plimsoll_host::{Host, Task};

const INTERVAL: Duration = Duration::from_secs(30);
/// Sizes from which a block may get pages of its own. glibc begins with the first one.
#[cfg(target_env = "gnu")]
const LARGE_BLOCK_BYTES: std::ops::RangeInclusive<u64> = 128 << 10..=8 << 20;

/// A snapshot of a controller or a burst of consumers takes much memory for a moment. The allocator of glibc would keep
/// those pages for each thread, and take further ones when its free blocks lie badly.
///
/// Fresh pages for each large batch cost time. So the threads of a storage node together keep free blocks of about a
/// sixty-fourth of `node_bytes`, its memory.
pub(super) fn keep_trimming(host: &Host, node_bytes: u64) -> Task {
    // Unless they are set, these limits follow the largest block. No trim releases the free end of a thread's heap.
    #[cfg(target_env = "gnu")]
    {
        let threads = tokio::runtime::Handle::current().metrics().num_workers() as u64;
        let block = (node_bytes / 128 / threads).clamp(*LARGE_BLOCK_BYTES.start(), *LARGE_BLOCK_BYTES.end());
        for (limit, bytes) in [(libc::M_MMAP_THRESHOLD, block), (libc::M_TRIM_THRESHOLD, 2 * block)] {
            // SAFETY: the call takes the allocator's lock, and changes only where later blocks come from.
            let _is_set = unsafe { libc::mallopt(limit, plimsoll_proto::numbers::saturate(bytes)) };
        }
    }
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
