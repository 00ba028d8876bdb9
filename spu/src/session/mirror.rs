//! The gRPC service through which a mirror fills its topics.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_proto::batch::CheckedBatch;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::mirror::PARTS_MAX;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::topic::allow_batches;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tonic::{Request, Response, Status};

use super::request;
use crate::runtime::{ListOffsetsJob, NodeHandle, ProduceJob, ProduceResult};

/// A partition that is stuck delays the others of its request for this long.
const WAIT_MAX: Duration = Duration::from_secs(5);
const AT_ONCE: usize = 128;

/// Serves `plimsoll.v1.MirrorLog`.
pub(crate) struct MirrorService {
    pub(super) node: NodeHandle,
}

impl MirrorService {
    async fn copy(&self, part: v1::CopyPart) -> Result<v1::CopyResult, ErrorDetail> {
        let (node, partition) = (&self.node, request::partition(&part.topic_id, part.partition)?);
        node.shared().source_epochs.admit(&node.metadata(), partition, part.source_epoch)?;
        if part.log_start > 0 {
            let to = Offset::new(part.log_start).map_err(|error| request::invalid(error.to_string()))?;
            let to = to.min(Box::pin(self.protected_from(partition)).await?);
            node.raise_log_start(partition, Some(to), WAIT_MAX).await?;
        }
        if part.batches.is_empty() {
            return self.ends(partition, part.leader_epoch).await;
        }
        let leader_epoch = LeaderEpoch(part.leader_epoch);
        let content = node.admit_content(&part.batches).await;
        let batch = CheckedBatch::of_mirror(part.batches, leader_epoch, part.source_epoch)
            .map_err(|error| ErrorDetail::not_written(Reason::CorruptBatch, error.to_string()))?;
        drop(content);
        for header in batch.mirrored().iter().flat_map(|mirrored| &mirrored.headers) {
            allow_batches(node.metadata().feature_level, saturate(header.size_bytes))
                .map_err(|detail| *detail)?;
        }
        let log_end =
            batch.mirrored().and_then(|it| it.headers.last()).map_or(0, |last| last.end_offset().get());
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
            Ok(ProduceResult::Ack(ack)) => {
                Ok(v1::CopyResult { error: None, log_start: ack.log_start, log_end })
            }
            Ok(ProduceResult::Error(detail)) => Err(detail),
            Err(_) => Err(ErrorDetail::unknown(Reason::ShuttingDown, "the node stopped before it answered")),
        }
    }

    /// A protected copy keeps the records that its source has deleted, until its own limits would delete them, too.
    async fn protected_from(&self, partition: PartitionId) -> Result<Offset, ErrorDetail> {
        let image = self.node.metadata();
        let config = image.topics.get(&partition.topic_id).and_then(|topic| topic.config);
        let Some(config) = config.filter(|config| config.is_protected) else { return Ok(Offset::MAX) };
        let mut replicas = image.partition(&partition).into_iter().flat_map(|info| &info.replicas);
        let Some(here) = replicas.find(|replica| replica.spu_id == self.node.identity().0.0) else {
            return Ok(Offset::ZERO);
        };
        // The source has deleted these records already, so no group here waits for them.
        let config = v1::TopicConfig { keeps_unread: false, ..config };
        let plan =
            self.node.orders().plan_retention(&here.volume_id, partition.topic_id, config, [].into()).await?;
        let log = plan.logs.iter().find(|log| log.partition == partition.index);
        Ok(log.and_then(|log| Offset::new(log.kept_from).ok()).unwrap_or(Offset::ZERO))
    }

    async fn ends(&self, partition: PartitionId, leader_epoch: u32) -> Result<v1::CopyResult, ErrorDetail> {
        let ends = self
            .node
            .list_offsets(ListOffsetsJob { partition, any_replica: false, timestamp_ms: None })
            .await?;
        if ends.leader_epoch != leader_epoch {
            return Err(ErrorDetail::not_written(Reason::StaleLeaderEpoch, "the leader is changing"));
        }
        if ends.high_watermark < ends.log_end {
            return Err(ErrorDetail::not_written(
                Reason::NotEnoughInSync,
                "the last records wait for the in-sync replicas",
            ));
        }
        Ok(v1::CopyResult { error: None, log_start: ends.log_start, log_end: ends.log_end })
    }
}

#[tonic::async_trait]
impl v1::mirror_log_server::MirrorLog for MirrorService {
    async fn append_copies(
        &self,
        request: Request<v1::AppendCopiesRequest>,
    ) -> Result<Response<v1::AppendCopiesResponse>, Status> {
        let parts = request.into_inner().parts;
        if parts.len() > PARTS_MAX {
            return Err(request::invalid(format!("a request has at most {PARTS_MAX} parts")).into());
        }
        let bytes: usize = parts.iter().map(|part| part.batches.len()).sum();
        let _share = self.node.memory().requests.try_take(bytes).ok_or_else(|| {
            ErrorDetail::not_written(
                Reason::MemoryPressure,
                "too many bytes of producers are in flight on this node",
            )
        })?;
        let refused = |error| v1::CopyResult { error: Some(error), ..Default::default() };
        let results = stream::iter(parts).map(|part| self.copy(part)).buffered(AT_ONCE);
        Ok(Response::new(v1::AppendCopiesResponse {
            results: results.map(|it| it.unwrap_or_else(refused)).collect().await,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::FetchFrom;
    use crate::runtime::testing::{PARTITION, TestCluster, batch, config, job, produce_when_led, read};

    /// A mirror sends each start once, so the next leader must have it.
    #[tokio::test(flavor = "local", start_paused = true)]
    async fn a_new_start_is_confirmed_only_when_the_in_sync_set_has_it() {
        let mut cluster = TestCluster::paused(2, 64 << 20, config(2, 2)).await;
        drop(produce_when_led(cluster.node(1), job(1, v1::Acks::Leader, batch(b"a"))).await);
        while read(cluster.node(1), FetchFrom::Earliest, false).await.expect("it leads").high_watermark.get()
            < 1
        {
            cluster.replicate_round().await;
        }
        cluster.image.topics.get_mut(&PARTITION.topic_id).expect("it is there").mirror =
            Some(Default::default());
        cluster.publish();
        let service = MirrorService { node: cluster.node(1).handle.clone() };
        let part = v1::CopyPart {
            topic_id: PARTITION.topic_id.to_bytes(),
            leader_epoch: 1,
            log_start: 1,
            ..Default::default()
        };

        let alone = service.copy(part.clone()).await.expect_err("node 2 does not fetch");
        assert!(alone.message.contains("SPU 2 has not"), "{alone:?}");
        let copied = tokio::select! {
            copied = service.copy(part) => copied,
            () = cluster.replicate_until(|| false) => unreachable!(),
        };
        assert_eq!(copied.map(|it| it.log_start), Ok(1));
    }
}
