//! Decides if a batch waits or is refused because of its own log or topic. The volume then judges its free space.

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, SpuId, VolumeId};
use plimsoll_proto::v1::{self, Acks, ErrorDetail, ReplicaRoom};

use super::uploads::waits_for_upload;
use crate::replica::{Leader, ProduceRefusal};
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::refusal;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::name_failure;
use crate::runtime::worker::logs::replica::Role;

/// A follower that refuses a topic holds one batch at most this long, so that its client does not take the node for dead.
const DELAY_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq)]
pub(super) enum Admission {
    /// Try to append. That may still fail for a reason that concerns the leadership or the whole volume.
    Go,
    /// Ask again in the next turn.
    Wait,
    Refuse(Box<ErrorDetail>),
}

impl From<ErrorDetail> for Admission {
    fn from(detail: ErrorDetail) -> Self {
        Self::Refuse(Box::new(detail))
    }
}

pub(super) fn judge(logs: &LocalLogs, accounts: &RoomAccounts, queued: &QueuedProduce) -> Admission {
    let job = &queued.job;
    let Some(Role::Leads(leader)) = logs.replicas.get(&job.partition).map(|replica| &replica.role) else {
        return Admission::Go;
    };
    if queued.refused.is_some()
        || leader.term().epoch != job.leader_epoch
        || logs.volume.level().level >= DiskLevel::ReadOnly
        || leader.admit(job.acks, logs.context.lease_runs()).is_err()
    {
        return Admission::Go;
    }
    if let Some(refusal) = accounts.kept.refusal_of(&logs.context, &job.partition) {
        return refusal.into();
    }
    match judge_topic(logs, accounts, leader, queued) {
        Admission::Go if waits_for_upload(logs, &accounts.spill, &job.partition) => Admission::Wait,
        Admission::Go => judge_uncommitted(logs, accounts, leader, queued),
        other => other,
    }
}

/// Holds back a topic that this volume refuses, or that of a follower.
fn judge_topic(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    leader: &Leader,
    queued: &QueuedProduce,
) -> Admission {
    let partition = &queued.job.partition;
    let bytes = queued.job.batch.size();
    if let Some(reason) = accounts.refusal_of(logs, partition, bytes) {
        // With a successor, the controllers move the leadership off this volume in a moment.
        let moves_away = leader.has_successor() && accounts.refusals.is_new(partition.topic_id, logs.now());
        if moves_away && logs.now() < queued.deadline {
            return Admission::Wait;
        }
        let disk = logs.context.place.detail(&logs.volume.facts(), logs.volume.level().disk_cause(), bytes);
        return refused_topic(logs, accounts, partition, disk, reason).into();
    }
    match leader.member_with(ReplicaRoom::Stopped) {
        // This follower is about to leave the in-sync set.
        Some(_) if logs.now() < queued.asked_at + DELAY_MAX => Admission::Wait,
        Some(follower) => on_follower(logs, accounts, partition, follower).into(),
        None => Admission::Go,
    }
}

fn judge_uncommitted(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    leader: &Leader,
    queued: &QueuedProduce,
) -> Admission {
    let partition = &queued.job.partition;
    let uncommitted_bytes = accounts.usage.uncommitted_bytes(partition);
    let is_follower_short = uncommitted_bytes > 0 && leader.member_with(ReplicaRoom::Short).is_some();
    if leader.term().peers.is_empty()
        || (!is_follower_short && accounts.usage.admits_uncommitted(logs, partition, leader.acknowledges()))
    {
        return Admission::Go;
    }
    match leader.admit(Acks::All, true) {
        Ok(()) if logs.now() < queued.deadline => Admission::Wait,
        Ok(()) => refusal::followers_behind().into(),
        Err(why) => {
            let mut detail = of_leader(logs, accounts, leader, partition, why);
            detail.message += &format!(
                "; {uncommitted_bytes} bytes of the partition are not committed, and it takes no more until they are"
            );
            detail.into()
        }
    }
}

/// Converts the refusal of a leader. If the volume of a follower refuses this topic, that is the cause.
pub(super) fn of_leader(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    leader: &Leader,
    partition: &PartitionId,
    why: ProduceRefusal,
) -> ErrorDetail {
    match leader.stopped_follower().filter(|_| why != ProduceRefusal::LeaseRanOut) {
        Some(follower) => on_follower(logs, accounts, partition, follower),
        None => name_failure(logs, refusal::produce_refusal(why)),
    }
}

fn on_follower(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    partition: &PartitionId,
    follower: SpuId,
) -> ErrorDetail {
    let image = logs.context.image();
    let volume = || {
        let replica = image.partition(partition)?.replicas.iter().find(|it| it.spu_id == follower.0)?;
        let volume_id = VolumeId::from_slice(&replica.volume_id).ok()?.to_bytes();
        image.spus.get(&follower)?.volumes.iter().find(|volume| volume.volume_id == volume_id).cloned()
    };
    let v1::VolumeInfo { volume_id, path, .. } = volume().unwrap_or_default();
    let disk = v1::DiskDetail {
        spu_id: follower.0,
        volume_id,
        path,
        cause: v1::DiskCause::Bytes.into(),
        level: v1::DiskLevel::Throttle.into(),
        ..Default::default()
    };
    refused_topic(logs, accounts, partition, disk, accounts.refusals.reason_on_follower(*partition, follower))
}

fn refused_topic(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    partition: &PartitionId,
    disk: v1::DiskDetail,
    reason: &str,
) -> ErrorDetail {
    let image = logs.context.image();
    let topic = image.topics.get(&partition.topic_id).map(|topic| topic.name.clone());
    let topic = topic.unwrap_or_else(|| partition.topic_id.to_string());
    let clients = accounts.usage.account().clients_of(partition.topic_id);
    name_failure(logs, refusal::refused_topic(v1::DiskDetail { topic, ..disk }, reason, &clients))
}
