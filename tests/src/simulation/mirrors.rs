//! Two directions of mirrors: one has the faults in its source, and one in its target. All mirrors are killed again and again.
//!
//! In the end, the second cluster becomes the standby of `inbound`, and goes through a drill. The checker knows what each side has,
//! and compares every verdict with that.
//!
//! ```text
//!   cluster with faults:  main topic, its exact copy        inbound, and a group that reads it
//!                            | one mirror                      ^ two mirrors at once
//!   second cluster:          v                                 | transactions
//! ```

use std::cell::Cell;
use std::time::Duration;

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_client::{AlterTopicRequest, Client, ConsumedRecord, FlushPolicy, Record, StartAt, TopicConfig};
use plimsoll_mirror::{Account, Kind, Mirror, Progress, RunOptions, Selection, SourceSettings, State};
use plimsoll_proto::ids::{Offset, PartitionId};

use super::faults::{FIRST, LAST, Node};
use super::observer::{BATCH_BYTES_MAX, MIN_IN_SYNC, Observer, PARTITIONS, Problem, TOPIC};
use super::second_cluster::SecondCluster;
use super::told::Phase;
use super::transactions::OUTPUT;
use super::{copies, fail_back};

pub(super) const INBOUND: &str = "inbound";
const GROUP: &str = "moving";
const PACE: Duration = Duration::from_millis(300);
/// A mirror lives for one to three times as long.
const LIFE: Duration = Duration::from_secs(4);
const OPTIONS: RunOptions = RunOptions {
    interval: Duration::from_secs(1),
    bytes_per_s: None,
    skips_deleted: false,
    copies_acls: true,
};

struct Mirrors<'a> {
    observer: &'a Observer,
    second: SecondCluster,
    /// The last commit of the group in the source.
    committed: Cell<Offset>,
}

/// Mirrors, promotes and compares. Ends some time after `is_still` has told that the main topics get no more records.
pub(super) async fn run(observer: &Observer, is_still: &Cell<bool>) -> Result<(), Problem> {
    let second = Box::pin(SecondCluster::start(&observer.host, 7011, None)).await?;
    let mirrors = Mirrors { observer, second, committed: Cell::default() };
    let (move_in, move_out) = (Box::pin(mirrors.move_in()), Box::pin(mirrors.move_out(is_still)));
    futures::future::try_join3(move_in, move_out, Box::pin(fail_back::run(observer))).await?;
    Box::pin(mirrors.fail_back()).await
}

/// Kills each mirror after some seconds, and starts the next one.
pub(super) async fn keep_running(observer: &Observer, new: impl Fn() -> Mirror) -> ! {
    let host = &observer.host;
    loop {
        let mut problems = Vec::new();
        let mut tell = |progress: Progress| problems = progress.problems;
        let ended =
            host.clock.timeout(LIFE + host.random.jitter(2 * LIFE), new().run(OPTIONS, &mut tell)).await;
        observer.line(format!("a mirror ends: {ended:?} {problems:?}"));
        host.clock.sleep(if matches!(ended, Ok(Ok(()))) { LIFE } else { PACE }).await;
    }
}

async fn append(client: &Client, value: &'static str) -> Result<(), Problem> {
    client.producer(INBOUND).build().await?.send(Record::new(value)).await?.await?;
    Ok(())
}

fn open_ids(account: &Account) -> Vec<&str> {
    account.open().map(|shortfall| shortfall.id.as_str()).collect()
}

fn expect_open(what: &str, account: &Account, expected: &[&str]) -> Result<(), Problem> {
    if open_ids(account) == expected {
        Ok(())
    } else {
        Err(format!("{what} says {account:?}, not {expected:?}").into())
    }
}

impl Mirrors<'_> {
    fn mirror(&self, addresses: Vec<String>, target: &Client, topics: &str) -> Mirror {
        let host = &self.observer.host;
        let source =
            SourceSettings { addresses, fetches_by_name: host.random.below(2) == 0, ..Default::default() };
        let selection = Selection { topics: Some(topics.parse().expect("a pattern")), ..Default::default() };
        Mirror::new(host.clone(), target.clone(), source, selection)
    }

    /// The answer to a promotion may get lost, so the metadata decides.
    async fn promote(&self, new: impl Fn() -> Mirror, target: &Client, topic: &str) -> Result<(), Problem> {
        copies::retry(self.observer, &format!("promote {topic}"), async || {
            if target.metadata().topic_by_name(topic).is_some_and(|it| !it.is_mirrored()) {
                return Ok(());
            }
            Err(format!("{:?}", new().promote(false).await?).into())
        })
        .await
    }

    async fn move_out(&self, is_still: &Cell<bool>) -> Result<(), Problem> {
        let (observer, target) = (self.observer, &self.second.client);
        let new = || {
            self.mirror(
                Node::SPUS.map(|node| format!("{node}:9092")).into(),
                target,
                &format!("{TOPIC}|{OUTPUT}"),
            )
        };
        let judged = async {
            let stillness = async {
                while !is_still.get() {
                    observer.host.clock.sleep(PACE).await;
                }
            };
            tokio::select! {
                biased;
                () = stillness => {}
                untrue = Box::pin(self.find_untrue_difference(new)) => return Err(untrue),
            }
            // Groups still read these topics, so a planned promotion would be refused.
            copies::retry(observer, "verify the standby", async || {
                let found = new().verify().await?;
                if found.shortfalls.open().all(|it| it.kind == Kind::Commit) && found.not_copied == 0 {
                    Ok(())
                } else {
                    Err(format!("{found:?}").into())
                }
            })
            .await?;
            copies::retry(observer, "see the standby follow the starts", async || {
                self.compare_starts().await
            })
            .await?;
            plimsoll_mirror::promote_by_force(&observer.host, target, &Selection::default(), false).await?;
            for topic in [TOPIC, OUTPUT].into_iter().filter(|name| observer.client.topic_id(name).is_some()) {
                for index in 0..PARTITIONS {
                    self.compare(topic, index, 0).await?;
                }
            }
            Ok(())
        };
        tokio::select! { biased; result = judged => result, never = keep_running(self.observer, new) => never }
    }

    async fn compare_starts(&self) -> Result<(), Problem> {
        let start = async |client: &Client, topic: &str, index| -> Result<Option<u64>, Problem> {
            let Some(topic_id) = client.topic_id(topic) else { return Ok(None) };
            Ok(Some(client.partition_ends(PartitionId { topic_id, index }, None).await?.log_start))
        };
        for (topic, index) in
            [TOPIC, OUTPUT].into_iter().flat_map(|topic| (0..PARTITIONS).map(move |it| (topic, it)))
        {
            if start(&self.observer.client, topic, index).await?
                != start(&self.second.client, topic, index).await?
            {
                return Err(format!("{topic}/{index} has another start").into());
            }
        }
        Ok(())
    }

    /// The source loses no record, so a fault may make a verdict wait, but never find a lasting shortfall.
    async fn find_untrue_difference(&self, new: impl Fn() -> Mirror) -> Problem {
        let host = &self.observer.host;
        loop {
            host.clock.sleep(LIFE + host.random.jitter(2 * LIFE)).await;
            let Ok(found) = new().verify().await else { continue };
            if let Some(untrue) = found.shortfalls.iter().find(|shortfall| shortfall.state == State::Lasting)
            {
                return format!("verify finds a difference that does not exist: {untrue}").into();
            }
        }
    }

    /// The second cluster gets a lost tail, copies `inbound` back, and is promoted in a drill.
    async fn fail_back(&self) -> Result<(), Problem> {
        let (observer, standby) = (self.observer, &self.second.client);
        let new = || self.mirror(Node::SPUS.map(|node| format!("{node}:9092")).into(), standby, INBOUND);
        let verdict =
            || copies::retry(observer, "verify the fail-back", async || Self::whole_account(new()).await);
        append(standby, "lost").await?;
        expect_open("the old primary", &verdict().await?, &["name-taken:inbound"])?;
        // A promotion during the faults may have missed its ends. Then all records are kept.
        let notes = MirrorCalls(&observer.client).list().await?.notes;
        self.recopy(new, "lost", notes.iter().any(|notes| !notes.promoted_ends.is_empty())).await?;
        let copied = copies::retry(observer, "copy back", async || {
            expect_open("the copy", &Self::whole_account(new()).await?, &[])
        });
        tokio::select! { biased; result = copied => result?, never = keep_running(self.observer, new) => never }
        self.compare(INBOUND, 0, 0).await?;

        let chosen = Selection { topics: Some(INBOUND.parse()?), ..Selection::default() };
        plimsoll_mirror::promote_by_force(&observer.host, standby, &chosen, false).await?;
        append(standby, "drill").await?;
        expect_open("the drill", &verdict().await?, &["cannot-tell:inbound"])?;
        append(&observer.client, "later").await?;
        expect_open(
            "the later record",
            &verdict().await?,
            &["written-later:inbound/0", "cannot-tell:inbound"],
        )?;
        self.recopy(new, "drill", true).await
    }

    /// Fails while a side does not answer.
    async fn whole_account(mirror: Mirror) -> Result<Account, Problem> {
        let account = mirror.verify().await?.shortfalls;
        if account.open().any(|shortfall| shortfall.kind == Kind::Unknown) {
            return Err(format!("{account:?}").into());
        }
        Ok(account)
    }

    /// The record with this value must be saved, and no other if the parting `is_stored`.
    async fn recopy(&self, new: impl Fn() -> Mirror, value: &str, is_stored: bool) -> Result<(), Problem> {
        let find = async || Ok(new().own_records().await?);
        let mut own = copies::retry(self.observer, "make way for a fresh copy", find).await?.remove(0);
        let mut saved = Vec::new();
        while let Some(record) = own.next().await? {
            saved.extend(record.value);
        }
        if saved.last().is_none_or(|last| *last != *value) || (is_stored && saved.len() > 1) {
            return Err(format!("recopy has saved {saved:?}, not {value}").into());
        }
        Ok(own.delete_topic(false).await?)
    }

    /// Half of the runs promote during the faults. In the others, a power loss may take records from the copy.
    async fn move_in(&self) -> Result<(), Problem> {
        let Observer { host, client, told, .. } = self.observer;
        let is_early = host.random.below(2) == 0;
        let flush = if is_early { FlushPolicy::Ack } else { FlushPolicy::Os }.into();
        let config =
            TopicConfig { partitions: 1, flush, batch_bytes_max: BATCH_BYTES_MAX, ..Default::default() };
        let topic_id = self.second.client.admin().create_topic(INBOUND, config).await?;
        let new = || self.mirror(vec![self.second.kafka_address.clone()], client, INBOUND);
        let moved = async {
            let until = if is_early { FIRST + host.random.jitter(LAST - FIRST) } else { LAST };
            self.write(PartitionId { topic_id, index: 0 }, until).await?;
            while told.borrow().phase < Phase::Drain {
                if is_early && new().promote(false).await.is_ok() {
                    self.observer.line("promoted early");
                }
                host.clock.sleep(3 * PACE).await;
            }
            self.promote(new, client, INBOUND).await?;
            // Later checks add a fourth replica. The default would then rise to three.
            let min_in_sync = Some(MIN_IN_SYNC.try_into()?);
            client
                .admin()
                .alter_topic(AlterTopicRequest {
                    name: INBOUND.to_owned(),
                    min_in_sync,
                    ..Default::default()
                })
                .await?;
            append(client, "after").await?;
            self.compare(INBOUND, 0, 1).await?;
            let (here, there) =
                (Vec::from_iter(client.group(GROUP).committed().await?.into_values()), self.committed.get());
            if here == [there] {
                Ok(())
            } else {
                Err(format!("the group has moved from {there} to {here:?}").into())
            }
        };
        let both = futures::future::join(keep_running(self.observer, new), keep_running(self.observer, new));
        tokio::select! { biased; result = moved => result, never = both => never.0 }
    }

    async fn write(&self, partition: PartitionId, until: Duration) -> Result<(), Problem> {
        let (host, source) = (&self.observer.host, &self.second.client);
        let mut producer = source.transactional_producer("moving").build().await?;
        loop {
            for _ in 0..=host.random.below(3) {
                producer
                    .send(INBOUND, Record::new(format!("{:.<500}", host.random.next_u64())).key("key"))
                    .await?;
            }
            producer.flush().await?;
            host.clock.sleep(PACE).await;
            if host.random.below(3) == 0 {
                producer.abort().await?
            } else {
                producer.commit().await?
            }
            self.committed.set(Offset::new(self.committed.get().get() + 1)?);
            source.group(GROUP).reset([(partition, self.committed.get())].into()).await?;
            if host.clock.now() >= until {
                return Ok(());
            }
        }
    }

    /// Each replica must have the records of the second cluster, and `more`.
    async fn compare(&self, topic: &str, index: u32, more: usize) -> Result<(), Problem> {
        let reader = self.second.client.consumer(topic).partitions([index]).read_committed();
        let (mut reader, mut theirs) =
            (reader.start(StartAt::Earliest).until_end().build().await?, Vec::new());
        while let Some(record) = reader.next().await {
            theirs.push(record?);
        }
        let content = |it: &ConsumedRecord| (it.offset, it.timestamp_ms, it.key.clone(), it.value.clone());
        for copy in copies::read_all(self.observer, topic, index).await? {
            if !copy.records.iter().rev().skip(more).map(content).eq(theirs.iter().rev().map(content)) {
                return Err(
                    format!("{topic}/{index} on s{} differs from the second cluster", copy.spu).into()
                );
            }
        }
        self.observer.line(format!("{} mirrored records of {topic}/{index} are equal", theirs.len()));
        Ok(())
    }
}
