//! Gives freed memory back to the operating system.

use std::time::Duration;

use plimsoll_host::{Host, Task};

const INTERVAL: Duration = Duration::from_secs(30);

/// Each snapshot of a controller takes several times the size of the metadata for a moment. The allocator of glibc would keep
/// those pages, and take further ones when its free blocks lie badly.
pub(super) fn keep_trimming(host: &Host) -> Task {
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
