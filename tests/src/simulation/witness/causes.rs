//! One fault whose cause is known. The seed picks it. Health must name that cause, put the consequences beneath it, and page for
//! it if it lasts or keeps coming back.

use std::time::Duration;

use plimsoll_advice::health::{self, Finding};
use plimsoll_client::{Record, SpuId, TopicConfig};
use plimsoll_history::{TOLD_WITHIN, Trouble};
use plimsoll_host::Random;
use plimsoll_proto::v1::{AlertState, DiskLevel, SpuState};
use plimsoll_storage::volume::read_identity;

use super::{TRUTH_EVERY, settle};
use crate::simulation::copies::NEW_SPU;
use crate::simulation::faults::{Fault, Node};
use crate::simulation::observer::{Observer, Problem};
use crate::simulation::placed::create_on;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6361_7573_6573_2e2e;
const TOPIC: &str = "faulted";
const NODE: Node = Node::Spu(NEW_SPU);
const SECOND: Duration = Duration::from_secs(1);
/// The longest hold of a node or of its leaderships, and some time to catch up.
const BACK_WITHIN: Duration = Duration::from_secs(330);
/// The first wait for a leadership that was lost again.
const WAIT_FIRST: Duration = Duration::from_secs(10);

pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    // Earlier damage may have stopped a replica for good. Its finding would have a cause of its own.
    if observer.told.borrow().witness.witness.said().iter().any(|said| said.code.starts_with("PARTITION_")) {
        return Ok(());
    }
    let seed = observer.told.borrow().seed;
    match Random::seeded(seed ^ APART).below(4) {
        0 => Box::pin(lose_only_replica(observer)).await?,
        1 => Box::pin(cut_one_link(observer)).await?,
        2 => Box::pin(fail_as_leader_again_and_again(observer)).await?,
        _ => Box::pin(fill_slowly(observer)).await?,
    }
    observer.client.admin().delete_topic(TOPIC).await?;
    settle(observer).await
}

/// The dead node is the cause of its partition's outage, which the events keep.
async fn lose_only_replica(observer: &Observer) -> Result<(), Problem> {
    observer.line("health must explain a dead node");
    create(observer, &[NEW_SPU], 1).await?;
    inject(observer, Fault::Kill(NODE));
    await_cause(observer, "SPU_OFFLINE", &format!("spu {NEW_SPU} "), "PARTITION_NO_LEADER").await?;
    let (partition, _) = observer.partition_of(TOPIC, 0)?;
    let states = || -> Vec<String> {
        let Some(view) = observer.told.borrow().truth.newest() else { return Vec::new() };
        let events = view.state.events().after(0);
        events
            .filter(|event| {
                event.kind == "partition_state" && event.topic_id == partition.topic_id.to_bytes()
            })
            .map(|event| event.to.clone())
            .collect()
    };
    observer.wait_for("the outage is an event", 5 * SECOND, || states() == ["down"]).await?;
    inject(observer, Fault::Start(NODE));
    observer.wait_for("its end is an event", TOLD_WITHIN, || states() == ["down", "served"]).await?;
    let is_online = || {
        let image = observer.client.metadata();
        image.spus.get(&SpuId(NEW_SPU.into())).is_some_and(|node| node.state() == SpuState::Online)
    };
    observer.wait_for("the node is online", BACK_WITHIN, is_online).await
}

/// All nodes are online, but a follower can't reach its leader.
async fn cut_one_link(observer: &Observer) -> Result<(), Problem> {
    observer.line("health must explain a cut link");
    create(observer, &[1, NEW_SPU], 1).await?;
    observer.wait_for("node 1 leads", BACK_WITHIN, || leader(observer) == Some(1)).await?;
    let producer = observer.client.producer(TOPIC).deadline(TOLD_WITHIN).build().await?;
    inject(observer, Fault::Cut { from: NODE, to: Node::Spu(1), both: true });
    observer.host.clock.sleep(SECOND).await;
    producer.send(Record::new("the follower misses this")).await?.await?;
    await_cause(observer, "SPU_UNREACHABLE", "node 1", "PARTITION_UNDER_REPLICATED").await?;
    inject(observer, Fault::Heal(NODE, Node::Spu(1)));
    Ok(())
}

/// The followers lose the node whenever it leads, as behind a slow link. Each outage is far shorter than the delay of any alert.
async fn fail_as_leader_again_and_again(observer: &Observer) -> Result<(), Problem> {
    const ROUNDS_MAX: u32 = 5;
    observer.line("health must explain a fault that comes and goes");
    create(observer, &[NEW_SPU, 1, 2], 2).await?;
    let clock = &observer.host.clock;
    let leads = || leader(observer) == Some(NEW_SPU.into());
    observer.wait_for("the node leads", BACK_WITHIN, leads).await?;
    observer.told.borrow_mut().witness.lasting.insert(Trouble::Outage);
    let mut wait_min = Duration::ZERO;
    for _ in 0..ROUNDS_MAX {
        Node::SPUS.into_iter().for_each(|to| inject(observer, Fault::Cut { from: NODE, to, both: true }));
        observer.wait_for("another node leads", 20 * SECOND, || !leads()).await?;
        let lost_at = clock.now();
        Node::SPUS.into_iter().for_each(|to| inject(observer, Fault::Heal(NODE, to)));
        observer.wait_for("the leadership returns", BACK_WITHIN, leads).await?;
        let waited = clock.now().saturating_sub(lost_at);
        if waited + SECOND < wait_min {
            return Err(format!("the leadership has returned after {waited:?}, not {wait_min:?}").into());
        }
        if fires(observer, "SPU_UNREACHABLE").await? {
            observer.told.borrow_mut().witness.lasting.remove(&Trouble::Outage);
            return Ok(());
        }
        wait_min = WAIT_FIRST.max(wait_min * 2);
    }
    Err(format!("a leader has failed {ROUNDS_MAX} times, and no alert names its links").into())
}

/// Another program fills a disk below its mark of reclaim. The page must come while the disk takes records.
async fn fill_slowly(observer: &Observer) -> Result<(), Problem> {
    const BYTES_PER_S: u64 = 16 << 10;
    observer.line("health must explain a disk that will be full");
    create(observer, &[NEW_SPU], 1).await?;
    let disk = observer.told.borrow().truth.disks()[&NODE].clone();
    let volume = read_identity(&disk)?.ok_or("the disk has no volume")?.volume_id;
    let facts = || {
        let volumes = observer.told.borrow().machines.nodes[&NODE].volume_facts();
        volumes.into_iter().find(|facts| facts.volume_id == volume.to_bytes()).ok_or("the volume is gone")
    };
    // The planner would make room.
    let moves = observer.client.admin().moves();
    moves.pause(true).await?;
    while !fires(observer, "RECLAIM_CANNOT_KEEP_UP").await? {
        if facts()?.level() == DiskLevel::ReadOnly {
            return Err("the disk has filled for minutes, and its refusal is the first page".into());
        }
        // The node may still be removing the topic of an earlier phase.
        disk.take_bytes(disk.available_bytes().saturating_sub(facts()?.reclaim_enter_bytes).max(BYTES_PER_S));
        observer.host.clock.sleep(SECOND).await;
    }
    disk.release();
    Ok(moves.pause(false).await.map(drop)?)
}

async fn create(observer: &Observer, nodes: &[u8], min_in_sync: u32) -> Result<(), Problem> {
    create_on(observer, TOPIC, TopicConfig { min_in_sync, ..Default::default() }, nodes).await
}

fn leader(observer: &Observer) -> Option<u32> {
    observer.partition_of(TOPIC, 0).ok().map(|(_, info)| info.leader)
}

/// The servers may log as much for it as for a restart.
fn inject(observer: &Observer, fault: Fault) {
    let wanted = &mut observer.told.borrow_mut().wanted;
    wanted.restarts += u64::from(matches!(fault, Fault::Kill(_) | Fault::Cut { .. }));
    wanted.faults.push_back(fault);
}

async fn fires(observer: &Observer, code: &str) -> Result<bool, Problem> {
    let listed = observer.client.admin().list_alerts().await?.alerts;
    let firing = listed.iter().filter(|status| status.state() == AlertState::Firing);
    Ok(firing.flat_map(|status| &status.alert).any(|alert| alert.code == code))
}

/// Waits until `cause` names this member and follows from nothing, and all findings about partitions stand beneath it.
async fn await_cause(
    observer: &Observer,
    cause: &str,
    member: &str,
    consequence: &str,
) -> Result<(), Problem> {
    let clock = &observer.host.clock;
    let until = clock.now() + TOLD_WITHIN;
    let is_cause = |finding: &Finding| {
        let is_named = finding.members.iter().any(|named| named.name.starts_with(member));
        finding.code == cause && finding.caused_by.is_none() && is_named
    };
    loop {
        let findings = Box::pin(health::look(&observer.client, &observer.host)).await?.findings;
        let mut of_partitions = findings.iter().filter(|finding| finding.code.starts_with("PARTITION_"));
        if findings.iter().any(is_cause)
            && findings.iter().any(|finding| finding.code == consequence)
            && of_partitions.all(|finding| finding.caused_by == Some(cause))
        {
            return Ok(());
        }
        if clock.now() > until {
            let said = Vec::from_iter(findings.iter().map(|found| (&found.summary, found.caused_by)));
            return Err(format!("{cause} of {member} is the cause, but health says {said:?}").into());
        }
        clock.sleep(TRUTH_EVERY).await;
    }
}
