//! The groups of this node, for the gRPC service and for Kafka clients.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::queue::{OffsetMetadata as _, first_partitions_key};
use plimsoll_proto::settings::kafka::items;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{Change, GroupOffsets, OffsetValue};
use tokio::sync::{mpsc, oneshot};

use super::classic::{JoinRequest, Joined, Refusal, SyncRequest};
use super::commit_line::CommitLine;
use super::consumer::{self, ConsumerBeat, ConsumerTold};
use super::coordinator::CommitOrder;
use super::description::KafkaGroup;
use super::expiry::Reading;
use super::kafka_groups::KafkaMember;
use super::kafka_requests::KafkaJob;
use super::share_group::ShareGroup;
use super::thread::{Job, partition_of};
use super::{named, request};
use crate::calls::Peers;
use crate::runtime::{LedOffsets, NodeHandle};

/// The stored leader epoch of an offset that a Kafka client has committed with the epoch 0. Otherwise 0 stands for none.
pub const KAFKA_EPOCH_ZERO: u32 = u32::MAX;

/// Timeout for reading stored offsets.
const READ_MAX: Duration = Duration::from_secs(10);

/// Reason for which a Kafka client gets no answer from its group.
#[derive(Clone, Debug, PartialEq)]
pub enum GroupError {
    /// The group refuses the member.
    Refused(Refusal),
    /// The node can't answer: usually another node coordinates the group.
    Node(Box<ErrorDetail>),
}

impl From<ErrorDetail> for GroupError {
    fn from(detail: ErrorDetail) -> Self {
        Self::Node(Box::new(detail))
    }
}

impl From<GroupError> for ErrorDetail {
    fn from(error: GroupError) -> Self {
        let (reason, why) = match error {
            GroupError::Node(detail) => return *detail,
            GroupError::Refused(Refusal::OtherType) => {
                (Reason::InvalidArgument, "a share group and a consumer group can't have the same name")
            }
            GroupError::Refused(Refusal::Full) => {
                (Reason::InvalidArgument, "the group has too many members, or the node too many groups")
            }
            GroupError::Refused(_) => (Reason::UnknownMember, "this client is not a member of the group"),
        };
        Self::not_written(reason, why)
    }
}

/// The groups that this node coordinates. Cheap to clone.
#[derive(Clone)]
pub struct Groups {
    pub(super) node: NodeHandle,
    /// The thread ends with the service of the groups, however many others hold this.
    thread: mpsc::WeakSender<Job>,
    commits: CommitLine,
    peers: Peers,
}

impl Groups {
    pub(super) fn new(node: NodeHandle, thread: &mpsc::Sender<Job>) -> Self {
        let peers = Peers::new(node.host().clone(), node.clone());
        Self { node, thread: thread.downgrade(), commits: CommitLine::default(), peers }
    }

    pub(super) async fn ask<T>(&self, job: Job, answer: oneshot::Receiver<T>) -> Result<T, ErrorDetail> {
        let gone = || {
            ErrorDetail::not_written(Reason::ShuttingDown, "the node is shutting down")
                .retry_after(Duration::from_millis(200))
        };
        let thread = self.thread.upgrade().ok_or_else(gone)?;
        thread.send(job).await.map_err(|_| gone())?;
        drop(thread);
        answer.await.map_err(|_| gone())
    }

    pub(super) async fn ask_kafka<T>(
        &self,
        group: &str,
        job: impl FnOnce(oneshot::Sender<Result<T, GroupError>>) -> KafkaJob,
    ) -> Result<T, GroupError> {
        let (reply, answer) = oneshot::channel();
        let job = job(reply);
        let check = if job.needs_members() { request::name } else { request::name_with_offsets };
        check(group).map_err(|_| Refusal::InvalidName)?;
        self.ask(Job::Kafka { group: group.to_owned(), job }, answer).await?
    }

    /// A Kafka client joins a group. Returns when all members have joined. A cancelled call may still take
    /// effect; the same applies to all calls below.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn join(&self, group: &str, asked: JoinRequest) -> Result<Joined, GroupError> {
        self.ask_kafka(group, |reply| KafkaJob::Join(asked, reply)).await
    }

    /// A Kafka client asks for its part of the assignment. Returns when the leader of the group has sent it.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn sync(&self, group: &str, asked: SyncRequest) -> Result<Bytes, GroupError> {
        self.ask_kafka(group, |reply| KafkaJob::Sync(asked, reply)).await
    }

    /// A Kafka client sends a sign of life.
    ///
    /// # Errors
    /// [`GroupError`]. `RebalanceInProgress` asks it to join again.
    pub async fn beat(&self, group: &str, member: KafkaMember) -> Result<(), GroupError> {
        self.ask_kafka(group, |reply| KafkaJob::Beat(member, reply)).await
    }

    /// A Kafka client leaves a group.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn leave(&self, group: &str, member: KafkaMember) -> Result<(), GroupError> {
        self.ask_kafka(group, |reply| KafkaJob::Leave(member, reply)).await
    }

    /// A Kafka client of the new protocol joins, stays or leaves.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn consumer_beat(&self, group: &str, beat: ConsumerBeat) -> Result<ConsumerTold, GroupError> {
        beat.pattern.as_deref().map(consumer::compile).transpose().map_err(Refusal::InvalidPattern)?;
        self.ask_kafka(group, |reply| KafkaJob::ConsumerBeat(Box::new(beat), reply)).await
    }

    /// Checks the epoch of a Kafka client that asks for committed offsets.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn may_fetch(&self, group: &str, member: KafkaMember) -> Result<(), GroupError> {
        self.ask_kafka(group, |reply| KafkaJob::MayFetch(member, reply)).await
    }

    /// Describes a group for Kafka's tools. `None` if it does not exist.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn describe_kafka(&self, group: &str) -> Result<Option<KafkaGroup>, GroupError> {
        if let Some(described) = self.ask_kafka(group, KafkaJob::Describe).await? {
            return Ok(Some(described));
        }
        let (_, kept) = self.kept(group).await?;
        Ok(kept.and_then(|kept| KafkaGroup::of_stored(&kept, self.node.noted_ms())))
    }

    /// Describes all groups that this node coordinates for Kafka's tools.
    ///
    /// # Errors
    /// NO_LEADER while one of its coordinators is not ready, because Kafka's answer can't say that it lacks groups. Or another
    /// [`ErrorDetail`].
    pub async fn list_kafka(&self) -> Result<BTreeMap<String, KafkaGroup>, ErrorDetail> {
        let (reply, answer) = oneshot::channel();
        let mut all = BTreeMap::new();
        for (led, in_memory) in self.ask(Job::KafkaGroups { reply }, answer).await?? {
            let (kept, now_ms) =
                (self.node.offsets().read_offsets(led, None, READ_MAX).await?, self.node.noted_ms());
            let stored = kept
                .into_iter()
                .filter_map(|(name, kept)| Some((name, KafkaGroup::of_stored(&kept, now_ms)?)));
            all.extend(stored.chain(in_memory));
        }
        Ok(all)
    }

    /// Commits offsets of a Kafka client, and deletes those of the partitions in `cleared`. All changes are made or none.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn commit_kafka(
        &self,
        group: &str,
        member: KafkaMember,
        offsets: &[v1::CommittedOffset],
        cleared: &[PartitionId],
    ) -> Result<(), GroupError> {
        request::commit_size(group, offsets.len() + cleared.len())?;
        let only_clears = offsets.is_empty() && !cleared.is_empty();
        let commits = if only_clears { BTreeMap::new() } else { request::commits(offsets)? };
        let partitions: BTreeSet<PartitionId> = commits.keys().chain(cleared).copied().collect();
        let _turn = self.commits.turn(group, partitions.clone()).await;
        let clearing = match cleared {
            [] => Vec::new(),
            _ => self.kept(group).await?.1.unwrap_or_default().pending.deletion(group, cleared),
        };
        let may = self.ask_kafka(group, |reply| KafkaJob::MayCommit(member, partitions, reply));
        let (led, epochs) = may.await?;
        let mut changes =
            self.changes(group, &commits, |partition| epochs.get(partition).copied().unwrap_or(0));
        changes.extend(clearing);
        Ok(super::floors::store(&self.node, led, changes, request::timeout(0)).await?)
    }

    /// Deletes committed and pending offsets, except in topics that members of the group may read, or that name it. Returns the
    /// partitions of these topics.
    ///
    /// # Errors
    /// `UNKNOWN_GROUP`. After another [`ErrorDetail`], some of the offsets may be deleted.
    pub async fn forget(
        &self,
        group: &str,
        partitions: &[PartitionId],
    ) -> Result<BTreeSet<PartitionId>, ErrorDetail> {
        let (led, kept) = self.kept(group).await?;
        let (reply, answer) = oneshot::channel();
        let (_, reading) = self.ask(Job::Reading { group: group.to_owned(), reply }, answer).await??;
        if matches!(reading, Reading::Nothing) && kept.is_none() {
            return Err(unknown(group));
        }
        let image = self.node.metadata();
        let (read, partitions): (Vec<PartitionId>, Vec<PartitionId>) =
            partitions.iter().partition(|partition| {
                image
                    .topics
                    .get(&partition.topic_id)
                    .is_some_and(|topic| reading.may_include(&topic.name) || topic.waits_for(group))
            });
        let pending = kept.unwrap_or_default().pending;
        self.node.offsets().delete_offsets(led, group, &partitions, &pending, request::timeout(0)).await?;
        Ok(read.into_iter().collect())
    }

    /// Deletes the offsets in a topic that no member reads.
    pub(super) async fn forget_topic(&self, group: &str, topic_id: TopicId) -> Result<(), ErrorDetail> {
        if let Some(topic) = self.node.metadata().topics.get(&topic_id) {
            topic.allow_forgetting(group).map_err(|detail| *detail)?;
        }
        let mut partitions = all_keys(&self.kept(group).await?.1.unwrap_or_default());
        partitions.retain(|partition| partition.topic_id == topic_id);
        if self.forget(group, &partitions).await?.is_empty() {
            return Ok(());
        }
        let why = format!("members of group {group} may read this topic; stop them first");
        Err(ErrorDetail::not_written(Reason::GroupActive, why))
    }

    pub(super) async fn idle(&self, group: &str) -> Result<LedOffsets, ErrorDetail> {
        let (reply, answer) = oneshot::channel();
        self.ask(Job::Idle { group: group.to_owned(), reply }, answer).await?
    }

    /// The changes of a commit. `since` returns the epoch since which a partition has its owner.
    fn changes(
        &self,
        group: &str,
        commits: &BTreeMap<PartitionId, request::Commit>,
        since: impl Fn(&PartitionId) -> u64,
    ) -> Vec<Change> {
        let committed_ms = self.node.noted_ms();
        let change = |(partition, commit): (&PartitionId, &request::Commit)| Change::Offset {
            group: group.to_owned(),
            partition: *partition,
            value: Some(commit.stored(since(partition), committed_ms)),
        };
        commits.iter().map(change).collect()
    }

    /// Commits offsets of one of our own members.
    pub(super) async fn commit(&self, asked: v1::CommitOffsetsRequest) -> Result<(), ErrorDetail> {
        request::name(&asked.group)?;
        request::commit_size(&asked.group, asked.offsets.len())?;
        if asked.copied_at_version > 0 {
            return Box::pin(super::copies::commit(self, asked)).await;
        }
        let queue = ShareGroup::new(self, &asked.group);
        // A back-up brings the state of a queue as its text.
        if asked.member_id.is_empty()
            && (asked.offsets.iter().any(|offset| offset.is_queue()) || queue.exists().await?)
        {
            return Box::pin(queue.reset(&asked.offsets)).await.map_err(ErrorDetail::from);
        }
        let commits = request::commits(&asked.offsets)?;
        let _turn = self.commits.turn(&asked.group, commits.keys().copied().collect()).await;
        let (reply, answer) = oneshot::channel();
        let job = Job::MayCommit {
            group: asked.group.clone(),
            member_id: asked.member_id,
            order: CommitOrder { member_epoch: asked.member_epoch, sequence: asked.sequence },
            partitions: commits.keys().copied().collect(),
            reply,
        };
        let (led, since) = self.ask(job, answer).await??;
        let since = |partition: &PartitionId| since.get(partition).copied().unwrap_or(0);
        let changes = self.changes(&asked.group, &commits, since);
        super::floors::store(&self.node, led, changes, request::timeout(asked.timeout_ms)).await
    }

    /// The partition here that coordinates a group.
    pub(super) async fn led(&self, group: &str) -> Result<LedOffsets, ErrorDetail> {
        request::name_with_offsets(group)?;
        let (reply, answer) = oneshot::channel();
        self.ask(Job::Led { group: group.to_owned(), reply }, answer).await?
    }

    /// Stored offsets of one group.
    pub(super) async fn kept(&self, group: &str) -> Result<(LedOffsets, Option<GroupOffsets>), ErrorDetail> {
        let led = self.led(group).await?;
        let mut kept = self.node.offsets().read_offsets(led, Some(group.to_owned()), READ_MAX).await?;
        Ok((led, kept.remove(group)))
    }

    /// The offsets of a group, for the event of a reset. Empty if they can't be read now, which must not stop the reset.
    pub async fn before_reset(&self, group: &str) -> Vec<v1::CommittedOffset> {
        let kept = self.kept(group).await.ok().and_then(|(_, kept)| kept).unwrap_or_default();
        of_partitions(&kept).map(on_wire).collect()
    }

    /// Returns committed offsets, of all partitions if none is named.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn fetch(
        &self,
        asked: v1::FetchOffsetsRequest,
    ) -> Result<v1::FetchOffsetsResponse, ErrorDetail> {
        Ok(self.fetch_with_pending(asked).await?.0)
    }

    /// As [`Groups::fetch`]. Also returns those of the partitions whose offset a transaction may still change.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn fetch_with_pending(
        &self,
        asked: v1::FetchOffsetsRequest,
    ) -> Result<(v1::FetchOffsetsResponse, BTreeSet<PartitionId>), ErrorDetail> {
        let wanted = request::partitions(&asked.partitions)?;
        let is_wanted = |partition: &PartitionId| wanted.is_empty() || wanted.contains(partition);
        let kept = self.kept(&asked.group).await?.1.unwrap_or_default();
        let mut offsets: Vec<_> =
            of_partitions(&kept).filter(|(partition, _)| is_wanted(partition)).map(on_wire).collect();
        let mut unused = named::partitions_of(&self.node.metadata(), &asked.group);
        unused.retain(|partition| is_wanted(partition) && !kept.offsets.contains_key(partition));
        if !unused.is_empty() && !ShareGroup::new(self, &asked.group).exists().await? {
            let starts = Box::pin(named::starts(&self.node, &self.peers, unused)).await;
            // Without an offset, a consumer may begin at the end. Only tools ask for all partitions.
            if starts.contains(&None) && !wanted.is_empty() {
                let why = "the group begins at the start of a partition whose leader does not answer";
                return Err(ErrorDetail::not_written(Reason::NoLeader, why));
            }
            offsets.extend(starts.into_iter().flatten());
        }
        Ok((v1::FetchOffsetsResponse { offsets }, kept.pending.partitions().filter(is_wanted).collect()))
    }

    /// The groups of every partition coordinated here, with their members.
    pub(super) async fn all(&self) -> Result<Vec<Coordinated>, ErrorDetail> {
        let (reply, answer) = oneshot::channel();
        let members = self.ask(Job::Members { reply }, answer).await?;
        let mut all = Vec::new();
        for (led, members) in members {
            let kept = self.node.offsets().read_offsets(led, None, READ_MAX).await?;
            all.push(Coordinated { store: led.partition, members, kept });
        }
        Ok(all)
    }

    /// Lists the groups that this node coordinates.
    ///
    /// # Errors
    /// [`ErrorDetail`].
    pub async fn list(&self) -> Result<v1::ListGroupsResponse, ErrorDetail> {
        let mut response = v1::ListGroupsResponse::default();
        let image = self.node.metadata();
        let named: BTreeSet<&str> =
            image.topics.values().flat_map(|topic| items(topic.named_groups())).collect();
        for Coordinated { store, members, kept } in self.all().await? {
            response.partitions.push(store.index);
            let mut names: BTreeSet<&str> = members.keys().chain(kept.keys()).map(String::as_str).collect();
            names
                .extend(named.iter().filter(|name| partition_of(&image, name).is_ok_and(|own| own == store)));
            for name in names {
                let kept = kept.get(name);
                let offsets = kept.map_or(0, |kept| of_partitions(kept).count());
                let members = members.get(name).copied().unwrap_or(0);
                if members == 0 && !kept.is_some_and(GroupOffsets::has_offsets) && !named.contains(name) {
                    continue;
                }
                let committed = kept.and_then(|kept| kept.offsets.values().map(|v| v.committed_ms).max());
                response.groups.push(v1::GroupInfo {
                    group: name.to_owned(),
                    members: saturate::<u32>(members),
                    offsets: saturate::<u32>(offsets),
                    committed_ms: committed.unwrap_or(0),
                    is_queue: match kept {
                        Some(kept) => kept.is_queue(),
                        None => ShareGroup::new(self, name).exists().await?,
                    },
                });
            }
        }
        Ok(response)
    }

    /// Describes a group with its members and offsets.
    ///
    /// # Errors
    /// UNKNOWN_GROUP or another [`ErrorDetail`].
    pub async fn describe(&self, group: String) -> Result<v1::DescribeGroupResponse, ErrorDetail> {
        let (led, kept) = self.kept(&group).await?;
        let (reply, answer) = oneshot::channel();
        let (_, described) = self.ask(Job::Describe { group: group.clone(), reply }, answer).await??;
        let kept = kept.unwrap_or_default();
        let is_named = || self.node.metadata().topics.values().any(|topic| topic.waits_for(&group));
        if described.is_none() && !kept.has_offsets() && !is_named() {
            return Err(unknown(&group));
        }
        let (group_epoch, members) = described.unwrap_or_default();
        Ok(v1::DescribeGroupResponse {
            is_queue: ShareGroup::new(self, &group).exists().await?,
            keeps_rebalancing: self.node.offsets().commits().keeps_rebalancing(
                led.partition,
                &group,
                self.node.noted_ms(),
            ),
            group,
            group_epoch,
            members,
            offsets: of_partitions(&kept).map(on_wire).collect(),
            coordinator: self.node.identity().0.0,
        })
    }

    /// Deletes a group without members, and its offsets, also those in open transactions.
    ///
    /// # Errors
    /// GROUP_ACTIVE, UNKNOWN_GROUP, INVALID_ARGUMENT if a topic names it, or another [`ErrorDetail`].
    pub async fn delete(&self, group: String) -> Result<(), ErrorDetail> {
        let (led, kept) = self.kept(&group).await?;
        self.idle(&group).await?;
        let image = self.node.metadata();
        image
            .topics
            .values()
            .try_for_each(|topic| topic.allow_forgetting(&group))
            .map_err(|detail| *detail)?;
        let queue = ShareGroup::new(self, &group);
        let kept =
            kept.or(queue.exists().await?.then(GroupOffsets::default)).ok_or_else(|| unknown(&group))?;
        let (store, timeout) = (self.node.offsets(), request::timeout(0));
        store.delete_offsets(led, &group, &all_keys(&kept), &kept.pending, timeout).await?;
        queue.forget().await?;
        store.store_offsets(led, vec![Change::Group { group, value: None }], timeout).await
    }
}

/// The groups of one partition.
pub(super) struct Coordinated {
    pub(super) store: PartitionId,
    pub(super) members: BTreeMap<String, usize>,
    pub(super) kept: BTreeMap<String, GroupOffsets>,
}

fn unknown(group: &str) -> ErrorDetail {
    ErrorDetail::not_written(Reason::UnknownGroup, format!("group {group} does not exist"))
}

/// The keys of all committed and pending offsets.
fn all_keys(kept: &GroupOffsets) -> Vec<PartitionId> {
    Vec::from_iter(kept.offsets.keys().copied().chain(kept.pending.partitions()).collect::<BTreeSet<_>>())
}

/// The offsets of a group, without the keys that belong to no partition.
fn of_partitions(kept: &GroupOffsets) -> impl Iterator<Item = (&PartitionId, &OffsetValue)> {
    kept.offsets
        .iter()
        .filter(|(key, value)| **key != first_partitions_key(key.topic_id) || !value.is_queue())
}

fn on_wire((partition, value): (&PartitionId, &OffsetValue)) -> v1::CommittedOffset {
    v1::CommittedOffset {
        topic_id: partition.topic_id.to_bytes(),
        partition: partition.index,
        offset: value.offset.get(),
        leader_epoch: value.leader_epoch.0,
        committed_ms: value.committed_ms,
        metadata: value.metadata.clone(),
    }
}
