//! The part of the thread that serves Kafka clients: their requests, and those that wait for other members or for the log.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::ErrorDetail;
use tokio::sync::oneshot;

use super::classic::{Answer, JoinRequest, Joined, Refusal, SyncRequest};
use super::consumer::{ConsumerBeat, ConsumerTold};
use super::description::KafkaGroup;
use super::group::Ticket;
use super::groups::GroupError;
use super::kafka_groups::KafkaMember;
use super::thread::GroupThread;
use crate::runtime::LedOffsets;

type Reply<T> = oneshot::Sender<Result<T, GroupError>>;

/// A request of a Kafka client.
pub(super) enum KafkaJob {
    Join(JoinRequest, Reply<Joined>),
    Sync(SyncRequest, Reply<Bytes>),
    Beat(KafkaMember, Reply<()>),
    Leave(KafkaMember, Reply<()>),
    ConsumerBeat(Box<ConsumerBeat>, Reply<ConsumerTold>),
    /// Checks whether the member may commit these offsets. Returns the epoch of each commit.
    MayCommit(KafkaMember, BTreeSet<PartitionId>, Reply<(LedOffsets, BTreeMap<PartitionId, u64>)>),
    MayFetch(KafkaMember, Reply<()>),
    /// `None` if the coordinator has no such group in memory.
    Describe(Reply<Option<KafkaGroup>>),
}

impl KafkaJob {
    pub(super) fn needs_members(&self) -> bool {
        !matches!(self, Self::MayCommit(..) | Self::MayFetch(..) | Self::Describe(_))
    }
}

/// Held requests.
#[derive(Default)]
pub(super) struct Waiting {
    joining: BTreeMap<Ticket, Reply<Joined>>,
    syncing: BTreeMap<Ticket, Reply<Bytes>>,
    leaving: BTreeMap<Ticket, Reply<()>>,
    beating: BTreeMap<Ticket, Reply<ConsumerTold>>,
}

impl Waiting {
    pub(super) fn answer(&mut self, answer: Answer) {
        match answer {
            Answer::Joined(ticket, result) => send(self.joining.remove(&ticket), result),
            Answer::Synced(ticket, result) => send(self.syncing.remove(&ticket), result),
            Answer::Left(ticket, result) => send(self.leaving.remove(&ticket), result),
            Answer::Told(ticket, result) => send(self.beating.remove(&ticket), result),
        }
    }

    pub(super) fn forget_gone(&mut self) {
        self.joining.retain(|_, reply| !reply.is_closed());
        self.syncing.retain(|_, reply| !reply.is_closed());
        self.leaving.retain(|_, reply| !reply.is_closed());
        self.beating.retain(|_, reply| !reply.is_closed());
    }
}

/// The client may have gone. Then it needs no answer.
fn send<T>(reply: Option<Reply<T>>, result: Result<T, Refusal>) {
    drop(reply.map(|reply| reply.send(result.map_err(GroupError::Refused))));
}

impl GroupThread {
    pub(super) fn take_kafka(&mut self, group: &str, job: KafkaJob) {
        let (now, image) = (self.host.clock.now(), self.node.metadata());
        let ticket = self.ticket();
        let (led, coordinator) = match self.coordinator(group) {
            Ok(found) => found,
            Err(detail) => return refuse(job, detail),
        };
        let commands = match job {
            KafkaJob::Join(asked, reply) => {
                let commands = coordinator.join(group, asked, ticket, now, &image);
                self.waiting.joining.insert(ticket, reply);
                commands
            }
            KafkaJob::Sync(asked, reply) => {
                let commands = coordinator.sync(group, asked, ticket, now, &image);
                self.waiting.syncing.insert(ticket, reply);
                commands
            }
            KafkaJob::Leave(member, reply) => {
                let commands = coordinator.leave(group, &member, ticket, now, &image);
                self.waiting.leaving.insert(ticket, reply);
                commands
            }
            KafkaJob::ConsumerBeat(beat, reply) => {
                let commands = coordinator.consumer_beat(group, &beat, ticket, now, &image);
                self.waiting.beating.insert(ticket, reply);
                commands
            }
            KafkaJob::Beat(member, reply) => return send(Some(reply), coordinator.beat(group, &member, now)),
            KafkaJob::MayCommit(member, partitions, reply) => {
                let may = coordinator.may_commit_of(group, &member, &partitions, now);
                return send(Some(reply), may.map(|epochs| (led, epochs)));
            }
            KafkaJob::MayFetch(member, reply) => {
                return send(Some(reply), coordinator.may_fetch(group, &member));
            }
            KafkaJob::Describe(reply) => {
                return send(Some(reply), Ok(coordinator.describe_kafka(group, &image)));
            }
        };
        self.obey(led, commands);
    }
}

fn refuse(job: KafkaJob, detail: ErrorDetail) {
    let error = GroupError::Node(Box::new(detail));
    // The client may have gone.
    match job {
        KafkaJob::Join(_, reply) => drop(reply.send(Err(error))),
        KafkaJob::Sync(_, reply) => drop(reply.send(Err(error))),
        KafkaJob::Beat(_, reply) | KafkaJob::Leave(_, reply) | KafkaJob::MayFetch(_, reply) => {
            drop(reply.send(Err(error)));
        }
        KafkaJob::ConsumerBeat(_, reply) => drop(reply.send(Err(error))),
        KafkaJob::MayCommit(_, _, reply) => drop(reply.send(Err(error))),
        KafkaJob::Describe(reply) => drop(reply.send(Err(error))),
    }
}

impl From<Refusal> for GroupError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
