//! Keeps the code that a server needs in memory, and releases the libraries that it never calls.
//!
//! The kernel may drop pages of a program that are seldom used. A thread that needs one again waits for the disk, behind
//! all writes of records.

use std::ops::Range;

use plimsoll_host::{Host, Task};
use plimsoll_spu::runtime::NodeHandle;
use rustix::mm::{Advice, MlockFlags, madvise, mlock_with};

/// The smallest page of any machine.
const PAGE_BYTES: usize = 4096;
/// Beginnings of permissions in `/proc/PID/maps`.
const CODE: &str = "r-x";
const CODE_AND_CONSTANTS: &str = "r-";
/// Beginnings of the names of libraries that only the child process of a controller calls.
const UNUSED_LIBRARIES: [&str; 2] = ["librocksdb.so", "libstdc++.so"];

/// Releases the pages that the start of the process has read to link and prepare [`UNUSED_LIBRARIES`], about 6 MiB.
pub(super) fn release_unused_libraries() {
    let maps = maps();
    for range in UNUSED_LIBRARIES.iter().flat_map(|library| tables_and_code(&maps, library)) {
        let start = std::ptr::with_exposed_provenance_mut(range.start);
        // SAFETY: nothing has changed these pages, so a later use finds the same bytes in the file.
        let _refused = unsafe { madvise(start, range.len(), Advice::LinuxDontNeed) };
    }
}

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
        tasks.spawn_thread("code", || Box::pin(async { load() }));
    })
}

/// Uses each page of code once, so that [`lock`] holds it. Blocks for as long as the disk takes.
fn load() {
    for address in own_ranges(CODE).into_iter().flat_map(|range| range.step_by(PAGE_BYTES)) {
        // SAFETY: the range is readable as long as the process lives, and nothing writes to it.
        unsafe { std::ptr::with_exposed_provenance::<u8>(address).read_volatile() };
    }
}

/// The text is empty if the file can't be read.
fn maps() -> String {
    String::from_utf8_lossy(&std::fs::read("/proc/self/maps").unwrap_or_default()).into_owned()
}

fn own_ranges(permissions: &str) -> Vec<Range<usize>> {
    let Ok(program) = std::env::current_exe() else { return Vec::new() };
    ranges(&maps(), &program.to_string_lossy(), permissions)
}

/// Returns the addresses of the program and the C library.
fn ranges(maps: &str, program: &str, permissions: &str) -> Vec<Range<usize>> {
    let own = Mapping::all(maps).filter(|mapping| mapping.path == program || mapping.is_of("libc.so"));
    own.filter(|mapping| mapping.permissions.starts_with(permissions)).map(|mapping| mapping.range).collect()
}

/// Returns the addresses of a library up to the end of its code. The loader changes pages behind the code, and makes
/// some of them read-only afterwards.
fn tables_and_code(maps: &str, library: &str) -> Vec<Range<usize>> {
    let mut ranges = Vec::new();
    let mappings = Mapping::all(maps).filter(|mapping| mapping.is_of(library));
    for mapping in mappings.take_while(|mapping| mapping.permissions.starts_with(CODE_AND_CONSTANTS)) {
        ranges.push(mapping.range);
        if mapping.permissions.starts_with(CODE) {
            return ranges;
        }
    }
    Vec::new()
}

/// A part of a file in the memory of the process.
struct Mapping<'a> {
    range: Range<usize>,
    permissions: &'a str,
    path: &'a str,
}

impl<'a> Mapping<'a> {
    /// `maps` has the format of `/proc/PID/maps`.
    fn all(maps: &'a str) -> impl Iterator<Item = Self> {
        maps.lines().filter_map(|line| {
            let (addresses, rest) = line.split_once(' ')?;
            let (start, end) = addresses.split_once('-')?;
            let range = usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?;
            Some(Self { range, permissions: rest.split(' ').next()?, path: rest.get(rest.find('/')?..)? })
        })
    }

    fn is_of(&self, library: &str) -> bool {
        self.path.rsplit('/').next().is_some_and(|name| name.starts_with(library))
    }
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

    #[test]
    fn no_page_that_the_loader_may_have_changed_is_released() {
        let maps = "1000-2000 r--p 00000000 fe:00 8      /usr/lib/librocksdb.so.7.8.3
2000-3000 r-xp 00001000 fe:00 8      /usr/lib/librocksdb.so.7.8.3
3000-4000 r--p 00002000 fe:00 8      /usr/lib/librocksdb.so.7.8.3
4000-5000 rw-p 00003000 fe:00 8      /usr/lib/librocksdb.so.7.8.3
5000-6000 rw-p 00000000 fe:00 9      /usr/lib/libdata-first.so
6000-7000 r-xp 00001000 fe:00 9      /usr/lib/libdata-first.so
7000-8000 r--p 00000000 fe:00 5      /usr/lib/libno-code.so
";
        assert_eq!(tables_and_code(maps, "librocksdb.so"), [0x1000..0x2000, 0x2000..0x3000]);
        for library in ["libdata-first.so", "libno-code.so", "libabsent.so"] {
            assert!(tables_and_code(maps, library).is_empty(), "{library}");
        }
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
