//! A rolling upgrade under load. Every server starts with an earlier build. Then one server after the other
//! restarts with this build. The whole cluster goes back and returns, and then its feature level rises.
//! The SDK writes the judged topic. `tests/kafka/lifetime/upgrade.py` uses all other kinds of topics.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use super::Scenario;
use super::bars::NOTHING_FILLS;
use super::kills::serves_reads;
use super::run::{Run, TOPIC};
use crate::cluster::{CONTROLLERS, Topology, find_earlier_binary};
use crate::workload::kafka;

/// Records that each topic of the users takes while a server is down, and between two steps.
const WHILE_DOWN: u32 = 40;
const BETWEEN_STEPS: u32 = 600;

pub(super) fn scenarios() -> Vec<Scenario> {
    let scenario = Scenario::new(
        "rolling-upgrade",
        "server by server, this build replaces an earlier one; all go back and return; then the feature level rises",
        |run| Box::pin(upgrade(run)),
    );
    vec![
        scenario
            .on(|| Topology {
                begins_earlier: true,
                fixed_kafka_ports: true,
                object_store: Some("bucket"),
                ..super::three_nodes()
            })
            .within(Duration::from_secs(1200))
            .without(NOTHING_FILLS),
    ]
}

async fn upgrade(run: &mut Run) -> anyhow::Result<()> {
    // At this rate, the records of the longest run fit on the disks.
    run.flowing(3, 200, 64).await?;
    let mut users = Users::start(run)?;
    users.advance(BETWEEN_STEPS).await?;
    users.roll_spus(run, false).await?;
    users.roll_controllers(run, 1..=CONTROLLERS, false).await?;
    let said = run.cluster.command_line(&["cluster", "upgrade", "--check", "--wait", "60s"]).await?;
    run.expect(said.contains("plimsoll cluster finalize"), || format!("no word of a higher level: {said}"));
    users.check(run, "present").await?;

    // One earlier server of either kind keeps the level where it is.
    users.advance(WHILE_DOWN).await?;
    restart_spu(run, 1, true).await?;
    stays_at_its_level(run, "storage node 1 supports only level").await?;
    users.roll_controllers(run, 1..=CONTROLLERS, true).await?;
    users.roll_spus(run, true).await?;
    users.check(run, "earlier").await?;
    users.advance(WHILE_DOWN).await?;
    users.roll_spus(run, false).await?;
    users.roll_controllers(run, 2..=CONTROLLERS, false).await?;
    may_restart(run).await?;
    run.cluster.command_line(&["controller", "transfer", "2"]).await?;
    stays_at_its_level(run, "controller 1 supports only level").await?;
    users.roll_controllers(run, 1..=1, false).await?;
    users.check(run, "present").await?;

    users.advance(WHILE_DOWN).await?;
    may_restart(run).await?;
    let raised = run.now();
    run.cluster.command_line(&["cluster", "finalize"]).await?;
    acknowledged_again(run, raised, "the features").await;
    users.check(run, "present").await?;
    users.end().await?;
    // The copy would get ever older without its mirror.
    run.cluster.command_line(&["topic", "delete", "mirrored"]).await?;
    earlier_controller_stays_out(run).await?;
    earlier_node_stays_out(run).await?;
    // Builds differ in their number of threads, and each thread has descriptors.
    run.note_open_files();
    may_restart(run).await
}

/// The program with the Kafka clients, a queue, a mirror and both command lines. It ends when its input is closed.
struct Users {
    process: Child,
    answers: Lines<BufReader<ChildStdout>>,
}

impl Users {
    fn start(run: &Run) -> anyhow::Result<Self> {
        let mut process = Command::new(kafka::python()?)
            .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/kafka"))
            .args(["-B", "-m", "lifetime.upgrade"])
            .args([&find_earlier_binary()?, run.cluster.binary(), run.cluster.root()])
            .args([run.cluster.controller_addresses().join(","), kafka::servers(&run.client)])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let answers = BufReader::new(process.stdout.take().context("a pipe")?).lines();
        Ok(Self { process, answers })
    }

    async fn order(&mut self, order: &str) -> anyhow::Result<()> {
        self.process.stdin.as_mut().context("a pipe")?.write_all(format!("{order}\n").as_bytes()).await?;
        ensure!(self.answers.next_line().await?.as_deref() == Some("done"), "the users failed at `{order}`");
        Ok(())
    }

    async fn advance(&mut self, records: u32) -> anyhow::Result<()> {
        self.order(&format!("advance {records}")).await
    }

    /// `build` is that of the servers.
    async fn check(&mut self, run: &mut Run, build: &str) -> anyhow::Result<()> {
        may_restart(run).await?;
        self.advance(BETWEEN_STEPS).await?;
        self.order(&format!("check {build}")).await?;
        run.say(&format!("all kinds of topics are whole with the {build} build"));
        Ok(())
    }

    async fn end(mut self) -> anyhow::Result<()> {
        // The wait closes the input.
        ensure!(self.process.wait().await?.success(), "the users failed at their end");
        Ok(())
    }

    async fn roll_spus(&mut self, run: &mut Run, earlier: bool) -> anyhow::Result<()> {
        for spu in 1..=3 {
            may_restart(run).await?;
            stop_spu(run, spu).await?;
            self.advance(WHILE_DOWN).await?;
            start_spu(run, spu, earlier).await?;
        }
        Ok(())
    }

    async fn roll_controllers(
        &mut self,
        run: &mut Run,
        ids: RangeInclusive<u32>,
        earlier: bool,
    ) -> anyhow::Result<()> {
        for id in ids {
            may_restart(run).await?;
            stop_controller(run, id).await?;
            self.advance(WHILE_DOWN).await?;
            start_controller(run, id, earlier).await?;
        }
        Ok(())
    }
}

async fn stays_at_its_level(run: &mut Run, why: &str) -> anyhow::Result<()> {
    may_restart(run).await?;
    let said = run.cluster.command_line(&["cluster", "finalize"]).await.map_err(|error| error.to_string());
    let refused = said.as_ref().is_err_and(|error| error.contains(why));
    run.expect(refused, || format!("the level must stay because {why}: {said:?}"));
    Ok(())
}

/// At the higher level, the earlier build of a node ends with a message and changes no file.
async fn earlier_node_stays_out(run: &mut Run) -> anyhow::Result<()> {
    const SPU: u32 = 1;
    may_restart(run).await?;
    stop_spu(run, SPU).await?;
    let data = run.cluster.disk(SPU).data().to_owned();
    let before = contents(&data)?;
    run.cluster.change_build_of_spu(SPU, true);
    run.cluster.spu(SPU).start()?;
    let ended = run.wait_ended(SPU).await?;
    let said = run.cluster.spu(SPU).last_lines(3);
    let refused = ended.is_some_and(|code| code != 0) && said.contains("install a newer version");
    run.expect(refused, || format!("the earlier build ended with {ended:?}: {said}"));
    run.expect(contents(&data)? == before, || "the earlier build changed the data directory".to_owned());
    start_spu(run, SPU, false).await
}

/// At the higher level, the earlier build of a controller names the cause and takes no part.
async fn earlier_controller_stays_out(run: &mut Run) -> anyhow::Result<()> {
    const ID: u32 = 1;
    restart_controller(run, ID, true).await?;
    let says_why =
        |run: &mut Run| run.cluster.controller(ID).last_lines(10).contains("install a newer version");
    let deadline = run.now() + Duration::from_secs(15);
    while !says_why(run) && run.now() < deadline {
        run.pause(0.1).await;
    }
    let said_why = says_why(run);
    run.expect(said_why, || {
        format!("the earlier build of controller {ID} does not say why it takes no part")
    });
    stop_controller(run, ID).await?;
    start_controller(run, ID, false).await
}

/// Returns the bytes of every file below a folder.
fn contents(folder: &Path) -> std::io::Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut found = BTreeMap::new();
    for entry in std::fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(contents(&path)?);
        } else {
            found.insert(path.clone(), std::fs::read(path)?);
        }
    }
    Ok(found)
}

/// Upgrades a node like an operator: checks that it may restart, stops it, and starts the other build on the
/// same directory.
pub(super) async fn restart_spu(run: &mut Run, spu: u32, earlier: bool) -> anyhow::Result<()> {
    may_restart(run).await?;
    stop_spu(run, spu).await?;
    start_spu(run, spu, earlier).await
}

pub(super) async fn stop_spu(run: &mut Run, spu: u32) -> anyhow::Result<()> {
    run.silence(spu);
    run.cluster.spu(spu).terminate();
    let ended = run.wait_ended(spu).await?;
    run.expect(ended == Some(0), || format!("spu {spu} ended with {ended:?} after SIGTERM"));
    Ok(())
}

pub(super) async fn start_spu(run: &mut Run, spu: u32, earlier: bool) -> anyhow::Result<()> {
    run.cluster.change_build_of_spu(spu, earlier);
    let started = run.now();
    run.start_again(spu)?;
    serves_reads(run, spu, started).await?;
    acknowledged_again(run, started, &format!("spu {spu}")).await;
    Ok(())
}

/// As [`restart_spu`], for a controller.
pub(super) async fn restart_controller(run: &mut Run, id: u32, earlier: bool) -> anyhow::Result<()> {
    may_restart(run).await?;
    stop_controller(run, id).await?;
    start_controller(run, id, earlier).await
}

pub(super) async fn stop_controller(run: &mut Run, id: u32) -> anyhow::Result<()> {
    run.say(&format!("controller {id} restarts"));
    run.cluster.controller(id).terminate();
    let stopping = run.now();
    while run.cluster.controller(id).ended()?.is_none() {
        ensure!(run.now() < stopping + Duration::from_secs(15), "controller {id} does not stop");
        run.pause(0.05).await;
    }
    Ok(())
}

pub(super) async fn start_controller(run: &mut Run, id: u32, earlier: bool) -> anyhow::Result<()> {
    run.cluster.change_build_of_controller(id, earlier);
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
    run.expect(again.is_some(), || format!("nothing is acknowledged in {TOPIC} after the change of {who}"));
}
