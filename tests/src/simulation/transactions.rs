//! Programs that copy the main topic exactly once, in transactions, and readers of their committed outputs.
//!
//! Each input has one output in each partition of [`OUTPUT`]. The programs share a consumer group. They abort, stand still
//! past their time-outs, crash, and take each other's transactional ids.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_client::{
    Client, GroupConsumer, OnTrimmed, Record, TransactionError, TransactionErrorKind, TransactionalProducer,
};
use plimsoll_history::Payload;
use plimsoll_history::transactions::Event;
use plimsoll_host::Host;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId};

use super::faults::LAST;
use super::observer::{Observer, PARTITIONS, Problem, TOPIC};
use super::servers::controllers;
use super::told::{Phase, Shared};

pub(super) const OUTPUT: &str = "out";
const GROUP: &str = "copiers";
/// Number of hosts with a program.
const PROGRAMS: u64 = 2;
/// Longest wait for an answer. Many faults last longer, so some commits have an unknown outcome.
const CALL_MAX: Duration = Duration::from_secs(2);
const SESSION: Duration = Duration::from_secs(3);
const TRANSACTION_MAX: Duration = Duration::from_secs(4);
/// Longest time that a program stands still inside a transaction. It loses its partitions and its transaction meanwhile.
pub(super) const STILL_MAX: Duration = Duration::from_secs(6);
/// A transaction takes the inputs that arrive within this time, and at most [`INPUTS_MAX`].
const GATHER: Duration = Duration::from_millis(100);
const INPUTS_MAX: usize = 200;
/// Pause before a retry.
const AGAIN: Duration = Duration::from_millis(200);
/// Longest time for each step after the faults.
const END_MAX: Duration = Duration::from_secs(45);

/// The recorded facts about transactions.
#[derive(Default)]
pub(super) struct Recorded {
    pub(super) events: Vec<Event>,
    begun: u64,
    programs_ended: u64,
    /// Ends of the partitions of [`OUTPUT`], once no transaction is open any more.
    ends: Option<BTreeMap<u32, Offset>>,
}

/// Runs the program of a host again and again, until the producers are done. Host 0 also reads the outputs.
pub(super) async fn take_part(host: Host, told: Shared, number: u64) -> Result<(), Problem> {
    while told.borrow().main.id.is_none() {
        host.clock.sleep(Duration::from_millis(10)).await;
    }
    let client = connect(&host).await;
    let copying = async {
        while told.borrow().phase < Phase::Drain {
            // With the id of the other host, this program fences the one that runs there.
            let id = if host.random.below(6) == 0 { PROGRAMS - 1 - number } else { number };
            let ended = async {
                let mut copier = Copier::start(&host, &told, &client, &format!("copier-{id}")).await?;
                while told.borrow().phase < Phase::Drain {
                    copier.transaction(Whim::draw(&host)).await?;
                }
                Ok::<(), Problem>(())
            };
            let ended = ended.await.map_err(|why| why.to_string());
            told.borrow_mut().line(host.clock.now(), format!("copier-{id} ends: {ended:?}"));
            host.clock.sleep(AGAIN).await;
        }
        told.borrow_mut().transactions.programs_ended += 1;
        Ok(())
    };
    let reading = async { if number == 0 { read(&host, &told, &client, None).await } else { Ok(()) } };
    tokio::try_join!(copying, reading).map(drop)
}

async fn connect(host: &Host) -> Client {
    loop {
        let settings = Client::builder().controllers(controllers()).host(host.clone()).call_timeout(CALL_MAX);
        match settings.build().await {
            Ok(client) => return client,
            Err(_) => host.clock.sleep(AGAIN).await,
        }
    }
}

/// The way in which a program treats one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Whim {
    Commits,
    Aborts,
    StandsStill,
    Crashes,
    /// Crashes a few milliseconds after it has begun to commit.
    CrashesInCommit,
}

impl Whim {
    pub(super) fn draw(host: &Host) -> Self {
        match host.random.below(64) {
            0..8 => Self::Aborts,
            8 => Self::StandsStill,
            9 => Self::Crashes,
            10 | 11 => Self::CrashesInCommit,
            _ => Self::Commits,
        }
    }
}

struct Copier<'a> {
    host: &'a Host,
    told: &'a Shared,
    producer: TransactionalProducer,
    member: GroupConsumer,
    /// The partitions 0 of the inputs and of the outputs.
    first: (PartitionId, PartitionId),
}

impl<'a> Copier<'a> {
    async fn start(host: &'a Host, told: &'a Shared, client: &Client, id: &str) -> Result<Self, Problem> {
        let producer = client.transactional_producer(id).timeout(TRANSACTION_MAX).build().await?;
        let member = client.group(GROUP).topics([TOPIC]).auto_commit(None).read_committed();
        let member =
            member.on_trimmed(OnTrimmed::Fail).session_timeout(SESSION).idle_max(CALL_MAX).build().await?;
        let first = (partition(client, TOPIC, 0)?, partition(client, OUTPUT, 0)?);
        Ok(Self { host, told, producer, member, first })
    }

    fn record(&self, event: Event) {
        self.told.borrow_mut().transactions.events.push(event);
    }

    fn line(&self, what: String) {
        self.told.borrow_mut().line(self.host.clock.now(), what);
    }

    /// Runs one transaction, if there are inputs. An error ends the program.
    async fn transaction(&mut self, whim: Whim) -> Result<(), Problem> {
        let inputs = self.inputs().await?;
        if inputs.is_empty() {
            return Ok(());
        }
        let number = {
            let mut told = self.told.borrow_mut();
            told.transactions.begun += 1;
            told.transactions.begun
        };
        let (first, count) = (inputs[0], inputs.len());
        self.line(format!(
            "transaction {number} of {}: {whim:?}, {count} inputs from {first:?}",
            self.producer.id()
        ));
        let (clock, random) = (&self.host.clock, &self.host.random);
        let ended = match (self.write(number, &inputs).await, whim) {
            (Err(error), _) => Err(error),
            (Ok(()), Whim::Commits) => self.commit(number).await,
            (Ok(()), Whim::Aborts) => return self.abort(number).await,
            (Ok(()), Whim::StandsStill) => {
                clock.sleep(random.jitter(STILL_MAX)).await;
                self.commit(number).await
            }
            (Ok(()), Whim::Crashes) => return Err("it crashed".into()),
            (Ok(()), Whim::CrashesInCommit) => {
                drop(clock.timeout(random.jitter(Duration::from_millis(60)), self.commit(number)).await);
                return Err("it crashed in a commit".into());
            }
        };
        self.line(format!("transaction {number}: {:?}", ended.as_ref().map_err(ToString::to_string)));
        match ended {
            Err(error) if error.kind() == TransactionErrorKind::Abort => self.abort(number).await,
            other => Ok(other?),
        }
    }

    async fn inputs(&mut self) -> Result<Vec<(u32, Offset)>, Problem> {
        let clock = &self.host.clock;
        let (until, mut inputs) = (clock.now() + GATHER, Vec::new());
        while inputs.len() < INPUTS_MAX
            && let Ok(next) = clock.timeout(until.saturating_sub(clock.now()), self.member.next()).await
        {
            let record = next.ok_or("the member ended")??.record;
            inputs.push((record.partition, record.offset));
        }
        Ok(inputs)
    }

    async fn write(&mut self, transaction: u64, inputs: &[(u32, Offset)]) -> Result<(), TransactionError> {
        for (&(from, offset), index) in
            inputs.iter().flat_map(|input| (0..PARTITIONS).map(move |to| (input, to)))
        {
            let value = format!("{transaction}: {from}/{offset} to {index}");
            self.record(Event::Wrote {
                transaction,
                partition: PartitionId { index, ..self.first.1 },
                payload: Payload::of(None, Some(value.as_bytes())),
                input: Some((PartitionId { index: from, ..self.first.0 }, offset)),
            });
            self.producer.send(OUTPUT, Record::new(value).partition(index)).await?;
        }
        // Half of the transactions end while their records are still on their way.
        if self.host.random.below(2) == 0 { self.producer.flush().await } else { Ok(()) }
    }

    /// Repeats a commit without an answer, most of the time.
    async fn commit(&mut self, number: u64) -> Result<(), TransactionError> {
        self.record(Event::AskedToCommit(number));
        loop {
            match self.producer.commit_with(&mut self.member).await {
                Ok(()) => {
                    self.record(Event::Committed(number));
                    return Ok(());
                }
                Err(error)
                    if error.kind() == TransactionErrorKind::Repeat && self.host.random.below(4) > 0 => {}
                Err(error) => return Err(error),
            }
        }
    }

    async fn abort(&mut self, number: u64) -> Result<(), Problem> {
        self.record(Event::Aborted(number));
        Ok(self.producer.abort_with(&mut self.member).await?)
    }
}

fn partition(client: &Client, topic: &str, index: u32) -> Result<PartitionId, Problem> {
    Ok(PartitionId { topic_id: client.topic_id(topic).ok_or("the topic is unknown")?, index })
}

/// Reads the committed outputs to their final ends, from the leaders or from the copies on one node.
async fn read(host: &Host, told: &Shared, client: &Client, copy: Option<SpuId>) -> Result<(), Problem> {
    client.wait_metadata(END_MAX, |image| image.topic_by_name(OUTPUT).is_some()).await;
    let settings = client.consumer(OUTPUT).read_committed().on_trimmed(OnTrimmed::Fail);
    let mut reader = copy.into_iter().fold(settings, |settings, spu| settings.replica(spu)).build().await?;
    let consumer = copy.map_or(0, |spu| u64::from(spu.0));
    let mut ends_known_at = None;
    loop {
        if let Ok(next) = host.clock.timeout(GATHER, reader.next()).await {
            let record = next.ok_or("a reader of the outputs ended")??;
            let payload = Payload::of(record.key.as_deref(), record.value.as_deref());
            told.borrow_mut().transactions.events.push(Event::Read { consumer, payload });
            continue;
        }
        let Some(ends) = told.borrow().transactions.ends.clone() else { continue };
        if ends.iter().all(|(index, end)| reader.position(*index) >= Some(*end)) {
            told.borrow_mut().transactions.events.push(Event::ReadAll(consumer));
            return Ok(());
        }
        if host.clock.now() > *ends_known_at.get_or_insert(host.clock.now()) + END_MAX {
            let at: Vec<_> = ends.keys().map(|index| reader.position(*index)).collect();
            return Err(format!("reader {consumer} of the outputs is stuck at {at:?} of {ends:?}").into());
        }
    }
}

/// In a run whose only fault is that every disk is full: checks that all transactions end meanwhile. Never returns.
pub(super) async fn watch_full_disks(observer: &Observer) -> Result<(), Problem> {
    if observer.told.borrow().plan.transacted == Transacted::OnFullDisks {
        observer.host.clock.sleep_until(LAST.saturating_sub(Duration::from_secs(1))).await;
        let ends = stable_ends(observer).await?.ok_or("a transaction does not end on full disks")?;
        observer.line(format!("on full disks, no transaction is open before {ends:?}"));
    }
    std::future::pending().await
}

/// Tells whether a run has transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Transacted {
    #[default]
    No,
    Yes,
    /// The only fault of the run is that every disk fills.
    OnFullDisks,
}

/// Returns the ends of the outputs, unless a transaction is open there.
async fn stable_ends(observer: &Observer) -> Result<Option<BTreeMap<u32, Offset>>, Problem> {
    let mut ends = BTreeMap::new();
    for index in 0..PARTITIONS {
        let partition = partition(&observer.client, OUTPUT, index)?;
        let found = observer.client.partition_ends(partition, None).await?;
        if found.last_stable_offset != Some(found.high_watermark) {
            return Ok(None);
        }
        ends.insert(index, Offset::new(found.high_watermark)?);
    }
    Ok(Some(ends))
}

/// After the faults, a last program copies the rest. It has an id of its own, so the transactions that others left open must
/// time out. Then every copy of the outputs is read.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    let Observer { host, client, told, .. } = observer;
    if told.borrow().plan.transacted == Transacted::No {
        return Ok(());
    }
    let ending = async {
        while told.borrow().transactions.programs_ended < PROGRAMS {
            host.clock.sleep(AGAIN).await;
        }
    };
    host.clock.timeout(END_MAX, ending).await.map_err(|_| "a program does not end after the faults")?;
    let copied = host.clock.timeout(END_MAX, Box::pin(copy_the_rest(observer))).await;
    copied.map_err(|_| "the last program does not reach the end after the faults")??;
    let until = host.clock.now() + END_MAX;
    while told.borrow().transactions.ends.is_none() {
        if host.clock.now() > until {
            return Err("a transaction hangs: readers of committed records do not reach the end".into());
        }
        host.clock.sleep(AGAIN).await;
        let ends = stable_ends(observer).await?;
        told.borrow_mut().transactions.ends = ends;
    }
    futures::future::try_join_all((1..=3).map(|spu| read(host, told, client, Some(SpuId(spu)))))
        .await
        .map(drop)
}

async fn copy_the_rest(observer: &Observer) -> Result<(), Problem> {
    let Observer { host, client, told, .. } = observer;
    let ends = told.borrow().main.ends.clone();
    let mut copier = Copier::start(host, told, client, "last").await?;
    loop {
        copier.transaction(Whim::Commits).await?;
        let committed = client.group(GROUP).committed().await?;
        let at =
            |index: u32| committed.get(&PartitionId { index, ..copier.first.0 }).copied().unwrap_or_default();
        if ends.iter().all(|(index, end)| at(*index) >= *end) {
            for (partition, end) in committed {
                let inputs = (0..end.get()).filter_map(|offset| Offset::new(offset).ok());
                inputs.for_each(|offset| copier.record(Event::Consumed((partition, offset))));
            }
            return Ok(());
        }
    }
}
