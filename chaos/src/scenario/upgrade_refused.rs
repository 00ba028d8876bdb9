//! A rolling upgrade while the cluster refuses two topics: one has flooded the disks, and one keeps unread records at its limit.
//! Their producers try again after each round of restarts.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_client::{OnFull, Outcome, Record, StartAt, TopicConfig};
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::Reason;

use super::Scenario;
use super::bars::NOTHING_FILLS;
use super::run::Run;
use super::upgrade::{start_controller, start_spu, stop_controller, stop_spu};
use crate::cluster::{CONTROLLERS, Topology};
use crate::rig::VolumeSpec;

const DISK_BYTES: u64 = 256 << 20;
const LIMIT_BYTES: u64 = 2 << 20;
const VALUE_BYTES: usize = 250 << 10;

pub(super) fn scenarios() -> Vec<Scenario> {
    let scenario = Scenario::new(
        "rolling-upgrade-refused",
        "a rolling upgrade and the way back, while a flood and a topic that keeps unread records are refused",
        |run| Box::pin(upgrade(run)),
    );
    vec![
        scenario
            .on(|| Topology {
                begins_earlier: true,
                ..Topology::three_nodes(VolumeSpec::of_bytes(DISK_BYTES))
            })
            .within(Duration::from_secs(600))
            .without(NOTHING_FILLS),
    ]
}

async fn upgrade(run: &mut Run) -> anyhow::Result<()> {
    run.flowing(1, 50, 50).await?;
    let plain = TopicConfig { partitions: 1, ..TopicConfig::default() };
    let limited = TopicConfig { keeps_unread: true, retention_bytes: LIMIT_BYTES, ..plain };
    let mut kept = Filled::create(run, "kept", limited).await?;
    let topic_id = run.client.topic_id(kept.topic).context("the new topic")?;
    run.client.group("slow").reset([(PartitionId { topic_id, index: 0 }, Offset::ZERO)].into()).await?;
    let mut flood = Filled::create(run, "flood", plain).await?;
    kept.write_until_refused(run).await?;
    flood.write_until_refused(run).await?;

    // A follower that refuses the flood stays out of sync, so the check must ask about one node.
    for earlier in [false, true, false] {
        for spu in 1..=3 {
            let check = ["cluster", "upgrade", "--check", "--wait", "60s", "--spu", &spu.to_string()];
            run.cluster.command_line(&check).await?;
            stop_spu(run, spu).await?;
            start_spu(run, spu, earlier).await?;
        }
        for id in 1..=CONTROLLERS {
            stop_controller(run, id).await?;
            start_controller(run, id, earlier).await?;
        }
        for topic in [&mut kept, &mut flood] {
            topic.write_until_refused(run).await?;
            topic.check_whole(run).await?;
        }
        run.expect_flow("beside the refused topics").await;
    }
    for topic in [kept, flood] {
        run.client.admin().delete_topic(topic.topic).await?;
    }
    run.cluster.command_line(&["cluster", "upgrade", "--check", "--wait", "60s"]).await?;
    run.cluster.command_line(&["cluster", "finalize"]).await?;
    // Builds differ in their number of threads, and each thread has descriptors.
    run.note_open_files();
    Ok(())
}

/// A topic with one partition, whose records have the numbers from 0 on.
struct Filled {
    topic: &'static str,
    acknowledged: u64,
}

impl Filled {
    async fn create(run: &Run, topic: &'static str, config: TopicConfig) -> anyhow::Result<Self> {
        run.plain_topic(topic, config).await?;
        Ok(Self { topic, acknowledged: 0 })
    }

    async fn write_until_refused(&mut self, run: &mut Run) -> anyhow::Result<()> {
        let producer = run.client.producer(self.topic).on_full(OnFull::Fail).build().await?;
        let mut value = vec![b'.'; VALUE_BYTES];
        let refusal = loop {
            value[..8].copy_from_slice(&self.acknowledged.to_be_bytes());
            match producer.send(Record::new(value.clone())).await?.await {
                Ok(_) => self.acknowledged += 1,
                Err(refusal) => break refusal,
            }
            ensure!(
                self.acknowledged < DISK_BYTES / u64::try_from(VALUE_BYTES)?,
                "{} is never refused",
                self.topic
            );
        };
        let lacks_room =
            matches!(refusal.reason(), Some(Reason::DiskFull | Reason::TopicFull | Reason::NotEnoughInSync));
        ensure!(lacks_room && refusal.outcome() == Outcome::NotWritten, "{}: {refusal}", self.topic);
        run.say(&format!("{} is refused after {} records", self.topic, self.acknowledged));
        Ok(())
    }

    async fn check_whole(&self, run: &Run) -> anyhow::Result<()> {
        let mut consumer =
            run.client.consumer(self.topic).start(StartAt::Earliest).until_end().build().await?;
        let mut read: u64 = 0;
        while let Some(record) = consumer.next().await {
            let value = record?.value.unwrap_or_default();
            ensure!(value.starts_with(&read.to_be_bytes()), "{} lacks the record {read}", self.topic);
            read += 1;
        }
        ensure!(read == self.acknowledged, "{} has {read} of {} records", self.topic, self.acknowledged);
        Ok(())
    }
}
