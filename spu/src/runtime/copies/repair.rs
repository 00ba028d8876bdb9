//! Records that replicas on this node lack, and their repair from other copies.
//!
//! The worker names the missing records, and writes them when they are found. [`crate::peer`] asks the other
//! nodes. Records that a reader has asked for come first. If no copy has a range, the range is lost, and
//! readers are told to continue behind it. The node asks for it again from time to time, because a disk may
//! come back.

use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId, SpuId, VolumeId};
use plimsoll_proto::v1::{self, ErrorDetail, MendingStop};
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{AppendError, Copied, ReadError};
use plimsoll_storage::volume::DamagedRange;
use tokio::sync::oneshot;

use crate::replica::Leader;
use crate::runtime::handle::NodeHandle;
use crate::runtime::refusal;
use crate::runtime::replica::Role;
use crate::runtime::work::{Work, millis};
use crate::runtime::worker::Worker;

/// Pause before the node asks again for a range that no copy had.
const LOST_PAUSE: Duration = Duration::from_secs(60);
/// Pause after another copy did not answer.
const UNANSWERED_PAUSE: Duration = Duration::from_secs(1);
/// Pause after the records of another copy did not fit into the log, or found no room on the disk.
const FAILED_PAUSE: Duration = Duration::from_secs(5);

/// A damaged replica.
#[derive(Clone, Copy, Debug)]
pub(in crate::runtime) struct Damage {
    found_at: Duration,
    /// Reason why no records come from other copies at the moment.
    stop: MendingStop,
    /// Time at which a reader first met the damage.
    met_at: Option<Duration>,
    not_before: Duration,
    /// Set if no copy has the beginning of a range that lies within a file. The rest of the range, from this
    /// offset on, is then filled first.
    end_from: Option<Offset>,
}

/// Records from another copy on their way into the log.
pub(in crate::runtime) struct Repair {
    lacking: Lacking,
    bytes: usize,
    reply: oneshot::Sender<()>,
}

/// Records that a replica lacks, and the nodes that may have them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lacking {
    /// The partition.
    pub partition: PartitionId,
    /// First missing offset.
    pub from: Offset,
    /// Offset behind the last missing one.
    pub to: Offset,
    /// True if the records are of use only all at once.
    pub whole: bool,
    /// The other replicas, the leader first, with their addresses if known.
    pub others: Vec<(SpuId, Option<String>)>,
}

/// Answer of the other copies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// Batches from the requested offset on.
    Batches(Copied),
    /// All copies answered. All of them have deleted the records up to this offset by retention.
    Trimmed(Offset),
    /// All copies answered, and none has the record. Holds the next offset that one of them has.
    Nowhere(Option<Offset>),
    /// Not all copies answered.
    Unanswered,
}

impl NodeHandle {
    /// The volumes of this node.
    pub fn volumes(&self) -> Vec<VolumeId> {
        self.doors().keys().copied().collect()
    }

    /// Waits until a replica on the volume is damaged. Returns the records to fetch next from other copies,
    /// or `None` if there are none at the moment. Cancel safe.
    ///
    /// # Errors
    /// SHUTTING_DOWN; VOLUME_FAILED if the volume is stuck.
    pub async fn lacking(&self, volume: VolumeId) -> Result<Option<Lacking>, ErrorDetail> {
        let Some(door) = self.doors().get(&volume) else { return Ok(None) };
        let mut view = door.view.clone();
        let damaged = view.wait_for(|view| view.facts.replicas_damaged > 0).await;
        drop(damaged.map_err(|_| refusal::shutting_down())?);
        let (reply, answer) = oneshot::channel();
        self.ask(door, Work::Lacking { reply }, answer, Duration::ZERO).await
    }

    /// Gives the worker the answer of the other copies to `lacking`. Returns when the records are in the log.
    pub async fn found(&self, volume: VolumeId, lacking: Lacking, found: Found) {
        let Some(door) = self.doors().get(&volume) else { return };
        let (reply, done) = oneshot::channel();
        if door.work.send(Work::Found { lacking, found, reply }).await.is_ok() {
            // An error means that the worker has ended.
            drop(done.await);
        }
    }

    /// Reads this node's copy, for another copy that lacks the records.
    ///
    /// # Errors
    /// UNKNOWN_PARTITION if this node has no copy. VOLUME_FAILED if it may have the records, but
    /// can't read them now; SHUTTING_DOWN.
    pub async fn read_copy(
        &self,
        partition: PartitionId,
        from: Offset,
        bytes_max: usize,
    ) -> Result<v1::ReadCopyResponse, ErrorDetail> {
        let routes = self.shared().routes.borrow().clone();
        let volume = routes.by_partition.get(&partition);
        let Some(door) = volume.and_then(|volume| self.doors().get(volume)) else {
            let me = self.shared().spu;
            let info = routes.image.partition(&partition);
            let is_assigned = info.is_some_and(|info| info.replicas.iter().any(|at| at.spu_id == me.0));
            // The disk of the replica may not be mounted, or the node has no metadata yet.
            return Err(if is_assigned || routes.image.version.0 == 0 {
                refusal::unread(me)
            } else {
                refusal::unknown(&partition, true)
            });
        };
        let (reply, answer) = oneshot::channel();
        let work = Work::ReadCopy { partition, from, bytes_max, reply };
        self.ask(door, work, answer, Duration::ZERO).await?
    }
}

impl Worker {
    /// Notes that a replica lacks records. `met` is true if a reader met the damage.
    pub(in crate::runtime) fn note_damage(&mut self, partition: PartitionId, met: bool) {
        let now = self.now();
        if self.volume.is_offset_store(&partition) {
            return;
        }
        let damage = self.copies.repairs.damaged.entry(partition).or_insert(Damage {
            found_at: now,
            stop: MendingStop::Unspecified,
            met_at: None,
            not_before: Duration::ZERO,
            end_from: None,
        });
        if met {
            damage.met_at.get_or_insert(now);
        }
    }

    /// Finds damage that nobody has reported. A read may skip bad bytes on its way to a good batch, and then
    /// returns no error.
    pub(in crate::runtime) fn note_damage_on_the_way(&mut self) {
        let is_new = |partition: &&PartitionId| {
            let lacks = self.volume.log(partition).is_some_and(|log| log.damaged);
            lacks && !self.copies.repairs.damaged.contains_key(*partition)
        };
        let found: Vec<_> = self.replicas.keys().filter(is_new).copied().collect();
        found.into_iter().for_each(|partition| self.note_damage(partition, false));
    }

    /// The records to fetch next from other copies.
    pub(in crate::runtime) fn lacking(&self) -> Option<Lacking> {
        let now = self.now();
        let due = self.copies.repairs.damaged.iter().filter(|(_, damage)| damage.not_before <= now);
        let ranges = due.filter_map(|(id, damage)| Some((id, damage, self.next_range(id)?)));
        let (partition, damage, range) =
            ranges.min_by_key(|(id, damage, _)| (damage.met_at.is_none(), damage.met_at, **id))?;
        let image = self.shared.image();
        let info = image.partition(partition)?;
        let mut others: Vec<SpuId> =
            info.replicas.iter().map(|at| SpuId(at.spu_id)).filter(|spu| *spu != self.shared.spu).collect();
        others.sort_by_key(|spu| spu.0 != info.leader);
        Some(Lacking {
            partition: *partition,
            from: damage.end_from.unwrap_or(range.from),
            to: range.to,
            whole: damage.end_from.is_some(),
            others: others.into_iter().map(|spu| (spu, image.address(spu).map(str::to_owned))).collect(),
        })
    }

    /// The oldest range that another copy may have. If all ranges are lost, the oldest one, to try it again.
    fn next_range(&self, partition: &PartitionId) -> Option<DamagedRange> {
        let lost = |range: &DamagedRange| self.volume.is_lost(partition, range.from);
        let mut ranges = self.volume.damaged(partition);
        let first = ranges.next()?;
        if lost(&first) { Some(ranges.find(|range| !lost(range)).unwrap_or(first)) } else { Some(first) }
    }

    pub(in crate::runtime) fn on_found(
        &mut self,
        lacking: Lacking,
        found: Found,
        reply: oneshot::Sender<()>,
    ) {
        let (partition, now) = (&lacking.partition, self.now());
        // The next result of an exclusive job must be that of this repair.
        self.volume.take_back(partition);
        self.finish_jobs();
        if let Some(leader) = self.leader(partition) {
            leader.on_gap(None);
        }
        let (pause, stop) = match found {
            Found::Batches(copied) => {
                let bytes = copied.batches.len();
                if self.copies.repairs.under_way.is_none()
                    && self.volume.repair_soon(partition, copied.clone())
                {
                    self.copies.repairs.under_way = Some(Repair { lacking, bytes, reply });
                    return;
                }
                let mended = self.volume.repair(partition, copied, now).map(drop);
                self.mended(&lacking, bytes, mended)
            }
            Found::Trimmed(to) => match self.volume.trim_head(partition, to) {
                Ok(_) => (Duration::ZERO, MendingStop::Unspecified),
                Err(error) => {
                    self.report_disk_error("the replica can't repair its missing records", &error);
                    (FAILED_PAUSE, MendingStop::Refused)
                }
            },
            Found::Nowhere(next) => (self.give_up(&lacking, next), MendingStop::Unspecified),
            Found::Unanswered => (UNANSWERED_PAUSE, MendingStop::NoAnswer),
        };
        self.go_on_repairing(partition, pause, stop);
        let _ = reply.send(());
    }

    pub(in crate::runtime) fn is_repairing(&self, partition: &PartitionId) -> bool {
        self.copies.repairs.under_way.as_ref().is_some_and(|repair| repair.lacking.partition == *partition)
    }

    /// Takes the result of the job that wrote records from another copy.
    pub(in crate::runtime) fn on_repaired(&mut self, result: Result<(), AppendError>) {
        let Some(Repair { lacking, bytes, reply }) = self.copies.repairs.under_way.take() else { return };
        let (pause, stop) = self.mended(&lacking, bytes, result);
        self.go_on_repairing(&lacking.partition, pause, stop);
        let _ = reply.send(());
    }

    fn go_on_repairing(&mut self, partition: &PartitionId, pause: Duration, stop: MendingStop) {
        let now = self.now();
        if self.volume.damaged(partition).next().is_none() {
            if self.copies.repairs.damaged.remove(partition).is_some() {
                self.tell(
                    partition,
                    "the replica is complete again; it copied its missing records from other replicas",
                );
            }
        } else if let Some(damage) = self.copies.repairs.damaged.get_mut(partition) {
            (damage.not_before, damage.stop) = (now + pause, stop);
        }
        self.check_failed();
        self.serve_waiting_fetches(partition);
    }

    fn leader(&mut self, partition: &PartitionId) -> Option<&mut Leader> {
        match &mut self.replicas.get_mut(partition)?.role {
            Role::Leads(leader) => Some(leader),
            _ => None,
        }
    }

    fn mended(
        &mut self,
        lacking: &Lacking,
        bytes: usize,
        result: Result<(), AppendError>,
    ) -> (Duration, MendingStop) {
        let partition = &lacking.partition;
        match result {
            Ok(()) => {
                let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
                self.copies.repairs.mended_bytes = self.copies.repairs.mended_bytes.saturating_add(bytes);
                if let Some(damage) = self.copies.repairs.damaged.get_mut(partition) {
                    damage.end_from = None;
                }
                (Duration::ZERO, MendingStop::Unspecified)
            }
            Err(error) => {
                if lacking.whole {
                    self.give_all_up(partition);
                }
                if matches!(error, AppendError::OutOfSpace { .. }) {
                    return (FAILED_PAUSE, MendingStop::NoRoom);
                }
                self.report(
                    partition.to_string(),
                    "the replica can't repair its missing records",
                    &error.to_string(),
                );
                (FAILED_PAUSE, MendingStop::Refused)
            }
        }
    }

    fn give_up(&mut self, lacking: &Lacking, next: Option<Offset>) -> Duration {
        let partition = &lacking.partition;
        let to = next.unwrap_or(lacking.to).min(lacking.to);
        if self.volume.reread(partition, lacking.from) {
            return Duration::ZERO;
        }
        if lacking.whole {
            self.give_all_up(partition);
            return LOST_PAUSE;
        }
        if let Some(leader) = self.leader(partition).filter(|leader| leader.is_uncommitted(lacking.from)) {
            // The producer was told nothing yet, or that nothing is known. If the followers skipped the record,
            // it would get an acknowledgement. So another replica takes over, and the producer sends it again.
            leader.on_gap(Some(lacking.from));
            return UNANSWERED_PAUSE;
        }
        if self.volume.is_lost(partition, lacking.from) {
            return LOST_PAUSE;
        }
        if self.volume.give_up(partition, lacking.from, to, true) {
            self.count_lost(partition, lacking.from, to);
            // Another copy may have some of the records behind `to`.
            return if to < lacking.to { Duration::ZERO } else { LOST_PAUSE };
        }
        if let Some(damage) = self.copies.repairs.damaged.get_mut(partition) {
            damage.end_from = Some(to);
        }
        Duration::ZERO
    }

    /// Gives up a whole range, because no copy has its end in one piece. Without the end, nothing tells where
    /// the batches of the range belong in the file.
    fn give_all_up(&mut self, partition: &PartitionId) {
        if let Some(damage) = self.copies.repairs.damaged.get_mut(partition) {
            damage.end_from = None;
        }
        if let Some(range) = self.next_range(partition)
            && self.volume.give_up(partition, range.from, range.to, true)
        {
            self.count_lost(partition, range.from, range.to);
        }
    }

    fn count_lost(&mut self, partition: &PartitionId, from: Offset, to: Offset) {
        let records = to.get().saturating_sub(from.get());
        self.copies.repairs.lost_records = self.copies.repairs.lost_records.saturating_add(records);
        let text = format!("no replica has the offsets {from} to {to}; consumers continue after them");
        self.report(partition.to_string(), "records lost", &text);
    }

    /// Returns the records of this copy from `from` on. An error other than UNKNOWN_PARTITION means that the
    /// copy may have them.
    pub(in crate::runtime) fn read_copy(
        &mut self,
        partition: &PartitionId,
        from: Offset,
        bytes_max: usize,
    ) -> Result<v1::ReadCopyResponse, ErrorDetail> {
        self.volume.take_back(partition);
        let Some(log) = self.volume.log(partition) else {
            let is_unread = self.volume.is_unread(partition);
            let me = self.shared.spu;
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
            return if from < log.log_end { Err(refusal::unread(self.shared.spu)) } else { Ok(nothing) };
        }
        match self.volume.read(partition, from, end, bytes_max) {
            Ok(batches) if !batches.is_empty() => {
                let appended_ms = self.volume.appended_ms(partition, from).unwrap_or(0);
                Ok(v1::ReadCopyResponse { batches, next_offset: from.get(), appended_ms, ..nothing })
            }
            Err(ReadError::Disk(error)) if !matches!(error, DiskError::NotFound { .. }) => {
                Err(refusal::unread(self.shared.spu))
            }
            _ => {
                let lacked =
                    self.volume.damaged(partition).find(|range| range.from <= from && from < range.to);
                let next = lacked.map(|range| range.to).filter(|to| *to < end);
                Ok(v1::ReadCopyResponse { next_offset: next.map_or(0, Offset::get), ..nothing })
            }
        }
    }

    /// Damaged replicas for the heartbeat, leaders first, and their total number.
    pub(in crate::runtime) fn damaged_replicas(&self, now: Duration) -> (Vec<v1::DamagedReplica>, u32) {
        let image = self.shared.image();
        let leads = |partition: &PartitionId| {
            image.partition(partition).is_some_and(|info| info.leader == self.shared.spu.0)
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
            .copies
            .repairs
            .damaged
            .iter()
            .filter_map(|(partition, damage)| {
                let range = self.next_range(partition)?;
                let records = |range: DamagedRange| range.to.get().saturating_sub(range.from.get());
                Some(v1::DamagedReplica {
                    lost: self.volume.is_lost(partition, range.from),
                    lacking_records: self.volume.damaged(partition).map(records).sum(),
                    damaged_ms: millis(now.saturating_sub(damage.found_at)),
                    stop: damage.stop.into(),
                    ..shown(partition, range.from, range.to)
                })
            })
            .collect();
        // A copy that may lack its last records should not lead while another copy is complete. So report it
        // as damaged, too.
        damaged.extend(self.copies.doubts.unsure.keys().filter_map(|partition| {
            let end = self.volume.log(partition)?.log_end;
            Some(shown(partition, end, end))
        }));
        let count = u32::try_from(damaged.len()).unwrap_or(u32::MAX);
        damaged.sort_by_key(|replica| !replica.leads);
        damaged.truncate(v1::VolumeFacts::DAMAGED_REPLICAS_MAX);
        (damaged, count)
    }
}
