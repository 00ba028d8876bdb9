//! The worker's part of uploads: it finds the logs that have work, reads for the uploader, and holds producers back that
//! outrun it (`docs/design/object-store.md#eviction`).

use std::ops::Range;
use std::time::Duration;

use plimsoll_proto::backup::copy_of;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::remote::{log_of, own_folder};
use plimsoll_proto::v1;
use plimsoll_storage::log::ReadError;
use plimsoll_tier::{BLOCK_BYTES, CopySource, Local, Piece, Retention};

use crate::runtime::convert::aborted_to_wire;
use crate::runtime::worker::accounts::spill::Spill;
use crate::runtime::worker::backup::copied::CopiedLogs;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::{Progress, STALLED_AFTER};
use crate::runtime::worker::logs::replica::Role;
use crate::runtime::worker::logs::store_start::SeenStart;

/// The pause between two looks grows with the number of tiered logs, up to [`PAUSE_MAX`].
const PAUSE_PER_LOG: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A copy is uploaded before its time when this much waits.
const COPIED_EARLY_BYTES: u64 = 64 << 20;
/// The same for one part in this many of the size limit, so that the limit deletes no record before its upload.
const COPIED_EARLY_PARTS: u64 = 4;

/// The uploads of one volume.
#[derive(Debug, Default)]
pub(crate) struct Uploads {
    /// All tiered logs together, as they were a moment ago.
    summary: v1::VolumeRemote,
    next_look_at: Duration,
}

impl Uploads {
    /// Looks at the tiered logs, if that is due.
    pub(crate) fn tick(
        &mut self,
        logs: &mut LocalLogs,
        copied: &mut CopiedLogs,
        spill: &mut Spill,
        now: Duration,
    ) {
        if now < self.next_look_at {
            return;
        }
        let image = logs.context().image();
        let mut summary = v1::VolumeRemote::default();
        let tiered: Vec<PartitionId> = logs.tiered().partitions().copied().collect();
        for partition in &tiered {
            look(logs, &image, partition, &mut summary, now);
        }
        for partition in copied.due(now) {
            look_at_copy(logs, &image, partition);
        }
        summary.spilling_topic_ids = spill.review(logs, &image, now).iter().map(|id| id.to_bytes()).collect();
        summary.other_backups.clone_from(&logs.context().shared.remote.other_backups.borrow());
        let obstacle = logs.context().shared.remote.recovery_obstacle.borrow().clone();
        summary.recovery_obstacle = obstacle.map(|detail| detail.message).unwrap_or_default();
        summary.stopped_job = stopped_job(logs).unwrap_or_default();
        if !summary.stopped_job.is_empty() && self.summary.stopped_job.is_empty() {
            tracing::error!("a check before a deletion has failed, and has stopped {}", summary.stopped_job);
        }
        let pause = PAUSE_PER_LOG.saturating_mul(saturate::<u32>(tiered.len()));
        self.summary = summary;
        self.next_look_at = now + pause.min(PAUSE_MAX);
    }

    /// The figures of the volume for heartbeats. `None` if it has nothing to do with an object store.
    pub(crate) fn facts(&self, logs: &LocalLogs) -> Option<v1::VolumeRemote> {
        let failure = logs.context().shared.remote.failure.borrow().clone();
        let is_concerned = failure.is_some()
            || logs.tiered().partitions().len() > 0
            || self.summary != v1::VolumeRemote::default();
        is_concerned
            .then(|| v1::VolumeRemote { failure: failure.unwrap_or_default(), ..self.summary.clone() })
    }
}

/// A job of the node, or the eviction of a tiered log, that a violated rule has stopped.
fn stopped_job(logs: &LocalLogs) -> Option<String> {
    let eviction = |partition: &PartitionId| {
        let rule = match logs.tiered().violation(partition) {
            Some(violation) => violation.to_string(),
            None => logs.volume().uploads(partition, Offset::ZERO)?.eviction_violation()?.to_owned(),
        };
        Some(format!("the eviction of {partition}: {rule}"))
    };
    let of_node = logs.context().shared.remote.tier().and_then(|tier| tier.store.stopped_job());
    of_node.or_else(|| logs.tiered().partitions().find_map(eviction))
}

fn look(
    logs: &mut LocalLogs,
    image: &MetadataImage,
    partition: &PartitionId,
    summary: &mut v1::VolumeRemote,
    now: Duration,
) -> Option<()> {
    let (remote, log) = (log_of(image, partition)?, logs.volume().log(partition)?);

    summary.local_bytes += log.bytes;
    let before = logs.tiered().progress(partition)?;
    let waited = before.waits_since.filter(|_| before.end == remote.end);
    logs.tiered_mut().note_progress(*partition, Progress { end: remote.end, waits_since: None });

    let (behind_bytes, behind) = logs.volume().uploads(partition, remote.covered_to())?.behind();
    let waits_since = (behind_bytes > 0 && !is_paused(image, partition)).then(|| waited.unwrap_or(now));
    logs.tiered_mut().note_progress(*partition, Progress { end: remote.end, waits_since });
    follow_start(logs, image, partition, remote.start, remote.first_appended_ms);
    let local = local(logs, image, partition)?;
    summary.bytes += remote.bytes;
    summary.behind_bytes += behind_bytes;
    summary.behind_ms = summary.behind_ms.max(millis(behind));
    if local.is_due(own_folder(image)) {
        logs.context().shared.remote.wake((*partition, 0));
    }
    let (context, _, replicas) = logs.split();
    let replica = replicas.get_mut(partition)?;
    if remote.is_empty() && local.start > remote.start {
        // Retention has deleted records before their upload. Followers learn from the entry that they are gone.
        context.shared.remote.propose((*partition, replica.epoch), local.start, None);
    } else if remote.start < local.start {
        replica
            .tracked
            .found_oldest(log.log_start, Some(remote.first_appended_ms).filter(|ms| *ms < u64::MAX));
    }
    Some(())
}

fn look_at_copy(logs: &mut LocalLogs, image: &MetadataImage, partition: PartitionId) -> Option<()> {
    let local = local(logs, image, &partition)?;
    if local.is_due(own_folder(image)) {
        logs.context().shared.remote.wake((partition, 0));
    }
    follow_start(logs, image, &partition, local.start, local.remote.first_appended_ms);
    let replica = logs.replicas().get(&partition).filter(|_| local.copy.is_some())?;
    let start = replica.store_start.due();
    if start > local.remote.start {
        logs.context().shared.remote.propose((partition, replica.epoch), start, None);
    }
    Some(())
}

/// The store loses the records before `start`, once the back-up has the commits of that moment. Retention by age and a full store do not
/// wait for them.
fn follow_start(
    logs: &mut LocalLogs,
    image: &MetadataImage,
    partition: &PartitionId,
    start: u64,
    first_appended_ms: u64,
) -> Option<()> {
    let store = image.object_store.as_ref()?;
    let now_ms = logs.context().shared.time.borrow().ms_at(logs.now());
    let (context, _, replicas) = logs.split();
    let replica = replicas.get_mut(partition)?;
    let age = Duration::from_millis(now_ms.unwrap_or(0).saturating_sub(first_appended_ms));
    let is_too_old = replica.settings.retention_age_max.is_some_and(|max| age > max);
    let told = store.fault.as_ref().map(v1::ObjectStoreFault::kind).unwrap_or_default();
    let is_full = [told, context.shared.remote.fault_kind()].contains(&v1::StoreFaultKind::Full);
    match store.backup.filter(|_| !is_too_old && !is_full) {
        Some(backup) => replica.store_start.follow(SeenStart { start, at_ms: now_ms? }, backup.complete_ms),
        None => replica.store_start.skip_to(start),
    }
    Some(())
}

fn is_paused(image: &MetadataImage, partition: &PartitionId) -> bool {
    let config = image.topics.get(&partition.topic_id).and_then(|topic| topic.config);
    config.is_some_and(|it| it.uploads_paused)
        || image.object_store.as_ref().is_some_and(|it| it.is_read_only)
}

/// `None` unless this replica leads.
pub(crate) fn state_of(logs: &LocalLogs, partition: &PartitionId) -> Option<Local> {
    local(logs, &logs.context().image(), partition)
}

fn local(logs: &LocalLogs, image: &MetadataImage, partition: &PartitionId) -> Option<Local> {
    let replica = logs.replicas().get(partition).filter(|replica| matches!(replica.role, Role::Leads(_)))?;
    let (copy, log) = (copy_of(image, partition), logs.volume().log(partition)?);
    let remote = copy.or_else(|| log_of(image, partition))?;
    let uploads = logs.volume().uploads(partition, remote.covered_to())?;
    let settled_to = if is_paused(image, partition) {
        0
    } else {
        logs.volume().transactions(partition)?.settled_end().get()
    };
    let (start, due_to) = (log.log_start.get(), uploads.due_to().get().min(settled_to));
    let local = Local {
        remote: remote.clone(),
        start,
        due_to,
        settled_to,
        retention: Retention::default(),
        copy: None,
    };
    if copy.is_some() {
        let (dropped_to, replaced_to) =
            (logs.volume().cleaned(partition).dropped_to.get(), uploads.replaced_to().get());
        let copy =
            Some(CopySource { bytes: log.bytes, dropped_to, replaced_to, replaced_when_read: replaced_to });
        let of_limit = replica.settings.retention_bytes_max.map_or(u64::MAX, |max| max / COPIED_EARLY_PARTS);
        let due_to = if uploads.behind().0 >= COPIED_EARLY_BYTES.min(of_limit) { due_to } else { 0 };
        // A new leader may not know yet that these records are committed.
        return (settled_to >= remote.end.max(dropped_to)).then_some(Local { due_to, copy, ..local });
    }
    let start_in_store = replica.store_start.due().clamp(remote.listed_start(), remote.start);
    Some(Local {
        remote: v1::RemoteLog { start: start_in_store, ..local.remote },
        retention: Retention {
            age_ms_max: replica.settings.retention_age_max.map(millis),
            bytes_max: replica.settings.retention_bytes_max,
            waiting_bytes: uploads.waiting_bytes(),
            now_ms: logs.context().shared.time.borrow().ms_at(logs.now()),
        },
        ..local
    })
}

/// Reads settled records, with the transactions among them that were aborted.
pub(crate) fn read(logs: &mut LocalLogs, partition: &PartitionId, offsets: Range<Offset>) -> Piece {
    let settled = logs.volume().transactions(partition).map_or(Offset::ZERO, |log| log.settled_end());
    if logs.leader(partition).is_none() || offsets.end > settled {
        return Piece::Later;
    }
    match logs.volume_mut().read(partition, offsets.start, offsets.end, BLOCK_BYTES) {
        Ok(batches) => {
            // The read may have found damage, after which the log no longer knows its transactions.
            let Some(log) = logs.volume().transactions(partition).filter(|log| log.is_certain()) else {
                return Piece::Later;
            };
            let read = log.committed_read(batches);
            Piece::Batches {
                batches: read.batches,
                aborted: read.aborted.iter().map(aborted_to_wire).collect(),
                appended_ms: logs.volume().appended_ms(partition, offsets.start),
            }
        }
        Err(ReadError::OffsetTrimmed { log_start: to, .. } | ReadError::Lost { to, .. }) => {
            Piece::Gone(to.get())
        }
        Err(_) => {
            logs.check_failed();
            Piece::Later
        }
    }
}

/// True while a log takes no batches, because a replica is short of room and an upload will make some. A full volume refuses at once,
/// and so does a leader that lacks followers with room.
pub(crate) fn waits_for_upload(logs: &LocalLogs, spill: &Spill, partition: &PartitionId) -> bool {
    let waits = || {
        let progress = logs.tiered().progress(partition);
        if progress.is_none() && !spill.is_awaited(partition.topic_id, logs.now()) {
            return None;
        }
        let replica = logs.replicas().get(partition)?;
        let Role::Leads(leader) = &replica.role else { return None };
        let uploaded_to = replica.settings.tiering.map_or(Offset::ZERO, |tiering| tiering.uploaded_to);
        let uploads = logs.volume().uploads(partition, uploaded_to)?;
        let is_stalled = || {
            progress.and_then(|it| it.waits_since).is_some_and(|since| logs.now() >= since + STALLED_AFTER)
        };
        Some(
            (uploads.is_short() || leader.has_throttled_member())
                && logs.volume().level().level < DiskLevel::ReadOnly
                && leader.admit(v1::Acks::All, true).is_ok()
                && (progress.is_none() || uploads.behind().0 > 0)
                && !is_stalled()
                && !is_paused(&logs.context().image(), partition)
                && logs.context().shared.remote.failure.borrow().is_none(),
        )
    };
    waits().unwrap_or(false)
}
