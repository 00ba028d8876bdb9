//! Commands for disks: drills of every level, a mark that comes back by itself, and whom a plan concerns.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::documents::{event, level};
use crate::process::cluster::Cluster;
use crate::process::terminal::Terminal;
use crate::process::{Running, terminate};

#[test]
fn a_drill_of_a_level_that_still_takes_records_is_there_and_gone_again() {
    let mut cluster = Cluster::start("drill-levels");
    assert_eq!(cluster.ask(&["topic", "create", "t"]).0, 0);
    for asked in ["throttle", "reclaim"] {
        cluster.wait(&["disk"], |disks| level(disks) == "normal");
        let drill = ["disk", "drill", "--spu", "1", "--level", asked, "--ttl", "10min"];
        assert_eq!(cluster.ask(&drill).0, 0, "{asked}");
        let disks = cluster.wait(&["disk"], |disks| level(disks) == asked);
        assert!(disks["volumes"][0]["drill_ms"].as_u64() > Some(0), "{disks:#}");
        let (code, err) = cluster.produce(&["t"], b"x\n");
        assert_eq!(code, 0, "{asked}: {err}");
        assert_eq!(cluster.ask(&["disk", "drill", "--spu", "1", "--end"]).0, 0, "{asked}");
    }
    cluster.wait(&["disk"], |disks| level(disks) == "normal");
    assert_eq!(cluster.ask(&["consume", "t", "--until-end"]).1, "x\nx\n");
    terminate(&mut cluster.server);
}

#[test]
fn a_mark_that_is_lent_comes_back_by_itself() {
    let mut cluster = Cluster::start("lent-ttl");
    let enter =
        |disks: &Value| disks["volumes"][0]["marks"]["readonly_enter_bytes"].as_u64().expect("a mark");
    let before = enter(&cluster.wait(&["disk"], |disks| level(disks) == "normal"));
    let borrowed = cluster.json(&["disk", "borrow", "--spu", "1", "--bytes", "4MiB", "--ttl", "2s"]);
    assert_eq!(borrowed["read_only_enter_bytes"], before - (4 << 20));
    let events = cluster.wait(&["events"], |events| event(events, "mark_restored").is_some());
    assert!(event(&events, "mark_lowered").is_some(), "{events:#}");
    cluster.wait(&["disk"], |disks| enter(disks) == before);
    let (code, shown, _) = cluster.ask(&["disk"]);
    assert!(code == 0 && !shown.contains("mark lowered"), "{shown}");
    terminate(&mut cluster.server);
}

#[test]
fn a_full_disk_tells_everywhere_what_is_missing_and_the_offered_borrow_ends_the_refusal() {
    let mut cluster = Cluster::start("lent-full");
    assert_eq!(cluster.ask(&["topic", "create", "t"]).0, 0);
    // The mark is at 12.8 MiB. The topic passes it while it is lowered.
    let borrow = |bytes| cluster.json(&["disk", "borrow", "--spu", "1", "--bytes", bytes]);
    borrow("10MiB");
    let free = || cluster.json(&["disk", "plan"])["volumes"][0]["free_bytes"].as_u64().expect("a number");
    let record = "x".repeat(256 << 10) + "\n";
    while let Some(surplus) = free().checked_sub(12 << 20) {
        let records = usize::try_from(surplus >> 20).expect("few") + 1;
        let (code, err) = cluster.produce(&["t"], record.repeat(records).as_bytes());
        assert_eq!(code, 0, "{err}");
    }
    borrow("0");
    cluster.wait(&["disk"], |disks| level(disks) == "read-only");
    cluster
        .wait(&["cluster", "health"], |health| health.to_string().contains("producers go on by themselves"));

    let write = || cluster.produce(&["t", "--on-full", "fail"], b"x\n");
    let plan = cluster.ask(&["disk", "plan"]).1;
    for told in [&write().1, &cluster.ask(&["disk"]).1, &plan] {
        assert!(told.contains("takes records again with "), "{told}");
    }
    let offer = plan.lines().find(|line| line.starts_with("  plimsoll disk borrow")).expect(&plan);
    let offer: Vec<_> = offer.split_whitespace().skip(1).take_while(|word| *word != "--controller").collect();
    cluster.json(&offer);
    cluster.wait(&["disk"], |disks| level(disks) == "throttle");
    assert!(cluster.json(&["disk", "plan"])["volumes"][0]["borrow"].is_null());
    terminate(&mut cluster.server);
}

#[test]
fn groups_that_are_behind_are_listed_with_what_they_lose() {
    let mut cluster = Cluster::start("disk-groups");
    assert_eq!(cluster.ask(&["topic", "create", "t", "--retention", "1h"]).0, 0);
    assert_eq!(cluster.produce(&["t"], b"a\nb\nc\nd\n").0, 0);
    for (group, count) in [("behind", "1"), ("done", "4")] {
        let (code, _, err) = cluster.ask(&["consume", "t", "--group", group, "--count", count]);
        assert_eq!(code, 0, "{err}");
    }
    // The figures are up to 5 s old.
    let disks = cluster.wait(&["disk"], |disks| disks["groups"][0]["unread_records"] == 3);
    let lags = disks["groups"].as_array().expect("a list");
    assert_eq!(
        (lags.len(), &lags[0]["group"], &lags[0]["topic"]),
        (1, &"behind".into(), &"t".into()),
        "{lags:?}"
    );
    let left_ms = lags[0]["expires_in_ms"].as_u64().expect("the topic has a limit");
    assert!((3_000_000..=3_600_000).contains(&left_ms) && lags[0]["next_to_go"] == false, "{lags:?}");
    terminate(&mut cluster.server);
}

#[test]
fn a_plan_names_the_groups_that_would_lose_records() {
    let mut cluster = Cluster::start("plan-groups");
    let create = ["topic", "create", "t", "--segment-bytes", "1MiB", "--on-pressure", "trim-past-groups"];
    assert_eq!(cluster.ask(&create).0, 0);
    let lines = vec![vec![b'x'; 900_000]; 6].join(&b'\n');
    assert_eq!(cluster.produce(&["t", "--linger", "0ms"], &lines).0, 0);
    for (group, count) in [("ahead", "6"), ("behind", "1")] {
        let (code, _, err) = cluster.ask(&["consume", "t", "--group", group, "--count", count]);
        assert_eq!(code, 0, "{err}");
    }
    let plan = ["disk", "plan", "--target-free", "256MiB"];
    let planned = cluster.wait(&plan, |plan| plan["volumes"][0]["logs"][0]["records"].as_u64() > Some(1));
    let log = &planned["volumes"][0]["logs"][0];
    let after = log["log_start_after"].as_u64().expect("an offset");
    let behind = serde_json::json!({ "group": "behind", "committed": 1, "unread_records": after - 1 });
    assert_eq!(log["groups"], serde_json::json!([behind]), "{planned:#}");
    let (code, out, err) = cluster.ask(&plan);
    assert_eq!(code, 0, "{err}");
    let row: Vec<&str> =
        out.lines().find(|line| line.starts_with("behind")).expect("a table").split_whitespace().collect();
    assert_eq!(row, ["behind", "t/0", "1", &(after - 1).to_string()], "{out}");
    let reclaim = ["disk", "reclaim", "--spu", "1", "--target-free", "200MiB", "--dry-run"];
    assert!(cluster.json(&reclaim)["logs"].is_array());
    terminate(&mut cluster.server);
}

#[test]
fn a_scrub_goes_on_when_nobody_watches_it_any_more() {
    // A minute for what is written here.
    let mut cluster = Cluster::start_with("scrub", &["--scrub-rate", "64KiB"]);
    assert_eq!(cluster.ask(&["topic", "create", "t"]).0, 0);
    let (code, err) = cluster.produce(&["t"], &vec![vec![b'x'; 1000]; 4000].join(&b'\n'));
    assert_eq!(code, 0, "{err}");

    let mut command = cluster.command(&["disk", "scrub"]);
    let mut piped = Running(command.stderr(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it runs"));
    let mut said = BufReader::new(piped.0.stderr.take().expect("piped")).lines().map_while(Result::ok);
    let line = said.next().expect("how far it is");
    assert!(line.starts_with("spu 1 ") && line.ends_with(" 0 %"), "{line}");
    let pid = i32::try_from(piped.0.id()).ok().and_then(Pid::from_raw).expect("a process");
    kill_process(pid, Signal::INT).expect("it runs");
    let last = said.last().expect("why it ends");
    assert!(last.contains("ended by SIGINT: the scrub continues"), "{last}");
    assert_eq!(piped.0.wait().expect("it ends").code(), Some(130));

    let read = |told: &Value| told["volumes"][0]["read_bytes"].as_u64().expect("a size");
    let told = cluster.wait(&["disk", "scrub", "--no-wait"], |told| read(told) > 0);
    let volume = &told["volumes"][0];
    assert_eq!((&volume["running"], &volume["found_total"]), (&true.into(), &0.into()), "{told:#}");
    assert!(volume["total_bytes"].as_u64() > Some(4_000_000), "records that are not in a full segment yet");

    let mut watched = Terminal::run(cluster.command(&["disk", "scrub", "--spu", "1"]), (80, 24));
    watched.wait("how far it is", |screen| screen.has(&["spu 1 ", " %"]));
    watched.press("\u{3}");
    assert_eq!(watched.ended().0, Some(130), "{}", watched.screen.text());
    terminate(&mut cluster.server);
}

#[test]
fn a_scrub_without_findings_says_so_and_one_of_no_volume_does_not_begin() {
    let mut cluster = Cluster::start("scrub-clean");
    assert_eq!(cluster.ask(&["topic", "create", "t"]).0, 0);
    assert_eq!(cluster.produce(&["t"], b"a\nb\n").0, 0);
    let (code, out, err) = cluster.ask(&["disk", "scrub"]);
    assert_eq!(code, 0, "{err}");
    assert!(out.starts_with("1 volume, ") && out.ends_with(" read: nothing is damaged\n"), "{out}");
    assert_eq!(cluster.ask(&["disk", "scrub", "--spu", "9"]).0, 4);
    assert_eq!(cluster.ask(&["disk", "scrub", "--volume", "/none"]).0, 4);
    terminate(&mut cluster.server);
}
