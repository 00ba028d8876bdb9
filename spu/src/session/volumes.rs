//! Operators' requests about the volumes of a node: the service `plimsoll.v1.Volumes`.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_host::Permit;
use plimsoll_proto::access::Resource;
use plimsoll_proto::action::Action;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{self, ErrorDetail, Operation};
use tonic::{Request, Response, Status};

use super::request::invalid;
use crate::runtime::{NodeHandle, TimelineHandle};

/// Longest time for which a mark may stay lowered.
const BORROW_MAX: Duration = Duration::from_secs(24 * 3600);
/// Longest duration of a drill.
const DRILL_MAX: Duration = Duration::from_secs(3600);

/// Serves `plimsoll.v1.Volumes`.
#[derive(Clone)]
pub struct VolumesService {
    node: NodeHandle,
}

impl VolumesService {
    /// A service on `node`.
    pub fn new(node: NodeHandle) -> Self {
        Self { node }
    }

    /// The floors that a topic would have with this configuration. `None` if they are not known.
    async fn floors_under(
        &self,
        topic_id: TopicId,
        config: &v1::TopicConfig,
    ) -> Option<BTreeMap<PartitionId, Offset>> {
        if !config.keeps_unread && config.on_pressure() != v1::OnPressure::Trim {
            return Some(BTreeMap::new());
        }
        let floors = crate::group::floors_of(&self.node, topic_id, config.keeps_unread).await?;
        if !config.keeps_unread || !floors.is_empty() {
            return Some(floors);
        }
        // No group reads the topic, so it keeps everything.
        let image = self.node.metadata();
        let partitions = image.topics.get(&topic_id)?.partitions.iter();
        Some(partitions.map(|info| (PartitionId { topic_id, index: info.index }, Offset::ZERO)).collect())
    }

    fn note_order(&self, permit: &Permit, volume_id: bytes::Bytes, order: &str) {
        self.node
            .actions()
            .note(&permit.actor(), v1::ClusterEvent { volume_id, ..Action::VolumeOrdered.event(order) });
    }
}

/// Checks a duration from a request: 1 ms to `max`.
fn ttl(ms: u64, max: Duration) -> Result<Duration, ErrorDetail> {
    let ttl = Duration::from_millis(ms);
    if ms > 0 && ttl <= max {
        return Ok(ttl);
    }
    let mut detail = invalid(format!("ttl_ms must be 1 to {}", max.as_millis()));
    detail.limit = millis(max);
    Err(detail)
}

/// Disk level of a drill. `None` ends the drill.
fn drill_level(request: &v1::DrillRequest) -> Result<Option<DiskLevel>, ErrorDetail> {
    match v1::DiskLevel::try_from(request.level) {
        Ok(v1::DiskLevel::Unspecified) => Ok(None),
        Ok(v1::DiskLevel::Reclaim) => Ok(Some(DiskLevel::Reclaim)),
        Ok(v1::DiskLevel::Throttle) => Ok(Some(DiskLevel::Throttle)),
        Ok(v1::DiskLevel::ReadOnly) => Ok(Some(DiskLevel::ReadOnly)),
        Ok(v1::DiskLevel::Normal | v1::DiskLevel::Failed) | Err(_) => {
            Err(invalid("the level of a drill must be reclaim, throttle or read-only"))
        }
    }
}

#[tonic::async_trait]
impl v1::volumes_server::Volumes for VolumesService {
    async fn plan_reclaim(
        &self,
        request: Request<v1::PlanReclaimRequest>,
    ) -> Result<Response<v1::PlanReclaimResponse>, Status> {
        let request = request.into_inner();
        let plan = self.node.orders().reclaim(&request.volume_id, request.target_free_bytes, false).await?;
        Ok(Response::new(plan))
    }

    async fn reclaim(
        &self,
        request: Request<v1::PlanReclaimRequest>,
    ) -> Result<Response<v1::PlanReclaimResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let plan = self.node.orders().reclaim(&request.volume_id, request.target_free_bytes, true).await?;
        self.note_order(&permit, request.volume_id, "reclaim");
        Ok(Response::new(plan))
    }

    async fn plan_retention(
        &self,
        request: Request<v1::PlanRetentionRequest>,
    ) -> Result<Response<v1::PlanRetentionResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let topic = TopicId::from_slice(&request.topic_id).map_err(|error| invalid(error.to_string()))?;
        self.node.check_topic(&permit, Operation::Describe, topic)?;
        let config = request.config.ok_or_else(|| invalid("config is missing"))?;
        let floors = self.floors_under(topic, &config).await;
        // Without floors, nothing is trimmed now. But they can come at any moment, and may spare nothing.
        let is_sure = floors.is_some();
        let mut plan = self
            .node
            .orders()
            .plan_retention(&request.volume_id, topic, config, floors.unwrap_or_default())
            .await?;
        if !is_sure {
            plan.logs.iter_mut().for_each(|log| log.freed_bytes = 0);
        }
        Ok(Response::new(plan))
    }

    async fn sample_compression(
        &self,
        request: Request<v1::SampleCompressionRequest>,
    ) -> Result<Response<v1::SampleCompressionResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let topic = TopicId::from_slice(&request.topic_id).map_err(|error| invalid(error.to_string()))?;
        self.node.check_topic(&permit, Operation::Describe, topic)?;
        Ok(Response::new(Box::pin(super::sample::compression(&self.node, &request.volume_id, topic)).await?))
    }

    async fn borrow(
        &self,
        request: Request<v1::BorrowRequest>,
    ) -> Result<Response<v1::BorrowResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let ttl = if request.bytes == 0 { Duration::ZERO } else { ttl(request.ttl_ms, BORROW_MAX)? };
        let answer =
            self.node.orders().borrow(&request.volume_id, request.bytes, ttl, request.dry_run).await?;
        if !request.dry_run {
            self.note_order(&permit, request.volume_id, &format!("borrow {} bytes", request.bytes));
        }
        Ok(Response::new(answer))
    }

    async fn scrub(&self, request: Request<v1::ScrubRequest>) -> Result<Response<v1::ScrubResponse>, Status> {
        let permit = Permit::of(&request)?;
        let request = request.into_inner();
        let answer = self.node.orders().scrub(&request.volume_id, request.only_tell).await?;
        if !request.only_tell {
            self.note_order(&permit, request.volume_id, "scrub");
        }
        Ok(Response::new(answer))
    }

    async fn drill(&self, request: Request<v1::DrillRequest>) -> Result<Response<v1::DrillResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let level = drill_level(&request)?;
        let ttl = if level.is_none() { Duration::ZERO } else { ttl(request.ttl_ms, DRILL_MAX)? };
        let answer = self.node.orders().drill(&request.volume_id, level, ttl, request.dry_run).await?;
        if !request.dry_run {
            self.note_order(&permit, request.volume_id, level.map_or("end the drill", |_| "drill"));
        }
        Ok(Response::new(answer))
    }

    async fn replace(
        &self,
        request: Request<v1::ReplaceRequest>,
    ) -> Result<Response<v1::ReplaceResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let answer = self.node.orders().replace_volume(&request.volume_id, request.dry_run).await?;
        if !request.dry_run {
            self.note_order(&permit, request.volume_id, "replace");
        }
        Ok(Response::new(answer))
    }

    async fn abort_open_transaction(
        &self,
        request: Request<v1::AbortOpenTransactionRequest>,
    ) -> Result<Response<v1::AbortOpenTransactionResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let partition = super::request::partition(&request.topic_id, request.partition)?;
        let first_offset = Offset::new(request.first_offset).map_err(|error| invalid(error.to_string()))?;
        let producer = crate::markers::abort(&self.node, partition, first_offset).await?;
        let aborted =
            Action::TransactionAborted.in_partition(partition, format!("from offset {first_offset}"));
        self.node.actions().note(&permit.actor(), aborted);
        Ok(Response::new(v1::AbortOpenTransactionResponse { producer_id: producer.0 }))
    }

    async fn check_object_store(
        &self,
        _: Request<v1::CheckObjectStoreRequest>,
    ) -> Result<Response<v1::CheckObjectStoreResponse>, Status> {
        Ok(Response::new(self.node.remote().check().await))
    }

    async fn recover(
        &self,
        request: Request<v1::RecoverRequest>,
    ) -> Result<Response<v1::RecoverResponse>, Status> {
        let (permit, request) = (Permit::of(&request)?, request.into_inner());
        let answer = self.node.remote().recover(request.clone()).await?;
        if answer.is_done && !request.dry_run && !answer.was_recovered {
            let kind = if request.take_over || request.disks_only { "take-over" } else { "rehearsal" };
            self.node.actions().note(&permit.actor(), Action::RecoveryOrdered.event(kind));
        }
        Ok(Response::new(answer))
    }

    async fn list_logs(
        &self,
        request: Request<v1::ListLogsRequest>,
    ) -> Result<Response<v1::ListLogsResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        let sees_all = scope.allows(Operation::Describe, Resource::Cluster);
        let request = request.into_inner();
        let (topic, mut after) = wanted(&request)?;
        loop {
            let mut page = self.node.orders().logs(&request.volume_id, topic, after).await?;
            after = last_of(&page);
            page.topics.retain(|logs| sees_all || self.node.is_seen(&scope, &logs.topic_id));
            // Clients go on behind the last log that they get, so a page that is not the last one needs a log.
            if !page.topics.is_empty() || !page.more || after.is_none() {
                return Ok(Response::new(page));
            }
        }
    }

    async fn list_denials(
        &self,
        request: Request<v1::ListDenialsRequest>,
    ) -> Result<Response<v1::ListDenialsResponse>, Status> {
        Ok(Response::new(Permit::of(&request)?.denials()))
    }

    async fn list_free_space(
        &self,
        request: Request<v1::ListFreeSpaceRequest>,
    ) -> Result<Response<v1::ListFreeSpaceResponse>, Status> {
        Ok(Response::new(self.node.orders().free_space(&request.into_inner().volume_id)?))
    }

    async fn list_timeline(
        &self,
        request: Request<v1::ListTimelineRequest>,
    ) -> Result<Response<v1::ListTimelineResponse>, Status> {
        let permit = Permit::of(&request)?;
        let request = request.into_inner();
        let timeline = TimelineHandle::new(&self.node, request.whole_day);
        let answer = match (&request.topic_id[..], request.group.as_str()) {
            ([], "") => timeline.of_node(),
            ([], group) => {
                permit.check(Operation::Describe, Resource::Group(group))?;
                let scope = permit.scope();
                timeline.of_group(group, |topic| self.node.is_seen(&scope, &topic.0))
            }
            (topic_id, "") => {
                let topic = TopicId::from_slice(topic_id).map_err(|error| invalid(error.to_string()))?;
                self.node.check_topic(&permit, Operation::Describe, topic)?;
                timeline.of_topic(topic).await
            }
            _ => return Err(invalid("name a topic or a group, not both").into()),
        };
        Ok(Response::new(answer))
    }

    async fn list_group_lags(
        &self,
        request: Request<v1::ListGroupLagsRequest>,
    ) -> Result<Response<v1::ListGroupLagsResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        let is_seen = |lag: &v1::GroupLag| {
            scope.allows(Operation::Describe, Resource::Group(&lag.group))
                && self.node.is_seen(&scope, &lag.topic_id)
        };
        let mut answer = self.node.orders().group_lags(&request.into_inner().volume_id, is_seen)?;
        answer.deleted_unread.retain(|group, _| scope.allows(Operation::Describe, Resource::Group(group)));
        Ok(Response::new(answer))
    }
}

fn last_of(page: &v1::ListLogsResponse) -> Option<PartitionId> {
    let topic = page.topics.last()?;
    Some(PartitionId {
        topic_id: TopicId::from_slice(&topic.topic_id).ok()?,
        index: topic.logs.last()?.partition,
    })
}

/// Returns the requested topic, and the log after which the answer begins.
fn wanted(request: &v1::ListLogsRequest) -> Result<(Option<TopicId>, Option<PartitionId>), ErrorDetail> {
    let topic = |bytes: &[u8]| match bytes {
        [] => Ok(None),
        _ => TopicId::from_slice(bytes).map(Some).map_err(|error| invalid(error.to_string())),
    };
    let after = topic(&request.after_topic_id)?;
    let after = after.map(|topic_id| PartitionId { topic_id, index: request.after_partition });
    Ok((topic(&request.topic_id)?, after))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_levels_from_outside_are_bounded() {
        assert_eq!(ttl(1, DRILL_MAX).expect("short"), Duration::from_millis(1));
        for bad in [0, 3_600_001, u64::MAX] {
            assert_eq!(ttl(bad, DRILL_MAX).expect_err("out of bounds").limit, 3_600_000);
        }
        let level = |level| drill_level(&v1::DrillRequest { level, ..Default::default() });
        assert_eq!(level(0).expect("none"), None);
        assert_eq!(level(v1::DiskLevel::ReadOnly.into()).expect("a level"), Some(DiskLevel::ReadOnly));
        for bad in [1, 5, 99, -1] {
            assert!(level(bad).is_err(), "{bad}");
        }
    }
}
