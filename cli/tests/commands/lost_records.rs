//! Records that no copy has any more: reading goes on behind them, says which they are, and counts them.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::process::browser::eventually;
use crate::process::cluster::Cluster;
use crate::process::{Folder, terminate};

const RECORDS: u64 = 40;
const LOST: i32 = 21;

/// The segments of the only partition, by their first offsets.
fn segments(cluster: &Cluster) -> Vec<(u64, PathBuf)> {
    let within = |path: PathBuf| std::fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let data = within(cluster.folder.0.clone()).filter(|path| path.is_dir());
    let volumes = data.flat_map(within).filter(|path| path.join("partitions").is_dir());
    let files = volumes.flat_map(|path| within(path.join("partitions"))).flat_map(within);
    let logs = files.filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    let mut logs: Vec<_> =
        logs.map(|path| (path.file_stem().unwrap().to_str().unwrap().parse().unwrap(), path)).collect();
    logs.sort_unstable();
    logs
}

#[test]
#[expect(clippy::disallowed_methods, reason = "a file that fsck takes away")]
fn lost_records_are_named_and_counted() {
    let mut cluster = Cluster::start("lost");
    let create = ["topic", "create", "t", "--segment-bytes", "64KiB", "--batch-bytes-max", "16KiB"];
    assert_eq!(cluster.ask(&create).0, 0);
    let line = |offset: u64| format!("{offset}-{}\n", "x".repeat(8000));
    let input: String = (0..RECORDS).map(line).collect();
    assert_eq!(cluster.produce(&["t"], input.as_bytes()).0, 0);
    let segments = segments(&cluster);
    let (from, to) = (segments[1].0, segments[2].0);
    std::fs::remove_file(&segments[1].1).unwrap();

    let there: String = (0..RECORDS).filter(|offset| !(from..to).contains(offset)).map(line).collect();
    let range = format!("{} records are lost (offsets {from} to {})", to - from, to - 1);
    for run in [
        &["consume", "t", "--until-end"][..],
        &["consume", "t", "--count", &(RECORDS - (to - from)).to_string()],
        &["consume", "t", "--until-end", "--group", "g"],
    ] {
        let (code, out, err) = cluster.ask(run);
        assert_eq!(code, LOST, "{run:?}: {err}");
        assert!(out == there, "{run:?}: everything else is printed: {err}");
        assert_eq!(err.matches(&range).count(), 1, "{run:?}: once: {err}");
        assert!(!err.contains("trimmed"), "{run:?}: {err}");
        let sum = format!("plimsoll: {} records are lost: no copy has them any more", to - from);
        assert!(err.contains(&sum), "{run:?}: {err}");
    }
    // The group has committed behind them: they are not missed again.
    let (code, out, err) = cluster.ask(&["consume", "t", "--until-end", "--group", "g"]);
    assert_eq!((code, out.as_str()), (0, ""), "{err}");
    // A run that ends before it gets there misses nothing.
    let (code, out, err) = cluster.ask(&["consume", "t", "--count", &from.to_string()]);
    assert_eq!((code, out.lines().count()), (0, usize::try_from(from).unwrap()), "{err}");
    assert!(!err.contains("lost"), "{err}");
    let (code, _, err) = cluster.ask(&["consume", "t", "--until-end", "--on-trimmed", "fail"]);
    assert!(code == LOST && err.contains("lost on all replicas"), "{code}: {err}");
    terminate(&mut cluster.server);
}

/// Stops the server, lets `damage` change the directory of its node, and starts it again.
fn restart(cluster: &mut Cluster, damage: impl FnOnce(&Path)) {
    let directory = segments(cluster)[0].1.ancestors().nth(3).unwrap().to_owned();
    terminate(&mut cluster.server);
    damage(&directory);
    cluster.server.start().unwrap();
    eventually(|| match cluster.ask(&["cluster", "ready"]) {
        (0, ..) => Ok(()),
        (.., err) => Err(err),
    });
}

/// The topics that health names for lost records, without those of the system. Checks that each has its event.
fn named_as_shorter(cluster: &Cluster) -> Vec<String> {
    let health = cluster.json(&["cluster", "health"]);
    let findings =
        health["findings"].as_array().unwrap().iter().filter(|finding| finding["code"] == "RECORDS_LOST");
    let members = findings.flat_map(|finding| finding["members"].as_array().unwrap());
    let names = members.map(|member| member["name"].as_str().unwrap().to_owned());
    let names: Vec<_> = names.filter(|name| !name.starts_with("__")).collect();
    let (_, events, _) = cluster.ask(&["events", "--kind", "unclean_election"]);
    assert!(names.iter().all(|name| events.contains(name)), "{names:?}: {events}");
    names
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
fn one_machine_tells_of_a_deleted_folder_and_of_an_old_copy() {
    let mut cluster = Cluster::start("shorter");
    assert_eq!(cluster.ask(&["topic", "create", "gone"]).0, 0);
    assert_eq!(cluster.produce(&["gone"], b"a\nb\n").0, 0);
    let folder = segments(&cluster)[0].1.parent().unwrap().to_owned();
    assert_eq!(cluster.ask(&["topic", "create", "kept"]).0, 0);
    assert_eq!(cluster.produce(&["kept"], b"a\n").0, 0);
    restart(&mut cluster, |_| ());
    assert_eq!(named_as_shorter(&cluster), [""; 0]);

    restart(&mut cluster, |_| std::fs::remove_dir_all(folder).unwrap());
    assert_eq!(named_as_shorter(&cluster), ["gone/0"]);
    assert_eq!(cluster.ask(&["cluster", "health"]).0, 11);
    assert_eq!(cluster.ask(&["topic", "delete", "gone"]).0, 0);
    let elsewhere = Folder::new("shorter-copy");
    let old = elsewhere.0.join("old");
    restart(&mut cluster, |directory| copy(directory, &old));
    cluster.wait(&["cluster", "health"], |health| health["verdict"] == "OK");

    assert_eq!(cluster.produce(&["kept"], b"b\n").0, 0);
    restart(&mut cluster, |directory| {
        std::fs::remove_dir_all(directory).unwrap();
        copy(&old, directory);
    });
    assert_eq!(named_as_shorter(&cluster), ["kept/0"]);
    terminate(&mut cluster.server);
}
