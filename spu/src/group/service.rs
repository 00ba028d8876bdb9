//! The gRPC service for consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::{Host, Permit, Task};
use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::action::Action;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId, TopicName};
use plimsoll_proto::v1::group_server::Group;
use plimsoll_proto::v1::{self, ErrorDetail, Operation};
use tokio::sync::{mpsc, oneshot};
use tonic::{Request, Response, Status};

use super::group::Heartbeat;
use super::groups::{Coordinated, Groups, KAFKA_EPOCH_ZERO};
use super::readers::{ReadTopic, Readers};
use super::thread::{self, Job};
use super::{aborted, floors, lag, queue_upkeep, request};
use crate::runtime::NodeHandle;

/// Serves `plimsoll.v1.Group`. While it lives, it coordinates groups: those whose partition of the offsets
/// topic this node leads.
#[derive(Clone)]
pub struct GroupService {
    host: Host,
    node: NodeHandle,
    groups: Groups,
    /// The thread runs as long as the service.
    _thread: mpsc::Sender<Job>,
    _floors: Arc<Task>,
    _lag: Arc<Task>,
    _queues: Arc<Task>,
}

impl GroupService {
    /// Starts the thread of the coordinators. If no member of a group reads a topic, its offsets there are kept
    /// for `offsets_retention`. Without that time, they are kept until their store needs the room, and for at least 7 days.
    pub fn new(host: Host, node: NodeHandle, offsets_retention: Option<Duration>) -> Self {
        let thread = thread::start(&host, &node, offsets_retention);
        let floors = host.tasks.spawn("group floors", floors::keep(host.clone(), node.clone()));
        let lag = host.tasks.spawn("group lag", lag::follow(host.clone(), node.clone()));
        let groups = Groups::new(node.clone(), &thread);
        let queues = host.tasks.spawn("queue upkeep", queue_upkeep::keep(groups.clone()));
        Self {
            host,
            node,
            groups,
            _thread: thread,
            _floors: Arc::new(floors),
            _lag: Arc::new(lag),
            _queues: Arc::new(queues),
        }
    }

    /// Leaves out the topics that the caller may not see.
    fn only_seen(&self, scope: &Scope, described: &mut v1::DescribeGroupResponse) {
        show(&self.node, scope, &mut described.offsets);
        for member in &mut described.members {
            member.topics.retain(|topic| scope.sees(topic));
            member.assigned.retain(|assigned| self.node.is_seen(scope, &assigned.topic_id));
        }
    }

    /// The groups that this service coordinates.
    pub fn groups(&self) -> Groups {
        self.groups.clone()
    }

    pub(super) async fn floors(
        &self,
        asked: v1::GroupFloorsRequest,
    ) -> Result<v1::GroupFloorsResponse, ErrorDetail> {
        self.node.check_cluster(&asked.cluster_id)?;
        // Until the cluster time is known, every group counts as active.
        let since = self.node.cluster_ms().map_or(0, |now_ms| now_ms.saturating_sub(asked.active_within_ms));
        let topics: BTreeSet<TopicId> =
            asked.topic_ids.iter().filter_map(|id| TopicId::from_slice(id).ok()).collect();
        let mut lowest: BTreeMap<PartitionId, Offset> = BTreeMap::new();
        let mut response = v1::GroupFloorsResponse::default();
        for range in &asked.aborted {
            // The asker finds the range again if a commit stays there.
            drop(Box::pin(aborted::skip(&self.groups, range)).await);
        }
        let mut readers = self.readers_of(&asked);
        let image = self.node.metadata();
        for Coordinated { store, members, mut kept } in self.groups.all().await? {
            response.partitions.push(store.index);
            readers.add_named(&kept, |name| thread::partition_of(&image, name).is_ok_and(|own| own == store));
            self.node.offsets().commits().leave_out_dormant(store, &mut kept);
            readers.add_commits(&kept);
            for (name, kept) in &kept {
                let needed: Vec<_> = kept
                    .offsets
                    .iter()
                    .map(|(id, value)| (*id, value))
                    .chain(kept.pending.latest())
                    .collect();
                let newest = needed.iter().map(|(_, value)| value.committed_ms).max().unwrap_or(0);
                let active = newest >= since || members.get(name).is_some_and(|members| *members > 0);
                for (partition, value) in needed.iter().filter(|_| active) {
                    if topics.contains(&partition.topic_id) {
                        let floor = lowest.entry(*partition).or_insert(value.offset);
                        *floor = value.offset.min(*floor);
                    }
                }
            }
        }
        let floor = |(partition, offset): (PartitionId, Offset)| v1::GroupFloor {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            offset: offset.get(),
            group: None,
        };
        response.floors = lowest.into_iter().map(floor).collect();
        readers.add_to(&mut response);
        Ok(response)
    }

    /// A topic that this node does not know yet counts with one partition. The asker fills in the others.
    fn readers_of(&self, asked: &v1::GroupFloorsRequest) -> Readers {
        let image = self.node.metadata();
        let count = |id: &TopicId| u32::try_from(image.topics.get(id)?.partitions.len()).ok();
        let topic = |(place, id): (usize, &bytes::Bytes)| {
            let id = TopicId::from_slice(id).ok()?;
            let named = asked.named_groups.get(place).cloned().unwrap_or_default();
            Some((id, ReadTopic { partitions: count(&id).unwrap_or(1), named }))
        };
        Readers::of(asked.kept_topic_ids.iter().enumerate().filter_map(topic).collect())
    }
}

/// Prepares offsets for an answer: leaves out the topics that the caller may not see, and epochs that no leader has.
pub(crate) fn show(node: &NodeHandle, scope: &Scope, offsets: &mut Vec<v1::CommittedOffset>) {
    offsets.retain(|commit| node.is_seen(scope, &commit.topic_id));
    for commit in offsets.iter_mut().filter(|commit| commit.leader_epoch == KAFKA_EPOCH_ZERO) {
        commit.leader_epoch = 0;
    }
}

/// Checks a permission on the group that a request names, before anything that could tell if the group exists.
pub(crate) fn named(permit: &Permit, operation: Operation, group: &str) -> Result<(), ErrorDetail> {
    // Operators can see and delete the offsets that Kafka clients keep under the empty name.
    if operation == Operation::Group {
        request::name(group)?
    } else {
        request::name_with_offsets(group)?
    }
    permit.check(operation, Resource::Group(group))
}

/// Checks that the caller may read the topics for which it commits offsets. Offsets of deleted topics are taken.
pub(crate) fn may_commit(
    node: &NodeHandle,
    permit: &Permit,
    offsets: &[v1::CommittedOffset],
) -> Result<(), ErrorDetail> {
    let ids: BTreeSet<TopicId> =
        offsets.iter().filter_map(|commit| TopicId::from_slice(&commit.topic_id).ok()).collect();
    let image = node.metadata();
    let mut known = ids.into_iter().filter(|id| image.topics.contains_key(id));
    known.try_for_each(|id| node.check_topic(permit, Operation::Consume, id))
}

/// Checks that the caller may read the topics for which a member joins. A topic with an impossible name does not exist.
fn may_read(permit: &Permit, beat: &Heartbeat) -> Result<(), ErrorDetail> {
    // A member that lost its permission may still leave.
    let topics = beat.topics.iter().filter(|_| !beat.leave);
    let mut possible = topics.filter(|name| TopicName::new(name.as_str()).is_ok());
    possible.try_for_each(|name| permit.check(Operation::Consume, Resource::Topic(name)))
}

#[tonic::async_trait]
impl Group for GroupService {
    async fn group_heartbeat(
        &self,
        request: Request<v1::GroupHeartbeatRequest>,
    ) -> Result<Response<v1::GroupHeartbeatResponse>, Status> {
        let received_at = self.host.clock.now();
        let permit = Permit::of(&request)?;
        let (group, beat) = request::heartbeat(request.into_inner())?;
        permit.check(Operation::Group, Resource::Group(&group))?;
        may_read(&permit, &beat)?;
        let (reply, answer) = oneshot::channel();
        let told = self.groups.ask(Job::Heartbeat { group, beat, received_at, reply }, answer).await??;
        Ok(Response::new(v1::GroupHeartbeatResponse {
            member_epoch: told.member_epoch,
            assigned: request::by_topic(&told.assigned),
            incomplete: told.incomplete,
            unknown_topics: told.unknown_topics,
        }))
    }

    async fn commit_offsets(
        &self,
        request: Request<v1::CommitOffsetsRequest>,
    ) -> Result<Response<v1::CommitOffsetsResponse>, Status> {
        let permit = Permit::of(&request)?;
        let request = request.into_inner();
        named(&permit, Operation::Group, &request.group)?;
        may_commit(&self.node, &permit, &request.offsets)?;
        if request.member_id.is_empty() && request.copied_at_version == 0 {
            let before = self.groups.before_reset(&request.group).await;
            self.groups.commit(request.clone()).await?;
            let (actor, now) = (permit.actor(), self.host.clock.now());
            self.node.actions().note_reset(&actor, &request.group, &before, &request.offsets, now);
        } else {
            self.groups.commit(request).await?;
        }
        Ok(Response::new(v1::CommitOffsetsResponse {}))
    }

    async fn fetch_offsets(
        &self,
        request: Request<v1::FetchOffsetsRequest>,
    ) -> Result<Response<v1::FetchOffsetsResponse>, Status> {
        let permit = Permit::of(&request)?;
        let request = request.into_inner();
        named(&permit, Operation::Describe, &request.group)?;
        let mut fetched = self.groups.fetch(request).await?;
        show(&self.node, &permit.scope(), &mut fetched.offsets);
        Ok(Response::new(fetched))
    }

    async fn list_groups(
        &self,
        request: Request<v1::ListGroupsRequest>,
    ) -> Result<Response<v1::ListGroupsResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        let mut listed = self.groups.list().await?;
        listed.groups.retain(|info| scope.allows(Operation::Describe, Resource::Group(&info.group)));
        Ok(Response::new(listed))
    }

    async fn describe_group(
        &self,
        request: Request<v1::DescribeGroupRequest>,
    ) -> Result<Response<v1::DescribeGroupResponse>, Status> {
        let permit = Permit::of(&request)?;
        let group = request.into_inner().group;
        named(&permit, Operation::Describe, &group)?;
        let mut described = self.groups.describe(group).await?;
        self.only_seen(&permit.scope(), &mut described);
        Ok(Response::new(described))
    }

    async fn delete_group(
        &self,
        request: Request<v1::DeleteGroupRequest>,
    ) -> Result<Response<v1::DeleteGroupResponse>, Status> {
        let permit = Permit::of(&request)?;
        let group = request.into_inner().group;
        named(&permit, Operation::Delete, &group)?;
        self.groups.delete(group.clone()).await?;
        self.node.actions().note(&permit.actor(), Action::GroupDeleted.in_group(&group, ""));
        Ok(Response::new(v1::DeleteGroupResponse {}))
    }

    async fn delete_offsets(
        &self,
        request: Request<v1::DeleteOffsetsRequest>,
    ) -> Result<Response<v1::DeleteOffsetsResponse>, Status> {
        let permit = Permit::of(&request)?;
        let v1::DeleteOffsetsRequest { group, topic_id } = request.into_inner();
        named(&permit, Operation::Delete, &group)?;
        let id = TopicId::from_slice(&topic_id)
            .map_err(|error| ErrorDetail::not_written(v1::Reason::InvalidArgument, error.to_string()))?;
        self.node.check_topic(&permit, Operation::Consume, id)?;
        self.groups.forget_topic(&group, id).await?;
        let event = Action::OffsetsDeleted.in_group(&group, "all partitions");
        self.node.actions().note(&permit.actor(), v1::ClusterEvent { topic_id, ..event });
        Ok(Response::new(v1::DeleteOffsetsResponse {}))
    }

    async fn group_commits(
        &self,
        request: Request<v1::GroupCommitsRequest>,
    ) -> Result<Response<v1::GroupCommitsResponse>, Status> {
        let (node, asked) = (&self.node, request.into_inner());
        node.check_cluster(&asked.cluster_id)?;
        let commits = node.offsets().commits();
        Ok(Response::new(commits.for_node(&node.metadata(), SpuId(asked.spu_id))))
    }

    async fn lower_floors(
        &self,
        request: Request<v1::LowerFloorsRequest>,
    ) -> Result<Response<v1::LowerFloorsResponse>, Status> {
        self.node.check_cluster(&request.get_ref().cluster_id)?;
        for floor in request.into_inner().floors {
            if let (Ok(topic_id), Ok(offset)) =
                (TopicId::from_slice(&floor.topic_id), Offset::new(floor.offset))
            {
                self.node
                    .offsets()
                    .lower_group_floor(PartitionId { topic_id, index: floor.partition }, offset);
            }
        }
        Ok(Response::new(v1::LowerFloorsResponse {}))
    }

    async fn group_floors(
        &self,
        request: Request<v1::GroupFloorsRequest>,
    ) -> Result<Response<v1::GroupFloorsResponse>, Status> {
        Ok(Response::new(self.floors(request.into_inner()).await?))
    }
}
