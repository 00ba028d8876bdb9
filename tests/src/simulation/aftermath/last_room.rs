//! Checks the rule for the last room on real nodes, in both directions. Another program takes one disk into its last room.
//! Topics are then written one record at a time, and each answer is compared with the written bytes and the free bytes.

use std::time::Duration;

use plimsoll_client::{CleanupPolicy, Offset, Producer, Record, SpuId, TopicConfig};
use plimsoll_host::Random;
use plimsoll_proto::v1::VolumeFacts;
use plimsoll_storage::fs::memory::MemoryDisk;

use super::NOTICED;
use crate::simulation::faults::{Fault, Node};
use crate::simulation::observer::{Observer, Problem};
use crate::simulation::placed::move_to;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6c61_7374_726f_6f6d;
const RECORD_BYTES: u64 = 16 << 10;
/// These records take over twice the last room.
const RECORDS: u64 = 420;
/// Indexes, markers and the record in flight. A factor of 2 or 4 in the rule would be off by far more.
const TOLERANCE_BYTES: u64 = 256 << 10;
/// Time in which the cleaner removes old values, and a follower catches up.
const SETTLED: Duration = Duration::from_secs(3);
/// A record that has no acknowledgement after this time counts as refused.
const PATIENCE: Duration = Duration::from_secs(3);

/// The way in which the topics are used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Use {
    Steady,
    /// Three topics are written in turn.
    Equal,
    /// After each 30 records, all are deleted.
    Purged,
    /// All records have the same key.
    Compacted,
    /// After each 70 records comes a weekend, in which the oldest 30 are deleted.
    Weekends,
    /// The short node is cut off while the records are written.
    CatchingUp,
}

const USES: [Use; 6] = [Use::Steady, Use::Equal, Use::Purged, Use::Compacted, Use::Weekends, Use::CatchingUp];

struct WrittenTopic {
    name: String,
    producer: Producer,
    /// The records from `start` to `end` may be on the disk.
    start: u64,
    end: u64,
}

struct Trial<'a> {
    observer: &'a Observer,
    used: Use,
    /// The node whose disk is short.
    short: u8,
    /// The leader and the follower.
    nodes: [u8; 2],
    disk: MemoryDisk,
}

/// Runs the trial in every second run, and leaves the cluster as it was. Moves must be paused.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    let Some(used) = USES.get(usize::try_from(random.below(12))?).copied() else { return Ok(()) };
    let short = u8::try_from(1 + random.below(3))?;
    let other = short % 3 + 1;
    let nodes = if used == Use::CatchingUp || random.below(2) == 0 { [other, short] } else { [short, other] };
    let disk = observer.told.borrow().truth.disks()[&Node::Spu(short)].clone();
    let trial = Trial { observer, used, short, nodes, disk };
    // With a second volume, the topics may not be on the short one.
    if trial.volumes().len() == 1 {
        Box::pin(trial.run()).await.map_err(|problem| format!("{used:?} on s{short}: {problem}"))?;
    }
    Ok(())
}

impl Trial<'_> {
    async fn run(&self) -> Result<(), Problem> {
        let mut topics = Vec::new();
        for number in 0..if self.used == Use::Equal { 3 } else { 1 } {
            topics.push(self.create(format!("last-room-{number}")).await?);
        }
        self.enter_last_room().await?;
        let is_refused = match self.used {
            Use::CatchingUp => self.catch_up(&mut topics[0]).await?,
            _ => self.write_until_refused(&mut topics).await?,
        };
        self.observer.line(format!("the last room: {:?}; refused: {is_refused}", self.used));
        self.disk.release();
        for topic in topics {
            self.observer.client.admin().delete_topic(topic.name).await?;
        }
        self.observer.host.clock.sleep(NOTICED).await;
        Ok(())
    }

    async fn create(&self, name: String) -> Result<WrittenTopic, Problem> {
        let mut config = TopicConfig {
            partitions: 1,
            replicas: 2,
            min_in_sync: if self.used == Use::CatchingUp { 1 } else { 2 },
            batch_bytes_max: 32 << 10,
            never_spills: true,
            ..Default::default()
        };
        if self.used == Use::Compacted {
            config.set_cleanup_policy(CleanupPolicy::Compact);
            config.max_compaction_lag_ms = 1000;
        }
        let client = &self.observer.client;
        client.admin().create_topic(&name, config).await?;
        move_to(self.observer, &name, &self.nodes, async || Ok(())).await?;
        // A move keeps a leader that stays among the replicas.
        client.admin().elect_leader(&name, 0, Some(SpuId(self.nodes[0].into())), false, false).await?;
        let producer = client.producer(&name).deadline(PATIENCE).build().await?;
        Ok(WrittenTopic { name, producer, start: 0, end: 0 })
    }

    /// The other program also takes the room that a reclaim frees.
    async fn enter_last_room(&self) -> Result<(), Problem> {
        for _ in 0..30 {
            let facts = self.volumes().remove(0);
            let wanted_bytes = (facts.throttle_enter_bytes - facts.read_only_enter_bytes) / 10 * 9;
            let taken_bytes = self.disk.take_bytes(self.room().saturating_sub(wanted_bytes));
            self.observer.host.clock.sleep(NOTICED).await;
            if taken_bytes < RECORD_BYTES && facts.freeable_bytes == 0 {
                return Ok(());
            }
        }
        Err("the free space does not come to rest".into())
    }

    /// Returns true if a record was refused.
    async fn write_until_refused(&self, topics: &mut [WrittenTopic]) -> Result<bool, Problem> {
        for number in 0..usize::try_from(RECORDS)? {
            let topic = &mut topics[number % topics.len()];
            let growth = (topic.end - topic.start) * RECORD_BYTES;
            // The cleaner may have removed nearly all of it.
            let least_growth = if self.used == Use::Compacted { 0 } else { growth };
            let room = self.room();
            if let Err(refusal) = write(topic).await {
                let is_early = growth + TOLERANCE_BYTES < 3 * room;
                if is_early || !refusal.to_string().contains("takes records again with") {
                    return Err(format!("after {growth} bytes, with {room} left: {refusal}").into());
                }
                return Ok(true);
            }
            if least_growth > 3 * room + TOLERANCE_BYTES {
                return Err(format!("the topic goes on after {growth} bytes, with {room} left").into());
            }
            self.shrink(topic).await?;
        }
        Ok(false)
    }

    async fn shrink(&self, topic: &mut WrittenTopic) -> Result<(), Problem> {
        match self.used {
            Use::Purged | Use::Compacted if topic.end.is_multiple_of(30) => topic.start = topic.end,
            Use::Weekends if topic.end.is_multiple_of(70) => topic.start += 30,
            _ => return Ok(()),
        }
        if self.used != Use::Compacted {
            let (partition, _) = self.observer.partition_of(&topic.name, 0)?;
            let before = Offset::new(topic.start)?;
            self.observer.client.admin().delete_records(partition, before).await?;
        }
        self.observer.host.clock.sleep(SETTLED).await;
        Ok(())
    }

    /// The follower must copy three quarters of its room, and the producer must notice nothing.
    async fn catch_up(&self, topic: &mut WrittenTopic) -> Result<bool, Problem> {
        let [leader, follower] = self.nodes.map(Node::Spu);
        let inject = |fault| self.observer.told.borrow_mut().wanted.faults.push_back(fault);
        topic.producer = self.observer.client.producer(&topic.name).build().await?;
        let room_before = self.room();
        inject(Fault::Cut { from: follower, to: leader, both: true });
        for _ in 0..RECORDS {
            write(topic).await?;
        }
        inject(Fault::Heal(follower, leader));
        for _ in 0..10 {
            self.observer.host.clock.sleep(SETTLED).await;
            if !self.volumes()[0].runaways.is_empty() {
                break;
            }
        }
        write(topic).await?;
        let room = self.room();
        if room_before.saturating_sub(room).abs_diff(3 * room) > 2 * TOLERANCE_BYTES {
            return Err(format!("the follower has left {room} of {room_before} bytes").into());
        }
        Ok(true)
    }

    fn volumes(&self) -> Vec<VolumeFacts> {
        let told = self.observer.told.borrow();
        told.machines.nodes.get(&Node::Spu(self.short)).map(|node| node.volume_facts()).unwrap_or_default()
    }

    /// The node counts the blocks as free that it has allocated and not used.
    fn room(&self) -> u64 {
        let facts = self.volumes().remove(0);
        (self.disk.available_bytes() + facts.preallocated_unused_bytes)
            .saturating_sub(facts.read_only_enter_bytes)
    }
}

async fn write(topic: &mut WrittenTopic) -> Result<(), Problem> {
    let record = Record::new(vec![b'.'; usize::try_from(RECORD_BYTES)?]).key("one");
    topic.producer.send(record).await?.await?;
    topic.end += 1;
    Ok(())
}
