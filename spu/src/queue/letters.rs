//! Dead letters, in the form that Apache Kafka gives them. A record is done only when its letter is acknowledged.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{
    self, BatchBuilder, CheckedBatch, Compression, Limits, NewRecord, Record, TopicRules,
};
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::settings::group::{LETTER_CONSENT, LETTER_COPIES, LETTER_TOPIC};
use plimsoll_proto::v1::queue_client::QueueClient;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use super::keeper::Keeper;
use super::window::DeadRecord;
use crate::runtime::{FetchJob, NodeHandle, ProduceJob, ProduceResult};

const AT_ONCE: usize = 256;
const AGAIN: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(4);
/// A problem is logged once, when it has lasted for this many attempts.
const LOGGED_AT: u64 = 5;

/// Never returns.
pub(super) async fn write_all(keeper: &Keeper) {
    let (queue, mut failures) = (&keeper.queue, 0);
    loop {
        // A leader that was replaced must write no letter for a record that its successor delivers.
        let save = queue.until(|it| it.has_dead).await.wanted;
        queue.until(|it| it.saved >= save).await;
        let dead: Vec<_> = queue.look(|state| state.window.dead().take(AT_ONCE).collect());
        match Box::pin(write(keeper, &dead)).await {
            Ok(written) => {
                queue.change(|state| state.window.bury(&dead[..written]));
                failures = 0;
            }
            Err(detail) => {
                failures += 1;
                if failures == LOGGED_AT {
                    tracing::warn!(group = queue.group, partition = %queue.partition, why = detail.message, "dead letters wait");
                }
                keeper.node.clock().sleep(AGAIN).await;
            }
        }
    }
}

fn invalid(why: impl ToString) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, why.to_string())
}

/// Writes the first letters in one batch, and returns their number.
async fn write(keeper: &Keeper, dead: &[DeadRecord]) -> Result<usize, ErrorDetail> {
    let (image, queue) = (keeper.node.metadata(), &keeper.queue);
    let name = image.settings.of_group(&queue.group, LETTER_TOPIC).unwrap_or_default();
    let topic = image
        .topic_by_name(name)
        .filter(|it| it.kafka_settings.get(LETTER_CONSENT).is_some_and(|value| value == "true"));
    let topic =
        topic.ok_or_else(|| invalid(format!("there is no topic {name} with {LETTER_CONSENT}=true")))?;
    let (batch, count) =
        compose(keeper, dead, TopicRules::of(topic.config.as_ref(), 0).batch_bytes_max).await?;
    let target = &topic.partitions[queue.partition.index as usize % topic.partitions.len()];
    let request = v1::AppendLettersRequest {
        cluster_id: keeper.node.cluster_id().to_bytes(),
        topic_id: topic.topic_id.clone(),
        partition: target.index,
        leader_epoch: target.leader_epoch,
        batch,
    };
    keeper
        .peers
        .call(SpuId(target.leader), |channel| async move {
            QueueClient::new(channel).append_letters(request).await
        })
        .await?;
    Ok(count)
}

async fn compose(
    keeper: &Keeper,
    dead: &[DeadRecord],
    bytes_max: usize,
) -> Result<(Bytes, usize), ErrorDetail> {
    let (image, queue) = (keeper.node.metadata(), &keeper.queue);
    let source = image.topics.get(&queue.partition.topic_id).map_or("", |topic| &topic.name);
    let copies = image.settings.of_group(&queue.group, LETTER_COPIES) == Some("true");
    let (mut builder, mut bytes, mut originals) =
        (BatchBuilder::new(Compression::None), batch::HEADER_BYTES, Vec::<Record>::new());
    for record in dead {
        if copies && originals.last().is_none_or(|last| last.offset.get() < record.offset) {
            originals = batch_at(keeper, record.offset).await?;
        }
        let [partition, offset, deliveries] =
            [queue.partition.index.into(), record.offset, record.deliveries.into()]
                .map(|it: u64| it.to_string());
        // Programs match on these texts.
        let cause = if record.is_rejected {
            "Offset rejected by client."
        } else {
            "Offset delivery count exceeded the threshold."
        };
        let headers = [
            ("__dlq.errors.topic", source),
            ("__dlq.errors.partition", &partition),
            ("__dlq.errors.offset", &offset),
            ("__dlq.errors.group", &queue.group),
            ("__dlq.errors.delivery.count", &deliveries),
            ("__dlq.errors.message", cause),
        ]
        .map(|(name, value)| (name, Some(value.as_bytes())));
        let bare = NewRecord {
            key: None,
            value: None,
            headers: &headers,
            timestamp_ms: keeper.node.clock().wall_ms().cast_signed(),
        };
        let original = originals.iter().find(|it| it.offset.get() == record.offset);
        let copy =
            original.map(|it| NewRecord { key: it.key.as_deref(), value: it.value.as_deref(), ..bare });
        let letter = copy.filter(|copy| batch::HEADER_BYTES + copy.bytes_max() <= bytes_max).unwrap_or(bare);
        bytes += letter.bytes_max();
        if bytes > bytes_max && !builder.is_empty() {
            break;
        }
        builder.push(&letter).map_err(invalid)?;
    }
    let count = builder.len() as usize;
    Ok((builder.build_shared().map_err(invalid)?, count))
}

/// The records of the batch with this offset; none if it is deleted.
async fn batch_at(keeper: &Keeper, offset: u64) -> Result<Vec<Record>, ErrorDetail> {
    let job = keeper.queue.read_at(offset, &keeper.node.metadata().settings);
    match keeper.node.peek(FetchJob { wait_max: WAIT_MAX, read_committed: false, ..job }).await {
        Err(detail) if detail.reason() == Reason::OffsetTrimmed => Ok(Vec::new()),
        read => batch::records(&read?.batches, &Limits::REPLICA).and_then(Iterator::collect).map_err(invalid),
    }
}

/// Appends letters to a partition that this node leads, like the batch of a producer.
pub(super) async fn append(
    node: &NodeHandle,
    partition: PartitionId,
    leader_epoch: LeaderEpoch,
    batch: Bytes,
) -> Result<(), ErrorDetail> {
    let config = node.metadata().topics.get(&partition.topic_id).and_then(|topic| topic.config);
    let batch = CheckedBatch::for_topic(batch, TopicRules::of(config.as_ref(), node.clock().wall_ms()))
        .map_err(invalid)?;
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
