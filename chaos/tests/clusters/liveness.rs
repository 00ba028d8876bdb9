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

#[test]
fn an_unknown_part_is_named() {
    let output = Command::new(env!("CARGO_BIN_EXE_plimsoll-chaos"))
        .args(["liveness", "no-such-part"])
        .output()
        .expect("it starts");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("no-such-part"), "{output:?}");
}

mod long_proof {
    use super::*;

    #[test]
    fn silence_is_not_death() {
        let built = plimsoll_host::process::find_binary();
        assert!(built.is_ok(), "{built:?}");
        let whole = std::env::var_os("PLIMSOLL_PROVE_FULL").is_some();
        let all: Vec<&str> = liveness::parts().iter().map(|part| part.scenario.name).collect();
        let orders: &[&[&str]] = if whole { &[&all] } else { &ONCE };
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
}
