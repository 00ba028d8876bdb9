//! Writes dead letters, in the form that Apache Kafka gives them.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_host::retry::Backoff;
use plimsoll_proto::batch::{
    self, BatchBuilder, BatchError, CheckedBatch, Compression, NewRecord, TopicRules,
};
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::queue::DeadRecord;
use plimsoll_proto::settings::group::{LETTER_CONSENT, LETTER_COPIES, LETTER_TOPIC};
use plimsoll_proto::v1::queue_client::QueueClient;
use plimsoll_proto::v1::{self, ErrorDetail, JobCounts, LetterObstacle, Reason};

use super::copies::{LetterCopies, QueueName};
use super::originals::{self, Letter};
use super::state::{Blockage, Queue};
use crate::calls::Peers;
use crate::runtime::{NodeHandle, ProduceJob, ProduceResult};

const AT_ONCE: usize = 256;
/// Pauses between the attempts after a failure.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(4);
/// A problem is logged once, when it has lasted for this many attempts.
const LOGGED_AT: u64 = 5;

/// An attempt to write letters has failed.
struct NotWritten {
    obstacle: LetterObstacle,
    /// For the log.
    why: String,
}

impl NotWritten {
    fn new(obstacle: LetterObstacle, why: impl ToString) -> Self {
        Self { obstacle, why: why.to_string() }
    }
}

/// Writes the dead letters of a node. Cheap to clone.
#[derive(Clone)]
pub(super) struct LetterWriter {
    node: NodeHandle,
    peers: Peers,
    copies: LetterCopies,
}

impl LetterWriter {
    pub(super) fn new(node: NodeHandle, peers: Peers) -> Self {
        Self { node, peers, copies: LetterCopies::default() }
    }

    pub(super) fn copies(&self) -> &LetterCopies {
        &self.copies
    }

    /// Writes the letters of a queue as they come. Never returns.
    pub(super) async fn write_all(&self, queue: &Queue) {
        let name = (queue.partition, queue.group.clone());
        let mut failures = 0;
        let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX, &self.node.host().random);
        loop {
            queue.until(|signals| signals.has_dead).await;
            let dead = queue.saved_dead(|window| window.dead().take(AT_ONCE).collect()).await;
            match Box::pin(self.write_dead(queue, &name, &dead)).await {
                Ok(written) => {
                    queue.change(|state| {
                        state.window.bury(&dead[..written]);
                        state.blockage = None;
                    });
                    failures = 0;
                    backoff.reset();
                }
                Err(NotWritten { obstacle, why }) => {
                    let now = self.node.clock().now();
                    queue.change(|state| {
                        let since = state.blockage.map_or(now, |blockage| blockage.since);
                        state.blockage = Some(Blockage { obstacle, since });
                    });
                    failures += 1;
                    if failures == LOGGED_AT {
                        tracing::warn!(group = queue.group, partition = %queue.partition, why, "dead letters wait");
                    }
                    self.node.clock().sleep(backoff.next_pause()).await;
                }
            }
        }
    }

    /// Tries to write the kept copies of a queue that this node serves no more. The next leader may lack the records.
    pub(super) async fn write_left_behind(&self, name: &QueueName) {
        let (partition, group) = name;
        let image = self.node.metadata();
        let is_wanted = image.topics.contains_key(&partition.topic_id)
            && !letter_topic(&image, group).is_empty()
            && wants_copies(&image, group);
        if !is_wanted {
            return self.copies.forget(name, &self.copies.first(name, usize::MAX));
        }
        while self.write(name, &self.copies.first(name, AT_ONCE)).await.is_ok_and(|written| written > 0) {}
    }

    /// Writes the letters of the first of these records, and returns their number.
    async fn write_dead(
        &self,
        queue: &Queue,
        name: &QueueName,
        dead: &[DeadRecord],
    ) -> Result<usize, NotWritten> {
        let image = self.node.metadata();
        // Without a place for the letters, no record needs to be read.
        target_of(&image, name)?;
        if !wants_copies(&image, &queue.group) {
            return self.write(name, &dead.iter().copied().map(Letter::bare).collect::<Vec<_>>()).await;
        }
        let bytes_max = letter_bytes_max(&image, &queue.group);
        let mut letters: Vec<Letter> = Vec::new();
        while letters.len() < dead.len()
            && letters.iter().map(Letter::copied_bytes).sum::<usize>() < bytes_max
        {
            let rest = &dead[letters.len()..];
            match self.copies.get(name, rest[0]) {
                Some(letter) => letters.push(letter),
                None => {
                    let read = originals::read(&self.node, queue, rest, bytes_max).await;
                    letters.extend(
                        read.map_err(|detail| NotWritten::new(LetterObstacle::Unreadable, detail.message))?,
                    );
                }
            }
        }
        self.write(name, &letters).await
    }

    /// Writes the first of these letters in one batch, and returns their number.
    async fn write(&self, name: &QueueName, letters: &[Letter]) -> Result<usize, NotWritten> {
        if letters.is_empty() {
            return Ok(0);
        }
        let (partition, group) = name;
        let image = self.node.metadata();
        let topic = target_of(&image, name)?;
        let composed = compose(&image, name, letters, self.node.clock().wall_ms());
        let (batch, count) = composed.map_err(|error| NotWritten::new(LetterObstacle::Refused, error))?;
        let written = &letters[..count];
        let target = &topic.partitions[partition.index as usize % topic.partitions.len()];
        let request = v1::AppendLettersRequest {
            cluster_id: self.node.cluster_id().to_bytes(),
            topic_id: topic.topic_id.clone(),
            partition: target.index,
            leader_epoch: target.leader_epoch,
            batch,
        };
        let append = |channel| async move { QueueClient::new(channel).append_letters(request).await };
        if let Err(detail) = self.peers.call(SpuId(target.leader), append).await {
            return Err(NotWritten::new(obstacle_of(&detail, topic, written), detail.message));
        }
        self.copies.forget(name, written);
        self.node.count_jobs(
            group,
            *partition,
            &JobCounts { dead_letters: count as u64, ..JobCounts::default() },
        );
        Ok(count)
    }
}

fn letter_topic<'a>(image: &'a MetadataImage, group: &str) -> &'a str {
    image.settings.of_group(group, LETTER_TOPIC).unwrap_or_default()
}

fn source_topic<'a>(image: &'a MetadataImage, partition: &PartitionId) -> &'a str {
    image.topics.get(&partition.topic_id).map_or("", |topic| &topic.name)
}

/// True if the letters of a group have the keys and values of their records.
pub(super) fn wants_copies(image: &MetadataImage, group: &str) -> bool {
    image.settings.of_group(group, LETTER_COPIES) == Some("true")
}

/// Largest batch of letters of a group.
pub(super) fn letter_bytes_max(image: &MetadataImage, group: &str) -> usize {
    let config = image.topic_by_name(letter_topic(image, group)).and_then(|topic| topic.config);
    TopicRules::of(config.as_ref(), 0).batch_bytes_max
}

/// The topic that takes the letters of a queue.
fn target_of<'a>(image: &'a MetadataImage, name: &QueueName) -> Result<&'a v1::TopicInfo, NotWritten> {
    let (partition, group) = name;
    let source = source_topic(image, partition);
    let target = letter_topic(image, group);
    if !image.settings.allows_letters(&image.access, group, source, target) {
        let why = format!("the user who set them up may not read {source}, or not write to {target}");
        return Err(NotWritten::new(LetterObstacle::NoPermission, why));
    }
    let Some(topic) = image.topic_by_name(target) else {
        return Err(NotWritten::new(LetterObstacle::NoTopic, format!("there is no topic {target}")));
    };
    if topic.kafka_settings.get(LETTER_CONSENT).is_none_or(|value| value != "true") {
        return Err(NotWritten::new(
            LetterObstacle::NoConsent,
            format!("{target} lacks {LETTER_CONSENT}=true"),
        ));
    }
    Ok(topic)
}

fn obstacle_of(refusal: &ErrorDetail, topic: &v1::TopicInfo, letters: &[Letter]) -> LetterObstacle {
    let lacks_key = topic.config.is_some_and(|config| config.needs_keys)
        && letters.iter().any(|letter| letter.key.is_none());
    match refusal.reason() {
        Reason::InvalidArgument if lacks_key => LetterObstacle::NoKey,
        Reason::InvalidArgument | Reason::InvalidTopic | Reason::RecordTooLarge => LetterObstacle::Refused,
        Reason::DiskFull | Reason::TopicFull | Reason::Throttled => LetterObstacle::NoRoom,
        _ => LetterObstacle::Unavailable,
    }
}

/// One batch with the first of these letters, and their number.
fn compose(
    image: &MetadataImage,
    name: &QueueName,
    letters: &[Letter],
    now_ms: u64,
) -> Result<(Bytes, usize), BatchError> {
    let (partition, group) = name;
    let bytes_max = letter_bytes_max(image, group);
    let index = partition.index.to_string();
    let mut builder = BatchBuilder::new(Compression::None);
    let mut bytes = batch::HEADER_BYTES;
    for Letter { record, key, value } in letters {
        let offset = record.offset.to_string();
        let deliveries = record.deliveries.to_string();
        // Programs match on these texts.
        let cause = if record.is_rejected {
            "Offset rejected by client."
        } else {
            "Offset delivery count exceeded the threshold."
        };
        let headers = [
            ("__dlq.errors.topic", source_topic(image, partition)),
            ("__dlq.errors.partition", &index),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", cause),
        ]
        .map(|(name, value)| (name, Some(value.as_bytes())));
        let bare =
            NewRecord { key: None, value: None, headers: &headers, timestamp_ms: now_ms.cast_signed() };
        let copy = NewRecord { key: key.as_deref(), value: value.as_deref(), ..bare };
        let letter = if batch::HEADER_BYTES + copy.bytes_max() <= bytes_max { copy } else { bare };
        bytes += letter.bytes_max();
        if bytes > bytes_max && !builder.is_empty() {
            break;
        }
        builder.push(&letter)?;
    }
    let count = builder.len() as usize;
    Ok((builder.build_shared()?, count))
}

/// Appends letters to a partition that this node leads, like the batch of a producer.
pub(super) async fn append(
    node: &NodeHandle,
    partition: PartitionId,
    leader_epoch: LeaderEpoch,
    batch: Bytes,
) -> Result<(), ErrorDetail> {
    let config = node.metadata().topics.get(&partition.topic_id).and_then(|topic| topic.config);
    let batch = CheckedBatch::for_topic(batch, node.topic_rules(config.as_ref()))
        .map_err(|error| ErrorDetail::not_written(Reason::InvalidArgument, error.to_string()))?;
    let job = ProduceJob {
        partition,
        leader_epoch,
        acks: v1::Acks::All,
        timeout: WAIT_MAX,
        batch,
        transaction: None,
        client: None,
    };
    match node.produce(job).await.await {
        Ok(ProduceResult::Ack(_)) => Ok(()),
        Ok(ProduceResult::Error(detail)) => Err(detail),
        Err(_) => Err(ErrorDetail::unknown(Reason::ShuttingDown, "the node stopped before it answered")),
    }
}
