//! Reads limits, room and stalls out of the texts of the kernel's files.

use std::fmt;
use std::sync::Arc;

use crate::config::ByteSize;

/// Texts of all files that tell about memory. The text of a missing file is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Texts {
    /// `/proc/meminfo`.
    pub meminfo: String,
    /// `/proc/pressure/memory`.
    pub pressure: String,
    /// `/proc/spl/kstat/zfs/arcstats`, on a machine with ZFS.
    pub zfs_cache: String,
    /// The control groups of this process, from its own one up.
    pub groups: Vec<GroupTexts>,
}

/// Files of one control group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupTexts {
    /// Path of the group.
    pub name: String,
    /// `memory.max`, or `memory.limit_in_bytes` in version 1.
    pub limit: String,
    /// `memory.high`, from which on the kernel slows the group down. Only in version 2.
    pub high: String,
    /// `memory.current`, or `memory.usage_in_bytes` in version 1.
    pub usage: String,
    /// `memory.stat`.
    pub stat: String,
    /// `memory.pressure`. Only in version 2.
    pub pressure: String,
}

/// Owner of a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LimitOf {
    /// The machine, with all of its memory.
    Machine,
    /// The control group with this path.
    Group(Arc<str>),
}

impl LimitOf {
    /// Short name, for metrics: `machine`, or the path of the group.
    pub fn name(&self) -> &str {
        match self {
            Self::Machine => "machine",
            Self::Group(path) => path,
        }
    }
}

/// One limit on the memory of this process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Owner.
    pub of: LimitOf,
    /// Size in bytes.
    pub bytes: u64,
    /// Bytes that can still be taken. Clean page cache counts.
    pub available: u64,
    /// Waits for memory under this limit.
    pub stalls: Stalls,
}

/// Shares of the last 10 s in which tasks waited for memory, in percent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stalls {
    /// At least one task waited.
    pub some_percent: u64,
    /// All tasks waited.
    pub full_percent: u64,
}

impl fmt::Display for Limit {
    /// Names the limit: "cgroup limit 512MiB of /system.slice/x".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = ByteSize(self.bytes);
        match &self.of {
            LimitOf::Machine => write!(f, "memory {bytes} of this machine"),
            LimitOf::Group(path) if &**path == "/" => write!(f, "cgroup limit {bytes} of this container"),
            LimitOf::Group(path) => write!(f, "cgroup limit {bytes} of {path}"),
        }
    }
}

/// All limits that can be read. A limit above the memory of the machine limits nothing and is left out. So is
/// a limit with impossible figures.
pub fn limits(texts: &Texts) -> Vec<Limit> {
    let machine = machine(texts);
    let most = machine.as_ref().map_or(u64::MAX >> 1, |machine| machine.bytes);
    let groups = texts.groups.iter().filter_map(|texts| group(texts, most));
    groups.chain(machine).collect()
}

fn machine(texts: &Texts) -> Option<Limit> {
    let kib = |name: &str| {
        let line = texts.meminfo.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
    };
    let (bytes, available) = (kib("MemTotal:")?, kib("MemAvailable:")?);
    let possible = bytes > 0 && available <= bytes;
    let available = available.saturating_add(spare_zfs_cache(&texts.zfs_cache).unwrap_or(0)).min(bytes);
    possible.then(|| Limit { of: LimitOf::Machine, bytes, available, stalls: stalls(&texts.pressure) })
}

/// ZFS has a cache of its own, which `MemAvailable` counts as used. It shrinks to `c_min` when memory is needed.
fn spare_zfs_cache(text: &str) -> Option<u64> {
    // Each line has a name, a type and a number of bytes.
    let bytes = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    bytes("size ")?.checked_sub(bytes("c_min ")?)
}

fn group(texts: &GroupTexts, most: u64) -> Option<Limit> {
    // Without a limit, the text is "max", or a number close to 2^63 in version 1.
    let number = |text: &str| text.trim().parse::<u64>().ok();
    let bytes = [&texts.limit, &texts.high].into_iter().filter_map(|text| number(text)).min()?;
    let usage = number(&texts.usage)?;
    if bytes == 0 || bytes >= most {
        return None;
    }
    // In version 1, the figures without `total_` leave out the groups below.
    let is_first = texts.stat.contains("total_inactive_file ");
    let stat = |name: &str| {
        let name = if is_first { format!("total_{name} ") } else { format!("{name} ") };
        texts.stat.lines().find_map(|line| number(line.strip_prefix(&name)?)).unwrap_or(0)
    };
    let cache = stat("inactive_file").saturating_add(stat("active_file"));
    // Mapped pages are mostly the program itself. Locked ones are not counted in `cache`.
    let mapped =
        stat(if is_first { "mapped_file" } else { "file_mapped" }).saturating_sub(stat("unevictable"));
    let spare = cache.saturating_sub(mapped).saturating_add(stat("slab_reclaimable"));
    let available = bytes.saturating_sub(usage.saturating_sub(spare));
    let of = LimitOf::Group(texts.name.as_str().into());
    Some(Limit { of, bytes, available, stalls: stalls(&texts.pressure) })
}

/// Reads `some avg10=1.23 avg60=...` and `full avg10=...`. Without these lines there are no stalls.
fn stalls(text: &str) -> Stalls {
    let percent = |kind: &str| {
        let rest = text.lines().find_map(|line| line.strip_prefix(kind)?.strip_prefix(" avg10="))?;
        rest.split(['.', ' ']).next()?.parse::<u64>().ok().filter(|percent| *percent <= 100)
    };
    Stalls { some_percent: percent("some").unwrap_or(0), full_percent: percent("full").unwrap_or(0) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: &str = "MemTotal:        8000000 kB\nMemFree:  5 kB\nMemAvailable:    6000000 kB\n";
    const TOTAL: u64 = 8_000_000 << 10;

    fn of_group(limit: &str, high: &str, usage: &str, stat: &str) -> Option<(u64, u64)> {
        let group = GroupTexts {
            name: "/x".to_owned(),
            limit: limit.to_owned(),
            high: high.to_owned(),
            usage: usage.to_owned(),
            stat: stat.to_owned(),
            pressure: String::new(),
        };
        let texts = Texts { meminfo: MEMINFO.to_owned(), groups: vec![group], ..Texts::default() };
        let found = limits(&texts);
        assert_eq!(found.last().map(|limit| limit.bytes), Some(TOTAL));
        found.iter().find(|limit| limit.of != LimitOf::Machine).map(|limit| (limit.bytes, limit.available))
    }

    #[test]
    fn the_room_in_a_group_includes_its_page_cache() {
        let v2 = "anon 300\ninactive_file 500\nactive_file 100\nfile_mapped 50\nslab_reclaimable 20\n";
        let v1 = "inactive_file 1\ntotal_mapped_file 50\ntotal_inactive_file 500\ntotal_active_file 100\n";
        for (limit, high, usage, stat, expected) in [
            ("1000\n", "max\n", "1000\n", v2, Some((1000, 570))),
            ("1000\n", "", "1000\n", v1, Some((1000, 550))),
            ("1000\n", "", "1000\n", "active_file 100\nfile_mapped 50\nunevictable 40\n", Some((1000, 90))),
            ("1000\n", "800\n", "700\n", "", Some((800, 100))),
            ("max\n", "800\n", "900\n", "", Some((800, 0))),
            ("1000\n", "", "10\n", "inactive_file 99999\n", Some((1000, 1000))),
            // No limit.
            ("max\n", "max\n", "5\n", v2, None),
            ("9223372036854771712\n", "", "5\n", v1, None),
            // Missing and absurd texts.
            ("", "", "", "", None),
            ("1000\n", "", "", "", None),
            ("0\n", "", "5\n", "", None),
            ("-5\n", "", "5\n", "", None),
            ("1000\n", "", "5\n", "inactive_file x\nactive_file\n", Some((1000, 995))),
        ] {
            assert_eq!(of_group(limit, high, usage, stat), expected, "{limit:?} {high:?} {usage:?} {stat:?}");
        }
    }

    #[test]
    fn a_machine_with_impossible_figures_tells_nothing() {
        for (meminfo, known) in [
            (MEMINFO, true),
            ("", false),
            ("MemTotal: 5 kB\n", false),
            ("MemTotal: 5 kB\nMemAvailable: 6 kB\n", false),
            ("MemTotal: 0 kB\nMemAvailable: 0 kB\n", false),
            ("MemTotal: 99999999999999999999 kB\nMemAvailable: 1 kB\n", false),
        ] {
            let texts = Texts { meminfo: meminfo.to_owned(), ..Texts::default() };
            assert_eq!(!limits(&texts).is_empty(), known, "{meminfo:?}");
        }
    }

    #[test]
    fn stalls_are_read_in_percent() {
        for (text, some_percent, full_percent) in [
            ("some avg10=12.99 avg60=1.00 total=5\nfull avg10=3.00 avg60=0.00 total=1\n", 12, 3),
            ("some avg10=100.00 avg60=0\n", 100, 0),
            ("some avg10=999.00 avg60=0\nfull avg10=\n", 0, 0),
            ("", 0, 0),
        ] {
            assert_eq!(stalls(text), Stalls { some_percent, full_percent }, "{text:?}");
        }
    }

    #[test]
    fn a_limit_is_named() {
        let limit = |of, bytes| Limit { of, bytes, available: 0, stalls: Stalls::default() }.to_string();
        let group = |path: &str| LimitOf::Group(path.into());
        assert_eq!(limit(group("/system.slice/x"), 512 << 20), "cgroup limit 512MiB of /system.slice/x");
        assert_eq!(limit(group("/"), 1 << 30), "cgroup limit 1GiB of this container");
        assert_eq!(limit(LimitOf::Machine, 8 << 30), "memory 8GiB of this machine");
    }

    #[test]
    fn the_cache_of_zfs_is_free_above_its_minimum() {
        let meminfo = "MemTotal: 8192 kB\nMemAvailable: 1024 kB\n";
        for (size, available) in [(100, 1 << 20), (5 << 20, 5 << 20), (64 << 20, 8 << 20)] {
            let zfs_cache =
                format!("name type data\nc_min   4   1048576\ndata_size   4   7\nsize   4   {size}\n");
            let texts = Texts { meminfo: meminfo.to_owned(), zfs_cache, ..Texts::default() };
            assert_eq!(limits(&texts)[0].available, available, "{size}");
        }
    }
}
