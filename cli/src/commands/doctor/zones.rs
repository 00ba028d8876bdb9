//! Finds a defect of some kernels that counts free memory in the wrong zone.
//!
//! `/proc/zoneinfo` has the pages of each memory zone. A zone can't manage more pages than are present in it.
//! Where it does, the real zone seems smaller than it is. The kernel then frees memory too late, and everything
//! on the machine stalls, heartbeats too.

use super::Check;

/// A zone that manages more pages than it has.
#[derive(Debug, PartialEq, Eq)]
struct Wrong {
    /// "node 0, zone Movable".
    zone: String,
    present: u64,
    managed: u64,
}

pub(super) fn check(zoneinfo: &str) -> Check {
    let name = "memory zones";
    let wrong = wrong(zoneinfo);
    if wrong.is_empty() {
        return Check::pass(name, "the kernel counts them correctly");
    }
    let text = |one: &Wrong| format!("{} manages {} pages and has {}", one.zone, one.managed, one.present);
    let found: Vec<String> = wrong.iter().map(text).collect();
    let remedy = "this kernel counts free pages in the wrong memory zone, so it reclaims memory too late and servers freeze; install a newer kernel";
    Check::fail(name, found.join("; "), remedy)
}

fn wrong(zoneinfo: &str) -> Vec<Wrong> {
    let mut wrong = Vec::new();
    let (mut zone, mut present) = (String::new(), None);
    for line in zoneinfo.lines() {
        let mut words = line.split_whitespace();
        let (first, second) = (words.next().unwrap_or_default(), words.next().unwrap_or_default());
        match first {
            "Node" => {
                let name = words.nth(1).unwrap_or_default();
                (zone, present) = (format!("node {second} zone {name}"), None);
            }
            "present" => present = second.parse().ok(),
            "managed" => {
                let counted = present.zip(second.parse().ok());
                if let Some((present, managed)) = counted.filter(|(present, managed)| managed > present) {
                    wrong.push(Wrong { zone: zone.clone(), present, managed });
                }
            }
            _ => {}
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::super::Result;
    use super::*;

    fn zone(name: &str, present: &str, managed: &str) -> String {
        format!(
            "Node 0, zone {name:>8}\n  per-node stats\n      nr_mapped 5\n  pages free     3\n        min      1\n        \
             spanned  {present}\n        present  {present}\n        managed  {managed}\n        cma      0\n"
        )
    }

    #[test]
    fn a_zone_that_manages_more_than_it_has_is_named() {
        let good =
            zone("DMA", "3998", "3840") + &zone("Normal", "5505024", "5404812") + &zone("Movable", "0", "0");
        for (zoneinfo, expected) in [
            (good.clone(), None),
            (String::new(), None),
            ("Node 0, zone\n  managed\n  present x\n  managed 5\n".to_owned(), None),
            (
                good + &zone("Movable", "0", "31000000"),
                Some("node 0, zone Movable manages 31000000 pages and has 0"),
            ),
        ] {
            let check = check(&zoneinfo);
            let found = (check.result == Result::Fail).then_some(check.found.as_str());
            assert_eq!(found, expected, "{zoneinfo}");
        }
    }

    #[test]
    fn this_machine_has_zones() {
        let zoneinfo = std::fs::read_to_string("/proc/zoneinfo").expect("Linux has it");
        assert!(zoneinfo.contains("managed "), "the format has changed");
    }
}
