//! A rolling upgrade under load. Every server starts with an earlier build. Then one server after the other
//! restarts with this build.

use std::time::Duration;

use super::Scenario;
use super::bars::{Bar, EVERY_PARTITION, NO_REROUTE};
use super::kills::serves_reads;
use super::run::{Run, TOPIC};
use crate::cluster::{CONTROLLERS, Topology};

pub(super) fn scenarios() -> Vec<Scenario> {
    const NO_FULL_DISK: &str = "no disk is full";
    let scenario = Scenario::new(
        "rolling-upgrade",
        "server by server, this build replaces an earlier one; one node goes back and returns",
        |run| Box::pin(upgrade(run)),
    );
    vec![
        scenario
            .on(|| Topology { begins_earlier: true, ..super::three_nodes() })
            .within(Duration::from_secs(300))
            .without(&[
                (Bar::Detect, NO_FULL_DISK),
                NO_REROUTE,
                (Bar::Recover, NO_FULL_DISK),
                (Bar::LogLines, "restarts are no episode of a disk"),
                EVERY_PARTITION,
            ]),
    ]
}

async fn upgrade(run: &mut Run) -> anyhow::Result<()> {
    run.flowing(3, 1_000, 512).await?;
    for spu in 1..=3 {
        restart_spu(run, spu, false).await?;
    }
    // Builds differ in their number of threads, and each thread has descriptors.
    run.note_open_files();
    for id in 1..=CONTROLLERS {
        restart_controller(run, id).await?;
    }
    // Go back to the earlier build on one node, while the controllers run this build.
    restart_spu(run, 1, true).await?;
    restart_spu(run, 1, false).await?;
    may_restart(run).await
}

/// Upgrades a node like an operator: checks that it may restart, stops it, and starts the other build on the
/// same directory.
pub(super) async fn restart_spu(run: &mut Run, spu: u32, earlier: bool) -> anyhow::Result<()> {
    may_restart(run).await?;
    run.silence(spu);
    run.cluster.spu(spu).terminate();
    let ended = run.wait_ended(spu).await?;
    run.expect(ended == Some(0), || format!("spu {spu} ended with {ended:?} after SIGTERM"));
    run.cluster.change_build_of_spu(spu, earlier);
    let started = run.now();
    run.start_again(spu)?;
    serves_reads(run, spu, started).await?;
    acknowledged_again(run, started, &format!("spu {spu}")).await;
    Ok(())
}

/// As [`restart_spu`], for a controller.
pub(super) async fn restart_controller(run: &mut Run, id: u32) -> anyhow::Result<()> {
    may_restart(run).await?;
    run.say(&format!("controller {id} restarts"));
    run.cluster.controller(id).terminate();
    let stopping = run.now();
    while run.cluster.controller(id).ended()?.is_none() {
        anyhow::ensure!(run.now() < stopping + Duration::from_secs(15), "controller {id} does not stop");
        run.pause(0.05).await;
    }
    run.cluster.change_build_of_controller(id);
    let started = run.now();
    run.cluster.controller(id).start()?;
    acknowledged_again(run, started, &format!("controller {id}")).await;
    Ok(())
}

async fn may_restart(run: &mut Run) -> anyhow::Result<()> {
    run.cluster.command_line(&["cluster", "upgrade", "--check", "--wait", "60s"]).await?;
    Ok(())
}

async fn acknowledged_again(run: &mut Run, since: Duration, who: &str) {
    let again = run.until(Duration::from_secs(30), |run| run.first_ack(since, |_| true).is_some()).await;
    run.expect(again.is_some(), || format!("nothing is acknowledged in {TOPIC} after the restart of {who}"));
}
