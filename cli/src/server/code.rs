//! Keeps the code that a server has run in memory.
//!
//! The kernel may drop pages of a program that are seldom used. A thread that needs one again waits for the disk, behind
//! all writes of records.

use std::ops::Range;

use rustix::mm::{MlockFlags, mlock_with};

/// Locks each page of the program and the C library from its first use on. Reads no page. The server also works without
/// this, so it ignores a refusal.
pub(super) fn lock() {
    let (Ok(maps), Ok(program)) = (std::fs::read("/proc/self/maps"), std::env::current_exe()) else { return };
    for range in ranges(&String::from_utf8_lossy(&maps), &program.to_string_lossy()) {
        let start = std::ptr::with_exposed_provenance_mut(range.start);
        // SAFETY: the range is mapped as long as the process lives, and the call changes no byte of it.
        if let Err(error) = unsafe { mlock_with(start, range.len(), MlockFlags::ONFAULT) } {
            tracing::debug!(%error, "the process can't lock its code in memory; raise LimitMEMLOCK= or `ulimit -l`");
            return;
        }
    }
}

/// Returns the addresses of the code and the constants. `maps` has the format of `/proc/PID/maps`.
fn ranges(maps: &str, program: &str) -> Vec<Range<usize>> {
    let range = |line: &str| {
        let (addresses, rest) = line.split_once(' ')?;
        let path = rest.get(rest.find('/')?..)?;
        let is_wanted = path == program || path.rsplit('/').next()?.starts_with("libc.so");
        let (start, end) = addresses.split_once('-').filter(|_| is_wanted && rest.starts_with("r-"))?;
        Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
    };
    maps.lines().filter_map(range).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_and_constants_of_the_program_and_the_c_library_are_locked() {
        let maps = "1000-2000 r--p 00000000 fe:00 7      /opt/my logs/plimsoll
2000-a000 r-xp 00001000 fe:00 7      /opt/my logs/plimsoll
a000-b000 rw-p 00009000 fe:00 7      /opt/my logs/plimsoll
b000-c000 rw-p 00000000 00:00 0      [heap]
c000-d000 r-xp 00000000 fe:00 8      /usr/lib/librocksdb.so.7.8.3
d000-e000 r-xp 00000000 fe:00 9      /usr/lib/libc.so.6
e000-f000 ---p 00000000 fe:00 9      /usr/lib/libc.so.6
f000-ffff r-xp 00000000 00:00 0
";
        assert_eq!(ranges(maps, "/opt/my logs/plimsoll"), [0x1000..0x2000, 0x2000..0xa000, 0xd000..0xe000]);
    }
}
