//! The gRPC service for queues.

use std::time::Duration;

use plimsoll_host::Permit;
use plimsoll_host::net::framed::grpc;
use plimsoll_proto::access::Resource;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::quota::Direction;
use plimsoll_proto::settings::group::SHARE_HEARTBEAT;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason};
use tonic::{Request, Response, Status};

use super::{Demand, Queues, ShareRequest, letters};
use crate::group::{ShareGroup, WorkerBeat, by_topic, named, partitions};
use crate::runtime::Allowance;

const WAIT_MAX: Duration = Duration::from_secs(5);

/// Serves `plimsoll.v1.Queue`.
pub(crate) struct QueueService(pub(crate) Queues);

fn partition(topic_id: &[u8], index: u32) -> Result<PartitionId, ErrorDetail> {
    let topic_id = TopicId::from_slice(topic_id);
    Ok(PartitionId {
        topic_id: topic_id
            .map_err(|error| ErrorDetail::not_written(Reason::InvalidArgument, error.to_string()))?,
        index,
    })
}

#[tonic::async_trait]
impl v1::queue_server::Queue for QueueService {
    async fn queue_heartbeat(
        &self,
        request: Request<v1::QueueHeartbeatRequest>,
    ) -> Result<Response<v1::QueueHeartbeatResponse>, Status> {
        let (permit, asked) = (Permit::of(&request)?, request.into_inner());
        named(&permit, Operation::Group, &asked.group)?;
        asked.topics.iter().try_for_each(|name| permit.check(Operation::Consume, Resource::Topic(name)))?;
        let beat = WorkerBeat {
            member_id: asked.member_id,
            epoch: if asked.topics.is_empty() { WorkerBeat::LEAVES } else { 0 },
            topics: Some(asked.topics.into_iter().collect()),
            rack: None,
            client: asked.client,
            host: permit.address().map(|address| address.ip().to_string()).unwrap_or_default(),
        };
        let told =
            ShareGroup::new(&self.0.groups, &asked.group).beat(beat).await.map_err(ErrorDetail::from)?;
        let interval_ms = self.0.node.metadata().settings.number_of_group(&asked.group, SHARE_HEARTBEAT);
        Ok(Response::new(v1::QueueHeartbeatResponse { assigned: by_topic(&told.assigned), interval_ms }))
    }

    async fn take_records(
        &self,
        request: Request<v1::TakeRecordsRequest>,
    ) -> Result<Response<v1::TakeRecordsResponse>, Status> {
        let origin = request.extensions().get().cloned();
        let (node, permit, asked) = (&self.0.node, Permit::of(&request)?, request.into_inner());
        named(&permit, Operation::Group, &asked.group)?;
        let mut wanted = Vec::from_iter(partitions(&asked.partitions)?);
        wanted
            .iter()
            .try_for_each(|partition| node.check_topic(&permit, Operation::Consume, partition.topic_id))?;
        let allowance = Allowance::of(node, Direction::Fetch, &permit.caller, &asked.client_id);
        let mut wait_max = Duration::from_millis(asked.wait_ms_max.into()).min(WAIT_MAX);
        if let Some(debt) = allowance.as_ref().map(Allowance::debt).filter(|debt| !debt.is_zero()) {
            (wanted, wait_max) = (Vec::new(), wait_max.min(debt));
        }
        let bytes_max = allowance.as_ref().map_or(usize::MAX, Allowance::bytes_per_s);
        let turn = ShareRequest::new(&self.0, &asked.group, &asked.member_id);
        let partitions = turn
            .take(&wanted, Demand { records_max: asked.records_max, is_strict: true, bytes_max, wait_max })
            .await;
        if let Some(allowance) = allowance {
            allowance.charge(partitions.iter().map(|locked| locked.batches.len()).sum());
        }
        let answer =
            futures::stream::iter([Ok(v1::TakeRecordsResponse { partitions, lock_ms: turn.lock_ms() })]);
        Ok(grpc::respond(
            Default::default(),
            origin,
            &node.host().tasks,
            node.memory().answers.clone(),
            Box::pin(answer),
        ))
    }

    async fn settle_records(
        &self,
        request: Request<v1::SettleRecordsRequest>,
    ) -> Result<Response<v1::SettleRecordsResponse>, Status> {
        let (permit, asked) = (Permit::of(&request)?, request.into_inner());
        named(&permit, Operation::Group, &asked.group)?;
        let mut turn = ShareRequest::new(&self.0, &asked.group, &asked.member_id);
        if asked.ranges.is_empty() {
            turn.release_all();
        } else {
            let partition = partition(&asked.topic_id, asked.partition)?;
            self.0.node.check_topic(&permit, Operation::Consume, partition.topic_id)?;
            turn.settle(partition, &asked.ranges)?;
            turn.confirm(partition).await?;
        }
        Ok(Response::new(v1::SettleRecordsResponse {}))
    }

    async fn describe_queue(
        &self,
        request: Request<v1::DescribeQueueRequest>,
    ) -> Result<Response<v1::DescribeQueueResponse>, Status> {
        let permit = Permit::of(&request)?;
        let group = request.into_inner().group;
        named(&permit, Operation::Describe, &group)?;
        let scope = permit.scope();
        let mut topics = self.0.node.queue_facts(&group);
        topics.retain(|facts| self.0.node.is_seen(&scope, &facts.topic_id));
        Ok(Response::new(v1::DescribeQueueResponse { topics }))
    }

    async fn begin_queue(
        &self,
        request: Request<v1::BeginQueueRequest>,
    ) -> Result<Response<v1::BeginQueueResponse>, Status> {
        let asked = request.into_inner();
        self.0.node.check_cluster(&asked.cluster_id)?;
        let topic_id = partition(&asked.topic_id, 0)?.topic_id;
        let first_partitions =
            ShareGroup::new(&self.0.groups, &asked.group).begin(topic_id, asked.partitions).await?;
        Ok(Response::new(v1::BeginQueueResponse { first_partitions }))
    }

    async fn resume_queues(
        &self,
        request: Request<v1::ResumeQueuesRequest>,
    ) -> Result<Response<v1::ResumeQueuesResponse>, Status> {
        let asked = request.into_inner();
        self.0.node.check_cluster(&asked.cluster_id)?;
        for partition in partitions(&asked.partitions)? {
            // If the partition has another leader by now, the coordinator asks that one next time.
            drop(self.0.open(&asked.group, partition));
        }
        Ok(Response::new(v1::ResumeQueuesResponse {}))
    }

    async fn save_queue(
        &self,
        request: Request<v1::SaveQueueRequest>,
    ) -> Result<Response<v1::SaveQueueResponse>, Status> {
        let asked = request.into_inner();
        self.0.node.check_cluster(&asked.cluster_id)?;
        ShareGroup::new(&self.0.groups, &asked.group)
            .save(asked.state.unwrap_or_default(), asked.replaces)
            .await?;
        Ok(Response::new(v1::SaveQueueResponse {}))
    }

    async fn append_letters(
        &self,
        request: Request<v1::AppendLettersRequest>,
    ) -> Result<Response<v1::AppendLettersResponse>, Status> {
        let asked = request.into_inner();
        self.0.node.check_cluster(&asked.cluster_id)?;
        letters::append(
            &self.0.node,
            partition(&asked.topic_id, asked.partition)?,
            LeaderEpoch(asked.leader_epoch),
            asked.batch,
        )
        .await?;
        Ok(Response::new(v1::AppendLettersResponse {}))
    }
}
