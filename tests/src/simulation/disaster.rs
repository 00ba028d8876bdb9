//! A small cluster is lost while a program copies one of its topics to another, at least once. After the recovery, the
//! program must bring every record of its input to its output.
//!
//! The seed picks the deviations: lost disks beside a living controller, or a take-over with a living original, too little
//! room, and kills. The program runs all the time, and a witness hears the health of the cluster that comes back.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_advice::health::{self, Severity};
use plimsoll_client::{Client, NodeError, OnTrimmed, Record, RecoverRequest, SpuId, StartAt, TopicConfig};
use plimsoll_history::{Said, Trouble, Victim, Witness};
use plimsoll_host::Random;
use plimsoll_proto::v1::ReplaceRequest;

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
const GROUP: &str = "copier";
const INTERVAL: Duration = Duration::from_secs(5);
const RECORDS: u64 = 200;
const PACE: Duration = Duration::from_millis(200);
const BULKY_RECORDS: usize = 36;
const BULKY_RECORD_BYTES: usize = 256 << 10;
const SMALL_DISK_BYTES: u64 = 8 << 20;
const CALL_MAX: Duration = Duration::from_secs(3);
/// The store has its faults meanwhile.
const WAIT_MAX: Duration = Duration::from_secs(120);

struct Disaster<'a> {
    observer: &'a Observer,
    random: Random,
    store: ObjectStore,
    /// The cluster that the program uses.
    client: RefCell<Client>,
    is_in_a_hurry: Cell<bool>,
    /// True if the cluster lives on without its disk, and so without the records since its last back-up.
    has_lost_disk: Cell<bool>,
}

pub(super) async fn run(observer: &Observer) -> Result<(), Problem> {
    let random = Random::seeded(observer.told.borrow().seed ^ APART);
    let store = ObjectStore::new(random.next_u64());
    let original =
        Box::pin(SecondCluster::start(&observer.host, 7021, Some(store.seen_by(1, &observer.host)))).await?;
    let disaster = Disaster {
        observer,
        random,
        store,
        client: RefCell::new(original.client.clone()),
        is_in_a_hurry: Cell::default(),
        has_lost_disk: Cell::default(),
    };
    let lacks_room = disaster.random.below(4) == 0;
    disaster.fill(&original.client, lacks_room).await?;
    tokio::select! {
        biased;
        result = Box::pin(disaster.strike(original, lacks_room)) => result.map_err(|why| format!("after a disaster: {why}").into()),
        never = Box::pin(disaster.copy()) => never,
    }
}

impl Disaster<'_> {
    async fn fill(&self, client: &Client, is_bulky: bool) -> Result<(), Problem> {
        for topic in [INPUT, OUTPUT, BULKY] {
            client
                .admin()
                .create_topic(topic, TopicConfig { partitions: 1, replicas: 1, ..Default::default() })
                .await?;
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

    /// The program. It commits an offset only when the output has the record. Never returns.
    async fn copy(&self) -> Result<(), Problem> {
        loop {
            let client = self.client.borrow().clone();
            drop(Box::pin(self.copy_in(&client)).await);
            self.observer.host.clock.sleep(PACE).await;
        }
    }

    async fn copy_in(&self, client: &Client) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        let member = client
            .group(GROUP)
            .topics([INPUT])
            .start(StartAt::Earliest)
            .auto_commit(None)
            .session_timeout(CALL_MAX);
        let mut member = clock.timeout(CALL_MAX, member.build()).await??;
        let producer = clock.timeout(CALL_MAX, client.producer(OUTPUT).deadline(CALL_MAX).build()).await??;
        loop {
            let record = clock.timeout(CALL_MAX, member.next()).await?.ok_or("the member has ended")??.record;
            producer.send(Record::new(record.value.unwrap_or_default())).await?.await?;
            clock.timeout(CALL_MAX, member.commit()).await??;
            if !self.is_in_a_hurry.get() {
                clock.sleep(PACE).await;
            }
        }
    }

    async fn strike(&self, mut original: SecondCluster, lacks_room: bool) -> Result<(), Problem> {
        let clock = &self.observer.host.clock;
        let backup = || original.client.metadata().object_store.as_ref().and_then(|store| store.backup);
        self.observer
            .wait_for("the back-up is complete", WAIT_MAX, || {
                backup().is_some_and(|backup| backup.complete_ms > 0)
            })
            .await?;
        clock.sleep(self.random.jitter(4 * INTERVAL)).await;
        let recovered = if !lacks_room && self.random.below(3) == 0 {
            self.replace_disk(&mut original).await?;
            original
        } else {
            Box::pin(self.take_over(original, lacks_room)).await?
        };
        self.is_in_a_hurry.set(true);
        self.judge(&recovered.client, lacks_room).await
    }

    async fn replace_disk(&self, cluster: &mut SecondCluster) -> Result<(), Problem> {
        self.observer.line("a disaster takes the only disk beside a living controller");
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
            let read = async |topic| clock.timeout(CALL_MAX, values(client, topic)).await.ok()?.ok();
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

    fn tell(&self, witness: &mut Witness, is_served: bool) {
        let now = self.observer.host.clock.now();
        if !is_served {
            witness.trouble(now, Trouble::Recovery, None);
        }
        if self.has_lost_disk.get() {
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
