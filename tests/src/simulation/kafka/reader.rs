//! Reads the committed records of one partition.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use plimsoll_history::Payload;
use plimsoll_proto::batch::{Limits, iter_batches, records};
use plimsoll_proto::ids::Offset;

use super::client::KafkaClient;
use super::connection::Connection;
use crate::simulation::observer::Problem;

const FETCH_WAIT_MS: i32 = 100;
/// The real libraries fetch in the background. Here a long wait would keep a member from its heartbeats.
const FETCH_MAX: Duration = Duration::from_secs(1);
const FETCH_BYTES: i32 = 8 << 10;
const READ_COMMITTED: i8 = 1;

/// A position in a partition, and the connection to its leader.
pub(super) struct PartitionReader<'a> {
    client: &'a KafkaClient,
    topic: &'static str,
    index: i32,
    position: Offset,
    connection: Option<(String, Connection)>,
}

impl<'a> PartitionReader<'a> {
    pub(super) fn new(client: &'a KafkaClient, topic: &'static str, index: i32, position: Offset) -> Self {
        Self { client, topic, index, position, connection: None }
    }

    /// Offset of the next record.
    pub(super) fn position(&self) -> Offset {
        self.position
    }

    /// Fetches once. Fails if a real consumer would end, or reset its position.
    pub(super) async fn fetch(&mut self) -> Result<Vec<(Offset, Payload)>, Problem> {
        let Some(data) = Box::pin(self.ask_leader()).await else {
            self.client.refresh();
            return Ok(Vec::new());
        };
        match Code::try_from_code(data.error_code) {
            None => self.committed_records(&data),
            Some(code) if code.is_retriable() => {
                let hint = &data.current_leader;
                self.client.follow_hint(self.topic, self.index, hint.leader_id.0, hint.leader_epoch);
                self.client.refresh();
                Ok(Vec::new())
            }
            Some(code) => {
                Err(format!("a fetch of {}/{} at {} ends with {code}", self.topic, self.index, self.position)
                    .into())
            }
        }
    }

    async fn ask_leader(&mut self) -> Option<PartitionData> {
        let topic_id = self.client.topic(self.topic).await.topic_id;
        let leader = self.client.leader(self.topic, self.index)?;
        let mut connection = match self.connection.take() {
            Some((address, connection)) if address == leader.address => connection,
            Some(_) | None => self.client.connect(&leader.address).await?,
        };
        let partition = FetchPartition::default()
            .with_partition(self.index)
            .with_current_leader_epoch(leader.epoch)
            .with_fetch_offset(self.position.get().cast_signed())
            .with_partition_max_bytes(FETCH_BYTES);
        let request = FetchRequest::default()
            .with_max_wait_ms(FETCH_WAIT_MS)
            .with_min_bytes(1)
            .with_isolation_level(READ_COMMITTED)
            .with_topics(vec![
                FetchTopic::default().with_topic_id(topic_id).with_partitions(vec![partition]),
            ]);
        let mut answer = connection.call(&self.client.host, &request, FETCH_MAX).await?;
        self.connection = Some((leader.address, connection));
        answer.responses.pop()?.partitions.pop()
    }

    /// A producer's batches are aborted from the offset that the answer lists up to its next marker.
    fn committed_records(&mut self, data: &PartitionData) -> Result<Vec<(Offset, Payload)>, Problem> {
        let listed = data.aborted_transactions.iter().flatten();
        let mut ahead: BTreeSet<_> =
            listed.map(|aborted| (aborted.first_offset, aborted.producer_id.0)).collect();
        let mut aborting = BTreeSet::new();
        let mut found = Vec::new();
        for batch in iter_batches(&data.records.clone().unwrap_or_default()) {
            let (header, bytes) = batch?;
            while let Some(&(first, producer)) = ahead.first()
                && first <= header.last_offset().get().cast_signed()
            {
                ahead.pop_first();
                aborting.insert(producer);
            }
            let producer = header.producer.map_or(-1, |producer| producer.id.0);
            if header.control {
                aborting.remove(&producer);
            } else if !(header.transactional && aborting.contains(&producer)) {
                for record in records(&bytes, &Limits::CLIENT)? {
                    let record = record?;
                    if record.offset >= self.position {
                        found.push((record.offset, Payload::of(None, record.value.as_deref())));
                    }
                }
            }
            self.position = self.position.max(header.end_offset());
        }
        Ok(found)
    }
}
