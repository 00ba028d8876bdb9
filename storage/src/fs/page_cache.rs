//! Advice to the page cache of the kernel about one file.

use std::num::NonZeroU64;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::time::Duration;

use rustix::fs::{Advice, fadvise};
use rustix::io::{Errno, IoSliceMut, ReadWriteFlags, preadv2};

/// Number of cachestat(2) on all architectures but Alpha and MIPS. Linux has it since 6.5.
const SYS_CACHESTAT: libc::c_long = 451;
const LOOK_EVERY: Duration = Duration::from_micros(500);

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

/// Waits until the device has finished the writes of a range that have begun. Returns at once if the kernel does not
/// tell. It only looks at counters, so it takes note of no error.
#[expect(
    clippy::disallowed_methods,
    reason = "every call that waits for writes also takes note of their errors"
)]
pub(super) fn wait_for_write(file: &OwnedFd, offset: u64, len: u64) {
    while pages_being_written(file, offset, len).is_some_and(|pages| pages > 0) {
        std::thread::sleep(LOOK_EVERY);
    }
}

fn pages_being_written(file: &OwnedFd, offset: u64, len: u64) -> Option<u64> {
    let (range, mut counts) = ([offset, NonZeroU64::new(len)?.get()], [0u64; 5]);
    // SAFETY: the kernel reads two and writes five numbers of 64 bits. Both arrays and the descriptor outlive the call.
    let result =
        unsafe { libc::syscall(SYS_CACHESTAT, file.as_raw_fd(), range.as_ptr(), counts.as_mut_ptr(), 0u32) };
    let [_cached, _dirty, being_written, ..] = counts;
    (result == 0).then_some(being_written)
}

/// Drops the clean pages of a range.
pub(super) fn forget(file: &OwnedFd, offset: u64, len: u64) {
    if let Some(len) = NonZeroU64::new(len) {
        // Only advice: a filesystem may not support it.
        let _ = fadvise(file, offset, Some(len), Advice::DontNeed);
    }
}

/// Reads only what the page cache has. `EAGAIN` if that is nothing, and `EOPNOTSUPP` if the filesystem can't tell.
pub(super) fn read(file: &OwnedFd, buf: &mut [u8], offset: u64) -> Result<usize, Errno> {
    preadv2(file, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT)
}

#[cfg(test)]
mod tests {
    use rustix::fs::{Mode, OFlags};

    use super::*;

    #[test]
    fn after_the_wait_the_device_has_no_write_left() {
        const BYTES: u64 = 32 << 20;
        let flags = OFlags::TMPFILE | OFlags::RDWR;
        let Ok(file) = rustix::fs::open(std::env::temp_dir(), flags, Mode::RUSR | Mode::WUSR) else {
            return println!("SKIPPED wait-for-write: the filesystem has no unnamed files");
        };
        rustix::io::write(&file, &vec![b'v'; usize::try_from(BYTES).unwrap()]).unwrap();
        start_write(&file, 0, BYTES);
        wait_for_write(&file, 0, BYTES);
        match pages_being_written(&file, 0, BYTES) {
            Some(pages) => assert_eq!(pages, 0),
            None => println!("SKIPPED wait-for-write: the kernel does not tell"),
        }
    }
}
