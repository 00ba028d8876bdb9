//! Runs the quick scenarios as an end-to-end test. No acknowledged record may be lost when disks fill.

use std::process::{Command, Stdio};

#[test]
fn a_full_leader_loses_nothing() {
    hold("a_full_leader_loses_nothing", "leader-full");
}

#[test]
fn one_node_loses_nothing_when_the_disk_below_its_image_fills() {
    hold("one_node_loses_nothing_when_the_disk_below_its_image_fills", "full-below-the-only-disk");
}

fn hold(test: &str, scenarios: &str) {
    let built = plimsoll_host::process::find_binary();
    assert!(built.is_ok(), "{built:?}");
    // The text goes to the log of the test, and the results to standard output.
    let output = Command::new(env!("CARGO_BIN_EXE_plimsoll-chaos"))
        .args(["run", scenarios, "--json", "--no-color"])
        .stdin(Stdio::null())
        .output()
        .expect("it starts");
    let story = String::from_utf8_lossy(&output.stderr);
    let outcomes: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|error| panic!("no outcomes ({error}); the story:\n{story}"));
    assert!(!outcomes.is_empty(), "{story}");
    if outcomes.iter().all(|outcome| outcome["verdict"] == "skip") {
        println!("SKIPPED {test}: {}", outcomes[0]["reasons"][0]);
        return;
    }
    for outcome in &outcomes {
        assert_eq!(outcome["verdict"], "pass", "{outcome:#}\n{story}");
    }
    assert!(output.status.success(), "{}", output.status);
}

#[test]
fn an_unknown_scenario_is_named() {
    let output = Command::new(env!("CARGO_BIN_EXE_plimsoll-chaos"))
        .args(["run", "no-such-scenario"])
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no-such-scenario"), "{output:?}");
}

mod long {
    use super::*;

    #[test]
    fn the_quick_scenarios_hold() {
        hold("the_quick_scenarios_hold", "--smoke");
    }
}
