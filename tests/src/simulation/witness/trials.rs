//! Three things that happen in a cluster without any fault. The seed picks one. Health must tell of the first, and stay quiet
//! during the others.

use std::time::Duration;

use futures::future::try_join_all;
use plimsoll_client::{Producer, Record, TopicConfig};
use plimsoll_history::Victim;
use plimsoll_host::Random;
use plimsoll_storage::volume::read_identity;

use super::{ask, note_troubles, served, settle, troubles};
use crate::simulation::copies::NEW_SPU;
use crate::simulation::faults::Node;
use crate::simulation::features::Feature;
use crate::simulation::observer::{Observer, Problem};
use crate::simulation::placed::{create_on, move_to};
use crate::simulation::relocations;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x7769_746e_6573_732e;
pub(super) const TOPIC: &str = "witnessed";
pub(super) const RECORD_BYTES: usize = 30 << 10;
const MIB: u64 = 1 << 20;
/// The steady load: this many records in each second.
const RECORDS_PER_S: u64 = 12;
const STEADY_FOR_S: u64 = 10;

/// Runs the phase, if the run has it.
pub(in crate::simulation) async fn judge(observer: &Observer) -> Result<(), Problem> {
    if !observer.has(Feature::Witness) {
        return Ok(());
    }
    settle(observer).await?;
    if observer.told.borrow().witness.witness.said().is_empty() {
        observer.told.borrow_mut().witness.witness.forget();
        note_troubles(observer);
    }
    let seed = observer.told.borrow().seed;
    match Random::seeded(seed ^ APART).below(3) {
        0 => Box::pin(super::groups::judge(observer)).await?,
        1 => Box::pin(move_replica(observer)).await?,
        _ => Box::pin(stay_at_size_limit(observer)).await?,
    }
    observer.client.admin().delete_topic(TOPIC).await?;
    settle(observer).await?;
    Box::pin(super::causes::judge(observer)).await
}

/// Creates the topic with its only replica on this node.
pub(super) async fn create(observer: &Observer, node: u8, retention_bytes: u64) -> Result<Producer, Problem> {
    let config = TopicConfig {
        retention_bytes,
        segment_bytes: 256 << 10,
        batch_bytes_max: 128 << 10,
        ..Default::default()
    };
    create_on(observer, TOPIC, config, &[node]).await?;
    Ok(observer.client.producer(TOPIC).build().await?)
}

pub(super) async fn write(producer: &Producer, records: u64) -> Result<(), Problem> {
    let mut deliveries = Vec::new();
    for _ in 0..records {
        deliveries.push(producer.send(Record::new("x".repeat(RECORD_BYTES))).await?);
    }
    Ok(try_join_all(deliveries).await.map(drop)?)
}

/// A move fills a new replica while the old one is in sync.
async fn move_replica(observer: &Observer) -> Result<(), Problem> {
    observer.line("the witness watches a move");
    write(&create(observer, 1, 0).await?, 60).await?;
    move_to(observer, TOPIC, &[NEW_SPU], async || ask(observer).await.map(drop)).await
}

/// A steady load keeps a topic at its size limit, with three tenths of the disk free. The disk can't fill.
async fn stay_at_size_limit(observer: &Observer) -> Result<(), Problem> {
    observer.line("the witness watches a topic at its size limit");
    // On the other nodes, topics without a limit have grown until a moment ago. Their disks might really fill.
    let disk = observer.told.borrow().truth.disks()[&Node::Spu(NEW_SPU)].clone();
    let left_bytes = troubles::capacity_bytes(&disk) * 3 / 10;
    let volume = read_identity(&disk)?.ok_or("the disk has no volume")?.volume_id;
    // The node counts the blocks as free that it has allocated and not used.
    let facts = observer.told.borrow().machines.nodes[&Node::Spu(NEW_SPU)].volume_facts();
    let facts =
        facts.iter().find(|facts| facts.volume_id == volume.to_bytes()).ok_or("the volume is gone")?;
    let taken_bytes = facts.free_bytes.saturating_sub(left_bytes);
    // A log exceeds its limit by up to a sixteenth, so the free space swings.
    let limit_bytes = (taken_bytes - taken_bytes / 64).max(MIB);
    let producer = create(observer, NEW_SPU, limit_bytes).await?;
    relocations::relocate(observer, TOPIC, volume).await?;
    // The topic grows so fast that the planner could take it for a small one, and move it to another node.
    let moves = observer.client.admin().moves();
    moves.pause(true).await?;
    for _ in 0..taken_bytes / (RECORDS_PER_S * RECORD_BYTES as u64) {
        write(&producer, RECORDS_PER_S).await?;
    }
    let clock = &observer.host.clock;
    for _ in 0..STEADY_FOR_S {
        let next = clock.now() + Duration::from_secs(1);
        let is_taken = clock
            .timeout(Duration::from_secs(1), write(&producer, RECORDS_PER_S))
            .await
            .is_ok_and(|done| done.is_ok());
        served(
            observer,
            Victim::Partition(TOPIC.to_owned(), 0),
            RECORDS_PER_S,
            if is_taken { RECORDS_PER_S } else { 0 },
        )?;
        clock.sleep_until(next).await;
    }
    Ok(moves.pause(false).await.map(drop)?)
}
