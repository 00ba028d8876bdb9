//! Kafka clients that behave like Java's and like librdkafka. They speak to the real listeners over the simulated network.
//!
//! ```text
//!   four idempotent producers --> INPUT --> two consumers of one group, which commit
//!                                       \-> two copiers of another group --transactions--> OUTPUT --> a committed reader
//! ```
//!
//! Half of them run on each host of clients. One group has the classic protocol and the other one `consumer`; the seed chooses.

mod client;
mod commits;
mod connection;
mod consumers;
mod coordinator;
mod copiers;
mod library;
mod member;
mod producer;
mod reader;
mod transaction;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures::future::{FutureExt as _, try_join_all};
use futures::stream::{FuturesUnordered, TryStreamExt as _};
use plimsoll_history::{Event, History, Payload, check, transactions};
use plimsoll_host::Host;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::settings::group::SESSION_TIMEOUT;

use self::client::{BACKOFF, KafkaClient};
use self::commits::Commits;
use self::library::Library;
use self::member::{Protocol, SESSION_MS};
use self::producer::{Delivery, Producer};
use self::reader::PartitionReader;
use super::copies;
use super::observer::{Observer, Problem};
use super::told::{Phase, Shared};

pub(super) const INPUT: &str = "kafka-in";
pub(super) const OUTPUT: &str = "kafka-out";
/// A new epoch of librdkafka harms only if one partition recovers while another one has a batch without an answer. That needs many.
pub(super) const INPUTS: Range<i32> = 0..6;
const OUTPUTS: Range<i32> = 0..2;
const HOSTS: u64 = 2;
/// The producers of each host.
const PRODUCERS: [[Habit; 2]; 2] = [
    [
        Habit { library: Library::Librdkafka, pace_ms: 100, deadline: None },
        Habit { library: Library::Java, pace_ms: 500, deadline: None },
    ],
    [
        Habit { library: Library::Librdkafka, pace_ms: 150, deadline: None },
        Habit { library: Library::Java, pace_ms: 500, deadline: Some(Duration::from_secs(2)) },
    ],
];
/// Longest time for each step after the faults. In an upgraded cluster, a coordinator without a list of members may first wait
/// for the default session of 45 s (`docs/design/groups.md#members-of-kafka-groups`).
const END_MAX: Duration = Duration::from_secs(45 + 20);
/// Number of the Kafka client that reads the outputs. Replicas have the numbers of their nodes.
const OUTPUT_READER: u64 = 0;

/// The settings of an idempotent producer.
#[derive(Clone, Copy)]
struct Habit {
    library: Library,
    /// Pause after it has sent one record to each partition.
    pace_ms: u64,
    /// Time after which it gives up a record.
    deadline: Option<Duration>,
}

/// The facts about the Kafka clients.
#[derive(Default)]
pub(super) struct KafkaFacts {
    is_prepared: bool,
    inputs: History,
    /// Number of readers in `inputs`.
    readers: u64,
    /// By group, for those that commit without transactions.
    commits: BTreeMap<&'static str, Commits>,
    transactions: Vec<transactions::Event>,
    begun: u64,
    /// The final ends of the partitions of each topic, once the observer knows them.
    ends: BTreeMap<&'static str, BTreeMap<i32, Offset>>,
    /// The clients that have not ended yet, by kind.
    running: BTreeMap<Kind, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Producers,
    Members,
    Reader,
}

/// Histories name a partition by an id. Clients know only the name of its topic at first.
fn partition_id(topic: &str, index: i32) -> PartitionId {
    PartitionId { topic_id: TopicId([u8::from(topic == OUTPUT); 16]), index: index.cast_unsigned() }
}

/// Runs the clients of one host.
pub(super) async fn take_part(host: Host, told: Shared, host_number: u64) -> Result<(), Problem> {
    while !told.borrow().kafka.is_prepared {
        host.clock.sleep(BACKOFF).await;
    }
    let [java, librdkafka] = [Library::Java, Library::Librdkafka]
        .map(|library| KafkaClient::new(host.clone(), told.clone(), library));
    let [first, second] = if host_number == 0 { [&java, &librdkafka] } else { [&librdkafka, &java] };
    let mut protocols = [Protocol::Classic, Protocol::Consumer];
    protocols.rotate_left(usize::from(told.borrow().seed.is_multiple_of(2)));
    let mut clients = vec![
        (Kind::Members, consumers::run(first, protocols[0], host_number).boxed_local()),
        (Kind::Members, copiers::run(second, protocols[1], host_number).boxed_local()),
    ];
    for (number, habit) in (2 * host_number..).zip(PRODUCERS[usize::try_from(host_number)?]) {
        let client = if habit.library == Library::Java { &java } else { &librdkafka };
        clients.push((Kind::Producers, produce(client, number, habit).boxed_local()));
    }
    if host_number == 0 {
        clients.push((Kind::Reader, read_outputs(&librdkafka).boxed_local()));
    }
    let counted = clients.into_iter().map(|(kind, client)| {
        *told.borrow_mut().kafka.running.entry(kind).or_default() += 1;
        let told = &told;
        client
            .map(move |ended| ended.map(|()| *told.borrow_mut().kafka.running.entry(kind).or_default() -= 1))
    });
    // This set polls only the clients that were woken.
    let all = FuturesUnordered::from_iter(counted).try_collect::<()>();
    tokio::select! {
        biased;
        ended = all => ended.map_err(|problem| format!("Kafka clients: {problem}").into()),
        never = Box::pin(java.keep_metadata()) => never,
        never = Box::pin(librdkafka.keep_metadata()) => never,
    }
}

async fn produce(client: &KafkaClient, number: u64, habit: Habit) -> Result<(), Problem> {
    let producer = Producer::idempotent(client, habit.deadline).await?;
    let record = |event| client.told.borrow_mut().kafka.inputs.record(event);
    let payload_of = |value: &str| Payload::of(None, Some(value.as_bytes()));
    let record_answers = || {
        for Delivery { index, value, answer } in producer.deliveries() {
            record(Event::Answered {
                partition: partition_id(INPUT, index),
                payload: payload_of(&value),
                answer,
            });
        }
    };
    let writing = async {
        for count in (0u64..).take_while(|_| client.told.borrow().phase < Phase::Drain) {
            for index in INPUTS {
                let value = format!("{number} {count}");
                record(Event::Sent {
                    producer: number,
                    partition: partition_id(INPUT, index),
                    payload: payload_of(&value),
                });
                producer.send(index, value);
            }
            client.host.clock.sleep(Duration::from_millis(habit.pace_ms)).await;
            record_answers();
        }
        producer
            .flush()
            .await
            .map_err(|code| format!("producer {number} of {:?} ends with {code}", client.library))?;
        record_answers();
        client.line(format!("producer {number} ends in epoch {}", producer.identity().epoch));
        Ok(())
    };
    tokio::select! { biased; ended = writing => ended, never = producer.run() => never }
}

async fn read_outputs(client: &KafkaClient) -> Result<(), Problem> {
    let record = |event| client.told.borrow_mut().kafka.transactions.push(event);
    try_join_all(OUTPUTS.map(async |index| {
        let mut reader = PartitionReader::new(client, OUTPUT, index, Offset::ZERO);
        while client.told.borrow().kafka.ends.get(OUTPUT).is_none_or(|ends| reader.position() < ends[&index])
        {
            client.host.clock.sleep(2 * BACKOFF).await;
            for (_, payload) in reader.fetch().await? {
                record(transactions::Event::Read { consumer: OUTPUT_READER, payload });
            }
        }
        Ok::<(), Problem>(())
    }))
    .await?;
    record(transactions::Event::ReadAll(OUTPUT_READER));
    Ok(())
}

/// Lets the clients begin, and judges them after the faults.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    for group in [consumers::GROUP, copiers::GROUP] {
        observer
            .client
            .group(group)
            .configure(&[(SESSION_TIMEOUT.name, Some(&SESSION_MS.to_string()))], false)
            .await?;
    }
    observer.told.borrow_mut().kafka.is_prepared = true;
    while observer.told.borrow().phase < Phase::Drain {
        observer.host.clock.sleep(BACKOFF).await;
    }
    await_end(observer, Kind::Producers).await?;
    hold_inputs(observer).await?;
    check_inputs(observer)?;
    await_end(observer, Kind::Members).await?;
    read_output_replicas(observer).await?;
    await_end(observer, Kind::Reader).await?;
    check_inputs(observer)?;
    let events = std::mem::take(&mut observer.told.borrow_mut().kafka.transactions);
    if let Some(anomaly) = transactions::check(&events).first() {
        return Err(format!("Kafka clients: {anomaly}").into());
    }
    let commits = events.iter().filter(|event| matches!(event, transactions::Event::Committed(_))).count();
    observer.line(format!("Kafka clients have copied each record once, in {commits} transactions"));
    Ok(())
}

async fn await_end(observer: &Observer, kind: Kind) -> Result<(), Problem> {
    let have_ended = || observer.told.borrow().kafka.running.get(&kind) == Some(&0);
    observer.wait_for(&format!("the Kafka clients end: {kind:?}"), END_MAX, have_ended).await
}

fn check_inputs(observer: &Observer) -> Result<(), Problem> {
    let violations = check(&observer.told.borrow().kafka.inputs);
    violations.first().map_or(Ok(()), |violation| Err(format!("Kafka clients: {violation}").into()))
}

/// Records the replicas of the inputs. The groups must then reach these ends.
async fn hold_inputs(observer: &Observer) -> Result<(), Problem> {
    let mut ends = BTreeMap::new();
    for index in INPUTS {
        let partition = partition_id(INPUT, index);
        let copies = copies::read_all(observer, INPUT, partition.index).await?;
        let leader = observer.partition_of(INPUT, partition.index)?.1.leader;
        let facts = &mut observer.told.borrow_mut().kafka;
        for copy in &copies {
            facts.inputs.record(Event::Held(copy.held(partition, leader)?));
        }
        let consumed =
            copies[0].records.iter().map(|record| transactions::Event::Consumed((partition, record.offset)));
        facts.transactions.extend(consumed);
        ends.insert(index, Offset::new(copies[0].ends.log_end)?);
    }
    observer.told.borrow_mut().kafka.ends.insert(INPUT, ends);
    Ok(())
}

async fn read_output_replicas(observer: &Observer) -> Result<(), Problem> {
    let mut ends = BTreeMap::new();
    for index in OUTPUTS {
        for copy in copies::read_all(observer, OUTPUT, index.cast_unsigned()).await? {
            let consumer = u64::from(copy.spu.0);
            let reads = copy.records.iter().map(|record| Payload::of(None, record.value.as_deref()));
            let events = &mut observer.told.borrow_mut().kafka.transactions;
            events.extend(reads.map(|payload| transactions::Event::Read { consumer, payload }));
            events.push(transactions::Event::ReadAll(consumer));
            ends.insert(index, Offset::new(copy.ends.log_end)?);
        }
    }
    observer.told.borrow_mut().kafka.ends.insert(OUTPUT, ends);
    Ok(())
}
