//! Direct calls to one storage node, for operators.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::v1::{self, ErrorDetail};
use tonic::{Response, Status};

use crate::client::Client;
use crate::metadata::why;
use crate::refusal::Refusal;
use crate::services::VolumesService;

/// Direct access to one storage node, without a controller: the node answers even if no controller can be
/// reached. Created by [`Client::node`].
///
/// ```no_run
/// use plimsoll_client::{Client, PartitionId, SpuId};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let topic_id = client.topic_id("flights").ok_or("no such topic")?;
/// let ends = client.node(SpuId(2)).offsets(PartitionId { topic_id, index: 0 }).await?;
/// println!("spu 2 has the records from {} to {}", ends.log_start, ends.log_end);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Node {
    client: Client,
    spu: SpuId,
}

/// Error of a call to one storage node.
///
/// ```
/// use plimsoll_client::{NodeError, SpuId};
///
/// assert_eq!(NodeError::Unknown(SpuId(9)).to_string(), "storage node 9 does not exist");
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum NodeError {
    /// The metadata has no such node.
    #[error("storage node {0} does not exist")]
    Unknown(SpuId),
    /// The node could not be reached or did not answer in time. The request may still have taken effect.
    #[error("spu {spu} at {address}: {why}")]
    Unreachable {
        /// The storage node.
        spu: SpuId,
        /// Its address.
        address: String,
        /// Error text of the connection.
        why: String,
    },
    /// The node refused the request.
    #[error("spu {spu}: {refusal}")]
    Refused {
        /// The storage node.
        spu: SpuId,
        /// The refusal.
        refusal: Refusal,
    },
}

impl Node {
    pub(crate) fn new(client: Client, spu: SpuId) -> Self {
        Self { client, spu }
    }

    /// Returns what [`Node::reclaim`] would delete on a volume to reach `target_free_bytes` of free space.
    /// With 0 it counts only records that retention has already expired. Deletes nothing.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn plan_reclaim(
        &self,
        volume_id: Bytes,
        target_free_bytes: u64,
    ) -> Result<v1::PlanReclaimResponse, NodeError> {
        let request = v1::PlanReclaimRequest { volume_id, target_free_bytes };
        self.ask(async |mut volumes| volumes.plan_reclaim(request.clone()).await).await
    }

    /// The records that a topic would lose on a volume with other settings, for dry runs.
    #[doc(hidden)]
    pub async fn plan_retention(
        &self,
        request: v1::PlanRetentionRequest,
    ) -> Result<v1::PlanRetentionResponse, NodeError> {
        self.ask(async |mut volumes| volumes.plan_retention(request.clone()).await).await
    }

    /// The sizes of some records of a topic with and without compression, for advice.
    #[doc(hidden)]
    pub async fn sample_compression(
        &self,
        volume_id: Bytes,
        topic: TopicId,
    ) -> Result<v1::SampleCompressionResponse, NodeError> {
        let request = v1::SampleCompressionRequest { volume_id, topic_id: topic.to_bytes() };
        self.ask(async |mut volumes| volumes.sample_compression(request.clone()).await).await
    }

    /// Returns the size of each log on a volume, or only of the logs of one topic.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn logs(
        &self,
        volume_id: Bytes,
        topic: Option<TopicId>,
    ) -> Result<Vec<v1::LogsOfTopic>, NodeError> {
        let topic_id = topic.map(TopicId::to_bytes).unwrap_or_default();
        let mut request = v1::ListLogsRequest { volume_id, topic_id, ..Default::default() };
        let mut topics = Vec::new();
        loop {
            let answer = self.ask(async |mut volumes| volumes.list_logs(request.clone()).await).await?;
            let last = answer
                .topics
                .last()
                .and_then(|topic| Some((topic.topic_id.clone(), topic.logs.last()?.partition)));
            topics.extend(answer.topics);
            match last {
                // Continue only if the answer advanced, so that a faulty node cannot make this loop endless.
                Some((topic_id, partition))
                    if answer.more
                        && (&topic_id, partition) > (&request.after_topic_id, request.after_partition) =>
                {
                    (request.after_topic_id, request.after_partition) = (topic_id, partition);
                }
                Some(_) | None => return Ok(topics),
            }
        }
    }

    /// Returns the consumer groups that have not read everything on a volume, those that are the furthest behind
    /// first. The node knows the groups that it coordinates.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn group_lags(&self, volume_id: Bytes) -> Result<Vec<v1::GroupLag>, NodeError> {
        Ok(self.group_lags_and_losses(volume_id).await?.lags)
    }

    /// As [`Node::group_lags`], with the unread records that the node has deleted.
    #[doc(hidden)]
    pub async fn group_lags_and_losses(
        &self,
        volume_id: Bytes,
    ) -> Result<v1::ListGroupLagsResponse, NodeError> {
        let request = v1::ListGroupLagsRequest { volume_id };
        self.ask(async |mut volumes| volumes.list_group_lags(request.clone()).await).await
    }

    /// Returns the free space of a volume during the last hour, or since the node started. The oldest sample comes first.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn free_space(&self, volume_id: Bytes) -> Result<Vec<v1::FreeSpace>, NodeError> {
        let request = v1::ListFreeSpaceRequest { volume_id };
        let answer = self.ask(async |mut volumes| volumes.list_free_space(request.clone()).await).await?;
        Ok(answer.samples)
    }

    /// Traffic or lag over time, for the console.
    #[doc(hidden)]
    pub async fn timeline(
        &self,
        request: v1::ListTimelineRequest,
    ) -> Result<v1::ListTimelineResponse, NodeError> {
        self.ask(async |mut volumes| volumes.list_timeline(request.clone()).await).await
    }

    /// Aborts the transaction that is open at `first_offset` of a partition that this node leads, and only there. Use it for a
    /// transaction that no coordinator knows. Any other one would be torn: see [`Transactions::abort`](crate::Transactions::abort).
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn abort_open_transaction(
        &self,
        partition: PartitionId,
        first_offset: u64,
    ) -> Result<(), NodeError> {
        let (topic_id, partition) = (partition.topic_id.to_bytes(), partition.index);
        let request = v1::AbortOpenTransactionRequest { topic_id, partition, first_offset };
        self.ask(async |mut volumes| volumes.abort_open_transaction(request).await).await.map(drop)
    }

    /// Lets the node write, read, list and delete a small object in its object store.
    ///
    /// # Errors
    /// [`NodeError`]. An error of the store is part of the answer.
    pub async fn check_object_store(&self) -> Result<v1::CheckObjectStoreResponse, NodeError> {
        self.ask(async |mut volumes| volumes.check_object_store(v1::CheckObjectStoreRequest {}).await).await
    }

    /// Lets this node fill its unused cluster from a back-up in the object store, and waits until it has its topics and groups.
    /// The downloads of records go on after that. The call sets `attempt`. It is safe to repeat, also after an error.
    ///
    /// # Errors
    /// [`NodeError`]. After `INVALID_ARGUMENT`, follow its message.
    pub async fn recover(&self, request: v1::RecoverRequest) -> Result<v1::RecoverResponse, NodeError> {
        let request = v1::RecoverRequest { attempt: self.client.shared.host.random.next_u64(), ..request };
        loop {
            let request = request.clone();
            let answer = self.ask(async move |mut volumes| volumes.recover(request).await).await?;
            if answer.is_done {
                return Ok(answer);
            }
        }
    }

    /// Returns the requests to this node that no permission allows. Controllers have lists of their own:
    /// [`Admin::denials_of_controller`](crate::Admin::denials_of_controller).
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn denials(&self) -> Result<v1::ListDenialsResponse, NodeError> {
        self.ask(async |mut volumes| volumes.list_denials(v1::ListDenialsRequest {}).await).await
    }

    /// Deletes what [`Node::plan_reclaim`] returns. The node starts at once. The deletion cannot be undone.
    ///
    /// # Errors
    /// [`NodeError`].
    pub async fn reclaim(
        &self,
        volume_id: Bytes,
        target_free_bytes: u64,
    ) -> Result<v1::PlanReclaimResponse, NodeError> {
        let request = v1::PlanReclaimRequest { volume_id, target_free_bytes };
        self.ask(async |mut volumes| volumes.reclaim(request.clone()).await).await
    }

    /// Lowers, for a limited time, the amount of free space below which a volume becomes read-only. The
    /// configured value returns by itself.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the request asks for too much; the `limit` of the refusal is the maximum.
    pub async fn borrow(&self, request: v1::BorrowRequest) -> Result<v1::BorrowResponse, NodeError> {
        self.ask(async |mut volumes| volumes.borrow(request.clone()).await).await
    }

    /// Makes a volume behave as if it were short of space, for a limited time.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` for a level that lack of space does not cause, or when the volume is really short
    /// of space.
    pub async fn drill(&self, request: v1::DrillRequest) -> Result<v1::DrillResponse, NodeError> {
        self.ask(async |mut volumes| volumes.drill(request.clone()).await).await
    }

    /// Confirms that the empty directory in the place of a volume is a new disk. Within seconds the node
    /// takes the disk into service and fills its replicas from the other copies. This cannot be undone.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` when there is no empty directory in the place of this volume. `VOLUME_FAILED` when
    /// the disk returns an error.
    pub async fn replace_volume(
        &self,
        request: v1::ReplaceRequest,
    ) -> Result<v1::ReplaceResponse, NodeError> {
        self.ask(async |mut volumes| volumes.replace(request.clone()).await).await
    }

    /// Starts a scrub, which reads a whole volume to find damage, unless one is running. With `only_tell` it
    /// starts none. Returns the progress and the findings so far. The scrub continues in the background.
    ///
    /// # Errors
    /// `VOLUME_FAILED` when the disk can't be read.
    pub async fn scrub(&self, volume_id: Bytes, only_tell: bool) -> Result<v1::ScrubResponse, NodeError> {
        let request = v1::ScrubRequest { volume_id, only_tell };
        self.ask(async |mut volumes| volumes.scrub(request.clone()).await).await
    }

    /// Returns the start and end offsets of a partition as this node knows them, leader or not.
    ///
    /// # Errors
    /// `UNKNOWN_PARTITION` when the node has no replica of it.
    pub async fn offsets(&self, partition: PartitionId) -> Result<v1::ListOffsetsResponse, NodeError> {
        let address = self.address()?;
        let request = v1::ListOffsetsRequest {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            any_replica: true,
            timestamp_ms: None,
            read_committed: false,
        };
        let connections = &self.client.shared.connections;
        let mut spu = connections.spu(&address).map_err(|error| self.lost(&address, error.to_string()))?;
        self.answer(&address, spu.list_offsets(request)).await
    }

    /// Returns what has happened to the records of a share group on this node, for each topic.
    ///
    /// # Errors
    /// [`NodeError`].
    #[doc(hidden)]
    pub async fn queue_facts(&self, group: &str) -> Result<Vec<v1::QueueFacts>, NodeError> {
        let address = self.address()?;
        let connections = &self.client.shared.connections;
        let mut queues =
            connections.queue(&address).map_err(|error| self.lost(&address, error.to_string()))?;
        let request = v1::DescribeQueueRequest { group: group.to_owned() };
        Ok(self.answer(&address, queues.describe_queue(request)).await?.topics)
    }

    fn address(&self) -> Result<String, NodeError> {
        self.client.spu_address(self.spu).ok_or(NodeError::Unknown(self.spu))
    }

    fn lost(&self, address: &str, why: String) -> NodeError {
        NodeError::Unreachable { spu: self.spu, address: address.to_owned(), why }
    }

    async fn ask<T>(
        &self,
        ask: impl AsyncFnOnce(VolumesService) -> Result<Response<T>, Status>,
    ) -> Result<T, NodeError> {
        let address = self.address()?;
        let connections = &self.client.shared.connections;
        let volumes =
            connections.volumes(&address).map_err(|error| self.lost(&address, error.to_string()))?;
        self.answer(&address, ask(volumes)).await
    }

    async fn answer<T>(
        &self,
        address: &str,
        asked: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, NodeError> {
        let limit = self.client.shared.call_timeout.min(ANSWER_MAX);
        match self.client.shared.host.clock.timeout(limit, asked).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => match ErrorDetail::from_status(&status) {
                Some(detail) => Err(NodeError::Refused { spu: self.spu, refusal: Refusal::new(detail) }),
                None => Err(self.lost(address, why(&status))),
            },
            Err(_) => Err(self.lost(address, format!("no answer within {} ms", limit.as_millis()))),
        }
    }
}

/// Longest wait for an answer. A healthy node answers in milliseconds.
const ANSWER_MAX: Duration = Duration::from_secs(5);
