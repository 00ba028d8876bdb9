//! Keeps the code of a server in memory.
//!
//! The kernel may drop pages of a program that are seldom used. A thread that needs one again waits for the disk, behind
//! all writes of records.

use std::ops::Range;

use plimsoll_host::{Host, Task};
use plimsoll_spu::runtime::NodeHandle;
use rustix::mm::{MlockFlags, mlock_with};

/// The smallest page of any machine.
const PAGE_BYTES: usize = 4096;
/// Beginnings of permissions in `/proc/PID/maps`.
const CODE: &str = "r-x";
const CODE_AND_CONSTANTS: &str = "r-";

/// Locks each page of the program and the C library from its first use on. Reads no page. The server also works without
/// this, so it ignores a refusal.
pub(super) fn lock() {
    for range in own_ranges(CODE_AND_CONSTANTS) {
        let start = std::ptr::with_exposed_provenance_mut(range.start);
        // SAFETY: the range is mapped as long as the process lives, and the call changes no byte of it.
        if let Err(error) = unsafe { mlock_with(start, range.len(), MlockFlags::ONFAULT) } {
            tracing::debug!(%error, "the process can't lock its code in memory; raise LimitMEMLOCK= or `ulimit -l`");
            return;
        }
    }
}

/// Loads the rest of the code when a disk of the node falls behind. Otherwise the first use of a page, for example by
/// the first deletion of a topic, would stop a volume for as long as the disk takes. A node without load saves the memory,
/// and so does a node that is short of it.
pub(super) fn load_after(host: &Host, node: &NodeHandle) -> Task {
    let (tasks, node) = (host.tasks.clone(), node.clone());
    host.tasks.spawn("code", async move {
        node.disk_behind().await;
        node.memory_ok().await;
        tasks.spawn_lane("code", || Box::pin(async { load() }));
    })
}

/// Uses each page of code once, so that [`lock`] holds it. Blocks for as long as the disk takes.
fn load() {
    for address in own_ranges(CODE).into_iter().flat_map(|range| range.step_by(PAGE_BYTES)) {
        // SAFETY: the range is readable as long as the process lives, and nothing writes to it.
        unsafe { std::ptr::with_exposed_provenance::<u8>(address).read_volatile() };
    }
}

fn own_ranges(permissions: &str) -> Vec<Range<usize>> {
    let (Ok(maps), Ok(program)) = (std::fs::read("/proc/self/maps"), std::env::current_exe()) else {
        return Vec::new();
    };
    ranges(&String::from_utf8_lossy(&maps), &program.to_string_lossy(), permissions)
}

/// Returns the addresses of the program and the C library. `maps` has the format of `/proc/PID/maps`.
fn ranges(maps: &str, program: &str, permissions: &str) -> Vec<Range<usize>> {
    let range = |line: &str| {
        let (addresses, rest) = line.split_once(' ')?;
        let path = rest.get(rest.find('/')?..)?;
        let is_wanted = path == program || path.rsplit('/').next()?.starts_with("libc.so");
        let (start, end) =
            addresses.split_once('-').filter(|_| is_wanted && rest.starts_with(permissions))?;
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
        let ranges = |permissions| ranges(maps, "/opt/my logs/plimsoll", permissions);
        assert_eq!(ranges(CODE_AND_CONSTANTS), [0x1000..0x2000, 0x2000..0xa000, 0xd000..0xe000]);
        assert_eq!(ranges(CODE), [0x2000..0xa000, 0xd000..0xe000]);
    }

    /// Size and resident part of the code of this program, in KiB.
    fn code_kib() -> [usize; 2] {
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let start = format!("{:08x}-", own_ranges(CODE)[0].start);
        ["Size:", "Rss:"].map(|field| {
            let mut lines = smaps.lines().skip_while(|line| !line.starts_with(&start));
            lines
                .find_map(|line| line.strip_prefix(field))
                .unwrap()
                .trim_end_matches("kB")
                .trim()
                .parse()
                .unwrap()
        })
    }

    #[test]
    fn all_code_is_resident_after_it_was_loaded() {
        lock();
        load();
        let [size, resident] = code_kib();
        // Without the right to lock them, pages may be dropped at any time.
        assert!(resident * 10 >= size * 9, "{resident} KiB of {size} KiB");
    }
}
