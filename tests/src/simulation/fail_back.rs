//! The life of two sites after a promotion: writes, cleaning and retention on both sides, and then a fail-back.
//!
//! ```text
//!   site A   works --> fails, or stands still --> deletes on --> recopy --> copies B --> promoted
//!   site B   copies A -----> promoted ----------> works -------------------------------> recopy
//! ```
//!
//! - The standby never starts behind the commit that it has.
//! - A promotion fails before it deletes a record that a group has not read.
//! - `verify` fails exactly if the source has moved since, or if the promotion was forced.
//! - `recopy` hands out each record that only its side has, and no other. If it can't, it fails and deletes nothing.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_client::{Client, ConsumedRecord, Record, StartAt, TopicConfig};
use plimsoll_mirror::{Kind, Mirror, MirrorError, Selection, SourceSettings, promote_by_force};
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::CleanupPolicy;

use super::copies::retry;
use super::mirrors::keep_running;
use super::observer::{BATCH_BYTES_MAX, Observer, Problem};
use super::second_cluster::SecondCluster;

/// Its worker deletes each record that it has done.
const JOBS: &str = "jobs";
/// It has a short retention.
const CLICKS: &str = "clicks";
/// It is compacted, and gets tombstones.
const STATE: &str = "state";
const TOPICS: [&str; 3] = [JOBS, CLICKS, STATE];
const WORKER: &str = "worker";
/// This group reads no clicks.
const IDLE: &str = "idle";
const KEPT: Duration = Duration::from_secs(10);
const KEYS: u64 = 6;
const PACE: Duration = Duration::from_millis(400);

/// The state of site A when B takes over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Still,
    ForgottenProducer,
    ForgottenConsumer,
    /// In this case and the next ones, A has records that never reached B, and the promotion is forced.
    Failed,
    FailedWithIdleGroup,
    FailedInTransaction,
}

const STARTS: [Start; 6] = [
    Start::Still,
    Start::ForgottenProducer,
    Start::ForgottenConsumer,
    Start::Failed,
    Start::FailedWithIdleGroup,
    Start::FailedInTransaction,
];

/// The topic and the offset of a record.
type Place = (String, Offset);

struct Sites<'a> {
    observer: &'a Observer,
    a: SecondCluster,
    b: SecondCluster,
    values: Cell<u64>,
    /// The records that A has acknowledged since its mirror ended.
    only_at_a: RefCell<BTreeSet<Place>>,
}

pub(super) async fn run(observer: &Observer) -> Result<(), Problem> {
    let a = Box::pin(SecondCluster::start(&observer.host, 7041, None)).await?;
    let b = Box::pin(SecondCluster::start(&observer.host, 7051, None)).await?;
    let sites = Sites { observer, a, b, values: Cell::new(0), only_at_a: RefCell::default() };
    let start = STARTS[usize::try_from(observer.host.random.below(STARTS.len() as u64))?];
    observer.line(format!("the two sites part: {start:?}"));
    Box::pin(sites.live(start)).await.map_err(|why| format!("two sites, {start:?}: {why}"))?;
    observer.line("the fail-back has kept every record");
    Ok(())
}

fn partition(client: &Client, topic: &str) -> Result<PartitionId, Problem> {
    Ok(PartitionId { topic_id: client.topic_id(topic).ok_or("the topic is not there")?, index: 0 })
}

async fn read(client: &Client, topic: &str) -> Result<Vec<ConsumedRecord>, Problem> {
    let mut reader =
        client.consumer(topic).read_committed().start(StartAt::Earliest).until_end().build().await?;
    let mut all = Vec::new();
    while let Some(record) = reader.next().await {
        all.push(record?);
    }
    Ok(all)
}

async fn commit(client: &Client, group: &str, topic: &str) -> Result<Option<Offset>, Problem> {
    Ok(client.group(group).committed().await?.get(&partition(client, topic)?).copied())
}

fn accepting(ids: &[&str]) -> Selection {
    let accepted = ids.iter().map(|id| id.parse().expect("an id")).collect();
    Selection { accepted, ..Selection::default() }
}

impl Sites<'_> {
    /// Our clicks expire a little sooner than those of the source, so a promotion must accept that.
    fn mirror(&self, from: &SecondCluster, to: &SecondCluster) -> Mirror {
        let source = SourceSettings { addresses: vec![from.kafka_address.clone()], ..Default::default() };
        Mirror::new(self.observer.host.clone(), to.client.clone(), source, accepting(&["limits:clicks"]))
    }

    async fn live(&self, start: Start) -> Result<(), Problem> {
        let (a, b) = (&self.a.client, &self.b.client);
        self.create_topics().await?;
        if start == Start::FailedWithIdleGroup {
            a.group(IDLE).reset([(partition(a, CLICKS)?, Offset::ZERO)].into()).await?;
        }
        let is_forced =
            [Start::Failed, Start::FailedWithIdleGroup, Start::FailedInTransaction].contains(&start);
        let standing_by = async {
            self.work(a, KEPT + self.observer.host.random.jitter(KEPT)).await?;
            if is_forced { Ok(()) } else { self.promote(&self.a, &self.b).await }
        };
        tokio::select! {
            biased;
            result = Box::pin(standing_by) => result?,
            Err(problem) = Box::pin(self.watch_start()) => return Err(problem),
            never = Box::pin(keep_running(self.observer, || self.mirror(&self.a, &self.b))) => never,
        }
        if is_forced {
            Box::pin(self.fail_over(start)).await?;
        }
        let done_at_a = commit(a, WORKER, JOBS).await?.ok_or("the worker has no commit")?;
        match start {
            Start::ForgottenProducer => self.write_at_a(JOBS).await?,
            Start::ForgottenConsumer => {
                a.group(WORKER)
                    .reset([(partition(a, JOBS)?, Offset::new(done_at_a.get() + 1)?)].into())
                    .await?;
            }
            Start::Still | Start::Failed | Start::FailedWithIdleGroup | Start::FailedInTransaction => {}
        }
        self.work(b, 2 * KEPT + self.observer.host.random.jitter(KEPT)).await?;
        self.verify(start, is_forced).await?;
        if start == Start::FailedInTransaction {
            Box::pin(self.write_behind_a_transaction()).await?;
        }
        Box::pin(self.recopy(&self.b, &self.a, &self.only_at_a.take())).await?;
        Box::pin(self.move_back()).await?;
        self.work(a, KEPT / 2).await?;
        Box::pin(self.recopy(&self.a, &self.b, &BTreeSet::new())).await
    }

    async fn create_topics(&self) -> Result<(), Problem> {
        let kept_ms = KEPT.as_millis().try_into()?;
        let plain = TopicConfig { partitions: 1, batch_bytes_max: BATCH_BYTES_MAX, ..Default::default() };
        let compacted = TopicConfig {
            cleanup_policy: CleanupPolicy::Compact.into(),
            delete_retention_ms: Some(kept_ms),
            max_compaction_lag_ms: 2000,
            ..plain
        };
        for (name, config) in
            TOPICS.into_iter().zip([plain, TopicConfig { retention_ms: kept_ms, ..plain }, compacted])
        {
            self.a.client.admin().create_topic(name, config).await?;
        }
        Ok(())
    }

    async fn write(&self, client: &Client, topic: &str) -> Result<Offset, Problem> {
        let random = &self.observer.host.random;
        let number = self.values.replace(self.values.get() + 1);
        // Keys go out of use, so that some end with a tombstone.
        let key = (number / 40 + random.below(KEYS)).to_string();
        let record = match topic == STATE && random.below(3) == 0 {
            true => Record::tombstone(key),
            false => Record::new(number.to_string()).key(key),
        };
        Ok(client.producer(topic).build().await?.send(record).await?.await?.offset.ok_or("no offset")?)
    }

    async fn write_at_a(&self, topic: &str) -> Result<(), Problem> {
        let offset = self.write(&self.a.client, topic).await?;
        self.only_at_a.borrow_mut().insert((topic.to_owned(), offset));
        Ok(())
    }

    /// The worker stays three jobs behind.
    async fn work(&self, client: &Client, time: Duration) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        let (until, jobs) = (clock.now() + time, partition(client, JOBS)?);
        while clock.now() < until {
            self.write(client, CLICKS).await?;
            self.write(client, STATE).await?;
            let done = Offset::new(self.write(client, JOBS).await?.get().saturating_sub(3))?;
            let done = done.max(commit(client, WORKER, JOBS).await?.unwrap_or_default());
            client.group(WORKER).reset([(jobs, done)].into()).await?;
            client.admin().delete_records(jobs, done).await?;
            clock.sleep(PACE).await;
        }
        Ok(())
    }

    /// Only returns with a problem.
    async fn watch_start(&self) -> Result<(), Problem> {
        let b = &self.b.client;
        loop {
            self.observer.host.clock.sleep(PACE).await;
            let Ok(jobs) = partition(b, JOBS) else { continue };
            let start = b.partition_ends(jobs, None).await?.log_start;
            if let Some(done) = commit(b, WORKER, JOBS).await?.filter(|done| done.get() < start) {
                return Err(format!("the standby starts at {start}, but its worker is at {done}").into());
            }
        }
    }

    async fn promote(&self, from: &SecondCluster, to: &SecondCluster) -> Result<(), Problem> {
        retry(self.observer, "promote a site", async || Ok(self.mirror(from, to).promote(false).await?))
            .await?;
        Ok(())
    }

    async fn fail_over(&self, start: Start) -> Result<(), Problem> {
        let (host, a, b) = (&self.observer.host, &self.a.client, &self.b.client);
        // An append of the killed mirror may still be on its way.
        host.clock.sleep(PACE).await;
        if b.partition_ends(partition(b, JOBS)?, None).await?.log_start == 0 {
            return Err("the standby has deleted no job".into());
        }
        for topic in TOPICS {
            let copied_to = b.partition_ends(partition(b, topic)?, None).await?.high_watermark;
            self.write(a, topic).await?;
            for offset in copied_to..a.partition_ends(partition(a, topic)?, None).await?.high_watermark {
                self.only_at_a.borrow_mut().insert((topic.to_owned(), Offset::new(offset)?));
            }
        }
        if start != Start::FailedWithIdleGroup {
            promote_by_force(host, b, &Selection::default(), false).await?;
            return Ok(());
        }
        host.clock.sleep(2 * KEPT).await;
        let unread = "unread:idle@clicks/0";
        for dry_run in [true, false] {
            match promote_by_force(host, b, &Selection::default(), dry_run).await {
                Err(error) if error.to_string().contains(unread) && !read(b, CLICKS).await?.is_empty() => {}
                other => return Err(format!("a promotion that deletes unread clicks gives {other:?}").into()),
            }
        }
        promote_by_force(host, b, &accepting(&[unread]), false).await?;
        Ok(())
    }

    async fn verify(&self, start: Start, is_forced: bool) -> Result<(), Problem> {
        let account = self.mirror(&self.a, &self.b).verify().await?.shortfalls;
        let open: BTreeSet<Kind> = account.open().map(|shortfall| shortfall.kind).collect();
        let expected = match start {
            _ if is_forced => vec![Kind::WrittenLater, Kind::CannotTell],
            Start::ForgottenProducer => vec![Kind::WrittenLater],
            Start::ForgottenConsumer => vec![Kind::Commit],
            _ => Vec::new(),
        };
        if open == BTreeSet::from_iter(expected) {
            Ok(())
        } else {
            Err(format!("verify says {account:?}").into())
        }
    }

    async fn write_behind_a_transaction(&self) -> Result<(), Problem> {
        let mut job = self.a.client.transactional_producer("job").build().await?;
        job.send(JOBS, Record::new("undecided")).await?;
        job.flush().await?;
        self.write_at_a(JOBS).await?;
        match self.mirror(&self.b, &self.a).own_records().await {
            Err(MirrorError::Short(why)) if why.concat().contains("open transaction") => {
                Ok(job.abort().await?)
            }
            other => Err(format!("recopy passes an open transaction: {:?}", other.err()).into()),
        }
    }

    /// `own` has the records that only the site `to` has got. Its retention and its cleaning may have deleted some.
    async fn recopy(
        &self,
        from: &SecondCluster,
        to: &SecondCluster,
        own: &BTreeSet<Place>,
    ) -> Result<(), Problem> {
        let all = retry(self.observer, "find our own records", async || {
            Ok(self.mirror(from, to).own_records().await?)
        });
        for mut records in all.await? {
            let (topic, mut saved) = (records.topic.clone(), BTreeSet::new());
            while let Some(record) = records.next().await? {
                saved.insert((topic.clone(), record.offset));
            }
            let left =
                read(&to.client, &topic).await?.into_iter().map(|record| (topic.clone(), record.offset));
            let lost: Vec<Place> =
                left.filter(|place| own.contains(place) && !saved.contains(place)).collect();
            if !lost.is_empty() || !saved.is_subset(own) {
                return Err(format!("recopy loses {lost:?}, and saves {saved:?} of {own:?}").into());
            }
            records.delete_topic(false).await?;
        }
        Ok(())
    }

    async fn move_back(&self) -> Result<(), Problem> {
        let (a, b) = (&self.a.client, &self.b.client);
        tokio::select! {
            biased;
            result = Box::pin(self.promote(&self.b, &self.a)) => result?,
            never = Box::pin(keep_running(self.observer, || self.mirror(&self.b, &self.a))) => never,
        }
        let jobs = async |client: &Client| -> Result<(Vec<_>, Option<Offset>), Problem> {
            let records = read(client, JOBS).await?;
            let records = records.into_iter().map(|record| (record.offset, record.value)).collect();
            Ok((records, commit(client, WORKER, JOBS).await?))
        };
        let (back, before) = (jobs(a).await?, jobs(b).await?);
        if back == before { Ok(()) } else { Err(format!("A has the jobs {back:?}, but B {before:?}").into()) }
    }
}
