//! Finds data directories that share a filesystem with each other or with the logs of the machine.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::Check;

/// Directory of logs on most machines.
const LOGS: &str = "/var/log";

pub(super) fn checks(data_dirs: &[PathBuf]) -> Vec<Check> {
    let device = |path: &Path| std::fs::metadata(path).ok().map(|found| found.dev());
    let places: Vec<(String, u64)> =
        data_dirs.iter().filter_map(|dir| Some((dir.display().to_string(), device(dir)?))).collect();
    shared(&places, device(Path::new(LOGS)))
}

/// A warning for each shared filesystem. `places` are the directories with their devices.
fn shared(places: &[(String, u64)], logs: Option<u64>) -> Vec<Check> {
    let mut checks = Vec::new();
    for (at, (dir, device)) in places.iter().enumerate() {
        if Some(*device) == logs {
            let remedy = "growing logs take space from the records: put the data on a disk of its own, or limit it with --byte-limit";
            checks.push(Check::warn(
                "data and logs",
                format!("{dir} and {LOGS} are on one filesystem"),
                remedy,
            ));
        }
        if let Some((other, _)) = places.iter().take(at).find(|(_, other)| other == device) {
            let remedy = "give each volume its own disk: they fill and fail together";
            checks.push(Check::warn("volumes", format!("{other} and {dir} are on one filesystem"), remedy));
        }
    }
    if checks.is_empty() && !places.is_empty() {
        checks.push(Check::pass("filesystems", "on different filesystems"));
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::super::Result;
    use super::*;

    #[test]
    fn shared_filesystems_are_named() {
        for (devices, logs, expected) in [
            (vec![], Some(1), vec![]),
            (vec![2, 3], Some(1), vec!["on different filesystems"]),
            (vec![2, 3], None, vec!["on different filesystems"]),
            (vec![2, 2], Some(1), vec!["/d0 and /d1 are on one filesystem"]),
            (vec![2, 1], Some(1), vec!["/d1 and /var/log are on one filesystem"]),
            (vec![2, 3, 2], Some(1), vec!["/d0 and /d2 are on one filesystem"]),
        ] {
            let places: Vec<_> =
                devices.iter().enumerate().map(|(at, device)| (format!("/d{at}"), *device)).collect();
            let checks = shared(&places, logs);
            let found: Vec<&str> = checks.iter().map(|check| check.found.as_str()).collect();
            assert_eq!(found, expected, "{devices:?}");
            assert!(checks.iter().all(|check| check.remedy.is_some() == (check.result == Result::Warn)));
        }
    }
}
