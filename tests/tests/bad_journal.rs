//! Controllers with a damaged or missing journal or identity. Each must refuse to start with exit code 1. The
//! message names the file, the problem and the remedy. No file may be changed, deleted or created.

#![allow(clippy::unwrap_used, reason = "a test stops where something is not as it must be")]

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_host::Clock;
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::fs::{Disk as _, OpenMode};
use plimsoll_tests::{Ended, Layout, LocalCluster, run_to_end};

const FAILED: i32 = 1;
const PATIENCE: Duration = Duration::from_secs(30);

/// Returns a cluster with a topic, and the data directory of its controller. The controller is stopped.
async fn used() -> (LocalCluster, PathBuf) {
    let mut cluster =
        LocalCluster::start(Layout { controllers: 1, spus: 1, disk_bytes: None }).expect("a cluster starts");
    drop(cluster.online().await.expect("online"));
    let made = cluster.command(&["topic", "create", "kept"]).await.expect("it ends");
    assert_eq!(made.code, Some(0), "{}", made.stderr);
    cluster.controller(1).kill();
    let data = cluster.scratch().folder("controller-1").expect("there");
    (cluster, data)
}

/// Returns all files and directories below `folder`, with the bytes of each file.
fn contents(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            found.insert(path.clone(), Vec::new());
            found.extend(contents(&path));
        } else {
            found.insert(path.clone(), std::fs::read(&path).unwrap());
        }
    }
    found
}

/// Starts the controller as an operator does, with or without the flag for the first start.
async fn run(cluster: &LocalCluster, data: &Path, bootstrap: bool) -> Ended {
    let (listen, data) = (&cluster.controller_addresses()[0], data.display().to_string());
    let mut arguments = vec!["controller", "run", "--id", "1", "--data-dir", &data, "--listen", listen];
    let members = cluster.members();
    arguments.extend(members.iter().map(String::as_str));
    if bootstrap {
        arguments.push("--bootstrap");
    }
    run_to_end(&arguments, "").await.expect("it ends by itself")
}

async fn assert_refused(cluster: &LocalCluster, data: &Path, words: &[&str]) {
    let before = contents(data);
    for bootstrap in [false, true] {
        let ended = run(cluster, data, bootstrap).await;
        let said = format!("{}{}", ended.stdout, ended.stderr);
        assert_eq!(ended.code, Some(FAILED), "bootstrap: {bootstrap}: {said}");
        assert!(!said.contains("panicked"), "{said}");
        for word in words {
            assert!(said.contains(word), "bootstrap: {bootstrap}: '{word}' is missing in:\n{said}");
        }
        let after = contents(data);
        assert!(before.keys().eq(after.keys()), "{:?} became {:?}", before.keys(), after.keys());
        let changed: Vec<_> = before.iter().filter(|(path, bytes)| after[*path] != **bytes).collect();
        assert!(changed.is_empty(), "{:?} changed", changed.iter().map(|(path, _)| path).collect::<Vec<_>>());
    }
}

/// Checks that the controller starts again with its restored files, and still knows the topic.
async fn assert_restored(mut cluster: LocalCluster) {
    cluster.controller(1).start().expect("started");
    drop(cluster.online().await.expect("online again"));
    let listed = cluster.command(&["topic", "list"]).await.expect("it ends");
    assert!(listed.stdout.contains("kept"), "{}{}", listed.stdout, listed.stderr);
}

/// Overwrites a part of a file, and returns the former bytes.
fn overwrite(data: &Path, file: &str, at: u64, with: &[u8]) -> Vec<u8> {
    let disk = RealDisk::open(data).unwrap();
    let file = disk.open(file, OpenMode::Write).unwrap();
    let mut before = vec![0; with.len()];
    assert_eq!(file.read_at(&mut before, at).unwrap(), with.len());
    file.write_at(with, at).unwrap();
    before
}

#[tokio::test]
async fn a_corrupt_journal_refuses_to_start() {
    let (cluster, data) = used().await;
    // The records begin at byte 8192. The first one was synced long ago.
    let before = overwrite(&data, "journal/a.log", 8200, &[0xff; 64]);
    assert_refused(&cluster, &data, &["journal/a.log", "damaged at byte 8192"]).await;
    overwrite(&data, "journal/a.log", 8200, &before);
    // Both slots of the head.
    let first = overwrite(&data, "journal/b.log", 0, &[0; 64]);
    let second = overwrite(&data, "journal/b.log", 4096, &[0; 64]);
    assert_refused(&cluster, &data, &["journal/b.log", "damaged", "head"]).await;
    overwrite(&data, "journal/b.log", 0, &first);
    overwrite(&data, "journal/b.log", 4096, &second);
    assert_restored(cluster).await;
}

/// Returns the positions of all records, the positions of those that contain entries, and the end of the last
/// record.
fn records(data: &Path) -> (Vec<u64>, Vec<u64>, u64) {
    let bytes = std::fs::read(data.join("journal/a.log")).unwrap();
    let number = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap());
    let (mut at, mut all, mut entries) = (8192, Vec::new(), Vec::new());
    while bytes[at..].starts_with(b"PLJR") {
        all.push(at as u64);
        if number(at + 36) == 3 {
            entries.push(at as u64);
        }
        at += (56 + number(at + 40) as usize).next_multiple_of(8);
    }
    (all, entries, at as u64)
}

/// No later record shows that the last one was synced. Only the head of the file does.
#[tokio::test]
async fn rot_in_the_last_record_refuses_to_start() {
    let (mut cluster, data) = used().await;
    let (_, entries, _) = records(&data);
    let last = *entries.last().unwrap();
    let before = overwrite(&data, "journal/a.log", last + 60, &[0xff]);
    assert_refused(&cluster, &data, &["journal/a.log", &format!("damaged at byte {last}"), "another id"])
        .await;
    overwrite(&data, "journal/a.log", last + 60, &before);
    // After an orderly stop, the head covers all records up to the last byte.
    cluster.controller(1).start().expect("started");
    drop(cluster.online().await.expect("online again"));
    cluster.controller(1).terminate();
    let ends = Clock::real();
    while cluster.controller(1).ended().expect("it can be waited for").is_none() {
        assert!(ends.now() < PATIENCE, "it does not end: {}", cluster.logs());
        ends.sleep(Duration::from_millis(20)).await;
    }
    let (all, _, end) = records(&data);
    let before = overwrite(&data, "journal/a.log", end - 1, &[0xff]);
    let last = all.last().unwrap();
    assert_refused(&cluster, &data, &["journal/a.log", &format!("damaged at byte {last}")]).await;
    overwrite(&data, "journal/a.log", end - 1, &before);
    assert_restored(cluster).await;
}

#[tokio::test]
async fn a_journal_of_another_length_refuses_to_start() {
    let (cluster, data) = used().await;
    let disk = RealDisk::open(&data).unwrap();
    let file = disk.open("journal/b.log", OpenMode::Write).unwrap();
    let whole = file.len().unwrap();
    file.set_len(whole / 2).unwrap();
    assert_refused(&cluster, &data, &["journal/b.log", "damaged", "length"]).await;
    file.set_len(whole).unwrap();
    drop(file);
    assert_restored(cluster).await;
}

#[tokio::test]
async fn a_journal_that_is_gone_refuses_to_start() {
    let (cluster, data) = used().await;
    let disk = RealDisk::open(&data).unwrap();
    disk.remove_file("journal/a.log").unwrap();
    disk.rename("journal/a.raft", "journal/kept").unwrap();
    assert_refused(&cluster, &data, &["journal/a.log", "missing"]).await;
    // The last start makes the link again.
    disk.rename("journal/kept", "journal/a.raft").unwrap();
    disk.rename("journal", "kept").unwrap();
    assert_refused(&cluster, &data, &["journal/a.log", "missing"]).await;
    disk.rename("kept", "journal").unwrap();
    assert_restored(cluster).await;
}

#[tokio::test]
async fn an_identity_that_is_corrupt_or_gone_refuses_to_start() {
    let (cluster, data) = used().await;
    let first = overwrite(&data, "controller.id", 0, &[0xff; 64]);
    let second = overwrite(&data, "controller.id", 4096, &[0xff; 64]);
    assert_refused(
        &cluster,
        &data,
        &["damaged", "controller.id", "restore the data directory", "another id"],
    )
    .await;
    overwrite(&data, "controller.id", 0, &first);
    overwrite(&data, "controller.id", 4096, &second);
    let disk = RealDisk::open(&data).unwrap();
    disk.rename("controller.id", "kept").unwrap();
    assert_refused(&cluster, &data, &["controller.id is missing, although there is a journal", "another id"])
        .await;
    disk.rename("kept", "controller.id").unwrap();
    assert_restored(cluster).await;
}
