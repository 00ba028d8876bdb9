//! Trials with a size limit that deletes unread records. Health must name the group that loses them, with its cause, and stay
//! quiet about the groups for which that is meant to be.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_advice::lags;
use plimsoll_client::{Offset, OnTrimmed, Producer, Record, SpuId, StartAt};
use plimsoll_history::{Trouble, Victim};
use plimsoll_host::Random;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::settings::group::EXPECTED;

use super::trials::{RECORD_BYTES, TOPIC, create, write};
use super::{ask, await_named, is_named};
use crate::simulation::copies::{NEW_SPU, retry};
use crate::simulation::observer::{self, Observer, Problem};
use crate::simulation::placed::move_to;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6772_6f75_7073_2e2e;
const GROUP: &str = "forgotten";
const LIMIT_BYTES: u64 = 512 << 10;
/// Three times as many as the limit holds.
const RECORDS: u64 = 50;
/// A leader has surveyed the groups of its partition within this time, and has told the controllers.
const SURVEYED_WITHIN: Duration = Duration::from_secs(20);
/// Longer than a group may go without a commit.
const STOPPED_WITHIN: Duration = Duration::from_secs(60);

/// Runs the trial that the seed picks.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    let producer = create(observer, 1, LIMIT_BYTES).await?;
    let seed = observer.told.borrow().seed;
    match Random::seeded(seed ^ APART).below(4) {
        0 => Box::pin(stop_and_move(observer, &producer)).await,
        1 => Box::pin(jump(observer, &producer)).await,
        2 => Box::pin(wait_for_transaction(observer)).await,
        _ => Box::pin(lose_as_meant(observer, &producer)).await,
    }
}

fn victim() -> Victim {
    Victim::Group(GROUP.to_owned())
}

async fn commit_start(observer: &Observer, group: &str) -> Result<(), Problem> {
    let (partition, _) = observer.partition_of(TOPIC, 0)?;
    let group = observer.client.group(group);
    retry(observer, "commit an offset", async || {
        Ok(group.reset(BTreeMap::from([(partition, Offset::ZERO)])).await?)
    })
    .await
}

async fn overflow(observer: &Observer, producer: &Producer) -> Result<(), Problem> {
    write(producer, RECORDS).await?;
    await_deletion(observer).await
}

async fn await_deletion(observer: &Observer) -> Result<(), Problem> {
    let (partition, _) = observer.partition_of(TOPIC, 0)?;
    retry(observer, "see the limit delete records", async || {
        match observer.client.partition_ends(partition, None).await?.log_start {
            0 => Err("the log has its first record".into()),
            _ => Ok(()),
        }
    })
    .await
}

async fn lose_records(observer: &Observer, producer: &Producer) -> Result<(), Problem> {
    observer.told.borrow_mut().witness.lasting.insert(Trouble::Unread);
    overflow(observer, producer).await
}

/// The owner deletes the group, as advised. The finding must end although the topic stays.
async fn give_up(observer: &Observer) -> Result<(), Problem> {
    observer.client.group(GROUP).delete().await?;
    observer.told.borrow_mut().witness.lasting.remove(&Trouble::Unread);
    while is_named(observer, &victim()) {
        observer.host.clock.sleep(Duration::from_secs(1)).await;
    }
    Ok(())
}

/// A consumer has died. When the only replica moves, the new node must not watch the group anew before it names it.
async fn stop_and_move(observer: &Observer, producer: &Producer) -> Result<(), Problem> {
    observer.line("the witness watches a group that has stopped");
    commit_start(observer, GROUP).await?;
    lose_records(observer, producer).await?;
    await_named(observer, async || vec![victim()]).await?;
    let moves = observer.client.admin().moves();
    // A second move would begin the time anew.
    moves.pause(true).await?;
    move_to(observer, TOPIC, &[NEW_SPU], async || Ok(())).await?;
    observer.host.clock.sleep(SURVEYED_WITHIN).await;
    ask(observer).await?;
    if !is_named(observer, &victim()) {
        return Err("the new leader does not name the group that has lost records".into());
    }
    moves.pause(false).await?;
    give_up(observer).await
}

/// A consumer finds its next record deleted, and goes on at the end. No commit of it is ever overdue.
async fn jump(observer: &Observer, producer: &Producer) -> Result<(), Problem> {
    observer.line("the witness watches a group that jumps");
    // Only the leader that has refused the read knows of it.
    let moves = observer.client.admin().moves();
    moves.pause(true).await?;
    commit_start(observer, GROUP).await?;
    observer.host.clock.sleep(SURVEYED_WITHIN).await;
    lose_records(observer, producer).await?;
    let member = observer.client.group(GROUP).topics([TOPIC]).on_trimmed(OnTrimmed::Latest);
    let mut member = member.build().await?;
    while observer.host.clock.timeout(Duration::from_secs(1), member.next()).await.is_err() {
        write(producer, 1).await?;
    }
    member.commit().await?;
    member.close().await?;
    await_named(observer, async || vec![victim()]).await?;
    moves.pause(false).await?;
    give_up(observer).await
}

/// An open transaction keeps a group from reading until the limit deletes its records.
async fn wait_for_transaction(observer: &Observer) -> Result<(), Problem> {
    observer.line("the witness watches a group that waits for a transaction");
    commit_start(observer, GROUP).await?;
    let mut slow = observer.client.transactional_producer("slow").timeout(5 * STOPPED_WITHIN).build().await?;
    observer.told.borrow_mut().witness.lasting.insert(Trouble::Unread);
    // A transaction blocks the log only while one of its records is there.
    for _ in 0..RECORDS {
        slow.send(TOPIC, Record::new("x".repeat(RECORD_BYTES))).await?;
        slow.flush().await?;
    }
    await_deletion(observer).await?;
    await_named(observer, async || vec![victim()]).await?;
    let said = observer.told.borrow().witness.witness.said().to_vec();
    if !said.iter().any(|said| said.member == GROUP && said.detail.contains("transaction")) {
        return Err(format!("health does not name the transaction that blocks the group: {said:?}").into());
    }
    slow.abort().await?;
    give_up(observer).await
}

/// The new coordinator does not know the topics of the members at first.
async fn change_coordinator(observer: &Observer, group: &str) -> Result<(), Problem> {
    retry(observer, "change the coordinator", async || {
        let image = observer.client.metadata();
        let stores = &image.topic_by_name(OFFSETS_TOPIC).ok_or("no offsets are stored")?.partitions;
        let index = coordinator_partition(group, saturate::<u32>(stores.len()));
        let store = &stores[saturate::<usize>(index)];
        if let Some(other) = store.in_sync.iter().find(|spu| **spu != store.leader) {
            observer
                .client
                .admin()
                .elect_leader(OFFSETS_TOPIC, index, Some(SpuId(*other)), false, false)
                .await?;
        }
        Ok(())
    })
    .await
}

/// One group has dropped the topic, one only tails it, and one expects losses. Each has a lag. The witness allows no finding.
async fn lose_as_meant(observer: &Observer, producer: &Producer) -> Result<(), Problem> {
    observer.line("the witness watches groups whose losses are meant to be");
    let Observer { client, host, .. } = observer;
    let mut groups = vec!["dropped", "tail"];
    commit_start(observer, "dropped").await?;
    let join = |group: &str, topic: &str| {
        client.group(group).topics([topic]).start(StartAt::Latest).auto_commit(None).build()
    };
    let members = [join("dropped", observer::TOPIC).await?, join("tail", TOPIC).await?];
    if client.metadata().feature_level.has(Feature::ExpectedLag) {
        groups.push("sampler");
        client.group("sampler").configure(&[(EXPECTED.name, Some("loss"))], false).await?;
        commit_start(observer, "sampler").await?;
    }
    overflow(observer, producer).await?;
    host.clock.sleep(STOPPED_WITHIN).await;
    change_coordinator(observer, "dropped").await?;
    host.clock.sleep(SURVEYED_WITHIN).await;
    ask(observer).await?;
    retry(observer, "see the lags", async || {
        let lags = lags::ask(client, host).await;
        match groups
            .iter()
            .find(|group| !lags.each.iter().any(|lag| lag.group == **group && lag.topic == TOPIC))
        {
            Some(group) => Err(format!("group {group} has no lag: {lags:?}").into()),
            None => Ok(()),
        }
    })
    .await?;
    for member in members {
        member.close().await?;
    }
    Ok(())
}
