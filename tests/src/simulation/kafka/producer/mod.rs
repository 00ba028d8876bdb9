//! Sends the batches of an idempotent or transactional producer. Each partition has its own connection.

mod sequencer;

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    InitProducerIdRequest, ProduceRequest, ProduceResponse, TopicName, TransactionalId,
};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};
use plimsoll_proto::ids::Offset;

use self::sequencer::{Attempt, Outgoing, Rules, Sequencer};
pub(super) use self::sequencer::{Delivery, Identity};
use super::client::{BACKOFF, KafkaClient};
use super::connection::{Connection, REQUEST_MAX};
use super::{INPUT, INPUTS, OUTPUT, OUTPUTS};
use crate::simulation::observer::Problem;

/// `linger.ms`.
const LINGER: Duration = Duration::from_millis(25);
/// Time that a leader gets for the answer. Shorter than [`REQUEST_MAX`].
const LEADER_MAX_MS: i32 = 4000;
const ALL_IN_SYNC: i16 = -1;

/// A producer of one topic. It sends only while [`Producer::run`] runs.
pub(super) struct Producer<'a> {
    client: &'a KafkaClient,
    topic: &'static str,
    indexes: Range<i32>,
    transactional_id: Option<TransactionalId>,
    sequencer: RefCell<Sequencer>,
    /// Keeps repeated refusals out of the transcript.
    last_refusal: Cell<Option<Code>>,
}

/// The connection of a partition, and its batches in flight with the times at which they left.
struct Link {
    address: String,
    connection: Connection,
    in_flight: VecDeque<(u64, Duration)>,
}

impl<'a> Producer<'a> {
    /// A producer of [`INPUT`]. Asks any node for its id. Records are given up after `deadline`.
    pub(super) async fn idempotent(
        client: &'a KafkaClient,
        deadline: Option<Duration>,
    ) -> Result<Self, Problem> {
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let identity = loop {
            if let Some(mut any) = client.connect_to_any(false).await
                && let Some(given) = any.call(&client.host, &request, REQUEST_MAX).await
            {
                match Code::try_from_code(given.error_code) {
                    None => break Identity { id: given.producer_id.0, epoch: given.producer_epoch },
                    Some(code) if code.is_retriable() => {}
                    Some(code) => return Err(format!("a producer gets no id: {code}").into()),
                }
            }
            client.host.clock.sleep(BACKOFF).await;
        };
        let rules = Rules { library: client.library, is_transactional: false, deadline };
        Ok(Self {
            client,
            topic: INPUT,
            indexes: INPUTS,
            transactional_id: None,
            last_refusal: Cell::default(),
            sequencer: RefCell::new(Sequencer::new(rules, identity)),
        })
    }

    /// A producer of [`OUTPUT`]. Call [`Self::restart`] with the identity from the coordinator before the first record.
    pub(super) fn transactional(client: &'a KafkaClient, id: TransactionalId) -> Self {
        let rules = Rules { library: client.library, is_transactional: true, deadline: None };
        let sequencer = RefCell::new(Sequencer::new(rules, Identity::default()));
        Self {
            client,
            topic: OUTPUT,
            indexes: OUTPUTS,
            transactional_id: Some(id),
            last_refusal: Cell::default(),
            sequencer,
        }
    }

    pub(super) fn identity(&self) -> Identity {
        self.sequencer.borrow().identity()
    }

    /// Drops all open records, and goes on with this identity.
    pub(super) fn restart(&self, identity: Identity) {
        self.sequencer.borrow_mut().restart(identity);
    }

    pub(super) fn send(&self, index: i32, value: String) {
        self.sequencer.borrow_mut().push(index, value, self.client.host.clock.now());
    }

    /// The final answers since the last call.
    pub(super) fn deliveries(&self) -> Vec<Delivery> {
        self.sequencer.borrow_mut().take_deliveries()
    }

    /// Waits until every record has its answer, or a code ends the producer or its transaction.
    pub(super) async fn flush(&self) -> Result<(), Code> {
        while !self.sequencer.borrow().is_idle() {
            self.sequencer.borrow().failure().map_or(Ok(()), Err)?;
            self.next_tick().await;
        }
        Ok(())
    }

    /// Sends and repeats batches.
    pub(super) async fn run(&self) -> ! {
        let mut partitions =
            FuturesUnordered::from_iter(self.indexes.clone().map(|index| self.run_partition(index)));
        partitions.next().await.expect("a topic has a partition")
    }

    async fn run_partition(&self, index: i32) -> ! {
        let mut link: Option<Link> = None;
        loop {
            let is_alive = self.send_due(index, &mut link).await.is_some()
                && self.receive(index, link.as_mut()).await.is_some();
            if !is_alive {
                self.client.refresh();
                for (number, _) in link.take().into_iter().flat_map(|ended| ended.in_flight) {
                    self.sequencer.borrow_mut().on_attempt(index, number, Attempt::Unanswered, self.now());
                }
                self.client.host.clock.sleep(BACKOFF).await;
            }
        }
    }

    /// Batches go to a new leader only when the former one has answered.
    async fn send_due(&self, index: i32, link: &mut Option<Link>) -> Option<()> {
        if !self.sequencer.borrow_mut().advance(index, self.now()) {
            return Some(());
        }
        let Some(leader) = self.client.leader(self.topic, index) else { return Some(()) };
        if link.as_ref().is_none_or(|link| link.address != leader.address && link.in_flight.is_empty()) {
            let connection = self.client.connect(&leader.address).await?;
            *link = Some(Link { address: leader.address.clone(), connection, in_flight: VecDeque::new() });
        }
        let Some(link) = link.as_mut().filter(|link| link.address == leader.address) else { return Some(()) };
        loop {
            let Some(batch) = self.sequencer.borrow_mut().send_next(index, self.now()) else {
                return Some(());
            };
            link.in_flight.push_back((batch.number, self.now()));
            link.connection.send(&self.request(index, &batch)).await?;
        }
    }

    /// Waits for one answer, at most until the next tick.
    async fn receive(&self, index: i32, link: Option<&mut Link>) -> Option<()> {
        let Some(link) = link else {
            self.next_tick().await;
            return Some(());
        };
        tokio::select! {
            biased;
            answer = link.connection.receive::<ProduceRequest>() => {
                let attempt = self.attempt_of(index, &answer?);
                let (number, _) = link.in_flight.pop_front().expect("an answer has a request");
                self.sequencer.borrow_mut().on_attempt(index, number, attempt, self.now());
                Some(())
            }
            () = self.next_tick() => {
                link.in_flight.front().is_none_or(|(_, sent_at)| self.now() < *sent_at + REQUEST_MAX).then_some(())
            }
        }
    }

    fn attempt_of(&self, index: i32, answer: &ProduceResponse) -> Attempt {
        let result = &answer.responses[0].partition_responses[0];
        let Some(code) = Code::try_from_code(result.error_code) else {
            return Attempt::Written(Offset::new(result.base_offset.cast_unsigned()).expect("an offset"));
        };
        if self.last_refusal.replace(Some(code)) != Some(code) {
            let message = result.error_message.as_deref().unwrap_or_default();
            self.client.line(format!("{:?} to {}/{index}: {code}: {message}", self.identity(), self.topic));
        }
        if matches!(code, Code::NotLeaderOrFollower | Code::KafkaStorageError | Code::UnknownTopicOrPartition)
        {
            self.client.refresh();
        }
        let hint = &result.current_leader;
        let names_new_leader =
            self.client.follow_hint(self.topic, index, hint.leader_id.0, hint.leader_epoch);
        Attempt::Refused { code, names_new_leader }
    }

    fn request(&self, index: i32, batch: &Outgoing) -> ProduceRequest {
        let mut builder = BatchBuilder::new(Compression::None);
        builder.set_producer(Some(batch.sequence)).set_transactional(self.transactional_id.is_some());
        let timestamp_ms = self.client.host.clock.wall_ms().cast_signed();
        for value in &batch.values {
            let record = NewRecord { value: Some(value.as_bytes()), timestamp_ms, ..NewRecord::default() };
            builder.push(&record).expect("a small record");
        }
        let records = builder.build_shared().expect("a small batch");
        let partition = PartitionProduceData::default().with_index(index).with_records(Some(records));
        let topic = TopicProduceData::default()
            .with_name(TopicName(self.topic.into()))
            .with_partition_data(vec![partition]);
        ProduceRequest::default()
            .with_transactional_id(self.transactional_id.clone())
            .with_acks(ALL_IN_SYNC)
            .with_timeout_ms(LEADER_MAX_MS)
            .with_topic_data(vec![topic])
    }

    /// All producers of a host wake at the same times, which makes a run cheaper.
    async fn next_tick(&self) {
        let ticks = u32::try_from(self.now().as_millis() / LINGER.as_millis()).expect("a short run");
        self.client.host.clock.sleep_until(LINGER * (ticks + 1)).await;
    }

    fn now(&self) -> Duration {
        self.client.host.clock.now()
    }
}
