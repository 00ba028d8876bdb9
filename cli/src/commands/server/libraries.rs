//! Releases the pages of the libraries that a server never calls.

use std::ops::Range;

use rustix::mm::{Advice, madvise};

/// Beginnings of permissions in `/proc/PID/maps`.
const CODE: &str = "r-x";
const CODE_AND_CONSTANTS: &str = "r-";
/// Beginnings of the names of libraries that only the child process of a controller calls.
const UNUSED_LIBRARIES: [&str; 2] = ["librocksdb.so", "libstdc++.so"];

/// Releases the pages that the start of the process has read to link and prepare [`UNUSED_LIBRARIES`], about 6 MiB.
pub(super) fn release_unused() {
    let maps = std::fs::read("/proc/self/maps").unwrap_or_default();
    let maps = String::from_utf8_lossy(&maps);
    for range in UNUSED_LIBRARIES.iter().flat_map(|library| tables_and_code(&maps, library)) {
        let start = std::ptr::with_exposed_provenance_mut(range.start);
        // SAFETY: nothing has changed these pages, so a later use finds the same bytes in the file.
        let _refused = unsafe { madvise(start, range.len(), Advice::LinuxDontNeed) };
    }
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
}
