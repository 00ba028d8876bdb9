//! Advice to the page cache of the kernel about one file.

use std::num::NonZeroU64;
use std::os::fd::{AsRawFd as _, OwnedFd};

use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, IoSliceMut, ReadWriteFlags, preadv2};

/// Starts to write the dirty pages of a range to the device.
///
/// Only `SYNC_FILE_RANGE_WRITE` is safe here. The two flags that wait also take note of a write error for this
/// file handle, and a later fsync would then not return that error (sync_file_range(2), errseq in the kernel).
pub(super) fn start_write(file: &OwnedFd, offset: u64, len: u64) {
    let (Ok(offset), Ok(len)) = (i64::try_from(offset), i64::try_from(len)) else { return };
    if len == 0 {
        // The kernel would take 0 as "to the end of the file".
        return;
    }
    // SAFETY: the call takes only numbers, and the descriptor stays open during the call.
    let _ = unsafe { libc::sync_file_range(file.as_raw_fd(), offset, len, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Drops the clean pages of a range.
pub(super) fn forget(file: &OwnedFd, offset: u64, len: u64) {
    if let Some(len) = NonZeroU64::new(len) {
        // Only advice: a filesystem may not support it.
        let _ = fadvise(file, offset, Some(len), Advice::DontNeed);
    }
}

/// False if a read of this byte would wait for the device.
pub(super) fn is_cached(file: &OwnedFd, offset: u64) -> bool {
    preadv2(file, &mut [IoSliceMut::new(&mut [0])], offset, ReadWriteFlags::NOWAIT) != Err(Errno::AGAIN)
}
