//! Records that replicas on this node lack, and their repair from other copies.
//!
//! The worker names the missing records, and writes them when they are found. [`crate::peer`] asks the other
//! nodes. Records that a reader has asked for come first. If no copy has a range, the range is lost, and
//! readers are told to continue behind it. The node asks for it again from time to time, because a disk may
//! come back.

mod findings;
pub(crate) mod scrub;
pub(crate) mod scrubber;

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1::{self, ErrorDetail, MendingStop};
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{AppendError, ReadError};
use plimsoll_storage::volume::{DamagedRange, Progress, Volume};
use tokio::sync::oneshot;

use super::logs::LocalLogs;
use super::logs::context::Context;
use crate::replica::cleaned_to_wire;
use crate::runtime::convert::partition_of;
use crate::runtime::refusal;
use crate::runtime::request::{Lacking, RepairAnswer};

/// Pause before the node asks again for a range that no copy had.
const LOST_PAUSE: Duration = Duration::from_secs(60);
/// Pause between such a range and the next damaged one. Readers wait for that one.
const NEXT_RANGE_PAUSE: Duration = Duration::from_millis(100);
/// Pause after another copy did not answer.
const UNANSWERED_PAUSE: Duration = Duration::from_secs(1);
/// Pause after the records of another copy did not fit into the log, or found no room on the disk.
const FAILED_PAUSE: Duration = Duration::from_secs(5);

/// A damaged replica.
#[derive(Clone, Copy, Debug)]
struct Damage {
    found_at: Duration,
    /// Reason why no records come from other copies at the moment.
    stop: MendingStop,
    /// Time at which a reader first met the damage.
    met_at: Option<Duration>,
    not_before: Duration,
    /// The same for a range that is known to be lost.
    lost_not_before: Duration,
    /// Set if no copy has the beginning of a range that lies within a file. The rest of the range, from this
    /// offset on, is then filled first.
    end_from: Option<Offset>,
}

/// Records from another copy on their way into the log.
struct Repair {
    lacking: Lacking,
    bytes: usize,
    reply: oneshot::Sender<()>,
}

/// Replicas that lack records below their log end, and their repair.
#[derive(Default)]
pub(crate) struct Repairs {
    damaged: BTreeMap<PartitionId, Damage>,
    /// The records that a job is writing.
    under_way: Option<Repair>,
    /// Bytes fetched from other copies.
    repaired_bytes: u64,
    /// Records that no copy has.
    lost_records: u64,
}

impl Repairs {
    /// Replaces the known damage by the findings of opening the volume.
    pub(crate) fn after_open(&mut self, logs: &LocalLogs, found: &[DamagedRange]) {
        self.damaged.clear();
        found.iter().for_each(|range| self.add(logs, range.partition, false));
    }

    /// Notes that a replica lacks records. `met` is true if a reader met the damage.
    pub(crate) fn add(&mut self, logs: &LocalLogs, partition: PartitionId, met: bool) {
        let now = logs.now();
        if logs.volume().is_offset_store(&partition) {
            return;
        }
        let damage = self.damaged.entry(partition).or_insert(Damage {
            found_at: now,
            stop: MendingStop::Unspecified,
            met_at: None,
            not_before: Duration::ZERO,
            lost_not_before: Duration::ZERO,
            end_from: None,
        });
        if met {
            damage.met_at.get_or_insert(now);
        }
    }

    /// Finds damage that nobody has reported. A read may skip bad bytes on its way to a good batch, and then
    /// returns no error.
    pub(crate) fn find_unreported(&mut self, logs: &LocalLogs, watched: &[PartitionId]) {
        let is_new = |partition: &&PartitionId| {
            let lacks = logs.volume().log(partition).is_some_and(|log| log.damaged);
            lacks && !self.damaged.contains_key(*partition)
        };
        let found: Vec<_> = watched.iter().filter(is_new).copied().collect();
        found.into_iter().for_each(|partition| self.add(logs, partition, false));
    }

    /// Forgets a replica that is deleted.
    pub(crate) fn forget(&mut self, partition: &PartitionId) {
        self.damaged.remove(partition);
    }

    /// Replicas that are known to lack records.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &PartitionId> {
        self.damaged.keys()
    }

    /// The records to fetch next from other copies.
    pub(crate) fn lacking(&self, logs: &LocalLogs) -> Option<Lacking> {
        let now = logs.now();
        let due = self.damaged.iter().filter(|(_, damage)| damage.not_before <= now);
        let ranges = due.filter_map(|(id, damage)| Some((id, damage, next_range(logs.volume(), id)?)));
        let ranges = ranges.filter(|(id, damage, range)| {
            damage.lost_not_before <= now || !logs.volume().is_lost(id, range.from)
        });
        let (partition, damage, range) =
            ranges.min_by_key(|(id, damage, _)| (damage.met_at.is_none(), damage.met_at, **id))?;
        let image = logs.context().image();
        let info = image.partition(partition)?;
        let mut others: Vec<SpuId> = info
            .replicas
            .iter()
            .map(|at| SpuId(at.spu_id))
            .filter(|spu| *spu != logs.context().spu() || logs.is_future(partition))
            .collect();
        others.sort_by_key(|spu| spu.0 != info.leader);
        Some(Lacking {
            partition: *partition,
            from: damage.end_from.unwrap_or(range.from),
            to: range.to,
            whole: damage.end_from.is_some(),
            cleaned: logs.volume().cleaned(partition),
            others: others.into_iter().map(|spu| (spu, image.address(spu).map(str::to_owned))).collect(),
        })
    }

    /// Takes the answer of the other copies. No job may have the log.
    pub(crate) fn on_found(
        &mut self,
        logs: &mut LocalLogs,
        lacking: Lacking,
        found: RepairAnswer,
        reply: oneshot::Sender<()>,
    ) {
        let (partition, now) = (&lacking.partition, logs.now());

        if let Some(leader) = logs.leader_mut(partition) {
            leader.on_gap(None);
        }
        let (pause, stop) = match found {
            // The job for an earlier answer still runs.
            RepairAnswer::Batches(_) if self.under_way.is_some() => {
                (NEXT_RANGE_PAUSE, MendingStop::Unspecified)
            }
            RepairAnswer::Batches(copied) => {
                let bytes = copied.batches.len();
                let repaired = logs.volume_mut().repairs().write(partition, copied, now);
                if matches!(repaired, Ok(Progress::InJob)) {
                    self.under_way = Some(Repair { lacking, bytes, reply });
                    return;
                }
                self.repaired(logs, &lacking, bytes, repaired.map(drop))
            }
            RepairAnswer::Trimmed(to) => match logs.volume_mut().trim_head(partition, to) {
                Ok(_) => (Duration::ZERO, MendingStop::Unspecified),
                Err(error) => {
                    logs.context().report_disk_error("the replica can't repair its missing records", &error);
                    (FAILED_PAUSE, MendingStop::Refused)
                }
            },
            RepairAnswer::Nowhere(next) => (self.give_up(logs, &lacking, next), MendingStop::Unspecified),
            RepairAnswer::Unanswered => (UNANSWERED_PAUSE, MendingStop::NoAnswer),
        };
        self.go_on(logs, partition, pause, stop);
        let _ = reply.send(());
    }

    pub(crate) fn is_repairing(&self, partition: &PartitionId) -> bool {
        self.under_way.as_ref().is_some_and(|repair| repair.lacking.partition == *partition)
    }

    /// Takes the result of the job that wrote records from another copy.
    pub(crate) fn on_repaired(&mut self, logs: &mut LocalLogs, result: Result<(), AppendError>) {
        let Some(Repair { lacking, bytes, reply }) = self.under_way.take() else { return };
        let (pause, stop) = self.repaired(logs, &lacking, bytes, result);
        self.go_on(logs, &lacking.partition, pause, stop);
        let _ = reply.send(());
    }

    fn go_on(&mut self, logs: &mut LocalLogs, partition: &PartitionId, pause: Duration, stop: MendingStop) {
        let now = logs.now();
        if logs.volume().damaged(partition).next().is_none() {
            if self.damaged.remove(partition).is_some() {
                logs.context().tell(
                    partition,
                    "the replica is complete again; it copied its missing records from other replicas",
                );
            }
        } else if let Some(damage) = self.damaged.get_mut(partition) {
            let for_others = if pause == LOST_PAUSE { NEXT_RANGE_PAUSE } else { pause };
            (damage.not_before, damage.lost_not_before, damage.stop) = (now + for_others, now + pause, stop);
        }
        logs.check_failed();
    }

    fn repaired(
        &mut self,
        logs: &mut LocalLogs,
        lacking: &Lacking,
        bytes: usize,
        result: Result<(), AppendError>,
    ) -> (Duration, MendingStop) {
        let partition = &lacking.partition;
        match result {
            Ok(()) => {
                let bytes = saturate::<u64>(bytes);
                self.repaired_bytes = self.repaired_bytes.saturating_add(bytes);
                if let Some(damage) = self.damaged.get_mut(partition) {
                    damage.end_from = None;
                }
                (Duration::ZERO, MendingStop::Unspecified)
            }
            Err(error) => {
                if lacking.whole {
                    let (context, volume, _) = logs.split();
                    self.give_all_up(context, volume, partition);
                }
                if matches!(error, AppendError::OutOfSpace { .. }) {
                    return (FAILED_PAUSE, MendingStop::NoRoom);
                }
                logs.context().report(
                    partition.to_string(),
                    "the replica can't repair its missing records",
                    &error.to_string(),
                );
                (FAILED_PAUSE, MendingStop::Refused)
            }
        }
    }

    fn give_up(&mut self, logs: &mut LocalLogs, lacking: &Lacking, next: Option<Offset>) -> Duration {
        let partition = &lacking.partition;
        let to = next.unwrap_or(lacking.to).min(lacking.to);
        if logs.volume_mut().repairs().reread(partition, lacking.from) {
            return Duration::ZERO;
        }
        if lacking.whole {
            let (context, volume, _) = logs.split();
            self.give_all_up(context, volume, partition);
            return LOST_PAUSE;
        }
        if let Some(leader) = logs.leader_mut(partition).filter(|leader| leader.is_uncommitted(lacking.from))
        {
            // The producer was told nothing yet, or that nothing is known. If the followers skipped the record,
            // it would get an acknowledgement. So another replica takes over, and the producer sends it again.
            leader.on_gap(Some(lacking.from));
            return UNANSWERED_PAUSE;
        }
        if logs.volume().is_lost(partition, lacking.from) {
            return LOST_PAUSE;
        }
        if logs.volume_mut().repairs().give_up(partition, lacking.from, to, true) {
            self.count_lost(logs.context(), partition, lacking.from, to);
            // Another copy may have some of the records behind `to`.
            return if to < lacking.to { Duration::ZERO } else { LOST_PAUSE };
        }
        if let Some(damage) = self.damaged.get_mut(partition) {
            damage.end_from = Some(to);
        }
        Duration::ZERO
    }

    /// Gives up a whole range, because no copy has its end in one piece. Without the end, nothing tells where
    /// the batches of the range belong in the file.
    fn give_all_up(&mut self, context: &Context, volume: &mut Volume, partition: &PartitionId) {
        if let Some(damage) = self.damaged.get_mut(partition) {
            damage.end_from = None;
        }
        if let Some(range) = next_range(volume, partition)
            && volume.repairs().give_up(partition, range.from, range.to, true)
        {
            self.count_lost(context, partition, range.from, range.to);
        }
    }

    fn count_lost(&mut self, context: &Context, partition: &PartitionId, from: Offset, to: Offset) {
        let records = to.get().saturating_sub(from.get());
        self.lost_records = self.lost_records.saturating_add(records);
        let text = format!("no replica has the offsets {from} to {to}; consumers continue after them");
        context.report(partition.to_string(), "records lost", &text);
    }

    /// Fills in the fields about damage and its repair.
    pub(crate) fn show(&self, logs: &LocalLogs, facts: &mut v1::VolumeFacts, now: Duration) {
        (facts.damaged_replicas, facts.replicas_damaged) = self.damaged_replicas(logs, now);
        (facts.mended_bytes_total, facts.lost_records_total) = (self.repaired_bytes, self.lost_records);
    }

    /// Damaged replicas for the heartbeat, leaders first, and their total number.
    fn damaged_replicas(&self, logs: &LocalLogs, now: Duration) -> (Vec<v1::DamagedReplica>, u32) {
        let image = logs.context().image();
        let leads = |partition: &PartitionId| {
            image.partition(partition).is_some_and(|info| info.leader == logs.context().spu().0)
        };
        let shown = |partition: &PartitionId, from: Offset, to: Offset| v1::DamagedReplica {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            from: from.get(),
            to: to.get(),
            leads: leads(partition),
            ..v1::DamagedReplica::default()
        };
        let mut damaged: Vec<_> = self
            .damaged
            .iter()
            .filter_map(|(partition, damage)| {
                let range = next_range(logs.volume(), partition)?;
                let records = |range: DamagedRange| range.to.get().saturating_sub(range.from.get());
                let undecided =
                    logs.volume().transactions(partition).map_or(0, |log| log.undecided().count());
                Some(v1::DamagedReplica {
                    undecided_transactions: saturate::<u32>(undecided),
                    lost: logs.volume().is_lost(partition, range.from),
                    lacking_records: logs.volume().damaged(partition).map(records).sum(),
                    damaged_ms: millis(now.saturating_sub(damage.found_at)),
                    stop: damage.stop.into(),
                    ..shown(partition, range.from, range.to)
                })
            })
            .collect();
        // A copy that may lack its last records should not lead while another copy is complete. So report it
        // as damaged, too.
        damaged.extend(logs.doubts().yielding().filter(|partition| !logs.is_future(partition)).filter_map(
            |partition| {
                let end = logs.volume().log(partition)?.log_end;
                Some(shown(partition, end, end))
            },
        ));
        // The controllers would blame the log that stands for this node. A future replica only counts, so that it gets repaired.
        let count = saturate::<u32>(damaged.len());
        damaged.retain(|it| partition_of(&it.topic_id, it.partition).is_none_or(|id| !logs.is_future(&id)));
        damaged.sort_by_key(|replica| !replica.leads);
        damaged.truncate(v1::VolumeFacts::DAMAGED_REPLICAS_MAX);
        (damaged, count)
    }
}

/// The oldest range that another copy may have. If all ranges are lost, the oldest one, to try it again.
fn next_range(volume: &Volume, partition: &PartitionId) -> Option<DamagedRange> {
    let lost = |range: &DamagedRange| volume.is_lost(partition, range.from);
    let mut ranges = volume.damaged(partition);
    let first = ranges.next()?;
    if lost(&first) { Some(ranges.find(|range| !lost(range)).unwrap_or(first)) } else { Some(first) }
}

/// Returns the records of this copy from `from` on. An error other than UNKNOWN_PARTITION means that the
/// copy may have them.
pub(crate) fn read_copy(
    volume: &mut Volume,
    me: SpuId,
    partition: &PartitionId,
    from: Offset,
    bytes_max: usize,
) -> Result<v1::ReadCopyResponse, ErrorDetail> {
    volume.take_back(partition);
    let Some(log) = volume.log(partition) else {
        let is_unread = volume.is_unread(partition);
        return Err(if is_unread { refusal::unread(me) } else { refusal::unknown(partition, true) });
    };
    // Records beyond the durable end do not count after a failed sync.
    let end = if log.sync_failed { log.durable_end } else { log.log_end };
    let log_start = log.log_start.get();
    let nothing = v1::ReadCopyResponse { log_start, ..v1::ReadCopyResponse::default() };
    if from < log.log_start {
        return Ok(v1::ReadCopyResponse { next_offset: log_start, ..nothing });
    }
    if from >= end {
        // The volume will find out which of these records it still has when it is opened again.
        return if from < log.log_end { Err(refusal::unread(me)) } else { Ok(nothing) };
    }
    match volume.read(partition, from, end, bytes_max) {
        Ok(batches) if !batches.is_empty() => {
            let appended_ms = volume.appended_ms(partition, from).unwrap_or(0);
            let cleaned = cleaned_to_wire(volume.cleaned(partition));
            Ok(v1::ReadCopyResponse { batches, next_offset: from.get(), appended_ms, cleaned, ..nothing })
        }
        Err(ReadError::Disk(error)) if !matches!(error, DiskError::NotFound { .. }) => {
            Err(refusal::unread(me))
        }
        _ => {
            let lacked = volume.damaged(partition).find(|range| range.from <= from && from < range.to);
            let next = lacked.map(|range| range.to).filter(|to| *to < end);
            Ok(v1::ReadCopyResponse { next_offset: next.map_or(0, Offset::get), ..nothing })
        }
    }
}
