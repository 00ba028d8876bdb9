//! Gathers the facts for the [admission](BatchFacts::admission) of a batch, and puts its refusal into words.

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{PartitionId, SpuId, VolumeId};
use plimsoll_proto::v1::{self, ErrorDetail};

use super::appends::is_with_job;
use super::uploads::waits_for_upload;
use crate::replica::{BatchFacts, Leader, ProduceRefusal, RefusalCause};
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::refusal;
use crate::runtime::request::ProduceJob;
use crate::runtime::shared::Shared;
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::name_failure;

pub(super) fn facts<'a>(
    logs: &'a LocalLogs,
    accounts: &'a RoomAccounts,
    queued: &'a QueuedProduce,
) -> BatchFacts<'a> {
    let job = &queued.job;
    let partition = &job.partition;
    let now = logs.now();
    let leader = logs.leader(partition);
    let can_commit = leader.is_some_and(Leader::acknowledges);
    BatchFacts {
        acks: job.acks,
        leader_epoch: job.leader_epoch,
        refused_before: queued.refused.as_deref(),
        now,
        asked_at: queued.asked_at,
        deadline: queued.deadline,
        leader,
        lease_runs: logs.context().lease_runs(),
        is_with_job: is_with_job(logs, partition),
        is_read_only: logs.volume().level().level >= DiskLevel::ReadOnly,
        topic_full: accounts.kept.refusal_of(logs.context(), partition),
        topic_refused: accounts.refusal_of(logs, partition, job.batch.size()),
        is_refusal_new: accounts.refusals.is_new(partition.topic_id, now),
        waits_for_upload: waits_for_upload(logs, &accounts.spill, partition),
        uncommitted_bytes: accounts.usage.uncommitted_bytes(partition),
        admits_uncommitted: accounts.usage.admits_uncommitted(logs, partition, can_commit),
        waiting_acks: logs.replicas().get(partition).map_or(0, |replica| replica.waiting_acks.len()),
    }
}

/// The error that the producer gets.
pub(super) fn in_words(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    job: &ProduceJob,
    cause: RefusalCause,
) -> ErrorDetail {
    let partition = &job.partition;
    let hint = || Shared::hint(&logs.context().image(), partition);
    match cause {
        RefusalCause::Given(detail) => *detail,
        RefusalCause::NotLeader => logs.context().not_leader(partition),
        RefusalCause::StaleEpoch(current) => refusal::stale_epoch(job.leader_epoch.0, current.0, hint()),
        RefusalCause::Leader(why) => of_leader(logs, accounts, partition, why),
        RefusalCause::TopicRefused(figures) => {
            let cause = logs.volume().level().disk_cause();
            let disk = logs.context().place.detail(&logs.volume().facts(), cause, job.batch.size());
            refused_topic(logs, accounts, partition, disk, &figures)
        }
        RefusalCause::TopicRefusedBy(follower) => on_follower(logs, accounts, partition, follower),
        RefusalCause::FollowersBehind => refusal::followers_behind(),
        RefusalCause::Uncommitted { bytes, why } => {
            let mut detail = of_leader(logs, accounts, partition, why);
            detail.message += &format!(
                "; {bytes} bytes of the partition are not committed, and it takes no more until they are"
            );
            detail
        }
        RefusalCause::TooManyWaitingAcks => refusal::busy("batches wait for the in-sync replicas"),
    }
}

/// Converts the refusal of a leader. If the volume of a follower refuses this topic, that is the cause.
fn of_leader(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    partition: &PartitionId,
    why: ProduceRefusal,
) -> ErrorDetail {
    let stopped = logs.leader(partition).and_then(Leader::stopped_follower);
    match stopped.filter(|_| why != ProduceRefusal::LeaseRanOut) {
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
    let image = logs.context().image();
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
    let image = logs.context().image();
    let topic = image.topics.get(&partition.topic_id).map(|topic| topic.name.clone());
    let topic = topic.unwrap_or_else(|| partition.topic_id.to_string());
    let clients = accounts.usage.account().clients_of(partition.topic_id);
    name_failure(logs, refusal::refused_topic(v1::DiskDetail { topic, ..disk }, reason, &clients))
}
