//! `plimsoll events` shows the newest events, says what a list lacks, and follows through an outage.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{BufRead as _, BufReader, Read};
use std::process::Stdio;

use plimsoll_host::process::freeze;
use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::action::{ACTIONS_MAX, Action};
use plimsoll_proto::v1::{self, admin_client::AdminClient};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::process::browser::eventually;
use crate::process::cluster::Cluster;
use crate::process::{Running, block_on, terminate};

fn must(cluster: &Cluster, line: &str) -> (String, String) {
    let (code, out, err) = cluster.ask(&line.split(' ').collect::<Vec<_>>());
    assert_eq!(code, 0, "{line}: {out}{err}");
    (out, err)
}

/// The document and the warnings of `plimsoll events`.
fn listed(cluster: &Cluster, flags: &str) -> (Value, String) {
    let (out, err) = must(cluster, &format!("events -o json {flags}"));
    (serde_json::from_str(&out).unwrap(), err)
}

fn topics(listing: &Value) -> Vec<&str> {
    listing["events"].as_array().unwrap().iter().map(|event| event["topic"].as_str().unwrap()).collect()
}

/// Reports more deletions of records than the controllers keep, as a storage node does.
fn flood_with_routine_events(cluster: &Cluster) {
    block_on(async {
        let channel = Host::real().network.channel(&cluster.controller, &ChannelOptions::default()).unwrap();
        let mut admin = AdminClient::new(channel);
        for _ in 0..10_000 / ACTIONS_MAX + 1 {
            let events = vec![Action::RecordsDeleted.event(""); ACTIONS_MAX];
            admin.note_actions(v1::NoteActionsRequest { events }).await.unwrap();
        }
    });
}

/// Also waits for the topic for offsets, which follows the first topic. Its event would otherwise come at any time.
fn create_first_topic(cluster: &Cluster, name: &str) {
    must(cluster, &format!("topic create {name}"));
    eventually(|| {
        let (created, _) = listed(cluster, "--kind topic_created");
        topics(&created).contains(&"__offsets").then_some(()).ok_or(created.to_string())
    });
}

/// Reads lines up to the first one with these words.
fn lines_until(reader: &mut BufReader<impl Read>, words: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for line in reader.lines() {
        let line = line.unwrap();
        let is_last = line.contains(words);
        lines.push(line);
        if is_last {
            return lines;
        }
    }
    panic!("the command ended before it said {words}: {lines:?}");
}

#[test]
fn a_list_of_events_that_is_cut_says_how_to_get_the_rest() {
    let mut cluster = Cluster::start("events-cut");
    create_first_topic(&cluster, "first");
    for topic in ["a", "b", "c"] {
        must(&cluster, &format!("topic create {topic}"));
    }
    must(&cluster, "topic delete a");

    let (all, warnings) = listed(&cluster, "--kind topic_created");
    assert!(topics(&all).ends_with(&["a", "b", "c"]) && warnings.is_empty(), "{all} {warnings}");
    let total = topics(&all).len();

    let (newest, warnings) = listed(&cluster, "--kind topic_created --limit 2");
    assert_eq!(topics(&newest), ["b", "c"]);
    assert_eq!(newest["omitted_older"], total - 2);
    assert!(warnings.contains(&format!("--limit {total}")), "{warnings}");

    for start in ["--after 0", "--since 24h"] {
        let (oldest, warnings) =
            listed(&cluster, &format!("--kind topic_created --limit {} {start}", total - 1));
        assert_eq!(oldest["omitted_newer"], 1, "{oldest}");
        let next = format!("--after {}", oldest["next_after"]);
        assert!(warnings.contains(&next), "{warnings}");
        assert_eq!(topics(&listed(&cluster, &format!("--kind topic_created {next}")).0), ["c"]);
    }
    terminate(&mut cluster.server);
}

#[test]
fn routine_events_are_dropped_with_a_warning_and_a_deletion_stays() {
    let mut cluster = Cluster::start("events-dropped");
    create_first_topic(&cluster, "payroll");
    let shipped = listed(&cluster, "--limit 1").0["next_after"].clone();
    must(&cluster, "topic delete payroll");
    flood_with_routine_events(&cluster);
    must(&cluster, "topic create latest");

    let (out, warnings) = must(&cluster, "events");
    assert!(out.contains("latest") && warnings.contains("newest 1000 of 10000"), "{warnings}");

    let (missed, warnings) = listed(&cluster, &format!("--after {shipped}"));
    assert!(crate::documents::event(&missed, "topic_deleted").is_some());
    assert!(missed["dropped"]["index"].is_u64() && missed["dropped"]["change_index"].is_null());
    assert!(warnings.contains("dropped routine events"), "{warnings}");

    let (deletions, warnings) = listed(&cluster, "--since 24h --kind topic_deleted");
    assert_eq!(topics(&deletions), ["payroll"]);
    assert!(deletions["dropped"].is_null() && warnings.is_empty(), "{warnings}");
    terminate(&mut cluster.server);
}

#[test]
fn following_events_goes_on_after_an_outage_and_tells_of_dropped_ones() {
    let mut cluster = Cluster::start("events-outage");
    must(&cluster, "topic create before");
    let mut command = cluster.command(&["events", "--follow", "-o", "json", "--timeout", "3s"]);
    let mut follower = Running(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap());
    let mut out = BufReader::new(follower.0.stdout.take().unwrap());
    let mut err = BufReader::new(follower.0.stderr.take().unwrap());
    let mut followed = lines_until(&mut out, "\"to\":\"before\"");

    cluster.server.kill();
    lines_until(&mut err, "waiting for the controllers");
    // The follower fails again while this command waits.
    assert_ne!(cluster.ask(&["events", "--timeout", "5s"]).0, 0);
    cluster.server.start().unwrap();
    must(&cluster, "cluster wait --for 60s");
    let said = lines_until(&mut err, "the controllers answer again");
    assert!(!said.iter().any(|line| line.contains("waiting for the controllers")), "{said:?}");

    must(&cluster, "topic create after");
    followed.extend(lines_until(&mut out, "\"to\":\"after\""));
    let id = |event: &Value| format!("{}.{}", event["index"], event["ordinal"]);
    let followed: Vec<String> =
        followed.iter().map(|line| id(&serde_json::from_str(line).unwrap())).collect();
    let kept: Vec<String> =
        listed(&cluster, "--after 0").0["events"].as_array().unwrap().iter().map(id).collect();
    assert!(kept.starts_with(&followed), "{followed:?} is not the start of {kept:?}");

    let pid = Pid::from_child(&follower.0);
    freeze(pid);
    flood_with_routine_events(&cluster);
    kill_process(pid, Signal::CONT).unwrap();
    lines_until(&mut err, "dropped routine events");
    terminate(&mut cluster.server);
}
