//! The test of `scripts/prove liveness`. Real processes are stopped, frozen, cut off or killed. By default
//! each kind of fault happens once, with some clusters side by side. With `PLIMSOLL_PROVE_FULL` all
//! repetitions run, which takes half an hour.

use std::process::{Command, Output, Stdio};

use plimsoll_chaos::scenario::liveness;

/// Parts that run side by side, because they mostly wait. Parts with limits for medians run only in the full
/// proof.
const ONCE: [&[&str]; 4] = [
    &["--quick"],
    &["long-stops", "scale-out", "--times", "1"],
    &["frozen-volume", "frozen-node", "--times", "1"],
    &["silent", "unheard", "--times", "1"],
];

/// The names of the parts in a share of the proof, such as `2/3` for the second third.
fn parts_of(share: &str) -> Vec<&'static str> {
    let numbers = share.split_once('/').and_then(|(own, all)| own.parse().ok().zip(all.parse().ok()));
    let (own, all): (usize, usize) = numbers.expect("PLIMSOLL_PROVE_SHARE has the form 2/3");
    let parts = liveness::parts();
    assert!((1..=all.min(parts.len())).contains(&own), "there is no share {share}");
    parts.iter().skip(own - 1).step_by(all).map(|part| part.scenario.name).collect()
}

#[test]
fn the_shares_have_each_part_once() {
    let (mut shared, mut all) = (["1/3", "2/3", "3/3"].map(parts_of).concat(), parts_of("1/1"));
    shared.sort_unstable();
    all.sort_unstable();
    assert_eq!((all.len(), shared), (liveness::parts().len(), all));
}

#[test]
fn silence_is_not_death() {
    let built = plimsoll_host::process::find_binary();
    assert!(built.is_ok(), "{built:?}");
    let whole = std::env::var_os("PLIMSOLL_PROVE_FULL").is_some();
    let share = parts_of(std::env::var("PLIMSOLL_PROVE_SHARE").as_deref().unwrap_or("1/1"));
    let orders: &[&[&str]] = if whole { &[&share] } else { &ONCE };
    let started: Vec<_> = orders
        .iter()
        .map(|order| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll-chaos"));
            command.arg("liveness").args(*order).stdin(Stdio::null()).stdout(Stdio::piped());
            command.stderr(Stdio::inherit()).spawn().expect("it starts")
        })
        .collect();
    // Wait for all of them before judging, so that each one removes its own mounts.
    let ended: Vec<Output> =
        started.into_iter().map(|child| child.wait_with_output().expect("it ends")).collect();
    for (output, order) in ended.iter().zip(orders) {
        let told = String::from_utf8_lossy(&output.stdout);
        print!("{told}");
        assert!(output.status.success(), "{order:?}: {}; {told}", output.status);
        assert!(told.contains("CASES liveness"), "{order:?}: {told}");
    }
}

#[test]
fn an_unknown_part_is_named() {
    let output = Command::new(env!("CARGO_BIN_EXE_plimsoll-chaos"))
        .args(["liveness", "no-such-part"])
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no-such-part"), "{output:?}");
}
