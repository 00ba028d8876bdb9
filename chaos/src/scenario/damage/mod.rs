//! Files that are lost, bytes that go bad, directories that come back old: what one copy lacks comes from the others.
//!
//! ```text
//!   records in many small segments -> the fault -> a new consumer reads everything -> all copies are the same bytes
//! ```
//!
//! A table says what happens to which copy; each kind of damage has a partition of its own, so one start meets all of
//! them.

mod copies;

use std::time::Duration;

use anyhow::{Context as _, bail};
use plimsoll_client::{SpuId, TopicConfig};
use plimsoll_proto::numbers::millis;

use self::copies::Copies;
use super::Scenario;
use super::bars::{Bar, EVERY_PARTITION, NO_REROUTE};
use super::run::{Run, TOPIC, Whole};
use crate::cluster::Topology;
use crate::filler::Filler;
use crate::nemesis::damage::Damage::{
    self, BadEnd, Checkpoint, Emptied, Garbled, Index, Lost, NoCheckpoint, Removed, Seal, Zeroed,
};
use crate::nemesis::damage::Segment::{Active, First, Last, Middle};
use crate::nemesis::damage::logs;
use crate::rig::{VolumeSpec, program};

/// Damage for a single copy. It is applied to a partition that the node leads, and to one that it follows.
const ON_ONE: [Damage; 11] = [
    Lost(Last),
    Lost(Middle),
    Lost(First),
    Garbled(First),
    Zeroed(Middle),
    Index(Middle),
    Seal(Last),
    Checkpoint,
    NoCheckpoint,
    Emptied,
    Removed,
];

/// Damage for the three copies of a partition. Together they still have all records.
const ON_ALL: [[Damage; 3]; 5] = [
    [Lost(First), Lost(Middle), Lost(Last)],
    [Garbled(First), Zeroed(Middle), Garbled(Last)],
    [Emptied, Lost(First), Zeroed(Last)],
    [Checkpoint, Index(Middle), Lost(Last)],
    [Removed, Seal(Last), Garbled(Middle)],
];

/// One copy of each partition lacks its end, and none of its files shows that.
const ENDS_LOST: [[Damage; 3]; 2] =
    [[Lost(Active), Lost(First), Garbled(Middle)], [BadEnd, Zeroed(First), Lost(Middle)]];

/// Garbled bytes while the nodes run. No node restarts, so only readers and the scrub find them.
const ON_ALL_RUNNING: [[Damage; 3]; 3] = [
    [Garbled(First), Zeroed(Middle), Garbled(Last)],
    [Zeroed(First), Index(Middle), Seal(Last)],
    [Checkpoint, Garbled(Middle), NoCheckpoint],
];

const NODES: [u32; 3] = [1, 2, 3];
/// Number of partitions. Each node leads a third of them.
const PARTITIONS: u32 = 36;
const SEGMENT_BYTES: u64 = 64 << 10;
/// Size of a batch. A segment holds several batches.
const BATCH_BYTES: u32 = 16 << 10;
/// Number of segments of each copy before the damage.
const SEGMENTS: usize = 6;
/// Bytes that a copy loses in `large-repair`.
const LARGE_BYTES: u64 = 256 << 20;
/// Time limit until everything is read, and until every copy is complete again.
const HEAL_MAX: Duration = Duration::from_secs(30);

const AT_REST: super::Without = &[
    (Bar::Detect, "no disk fills"),
    (Bar::Reroute, "no disk fills"),
    (Bar::Recover, "no disk fills"),
    (Bar::LogLines, "no disk fills, so there is no episode"),
    EVERY_PARTITION,
];

const WHILE_FULL: super::Without = &[
    (Bar::Detect, "the disk is full before its node starts"),
    NO_REROUTE,
    (Bar::LogLines, "a start ends the episode"),
    EVERY_PARTITION,
];

pub(super) fn scenarios() -> Vec<Scenario> {
    vec![
        Scenario::new(
            "damaged-copies",
            "one node starts with copies that are damaged in eleven ways",
            |run| Box::pin(damaged_copies(run, &ON_ONE, false)),
        )
        .smoke()
        .without(AT_REST),
        Scenario::new("damaged-copies-while-full", "the same with 0 bytes free on its disk", |run| {
            Box::pin(damaged_copies(run, &ON_ONE, true))
        })
        .without(WHILE_FULL),
        Scenario::new(
            "damaged-everywhere",
            "the three copies of every partition are damaged in different places",
            |run| Box::pin(damaged_everywhere(run, &ON_ALL)),
        )
        .without(AT_REST),
        Scenario::new(
            "lost-end",
            "a leader starts first; its newest records are missing or garbled",
            |run| Box::pin(damaged_copies(run, &[Lost(Active), BadEnd], false)),
        )
        .without(AT_REST),
        Scenario::new("lost-end-while-full", "the same with 0 bytes free on its disk", |run| {
            Box::pin(damaged_copies(run, &[Lost(Active), BadEnd], true))
        })
        .without(WHILE_FULL),
        Scenario::new(
            "lost-ends",
            "one copy lacks its end, and the other two copies are damaged in other places",
            |run| Box::pin(damaged_everywhere(run, &ENDS_LOST)),
        )
        .without(AT_REST),
        Scenario::new(
            "damaged-while-running",
            "bytes of all copies are garbled while the nodes run; then the nodes scrub their volumes",
            |run| Box::pin(damaged_while_running(run)),
        )
        .without(AT_REST),
        Scenario::new("old-directory", "a leader starts first, with an older copy of its directory", |run| {
            Box::pin(old_directory(run, false))
        })
        .without(AT_REST),
        Scenario::new("old-directory-while-full", "the same with 0 bytes free on its disk", |run| {
            Box::pin(old_directory(run, true))
        })
        .without(WHILE_FULL),
        Scenario::new("large-repair", "a leader has lost 256 MiB of one partition", |run| {
            Box::pin(large_repair(run))
        })
        .on(|| Topology::three_nodes(VolumeSpec::of_bytes(4 * LARGE_BYTES)))
        .within(Duration::from_secs(240))
        .whole(Whole::Exempt("a repair of this size may take 30 s; see healed_ms"))
        .without(AT_REST),
    ]
}

async fn large_repair(run: &mut Run) -> anyhow::Result<()> {
    let config = TopicConfig { partitions: 1, segment_bytes: LARGE_BYTES / 16, ..TopicConfig::default() };
    run.flowing_of(config, 1_000, 16 << 10).await?;
    let copies = Copies::of(run, 1)?;
    let enough = run.until(Duration::from_secs(90), |_| copies.all().all(|folder| logs(&folder).len() > 19));
    enough.await.context("the copies do not have 19 sealed segments after 90 s")?;
    slow_down(run).await?;
    let spu = run.a_leader()?;
    let before = copies.stop_all(run)?;
    let mut lost = 0;
    for log in logs(&copies.folder(spu, 0)) {
        if lost < LARGE_BYTES {
            lost += std::fs::metadata(&log)?.len();
            rustix::fs::unlink(log)?;
        }
    }
    run.say(&format!("spu {spu} has lost {} MiB", lost >> 20));
    let started = run.now();
    for spu in NODES {
        run.start_again(spu)?;
    }
    health_names(run, "REPLICA_DAMAGED").await?;
    read_everything(run, started).await?;
    healed(run, &copies, &before, started).await
}

/// Waits until `plimsoll cluster health` has a finding with this code.
async fn health_names(run: &mut Run, code: &str) -> anyhow::Result<()> {
    let deadline = run.now() + Duration::from_secs(10);
    loop {
        // Its exit code is not 0 while the cluster is degraded.
        let output =
            run.cluster.start_command(&["cluster", "health", "-o", "wide"])?.wait_with_output().await?;
        let health = String::from_utf8_lossy(&output.stdout);
        if health.contains(code) {
            run.say(&format!("health names {code}"));
            return Ok(());
        }
        anyhow::ensure!(run.now() < deadline, "health does not name {code}:\n{health}");
        run.pause(0.2).await;
    }
}

async fn damaged_copies(run: &mut Run, ways: &[Damage], full: bool) -> anyhow::Result<()> {
    let copies = written(run).await?;
    let spu = run.a_leader()?;
    let led = run.led_by(TOPIC, spu);
    let followed: Vec<u32> = (0..PARTITIONS).filter(|index| !led.contains(index)).collect();
    let before = copies.stop_all(run)?;
    for mut partitions in [led.clone(), followed] {
        if partitions.len() < ways.len() {
            bail!("spu {spu} leads {} of {PARTITIONS} partitions", led.len());
        }
        // The ways that take the newest sealed records come first in the tables.
        partitions.sort_by_key(|index| copies.is_uneven(*index));
        for (index, damage) in partitions.iter().zip(ways) {
            damage.strike(&copies.folder(spu, *index))?;
        }
    }
    run.say(&format!("{} copies on spu {spu} are damaged", 2 * ways.len()));
    first_of_all(run, &copies, &before, spu, full).await
}

async fn damaged_everywhere(run: &mut Run, table: &[[Damage; 3]]) -> anyhow::Result<()> {
    let copies = written(run).await?;
    let before = copies.stop_all(run)?;
    copies.strike_all(table)?;
    run.has_damaged_all_copies = true;
    run.say("all copies are damaged");
    let started = run.now();
    for spu in NODES {
        run.start_again(spu)?;
    }
    read_everything(run, started).await?;
    healed(run, &copies, &before, started).await
}

async fn damaged_while_running(run: &mut Run) -> anyhow::Result<()> {
    let copies = written(run).await?;
    let before = copies.bytes_in_common();
    let began = run.now();
    copies.strike_all(&ON_ALL_RUNNING)?;
    run.say("all copies are damaged while their nodes run");
    read_everything(run, began).await?;
    for spu in NODES {
        let image = run.client.metadata();
        let info = image.spus.get(&SpuId(spu)).context("a node")?;
        for volume in &info.volumes {
            run.client.node(SpuId(spu)).scrub(volume.volume_id.clone(), false).await?;
        }
    }
    healed(run, &copies, &before, began).await
}

/// The node is paused while its directory is copied, so the copy shows one moment.
async fn old_directory(run: &mut Run, full: bool) -> anyhow::Result<()> {
    let copies = written(run).await?;
    let spu = run.a_leader()?;
    let data = run.cluster.disk(spu).data().to_owned();
    let (data, kept) = (data.display().to_string(), run.cluster.root().join("old").display().to_string());
    run.cluster.spu(spu).pause();
    let copied = program::run("cp", &["-a", &data, &kept]);
    run.cluster.spu(spu).go_on();
    copied?;
    let acked = run.acked();
    let more = run.until(Duration::from_secs(20), |run| run.acked() > acked + 2_000).await;
    run.expect(more.is_some(), || "nothing is acknowledged after the copy was made".to_owned());
    let before = copies.stop_all(run)?;
    std::fs::remove_dir_all(&data)?;
    program::run("cp", &["-a", &kept, &data])?;
    run.say(&format!("spu {spu} has an older copy of its directory"));
    first_of_all(run, &copies, &before, spu, full).await
}

/// Starts the damaged node first, and then the others. It must not lead partitions whose records it lacks.
async fn first_of_all(
    run: &mut Run,
    copies: &Copies,
    before: &[u64],
    spu: u32,
    full: bool,
) -> anyhow::Result<()> {
    let disk = run.cluster.disk(spu).clone();
    let mut filler = if full { Some(Filler::create(&disk)?) } else { None };
    while let Some(filler) = &mut filler
        && !filler.take(16 << 20)?
    {}
    let stopped = run.incarnation(spu);
    run.start_again(spu)?;
    let back = run.until(Duration::from_secs(20), |run| run.incarnation(spu) > stopped).await;
    run.expect(back.is_some(), || format!("spu {spu} is not registered 20 s after its start"));
    for other in NODES.into_iter().filter(|other| *other != spu) {
        run.start_again(other)?;
    }
    let mut from = run.now();
    read_everything(run, from).await?;
    if let Some(filler) = filler {
        run.expect_flow("while the disk of damaged copies is full").await;
        health_names(run, "PARTITION_UNDER_REPLICATED").await?;
        // A copy that lacks only its end is behind, and has no range to repair.
        let facts = run.facts(spu).await?;
        if facts.iter().flat_map(|volume| &volume.damaged_replicas).any(|copy| copy.from < copy.to) {
            health_names(run, "REPLICA_DAMAGED").await?;
        }
        from = run.now();
        filler.remove()?;
        let recover = run.recover_ms(spu, from).await;
        run.bar(Bar::Recover, recover);
    }
    healed(run, copies, before, from).await
}

async fn read_everything(run: &mut Run, from: Duration) -> anyhow::Result<()> {
    let read = run.read_again(HEAL_MAX).await?.map(|at| millis(at.saturating_sub(from)));
    run.figure("read_everything_ms", read, Some(millis(HEAL_MAX)));
    Ok(())
}

/// Waits until every copy is in sync and has the same bytes as before.
async fn healed(run: &mut Run, copies: &Copies, before: &[u64], from: Duration) -> anyhow::Result<()> {
    let mut told_max = 0;
    let healed = loop {
        let now = run.now();
        let mut told = 0;
        for spu in NODES {
            let facts = run.facts(spu).await.unwrap_or_default();
            told += facts.iter().map(|volume| volume.replicas_damaged).sum::<u32>();
        }
        told_max = told.max(told_max);
        let in_sync = NODES.iter().all(|spu| run.in_sync(*spu));
        let differs = if told == 0 && in_sync { copies.difference(before)? } else { None };
        if told == 0 && in_sync && differs.is_none() {
            break Some(now);
        }
        if now.saturating_sub(from) > HEAL_MAX {
            let differs = differs
                .unwrap_or_else(|| format!("{told} copies are reported as damaged, in sync: {in_sync}"));
            run.expect(false, || format!("not every copy is whole: {differs}"));
            break None;
        }
        run.pause(0.1).await;
    };
    run.figure("healed_ms", healed.map(|at| millis(at.saturating_sub(from))), Some(millis(HEAL_MAX)));
    run.figure("told_damaged", Some(told_max.into()), None);
    let mut mended = 0;
    for spu in NODES {
        mended += run.facts(spu).await?.iter().map(|volume| volume.mended_bytes_total).sum::<u64>();
    }
    run.figure("mended_bytes", Some(mended), None);
    run.expect_flow("after all copies are whole").await;
    Ok(())
}

/// Creates the judged topic, fills enough segments of each copy, and starts a producer that continues.
async fn written(run: &mut Run) -> anyhow::Result<Copies> {
    let config = TopicConfig {
        partitions: PARTITIONS,
        segment_bytes: SEGMENT_BYTES,
        batch_bytes_max: BATCH_BYTES,
        ..TopicConfig::default()
    };
    run.flowing_of(config, 2_000, 4_096).await?;
    let copies = Copies::of(run, PARTITIONS)?;
    let enough =
        run.until(Duration::from_secs(40), |_| copies.all().all(|folder| logs(&folder).len() > SEGMENTS));
    if enough.await.is_none() {
        bail!("the copies do not have {SEGMENTS} sealed segments after 40 s");
    }
    slow_down(run).await?;
    Ok(copies)
}

/// Replaces the first producer by a slower one.
async fn slow_down(run: &mut Run) -> anyhow::Result<()> {
    run.loads[0].stop();
    run.load(TOPIC, 600, 2_048).await?;
    let acked = run.acked();
    if run.until(Duration::from_secs(10), |run| run.acked() > acked + 600).await.is_none() {
        bail!("nothing is acknowledged to the second producer");
    }
    Ok(())
}
