//! A protected and compressed topic whose size limit keeps unread records. Two groups read it, and one of them is slow.
//!
//! Each run draws whether the topic names them, and which [other groups](Cast) it has. The faults restart nodes meanwhile.
//!
//! - No replica may delete a record that is held for a group.
//! - The topic takes records whenever those groups have caught up, whatever the others do.
//! - Records within the limit stay, also when the slow group has filled the topic and then catches up.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{join_all, try_join_all};
use plimsoll_client::{
    AlterTopicRequest, Offset, OnFull, Producer, Record, SpuId, StartAt, TopicCompression, TopicConfig,
    TrimTo,
};
use plimsoll_history::{Payload, Trouble, Victim};
use plimsoll_host::Random;
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::settings::group::EXPECTED;
use plimsoll_proto::v1::Reason;

use super::copies::{self, retry};
use super::observer::{Observer, Problem};
use super::told::Phase;
use super::witness;

pub(super) const TOPIC: &str = "kept";
const PARTITIONS: u32 = 2;
const PARTITION_BYTES: u64 = 64 << 10;
/// A replica may exceed a small limit by this much (`docs/reference/retention.md`).
const OVERSHOOT_BYTES: u64 = 256 << 10;
/// Random hexadecimal digits. Compression halves them.
const VALUE_BYTES: u64 = 16_000;
/// Most bytes that a record takes in a log.
const RECORD_BYTES_MAX: u64 = VALUE_BYTES * 2 / 3;
const PACE: Duration = Duration::from_millis(300);
/// Longer than all faults.
const DEADLINE: Duration = Duration::from_secs(120);
const LOOK_EVERY: Duration = Duration::from_secs(1);
const SESSION: Duration = Duration::from_secs(3);
/// Longest time after the faults until the groups have read everything.
const END_MAX: Duration = Duration::from_secs(60);
/// The topic must refuse a producer before it has taken this many records that nobody reads.
const UNREAD_RECORDS_MAX: u64 = 8 * PARTITION_BYTES / VALUE_BYTES;

/// Longer than a share and the floors of the groups are remembered.
const SETTLED_AFTER: Duration = Duration::from_secs(12);
/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6b65_7074_2d63_6173;

/// A group, and its longest pause between two members.
type Reader = (&'static str, Duration);
const QUICK: Reader = ("kept-quick", Duration::from_millis(200));
const SLOW: Reader = ("kept-slow", Duration::from_secs(12));

/// Each of these groups commits in one partition only.
const DIVIDERS: [&str; PARTITIONS as usize] = ["kept-part-0", "kept-part-1"];

/// The groups of one run.
#[derive(Clone, Copy, Debug)]
struct Cast {
    holders: Holders,
    /// The slow group gets its first member only after the faults. So its hold must outlast their restarts.
    has_late_group: bool,
    /// A member joins at the end of the log, stays, and never commits.
    has_idle_group: bool,
    /// New groups read for a moment, and go without a commit.
    has_new_groups: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Holders {
    /// The topic names the two groups, which begin without a commit. A dead group has committed the first offset.
    Named,
    /// The two groups hold by their commits.
    Committed,
    /// So do the [`DIVIDERS`].
    Divided,
}

impl Cast {
    fn drawn(observer: &Observer) -> Self {
        let told = observer.told.borrow();
        let random = Random::seeded(told.seed ^ APART);
        let holders = match random.below(3) {
            0 => Holders::Committed,
            1 | 2 if told.plan.features.first_level() == FeatureLevel::NEWEST && random.below(3) > 0 => {
                Holders::Named
            }
            _ => Holders::Divided,
        };
        Self {
            holders,
            has_late_group: random.below(3) == 0,
            has_idle_group: random.below(2) == 0,
            has_new_groups: random.below(2) == 0,
        }
    }
}

/// The records of the topic, by partition and offset.
type Records = BTreeMap<(u32, Offset), Payload>;

/// Odd seeds limit each partition, and even seeds the whole topic.
pub(super) fn config(plain: &TopicConfig, seed: u64) -> TopicConfig {
    let limits_topic = seed.is_multiple_of(2);
    TopicConfig {
        partitions: PARTITIONS,
        segment_bytes: 64 << 10,
        retention_bytes: if limits_topic { 0 } else { PARTITION_BYTES },
        retention_topic_bytes: if limits_topic { PARTITION_BYTES * u64::from(PARTITIONS) } else { 0 },
        keeps_unread: true,
        compression: TopicCompression::Zstd.into(),
        // Faults can set so many clocks that the cluster has no time. A leader then judges records by its own wrong clock.
        timestamp_after_ms_max: 365 * 86_400_000,
        ..*plain
    }
}

struct Kept<'a> {
    observer: &'a Observer,
    cast: Cast,
    acknowledged: RefCell<Records>,
    delivered: RefCell<BTreeMap<&'static str, Records>>,
}

/// Writes and reads until the faults are over, then tries the limit and the protection, and deletes the topic.
pub(super) async fn run(observer: &Observer) -> Result<(), Problem> {
    let cast = Cast::drawn(observer);
    observer.line(format!("{TOPIC} has {cast:?}"));
    let kept = Kept { observer, cast, acknowledged: RefCell::default(), delivered: RefCell::default() };
    observer.told.borrow_mut().witness.lasting.insert(Trouble::SlowGroup);
    Box::pin(kept.begin_groups()).await?;
    let bystanders = async {
        let idle = cast.has_idle_group.then(|| kept.look(|_| "kept-idle".to_owned(), DEADLINE).boxed_local());
        let new = cast
            .has_new_groups
            .then(|| kept.look(|count| format!("kept-new-{count}"), SESSION).boxed_local());
        join_all(idle.into_iter().chain(new)).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        result = Box::pin(kept.write_and_read()) => result?,
        () = Box::pin(bystanders) => {}
    }
    Box::pin(kept.try_protection()).await?;
    observer.told.borrow_mut().witness.lasting.remove(&Trouble::SlowGroup);
    Ok(())
}

impl Kept<'_> {
    async fn write_and_read(&self) -> Result<(), Problem> {
        let written = async {
            try_join_all((0..PARTITIONS).map(|index| self.write(index))).await?;
            let what = format!("the groups have all records of {TOPIC}");
            self.observer.wait_for(&what, END_MAX, || self.is_read()).await
        };
        let read = async {
            let dividers = self.dividers().map(|(index, group)| self.read_part(index, group));
            futures::join!(join_all([QUICK, SLOW].map(|reader| self.read(reader))), join_all(dividers));
        };
        tokio::select! {
            biased;
            result = Box::pin(written) => result?,
            () = Box::pin(read) => {}
            Err(problem) = try_join_all((1..=3).map(|spu| self.watch(SpuId(spu)))) => return Err(problem),
        }
        self.observer
            .line(format!("the groups got all {} records of {TOPIC}", self.acknowledged.borrow().len()));
        for (_, group) in self.dividers() {
            self.delete_group(group).await?;
        }
        Box::pin(self.try_limit()).await
    }

    fn dividers(&self) -> impl Iterator<Item = (u32, &'static str)> {
        let is_divided = self.cast.holders == Holders::Divided;
        (0..).zip(DIVIDERS).filter(move |_| is_divided)
    }

    /// A group counts from its first commit, or when the topic names it.
    async fn begin_groups(&self) -> Result<(), Problem> {
        let is_named = self.cast.holders == Holders::Named;
        let request = AlterTopicRequest {
            name: TOPIC.to_owned(),
            is_protected: Some(true),
            wait_for_groups: is_named.then(|| format!("{},{}", QUICK.0, SLOW.0)),
            ..Default::default()
        };
        let admin = self.observer.client.admin();
        retry(self.observer, "protect the topic", async || Ok(admin.alter_topic(request.clone()).await?))
            .await?;
        if is_named {
            let group = self.observer.client.group("kept-dead");
            let expect_loss = async || Ok(group.configure(&[(EXPECTED.name, Some("loss"))], false).await?);
            retry(self.observer, "expect the loss of the group that nobody waits for", expect_loss).await?;
        }
        for group in if is_named { &["kept-dead"][..] } else { &[QUICK.0, SLOW.0] } {
            self.set_offsets(group, async |_| Ok(Offset::ZERO)).await?;
        }
        for (index, group) in self.dividers() {
            retry(self.observer, "begin a group", async || {
                self.commit_part(index, group, Offset::ZERO).await
            })
            .await?;
        }
        Ok(())
    }

    async fn commit_part(&self, index: u32, group: &str, offset: Offset) -> Result<(), Problem> {
        let (partition, _) = self.observer.partition_of(TOPIC, index)?;
        Ok(self.observer.client.group(group).reset([(partition, offset)].into()).await?)
    }

    async fn delete_group(&self, group: &str) -> Result<(), Problem> {
        retry(self.observer, &format!("delete {group}"), async || {
            match self.observer.client.group(group).delete().await {
                Err(error) if error.reason() != Some(Reason::UnknownGroup) => Err(error.into()),
                Ok(()) | Err(_) => Ok(()),
            }
        })
        .await
    }

    /// Reads one partition for a group that has no members. Never returns.
    async fn read_part(&self, index: u32, group: &'static str) {
        let Observer { client, host, .. } = self.observer;
        let mut next = Offset::ZERO;
        let mut committed = next;
        loop {
            let read = async {
                let reader = client.consumer(TOPIC).partitions([index]).start(StartAt::Offset(next));
                let mut reader = reader.until_end().build().await?;
                while let Some(record) = reader.next().await {
                    let record = record?;
                    let payload = Payload::of(None, record.value.as_deref());
                    self.delivered
                        .borrow_mut()
                        .entry(group)
                        .or_default()
                        .insert((index, record.offset), payload);
                    next = Offset::new(record.offset.get() + 1)?;
                }
                if next > committed {
                    self.commit_part(index, group, next).await?;
                    committed = next;
                }
                Ok::<(), Problem>(())
            };
            // The next round goes on after any error.
            drop(host.clock.timeout(2 * SESSION, Box::pin(read)).await);
            host.clock.sleep(LOOK_EVERY).await;
        }
    }

    /// Runs one member after the other, each for `stay`. None commits. Never returns.
    async fn look(&self, group: impl Fn(u32) -> String, stay: Duration) {
        let Observer { client, host, .. } = self.observer;
        for count in 0.. {
            let member = client.group(group(count)).topics([TOPIC]).start(StartAt::Latest);
            let looking = async {
                if let Ok(mut member) = member.auto_commit(None).session_timeout(SESSION).build().await {
                    while let Some(Ok(_)) = member.next().await {}
                }
            };
            // The member goes after its time, or at its first error.
            let _ = host.clock.timeout(stay, Box::pin(looking)).await;
            host.clock.sleep(SESSION + host.random.jitter(SLOW.1)).await;
        }
    }

    async fn set_offsets(
        &self,
        group: &str,
        offset_of: impl AsyncFn(u32) -> Result<Offset, Problem>,
    ) -> Result<(), Problem> {
        retry(self.observer, &format!("set the offsets of {group}"), async || {
            let mut offsets = BTreeMap::new();
            for index in 0..PARTITIONS {
                offsets.insert(self.observer.partition_of(TOPIC, index)?.0, offset_of(index).await?);
            }
            Ok(self.observer.client.group(group).reset(offsets).await?)
        })
        .await
    }

    fn value(&self) -> String {
        let mut value = String::new();
        for _ in 0..VALUE_BYTES / 16 {
            write!(value, "{:016x}", self.observer.host.random.next_u64()).expect("a string takes any text");
        }
        value
    }

    async fn write(&self, index: u32) -> Result<(), Problem> {
        let Observer { client, host, told, .. } = self.observer;
        let producer = client.producer(TOPIC).deadline(DEADLINE).build().await?;
        while told.borrow().phase < Phase::Drain {
            let value = self.value();
            let payload = Payload::of(None, Some(value.as_bytes()));
            let delivered = producer.send(Record::new(value).partition(index)).await?.await;
            let delivered =
                delivered.map_err(|error| format!("{TOPIC} does not go on by itself: {error}"))?;
            self.acknowledged.borrow_mut().extend(delivered.offset.map(|offset| ((index, offset), payload)));
            host.clock.sleep(PACE).await;
        }
        Ok(())
    }

    /// Runs one member after the other. Never returns.
    async fn read(&self, (group, pause_max): Reader) {
        let Observer { host, told, .. } = self.observer;
        while self.cast.has_late_group && group == SLOW.0 && told.borrow().phase < Phase::Drain {
            host.clock.sleep(LOOK_EVERY).await;
        }
        loop {
            if let Err(error) = Box::pin(self.read_a_while(group)).await {
                self.observer.line(format!("a member of {group} ends: {error}"));
            }
            let pause_max = if told.borrow().phase < Phase::Drain { pause_max } else { PACE };
            host.clock.sleep(PACE + host.random.jitter(pause_max)).await;
        }
    }

    async fn read_a_while(&self, group: &'static str) -> Result<(), Problem> {
        let Observer { client, host, .. } = self.observer;
        let member = client.group(group).topics([TOPIC]).auto_commit(None).session_timeout(SESSION);
        // Each group has an offset everywhere, so it must never begin there.
        let mut member = member.start(StartAt::Latest).build().await?;
        for _ in 0..3 {
            let until = host.clock.now() + LOOK_EVERY;
            while let Ok(next) =
                host.clock.timeout(until.saturating_sub(host.clock.now()), member.next()).await
            {
                let record = next.ok_or("it has ended")??.record;
                let payload = Payload::of(None, record.value.as_deref());
                let mut delivered = self.delivered.borrow_mut();
                delivered.entry(group).or_default().insert((record.partition, record.offset), payload);
            }
            member.commit().await?;
        }
        Ok(member.close().await?)
    }

    /// The acknowledged records that a group has not got.
    fn unread(&self) -> BTreeSet<(u32, Offset)> {
        let delivered = self.delivered.borrow();
        let has = |group: &str, place, payload| {
            delivered.get(group).and_then(|got| got.get(place)) == Some(payload)
        };
        let acknowledged = self.acknowledged.borrow();
        let unread = acknowledged.iter().filter(|(place, payload)| {
            let divider = self.dividers().filter(|(index, _)| *index == place.0).map(|(_, group)| group);
            divider.chain([QUICK.0, SLOW.0]).any(|group| !has(group, *place, *payload))
        });
        unread.map(|(place, _)| *place).collect()
    }

    fn is_read(&self) -> bool {
        self.unread().is_empty()
    }

    /// Fails when a replica has deleted an unread record or one within its limit, or stores records uncompressed.
    async fn watch(&self, spu: SpuId) -> Result<(), Problem> {
        let Observer { client, host, .. } = self.observer;
        loop {
            let mut starts = BTreeMap::new();
            for index in 0..PARTITIONS {
                let (partition, _) = self.observer.partition_of(TOPIC, index)?;
                let Ok(Ok(ends)) = host.clock.timeout(LOOK_EVERY, client.node(spu).offsets(partition)).await
                else {
                    continue;
                };
                // Later the size also counts records before the start that share a segment with newer ones.
                if ends.log_start == 0 && ends.bytes > ends.log_end * RECORD_BYTES_MAX {
                    return Err(format!("{TOPIC}/{index} on s{spu} is not compressed: {ends:?}").into());
                }
                starts.insert(index, ends.log_start);
                let deleted = (index, Offset::ZERO)..(index, Offset::new(ends.log_start)?);
                if let Some((_, offset)) = self.unread().range(deleted).next() {
                    return Err(
                        format!("{TOPIC}/{index} on s{spu} has deleted the unread offset {offset}").into()
                    );
                }
            }
            if self.lacks_record_within_limit(&starts) {
                return Err(format!("{TOPIC} on s{spu} starts at {starts:?}, within its limit").into());
            }
            host.clock.sleep(LOOK_EVERY).await;
        }
    }

    /// True if logs with these starts have deleted a record that certainly fits into the limit, with all newer ones.
    fn lacks_record_within_limit(&self, starts: &BTreeMap<u32, u64>) -> bool {
        let config = config(&TopicConfig::default(), self.observer.told.borrow().seed);
        let acknowledged = self.acknowledged.borrow();
        let bytes_max = |(index, start): (&u32, &u64)| {
            let last = acknowledged.range((*index, Offset::ZERO)..=(*index, Offset::MAX)).next_back();
            let end = last.map_or(0, |((_, offset), _)| offset.get() + 1);
            // The deleted record counts, too, and one more may be on its way.
            (end + 2).saturating_sub(*start) * RECORD_BYTES_MAX
        };
        let in_partition = starts.iter().any(|log| *log.1 > 0 && bytes_max(log) < config.retention_bytes);
        let in_topic = (0..PARTITIONS).all(|index| starts.contains_key(&index))
            && starts.values().any(|start| *start > 0)
            && starts.iter().map(bytes_max).sum::<u64>() < config.retention_topic_bytes;
        in_partition || in_topic
    }

    /// The limit of a partition or of the whole topic, whichever this run has.
    fn limit_bytes(&self) -> u64 {
        let config = config(&TopicConfig::default(), self.observer.told.borrow().seed);
        config.retention_bytes.max(config.retention_topic_bytes)
    }

    /// The size that the limit counts, from the largest replica of each partition.
    async fn limited_bytes(&self) -> Result<u64, Problem> {
        let config = config(&TopicConfig::default(), self.observer.told.borrow().seed);
        let mut bytes = 0;
        for index in 0..if config.retention_bytes > 0 { 1 } else { PARTITIONS } {
            let copies = copies::read_all(self.observer, TOPIC, index).await?;
            bytes += copies.iter().map(|copy| copy.ends.bytes).max().unwrap_or(0);
        }
        Ok(bytes)
    }

    /// The slow group stands still, and the quick one stays at the end.
    async fn try_limit(&self) -> Result<(), Problem> {
        let Observer { client, .. } = self.observer;
        let end_of = async |index| {
            let ends = client.partition_ends(self.observer.partition_of(TOPIC, index)?.0, None).await?;
            Ok(Offset::new(ends.high_watermark)?)
        };
        self.set_offsets(SLOW.0, &end_of).await?;
        self.set_offsets(QUICK.0, &end_of).await?;
        let unread_from = end_of(0).await?;
        let producer = client.producer(TOPIC).on_full(OnFull::Fail).build().await?;
        retry(self.observer, "write behind the groups", async || {
            self.send(&producer).await?.map_or(Ok(()), |_| Err("refused".into()))
        })
        .await?;
        let taken = RefCell::new(0);
        let can_be_full = || (*taken.borrow() + 1) * RECORD_BYTES_MAX >= self.limit_bytes();
        retry(self.observer, "get a refusal that names the slow group", async || {
            self.set_offsets(QUICK.0, &end_of).await?;
            while *taken.borrow() <= UNREAD_RECORDS_MAX {
                match self.send(&producer).await? {
                    None => *taken.borrow_mut() += 1,
                    // An earlier refusal comes from a leader that still has the former offsets of the groups.
                    Some(group) if group == SLOW.0 && can_be_full() => break,
                    Some(group) => return Err(format!("it names '{group}' after {taken:?} records").into()),
                }
            }
            Ok(())
        })
        .await?;
        if taken.take() > UNREAD_RECORDS_MAX {
            return Err(format!("{TOPIC} takes unread records far beyond its limit").into());
        }
        witness::await_named(self.observer, async || vec![Victim::Partition(TOPIC.to_owned(), 0)]).await?;
        retry(self.observer, "see the limit hold", async || self.check_replicas(unread_from).await).await?;
        let before = self.limited_bytes().await?;
        let limit = self.limit_bytes();
        self.set_offsets(QUICK.0, &end_of).await?;
        if self.cast.holders == Holders::Committed {
            self.delete_group(SLOW.0).await?;
        } else {
            self.set_offsets(SLOW.0, &end_of).await?;
        }
        self.observer.host.clock.sleep(SETTLED_AFTER).await;
        let after = self.limited_bytes().await?;
        // A disk that is short of room also deletes the batch that lies partly beyond the limit.
        if after + u64::from(PARTITIONS) * RECORD_BYTES_MAX < before.min(limit) {
            return Err(format!(
                "{TOPIC} had {before} bytes; with its groups at the end, it keeps {after} of {limit}"
            )
            .into());
        }
        let patient = client.producer(TOPIC).deadline(END_MAX).build().await?;
        patient.send(Record::new(self.value()).partition(0)).await?.await?;
        Ok(())
    }

    /// Sends a record to partition 0. Returns the group that the topic names if it refuses.
    async fn send(&self, producer: &Producer) -> Result<Option<String>, Problem> {
        match producer.send(Record::new(self.value()).partition(0)).await?.await {
            Ok(_) => Ok(None),
            Err(error) => match error.refusal().filter(|refusal| refusal.reason() == Reason::TopicFull) {
                Some(refusal) => Ok(Some(refusal.group().unwrap_or_default().to_owned())),
                None => Err(error.into()),
            },
        }
    }

    /// Each replica of partition 0 has its unread records, and little else.
    async fn check_replicas(&self, unread_from: Offset) -> Result<(), Problem> {
        for copy in copies::read_all(self.observer, TOPIC, 0).await? {
            let (spu, ends) = (copy.spu, copy.ends);
            let bytes_max = PARTITION_BYTES * u64::from(PARTITIONS) + OVERSHOOT_BYTES;
            if ends.log_start > unread_from.get() || ends.bytes > bytes_max {
                return Err(format!("s{spu} has {ends:?}, with unread records from {unread_from}").into());
            }
        }
        Ok(())
    }

    async fn try_protection(&self) -> Result<(), Problem> {
        let admin = self.observer.client.admin();
        let change = AlterTopicRequest { name: TOPIC.to_owned(), ..Default::default() };
        let (partition, _) = self.observer.partition_of(TOPIC, 0)?;
        let end = Offset::new(self.observer.client.partition_ends(partition, None).await?.high_watermark)?;
        let refusals = [
            admin.delete_topic(TOPIC).await.err(),
            admin.delete_records(partition, end).await.err(),
            admin.alter_topic(AlterTopicRequest { keeps_unread: Some(false), ..change.clone() }).await.err(),
        ];
        if refusals
            .iter()
            .any(|error| error.as_ref().and_then(|error| error.reason()) != Some(Reason::TopicProtected))
        {
            return Err(format!("the protection of {TOPIC} does not hold: {refusals:?}").into());
        }
        admin.alter_topic(AlterTopicRequest { is_protected: Some(false), ..change }).await?;
        // The groups have not read the last record, so the trim is a real loss for them.
        witness::has_happened(self.observer, Trouble::Unread);
        retry(self.observer, "trim the topic", async || {
            for trim in admin.plan_trim(TOPIC, &[], TrimTo::All).await? {
                admin.delete_records(trim.partition, trim.before).await?;
            }
            let copies = copies::read_all(self.observer, TOPIC, 0).await?;
            match copies.iter().find(|copy| copy.ends.log_start < end.get()) {
                Some(copy) => Err(format!("s{} has {:?}", copy.spu, copy.ends).into()),
                None => Ok(()),
            }
        })
        .await?;
        admin.delete_topic(TOPIC).await?;
        self.delete_group(QUICK.0).await
    }
}
