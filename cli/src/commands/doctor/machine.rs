//! Checks of the kernel and its memory: shortage, buffers, swap and the clock source.

use plimsoll_host::Memory;
use plimsoll_host::config::ByteSize;
use plimsoll_host::memory::{Assessment, Judge, Limit, MemoryLevel, MemoryParts, limits};
use plimsoll_spu::SpuSettings;

use super::{Check, zones};

/// Clock sources that programs read without a system call.
const FAST_CLOCKS: [&str; 7] =
    ["tsc", "kvm-clock", "arch_sys_counter", "hyperv_clocksource_tsc_page", "hyperv", "timebase", "tod"];

pub(super) fn checks(host_memory: &Memory) -> Vec<Check> {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let limits = limits(&host_memory.read());
    // In a container, a server and this command have the same environment.
    let size = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    let settings = SpuSettings {
        memory: size("PLIMSOLL_MEMORY"),
        produce_in_flight_bytes_max: size("PLIMSOLL_PRODUCE_IN_FLIGHT_BYTES_MAX"),
        ..SpuSettings::default()
    };
    let clock = read("/sys/devices/system/clocksource/clocksource0/current_clocksource");
    let mut checks = vec![memory(&Judge::default().judge(&limits, std::time::Duration::ZERO))];
    checks.push(buffers(&limits, &settings));
    checks.push(zones::check(&read("/proc/zoneinfo")));
    checks.push(swap(&read("/proc/swaps")));
    checks.push(clock_source(clock.trim()));
    checks
}

fn memory(found: &Assessment) -> Check {
    let name = "memory";
    let Some(limit) = &found.tightest else {
        return Check::pass(name, "unknown: the system reports no limit");
    };
    let text = format!("{} left of {limit}", ByteSize(limit.available));
    if found.level == MemoryLevel::Ok {
        return Check::pass(name, text);
    }
    let remedy = "a storage node here slows producers down or refuses records: raise the limit, or stop other programs";
    Check::warn(name, format!("{}: {text}", found.level), remedy)
}

/// Shows how a storage node here would divide its memory.
fn buffers(limits: &[Limit], settings: &SpuSettings) -> Check {
    let name = "buffers of a storage node";
    let memory = settings.memory_within(limits);
    let parts = MemoryParts::of(memory.0, settings.produce_in_flight_bytes_max.map(|most| most.0));
    let sizes = parts.named().map(|(name, part)| format!("{name} {}", ByteSize(part.size() as u64)));
    let found = format!(
        "{memory} for batches of up to {}: {}",
        ByteSize(parts.batch_bytes_max as u64),
        sizes.join(", ")
    );
    match settings.doubt_about_memory(limits) {
        None => Check::pass(name, found),
        Some(doubt) => Check::warn(name, found, doubt),
    }
}

/// `swaps` is `/proc/swaps`: a line of headings, then one line for each area, with sizes in KiB.
fn swap(swaps: &str) -> Check {
    let name = "swap";
    let bytes = |column: usize| {
        let kib = |line: &str| line.split_whitespace().nth(column)?.parse::<u64>().ok();
        ByteSize(swaps.lines().skip(1).filter_map(kib).fold(0u64, u64::saturating_add).saturating_mul(1024))
    };
    let (size, used) = (bytes(2), bytes(3));
    match (size.0, used.0) {
        (0, _) => Check::pass(name, "none"),
        (_, 0) => Check::pass(name, format!("{size}, not in use")),
        _ => Check::warn(
            name,
            format!("{used} of {size} in use"),
            "a server that was swapped out answers late and may count as down: run `swapoff -a`, or set MemorySwapMax=0 in its unit",
        ),
    }
}

fn clock_source(source: &str) -> Check {
    let name = "clock source";
    if source.is_empty() {
        Check::pass(name, "unknown: the system does not report it")
    } else if FAST_CLOCKS.contains(&source) {
        Check::pass(name, source)
    } else {
        let remedy = "this clock is slow to read; `dmesg | grep -i clocksource` shows why the kernel uses no faster one";
        Check::warn(name, source, remedy)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_host::memory::{LimitOf, Stalls};

    use super::super::Result;
    use super::*;

    #[test]
    fn swap_counts_when_it_is_in_use() {
        const HEAD: &str = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n";
        for (areas, result, found) in [
            ("", Result::Pass, "none"),
            ("/dev/sda2  partition  2097152  0  -2\n", Result::Pass, "2GiB, not in use"),
            (
                "/dev/sda2  partition  1048576  512  -2\n/f file 1048576 512 -3\n",
                Result::Warn,
                "1MiB of 2GiB in use",
            ),
            ("nonsense\n", Result::Pass, "none"),
        ] {
            let check = swap(&format!("{HEAD}{areas}"));
            assert_eq!((check.result, check.found.as_str()), (result, found), "{areas}");
        }
        assert_eq!(swap("").result, Result::Pass);
    }

    #[test]
    fn slow_clocks_are_named() {
        for (source, result) in
            [("tsc", Result::Pass), ("", Result::Pass), ("hpet", Result::Warn), ("acpi_pm", Result::Warn)]
        {
            assert_eq!(clock_source(source).result, result, "{source}");
        }
    }

    #[test]
    fn buffers_are_compared_with_the_smallest_limit() {
        let limit = |mib: u64| Limit {
            of: LimitOf::Group("/x".into()),
            bytes: mib << 20,
            available: 0,
            stalls: Stalls::default(),
        };
        let check = buffers(&[limit(8192), limit(384)], &SpuSettings::default());
        let parts = "connections 12MiB, requests 72MiB, decompression 72MiB, answers 48MiB, replication 36MiB, producers 48MiB";
        assert_eq!(check.found, format!("384MiB for batches of up to 24MiB: {parts}"));
        assert_eq!(check.result, Result::Pass);
        assert_eq!(buffers(&[limit(300)], &SpuSettings::default()).result, Result::Warn);
    }

    #[test]
    fn a_shortage_names_the_limit() {
        let short = Limit {
            of: LimitOf::Group("/x".into()),
            bytes: 512 << 20,
            available: 10 << 20,
            stalls: Stalls::default(),
        };
        let check = memory(&Judge::default().judge(&[short], std::time::Duration::ZERO));
        assert_eq!(check.found, "critical: 10MiB left of cgroup limit 512MiB of /x");
        assert_eq!(memory(&Assessment::default()).result, Result::Pass);
    }
}
