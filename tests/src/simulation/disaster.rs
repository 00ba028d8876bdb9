//! A small cluster loses its disk, its bucket, or more, while programs copy its topics to others, at least once. Afterwards each
//! record that has survived anywhere must reach its output, unless a command has named it as lost.
//!
//! The seed picks the losses, and whether a topic deletes its records as they are read. For a take-over it also picks a living
//! original, too little room, and kills. The programs run all the time, and a witness hears the health of the cluster that comes back.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use plimsoll_advice::health::{self, Severity};
use plimsoll_advice::loss::only_in_store;
use plimsoll_client::{
    Client, NodeError, OnTrimmed, PartitionId, Record, RecoverRequest, SpuId, StartAt, TopicConfig,
};
use plimsoll_history::{Said, Trouble, Victim, Witness};
use plimsoll_host::Random;
use plimsoll_proto::backup::uploaded_log;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::v1::{ObjectStoreInfo, ReplaceRequest};

use super::copies::retry;
use super::faults::LAST;
use super::object_store::ObjectStore;
use super::observer::{Observer, Problem};
use super::second_cluster::SecondCluster;

/// Separates these random numbers from those that the seed itself gives.
const APART: u64 = 0x6469_7361_7374_6572;
const INPUT: &str = "in";
const OUTPUT: &str = "out";
const BULKY: &str = "bulky";
/// It gets records until the disaster, and deletes them as they are read.
const JOBS: &str = "jobs";
const DONE: &str = "done";
/// Its oldest records are only in the store.
const ARCHIVE: &str = "archive";
const ARCHIVE_RECORDS: u64 = 60;
const PADDED_BYTES: usize = 4 << 10;
const SEGMENT_BYTES: u64 = 64 << 10;
/// The program for the jobs is this many records behind.
const BACKLOG: u64 = 60;
/// Cluster time may differ from the clock of the observer by this much.
const CLOCK_ERROR_MS: u64 = 100;
const INTERVAL: Duration = Duration::from_secs(5);
const RECORDS: u64 = 200;
const PACE: Duration = Duration::from_millis(200);
const BULKY_RECORDS: usize = 36;
const BULKY_RECORD_BYTES: usize = 256 << 10;
const SMALL_DISK_BYTES: u64 = 8 << 20;
const CALL_MAX: Duration = Duration::from_secs(3);
/// The store has its faults meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The way in which the topic of the jobs loses its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deletion {
    /// A size limit that keeps unread records.
    AtLimit,
    /// The program deletes them after its commits.
    Purge,
    /// The same in a topic with remote storage.
    PurgeRemote,
}

/// The records that must come back.
#[derive(Default)]
struct Survivors {
    /// Each acknowledged job, with the time of that answer.
    jobs: BTreeMap<u64, u64>,
    archive: Range<u64>,
}

struct Disaster<'a> {
    observer: &'a Observer,
    random: Random,
    store: ObjectStore,
    /// The cluster that the program uses.
    client: RefCell<Client>,
    deletion: Option<Deletion>,
    survivors: RefCell<Survivors>,
    takes_jobs: Cell<bool>,
    is_in_a_hurry: Cell<bool>,
    /// True if the cluster lives on without its disk, and so without the records since its last back-up.
    has_lost_disk: Cell<bool>,
}

pub(super) async fn run(observer: &Observer) -> Result<(), Problem> {
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    let store = ObjectStore::new(random.next_u64());
    let original =
        Box::pin(SecondCluster::start(&observer.host, 7021, Some(store.seen_by(1, &observer.host)))).await?;
    let lacks_room = random.below(4) == 0;
    let deletion = match random.below(4) {
        0 if !lacks_room => Some(Deletion::AtLimit),
        1 if !lacks_room => Some(Deletion::Purge),
        2 if !lacks_room => Some(Deletion::PurgeRemote),
        _ => None,
    };
    let disaster = Disaster {
        observer,
        random,
        store,
        client: RefCell::new(original.client.clone()),
        deletion,
        survivors: RefCell::default(),
        takes_jobs: Cell::new(deletion.is_some()),
        is_in_a_hurry: Cell::default(),
        has_lost_disk: Cell::default(),
    };
    disaster.fill(&original.client, lacks_room).await?;
    tokio::select! {
        biased;
        result = Box::pin(disaster.strike(original, lacks_room)) => result.map_err(|why| format!("after a disaster: {why}").into()),
        never = Box::pin(disaster.copy(INPUT, OUTPUT)) => never,
        never = Box::pin(disaster.copy(JOBS, DONE)), if deletion.is_some() => never,
        never = Box::pin(disaster.send_jobs()) => never,
    }
}

impl Disaster<'_> {
    async fn fill(&self, client: &Client, is_bulky: bool) -> Result<(), Problem> {
        for topic in [INPUT, OUTPUT, BULKY] {
            client.admin().create_topic(topic, plain()).await?;
        }
        if let Some(deletion) = self.deletion {
            self.observer.line(format!("before a disaster, jobs are deleted as they are read: {deletion:?}"));
            let keeps_unread = deletion == Deletion::AtLimit;
            let retention_bytes = if keeps_unread { 4 * SEGMENT_BYTES } else { 0 };
            let remote_storage = deletion == Deletion::PurgeRemote;
            let config = TopicConfig { keeps_unread, retention_bytes, remote_storage, ..segmented() };
            client.admin().create_topic(JOBS, config).await?;
            client.admin().create_topic(DONE, plain()).await?;
        }
        let bulky = (0..if is_bulky { BULKY_RECORDS } else { 0 }).map(|_| ".".repeat(BULKY_RECORD_BYTES));
        let input = (0..RECORDS).map(|number| number.to_string());
        for (topic, values) in [(BULKY, Vec::from_iter(bulky)), (INPUT, input.collect())] {
            let producer = client.producer(topic).build().await?;
            for value in values {
                drop(producer.send(Record::new(value)).await?);
            }
            producer.close().await;
        }
        let begin = async || Ok(client.admin().configure_object_store(None, Some(INTERVAL), false).await?);
        retry(self.observer, "begin a second back-up", begin).await.map(drop)
    }

    /// Gives the archive its records, and waits until its disk has evicted some.
    async fn fill_archive(&self, client: &Client) -> Result<(), Problem> {
        let config =
            TopicConfig { remote_storage: true, local_retention_bytes: 2 * SEGMENT_BYTES, ..segmented() };
        client.admin().create_topic(ARCHIVE, config).await?;
        let producer = client.producer(ARCHIVE).build().await?;
        for number in 0..ARCHIVE_RECORDS {
            producer.send(padded(number)).await?.await?;
        }
        self.survivors.borrow_mut().archive = 0..ARCHIVE_RECORDS;
        let evicts = async || match client.partition_ends(partition(client, ARCHIVE)?, None).await?.remote {
            Some(remote) if remote.local_start > 0 => Ok(()),
            _ => Err("nothing is evicted".into()),
        };
        retry(self.observer, "move records to the store", evicts).await
    }

    /// Sends jobs until a disk is lost. Never returns.
    async fn send_jobs(&self) -> Result<(), Problem> {
        let (clock, client) = (&self.observer.host.clock, self.client.borrow().clone());
        let mut number = 0;
        while self.takes_jobs.get() {
            let send = async {
                let producer = client.producer(JOBS).deadline(CALL_MAX).build().await?;
                Ok::<_, Problem>(producer.send(padded(number)).await?.await?)
            };
            if clock.timeout(CALL_MAX, Box::pin(send)).await.is_ok_and(|sent| sent.is_ok())
                && self.takes_jobs.get()
            {
                self.survivors.borrow_mut().jobs.insert(number, clock.wall_ms());
            }
            number += 1;
            if number > BACKLOG {
                clock.sleep(PACE).await;
            }
        }
        std::future::pending().await
    }

    /// A program. It commits an offset only when the output has the record. Never returns.
    async fn copy(&self, input: &str, output: &str) -> Result<(), Problem> {
        loop {
            let client = self.client.borrow().clone();
            drop(Box::pin(self.copy_in(&client, input, output)).await);
            self.observer.host.clock.sleep(PACE).await;
        }
    }

    async fn copy_in(&self, client: &Client, input: &str, output: &str) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        let member = client
            .group(format!("copier-{input}"))
            .topics([input])
            .start(StartAt::Earliest)
            .auto_commit(None)
            .session_timeout(CALL_MAX);
        let mut member = clock.timeout(CALL_MAX, member.build()).await??;
        let producer = clock.timeout(CALL_MAX, client.producer(output).deadline(CALL_MAX).build()).await??;
        loop {
            let record = clock.timeout(CALL_MAX, member.next()).await?.ok_or("the member has ended")??.record;
            let number = number_in(record.value.as_deref())?;
            producer.send(Record::new(number.to_string())).await?.await?;
            clock.timeout(CALL_MAX, member.commit()).await??;
            if input == JOBS && self.deletion != Some(Deletion::AtLimit) && number.is_multiple_of(8) {
                let (admin, read_to) = (client.admin(), Offset::new(record.offset.get() + 1)?);
                clock.timeout(CALL_MAX, admin.delete_records(partition(client, JOBS)?, read_to)).await??;
            }
            if !self.is_in_a_hurry.get() {
                clock.sleep(PACE).await;
            }
        }
    }

    async fn strike(&self, mut original: SecondCluster, lacks_room: bool) -> Result<(), Problem> {
        let loses_bucket = !lacks_room && self.random.below(2) == 0;
        if loses_bucket {
            self.fill_archive(&original.client).await?;
        }
        self.await_backup(&original.client, 0).await?;
        if loses_bucket && self.random.below(3) == 0 {
            return Box::pin(self.lose_disk_and_bucket(original)).await;
        }
        if loses_bucket {
            // The next loss shows that the new back-up is whole.
            self.observer.line("a disaster takes only the bucket");
            self.store.bucket().lose_all();
            self.start_store_afresh(&original.client).await?;
            if self.survivors.borrow().archive.is_empty() {
                return Err("the command gives up records of the archive that the disk has".into());
            }
        }
        let recovered = if !lacks_room && self.random.below(3) == 0 {
            self.observer.line("a disaster takes the only disk beside a living controller");
            self.replace_disk(&mut original).await?;
            original
        } else {
            Box::pin(self.take_over(original, lacks_room)).await?
        };
        self.is_in_a_hurry.set(true);
        self.judge(&recovered.client, lacks_room).await
    }

    /// Waits until the back-up has everything from before this time, and then for a random time.
    async fn await_backup(&self, client: &Client, since_ms: u64) -> Result<(), Problem> {
        self.observer
            .wait_for("the back-up is complete", WAIT_MAX, || complete_ms(client) > since_ms)
            .await?;
        self.observer.host.clock.sleep(self.random.jitter(4 * INTERVAL)).await;
        Ok(())
    }

    /// From now on, only the jobs of the back-up survive.
    fn lose_new_jobs(&self, client: &Client) {
        let backup =
            client.metadata().object_store.as_ref().and_then(|store| store.backup).unwrap_or_default();
        self.takes_jobs.set(false);
        self.survivors.borrow_mut().jobs.retain(|_, at_ms| *at_ms + CLOCK_ERROR_MS < backup.complete_ms);
    }

    /// The start of the jobs in the store, if the record before it never came there. A stored commit may lie before such a start.
    fn start_behind_a_gap(&self, client: &Client) -> Option<u64> {
        let jobs = partition(client, JOBS).ok()?;
        let image = client.metadata();
        let log = uploaded_log(&image, &jobs)?;
        let start = if self.deletion == Some(Deletion::PurgeRemote) { log.listed_start() } else { log.start };
        (!self.store.bucket().has_had(jobs, start.checked_sub(1)?)).then_some(start)
    }

    /// Runs the command for a lost bucket, and takes the records that it names from the survivors. Returns their topics.
    async fn start_store_afresh(&self, client: &Client) -> Result<BTreeSet<String>, Problem> {
        let (host, admin) = (&self.observer.host, client.admin());
        retry(self.observer, "find the store lost", async || {
            Ok(admin.start_object_store_afresh(true).await?)
        })
        .await?;
        let named = only_in_store(client, host).await;
        let began_ms = host.clock.wall_ms();
        if complete_ms(client) > 0 {
            return Err("the bucket is lost, but the cluster claims a back-up".into());
        }
        retry(self.observer, "start the store afresh", async || {
            Ok(admin.start_object_store_afresh(false).await?)
        })
        .await?;
        if let Some(lost) = named.iter().find(|lost| lost.topic == ARCHIVE) {
            self.survivors.borrow_mut().archive.start = lost.offsets.end;
        }
        self.observer
            .wait_for("the cluster has a back-up again", WAIT_MAX, || complete_ms(client) > 0)
            .await?;
        if complete_ms(client) + CLOCK_ERROR_MS < began_ms {
            return Err("the new store claims the age of the lost back-up".into());
        }
        self.await_backup(client, began_ms).await?;
        Ok(named.into_iter().map(|lost| lost.topic).collect())
    }

    /// No record survives. The command must say so, and the cluster must work again.
    async fn lose_disk_and_bucket(&self, mut cluster: SecondCluster) -> Result<(), Problem> {
        self.observer.line("a disaster takes the disk and the bucket");
        self.store.bucket().lose_all();
        self.replace_disk(&mut cluster).await?;
        let (client, named) = (&cluster.client, self.start_store_afresh(&cluster.client).await?);
        if !named.contains(INPUT) || !named.contains(ARCHIVE) {
            return Err(format!("all records are lost, but the command names only {named:?}").into());
        }
        client.producer(INPUT).build().await?.send(padded(RECORDS)).await?.await?;
        let is_copied = async || match numbers(client, OUTPUT).await? {
            output if output.contains(&RECORDS) => Ok(()),
            output => Err(format!("the output has {output:?}").into()),
        };
        retry(self.observer, "copy a new record", is_copied).await
    }

    async fn replace_disk(&self, cluster: &mut SecondCluster) -> Result<(), Problem> {
        self.lose_new_jobs(&cluster.client);
        let volume_id = cluster.client.metadata().spus[&SpuId(1)].volumes[0].volume_id.clone();
        cluster.lose_disk();
        self.has_lost_disk.set(true);
        cluster.restart_node(Some(self.store.seen_by(1, &self.observer.host))).await?;
        let request = ReplaceRequest { volume_id, dry_run: false };
        retry(self.observer, "replace the disk", async || {
            Ok(cluster.client.node(SpuId(1)).replace_volume(request.clone()).await?)
        })
        .await?;
        // A real node restarts by itself.
        cluster.restart_node(Some(self.store.seen_by(1, &self.observer.host))).await
    }

    async fn take_over(&self, original: SecondCluster, lacks_room: bool) -> Result<SecondCluster, Problem> {
        let host = &self.observer.host;
        let store = || {
            let store = self.store.seen_by(2, host);
            store.await_recovery();
            Some(store)
        };
        let mut new = Box::pin(SecondCluster::start_with_disk(
            host,
            7031,
            store(),
            lacks_room.then_some(SMALL_DISK_BYTES),
        ))
        .await?;
        self.observer
            .wait_for("the new cluster has its store", WAIT_MAX, || {
                new.client.metadata().object_store.is_some()
            })
            .await?;
        let mut request = RecoverRequest { take_over: true, all_are_lost: true, ..Default::default() };
        let node = new.client.node(SpuId(1));
        if lacks_room {
            self.observer.line("a disaster leaves too little room");
            expect_refusal(node.recover(request.clone()).await, "--remote-storage")?;
            request.uses_remote_storage = true;
        }
        if self.random.below(3) == 0 {
            // An original that can't reach the store looks dead.
            host.clock.sleep_until(LAST + INTERVAL).await;
            self.observer.line("a take-over meets a living original");
            expect_refusal(node.recover(request.clone()).await, "still runs")?;
        }
        self.lose_new_jobs(&original.client);
        if let Some(start) = self.start_behind_a_gap(&original.client) {
            self.observer.line(format!(
                "the jobs before {start} were deleted before their upload, so the take-over is forced"
            ));
            request.deletes_expired = true;
        }
        drop(original);
        self.client.replace(new.client.clone());
        self.observer.line("a disaster takes the whole cluster");
        let has_begun =
            || new.client.metadata().object_store.as_ref().is_some_and(|store| store.backup.is_some());
        let order = retry(self.observer, "take over", async || Ok(node.recover(request.clone()).await?));
        let begun = async { self.observer.wait_for("the recovery begins", WAIT_MAX, has_begun).await };
        tokio::select! {
            biased;
            begun = begun => begun?,
            ended = Box::pin(order) => drop(ended?),
        }
        for _ in 0..self.random.below(3) {
            host.clock.sleep(self.random.jitter(PACE)).await;
            self.observer.line("a recovery loses its node");
            new.restart_node(store()).await?;
        }
        Ok(new)
    }

    /// Waits until the output is whole, and health is quiet.
    async fn judge(&self, client: &Client, has_bulky: bool) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        let mut witness = Witness::default();
        witness.trouble(clock.now(), Trouble::Outage, None);
        let until = clock.now() + WAIT_MAX;
        loop {
            let read = async |topic| clock.timeout(CALL_MAX, numbers(client, topic)).await.ok()?.ok();
            let (input, output) = (read(INPUT).await, read(OUTPUT).await);
            let is_served = input.is_some() && output.is_some();
            let said = Box::pin(said(self.observer, client)).await;
            let now = clock.now();
            self.tell(&mut witness, is_served);
            witness.hear(now, said)?;
            witness.served(now, Victim::Partition(INPUT.to_owned(), 0), 1, is_served.into())?;
            let is_quiet = witness.said().iter().all(|said| said.code != "RECOVERING");
            match input.zip(output) {
                Some((input, _)) if input.len() as u64 != RECORDS => {
                    return Err(format!("the input has {} records", input.len()).into());
                }
                Some((input, output)) if input == output && is_quiet => break,
                both if now > until => {
                    let missing =
                        both.map(|(input, output)| Vec::from_iter(input.difference(&output).cloned()));
                    return Err(
                        format!("the output lacks {missing:?}; health says {:?}", witness.said()).into()
                    );
                }
                _ => clock.sleep(Duration::from_secs(1)).await,
            }
        }
        if self.has_lost_disk.get() && witness.said().iter().all(|said| said.code != "RECORDS_LOST") {
            return Err(format!("the only disk was lost, but health says {:?}", witness.said()).into());
        }
        self.judge_survivors(client).await?;
        if has_bulky {
            retry(self.observer, "read the bulky topic", async || match values(client, BULKY).await?.len() {
                0 => Err("it is empty".into()),
                _ => Ok(()),
            })
            .await?;
        }
        self.observer.line("after the disaster, the output has every record of the input");
        Ok(())
    }

    async fn judge_survivors(&self, client: &Client) -> Result<(), Problem> {
        let jobs = BTreeSet::from_iter(self.survivors.borrow().jobs.keys().copied());
        let archive = BTreeSet::from_iter(self.survivors.borrow().archive.clone());
        for (topic, expected) in
            [(DONE, jobs), (ARCHIVE, archive)].iter().filter(|(_, expected)| !expected.is_empty())
        {
            let has_all =
                async || match Vec::from_iter(expected.difference(&numbers(client, topic).await?).copied()) {
                    missing if missing.is_empty() => Ok(()),
                    missing => Err(format!("{topic} lacks {missing:?}").into()),
                };
            retry(self.observer, "find the records that have survived", has_all).await?;
        }
        Ok(())
    }

    fn tell(&self, witness: &mut Witness, is_served: bool) {
        let now = self.observer.host.clock.now();
        if !is_served {
            witness.trouble(now, Trouble::Recovery, None);
        }
        if self.deletion == Some(Deletion::AtLimit) {
            witness.trouble(now, Trouble::SlowGroup, None);
        }
        // Jobs that were deleted while the store was down are a gap in their copy.
        if self.has_lost_disk.get() || self.deletion.is_some() {
            witness.trouble(now, Trouble::Damage, None);
        }
        // The store has its faults, and the disk may be tiny.
        for trouble in [Trouble::Store, Trouble::Room] {
            witness.trouble(now, trouble, None);
        }
    }
}

fn expect_refusal<T: std::fmt::Debug>(result: Result<T, NodeError>, words: &str) -> Result<(), Problem> {
    match result {
        Err(error @ NodeError::Refused { .. }) if error.to_string().contains(words) => Ok(()),
        other => Err(format!("the order should be refused with '{words}', but gets {other:?}").into()),
    }
}

fn plain() -> TopicConfig {
    TopicConfig { partitions: 1, replicas: 1, ..Default::default() }
}

fn segmented() -> TopicConfig {
    TopicConfig { segment_bytes: SEGMENT_BYTES, batch_bytes_max: 16 << 10, ..plain() }
}

fn padded(number: u64) -> Record {
    Record::new(format!("{number:>PADDED_BYTES$}"))
}

fn number_in(value: Option<&[u8]>) -> Result<u64, Problem> {
    Ok(std::str::from_utf8(value.unwrap_or_default())?.trim().parse()?)
}

fn partition(client: &Client, topic: &str) -> Result<PartitionId, Problem> {
    Ok(PartitionId { topic_id: client.topic_id(topic).ok_or("the topic is not known")?, index: 0 })
}

fn complete_ms(client: &Client) -> u64 {
    client.metadata().object_store.as_ref().map_or(0, ObjectStoreInfo::backup_complete_ms)
}

async fn numbers(client: &Client, topic: &str) -> Result<BTreeSet<u64>, Problem> {
    values(client, topic).await?.iter().map(|value| number_in(Some(value))).collect()
}

/// The different values of a topic.
async fn values(client: &Client, topic: &str) -> Result<BTreeSet<bytes::Bytes>, Problem> {
    let mut reader = client
        .consumer(topic)
        .start(StartAt::Earliest)
        .on_trimmed(OnTrimmed::Fail)
        .until_end()
        .build()
        .await?;
    let mut values = BTreeSet::new();
    while let Some(record) = reader.next().await {
        values.extend(record?.value);
    }
    Ok(values)
}

async fn said(observer: &Observer, client: &Client) -> Vec<Said> {
    let findings =
        health::look(client, &observer.host).await.map(|looked| looked.findings).unwrap_or_default();
    super::witness::said(findings.into_iter().filter(|finding| finding.severity > Severity::Note))
}
