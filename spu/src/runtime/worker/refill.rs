//! Appends the records of a back-up's copy to a replica that is about to lead (`docs/design/recovery.md`).

use bytes::BytesMut;
use plimsoll_proto::batch::{Decision, Marker, first_batch, stamp};
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_storage::log::{Copied, OpenTransaction};
use plimsoll_storage::volume::LogChange;
use plimsoll_tier::Records;

use super::accounts::RoomAccounts;
use super::backup::copied::{CopiedLogs, Lack};
use super::backup::refills::Refills;
use super::logs::LocalLogs;
use super::logs::replica::Role;
use super::repair::Repairs;
use super::replication::followers::append_copy;
use crate::runtime::convert::offset;
use crate::runtime::request::{CopyRead, RefillStep};

/// One step of the refill of a replica that will lead in `epoch`, with the parts of the worker that it changes.
pub(super) struct Refill<'a> {
    pub(super) logs: &'a mut LocalLogs,
    pub(super) accounts: &'a mut RoomAccounts,
    pub(super) copied: &'a mut CopiedLogs,
    pub(super) refills: &'a mut Refills,
    pub(super) repairs: &'a mut Repairs,
    pub(super) partition: PartitionId,
    pub(super) epoch: LeaderEpoch,
}

impl Refill<'_> {
    /// Uses the result of the last read, if the log needs it, and returns the next step.
    pub(super) fn run(mut self, read: Option<CopyRead>) -> RefillStep {
        match self.logs.replicas().get(&self.partition).map(|replica| (&replica.role, replica.epoch)) {
            Some((Role::Leads(_), led)) if led >= self.epoch => return RefillStep::Done,
            Some((Role::Idle, _)) if self.copied.is_refilled(&self.partition, self.epoch) => {}
            _ => return RefillStep::Wait,
        }
        if self.logs.volume().is_lent(&self.partition) {
            return RefillStep::Again;
        }
        self.step(read).unwrap_or(RefillStep::Wait)
    }

    /// Each of these calls returns `None` if it can do nothing now.
    fn step(&mut self, read: Option<CopyRead>) -> Option<RefillStep> {
        let image = self.logs.context().image();
        let info = image.partition(&self.partition).filter(|info| info.leader_epoch == self.epoch.0)?;
        let (start, log) = (info.remote.as_ref()?.start_offset(), self.logs.volume().log(&self.partition)?);
        let (from, open) = match self.copied.lack(self.logs, &self.partition, info)? {
            Lack::Change(change) => return self.change(change),
            Lack::Deletion(to) => {
                return self.logs.volume_mut().delete_records(&self.partition, to).ok().and(None);
            }
            Lack::Records(from) => (from, None),
            // Only a block with one of its batches tells that a transaction was aborted.
            Lack::Marker(open) if open.first_offset < start => {
                (offset(open.end_offset.get() - 1), Some(open))
            }
            Lack::Marker(open) => (open.first_offset, Some(open)),
        };
        self.copied.note_agreement(self.partition, self.epoch);
        let Some(read) = read.filter(|read| read.from == from) else { return Some(RefillStep::Read(from)) };
        match (read.records, open) {
            (Ok(records), None) => self.append(records, log.log_end),
            (Ok(records), Some(open)) => self.end(open, from, &records, log.log_end),
            (Err(_), None) if log.log_end < start => self.change(LogChange::Trim(start)),
            (Err(gap_end), None) => {
                let skipped = self.change(LogChange::Skip(gap_end));
                self.repairs.add(self.logs, self.partition, false);
                skipped
            }
            // Nothing tells the outcome, so the log takes only what the copy has.
            (Err(_), Some(_)) => self.change(LogChange::Truncate(from)),
        }
    }

    fn append(&mut self, records: Records, log_end: Offset) -> Option<RefillStep> {
        let first = first_batch(&records.batches).ok()?.base_offset;
        if first > log_end {
            return self.change(LogChange::Trim(first));
        }
        let (end, appended_ms) = (offset(records.next_offset), Some(records.appended_ms));
        let bytes = records.batches.len();
        if !append_copy(
            &mut self.logs.local(&self.partition)?,
            self.accounts,
            Copied { batches: records.batches, appended_ms },
        ) {
            return self.logs.volume().is_lent(&self.partition).then_some(RefillStep::Again);
        }
        self.refills.downloaded(bytes);
        self.logs.volume_mut().set_high_watermark(&self.partition, end);
        Some(RefillStep::Read(end))
    }

    /// Appends the marker of a transaction that has a batch `at` this offset.
    fn end(
        &mut self,
        open: OpenTransaction,
        at: Offset,
        records: &Records,
        log_end: Offset,
    ) -> Option<RefillStep> {
        let mut of_producer = records.aborted.iter().filter(|it| it.producer_id == open.producer.0);
        let is_aborted = of_producer.any(|it| (it.first_offset..=it.marker_offset).contains(&at.get()));
        let known =
            self.logs.volume().transactions(&self.partition)?.producers().find(|it| it.id == open.producer);
        let marker = Marker {
            producer: open.producer,
            epoch: open.epoch,
            decision: if is_aborted { Decision::Abort } else { Decision::Commit },
            number: Marker::number_of(u64::from(known.and_then(|it| it.last_number).unwrap_or(0)) + 1),
        };
        let mut batch = BytesMut::from(marker.encode(self.logs.context().cluster_ms().try_into().ok()?));
        stamp(&mut batch, log_end, self.epoch).ok()?;
        append_copy(&mut self.logs.local(&self.partition)?, self.accounts, batch.freeze().into())
            .then_some(RefillStep::Again)
    }

    fn change(&mut self, change: LogChange) -> Option<RefillStep> {
        let mut local = self.logs.local(&self.partition)?;
        local.report_soon();
        let changed = local.change(change);
        if let Err(error) = &changed {
            self.logs.context().report_disk_error("the replica can't take the records of the back-up", error);
            self.logs.check_failed();
        }
        changed.ok().map(|()| RefillStep::Again)
    }
}
