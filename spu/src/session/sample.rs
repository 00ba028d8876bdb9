//! Estimates from the newest records of a topic what compression would save.

use std::cmp::Reverse;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::{Compression, iter_batches, recompressed};
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tokio::sync::oneshot;

use crate::runtime::{FetchFrom, FetchJob, NodeHandle};

/// The sample comes from this many of the largest logs.
const LOGS_MAX: usize = 4;
/// Wanted size of the sample of one log.
const SAMPLE_BYTES: u64 = 256 << 10;
/// Batches that are compressed already can be large inside, and gain little. They count as they are.
const SAMPLED: Compression = Compression::None;

pub(super) async fn compression(
    node: &NodeHandle,
    volume_id: &[u8],
    topic_id: TopicId,
) -> Result<v1::SampleCompressionResponse, ErrorDetail> {
    let listed = node.orders().logs(volume_id, Some(topic_id), None).await?;
    let mut logs: Vec<v1::LogSize> = listed.topics.into_iter().flat_map(|topic| topic.logs).collect();
    logs.sort_by_key(|log| Reverse(log.bytes));
    let topic_bytes = logs.iter().map(|log| log.bytes).sum();
    let mut samples = Vec::new();
    for log in logs.iter().take(LOGS_MAX) {
        samples.extend(newest(node, topic_id, log).await);
    }
    let turn = node.shared().dry_run.clone().lock_owned().await;
    let (tell, told) = oneshot::channel();
    node.host().tasks.spawn_blocking("sample", move || {
        // Sending fails if the caller no longer waits.
        let _ = tell.send(v1::SampleCompressionResponse { topic_bytes, ..compress(&samples) });
        drop(turn);
    });
    told.await
        .map_err(|_| ErrorDetail::not_written(Reason::ShuttingDown, "the node stopped before it answered"))
}

/// Reads about the last [`SAMPLE_BYTES`] of a log. `None` if it can't be read now.
async fn newest(node: &NodeHandle, topic_id: TopicId, log: &v1::LogSize) -> Option<Bytes> {
    let start = log.remote.map_or(log.log_start, |remote| remote.local_start);
    let records = log.high_watermark.saturating_sub(start);
    let wanted = records.div_ceil((log.bytes / SAMPLE_BYTES).max(1));
    let job = FetchJob {
        partition: PartitionId { topic_id, index: log.partition },
        from: FetchFrom::Offset(Offset::new(log.high_watermark - wanted).ok()?),
        bytes_max: usize::try_from(SAMPLE_BYTES).ok()?,
        any_replica: true,
        leader_epoch: None,
        read_committed: false,
        wait_max: Duration::ZERO,
    };
    Some(node.peek(job).await.ok()?.batches)
}

fn compress(samples: &[Bytes]) -> v1::SampleCompressionResponse {
    let mut sizes = v1::SampleCompressionResponse::default();
    for (header, batch) in samples.iter().flat_map(|batches| iter_batches(batches).map_while(Result::ok)) {
        let is_sampled = header.compression == SAMPLED && !header.control;
        let compressed =
            is_sampled.then(|| recompressed(&batch, Compression::Gzip, usize::MAX).ok()).flatten();
        sizes.sampled_bytes += batch.len() as u64;
        sizes.compressed_bytes += compressed.map_or(batch.len(), |bytes| bytes.len()) as u64;
    }
    sizes
}
