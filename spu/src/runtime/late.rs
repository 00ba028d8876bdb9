//! Logs that the node could not open when it started, for example because it had too many open files.
//!
//! The worker tries to open them again. The node has registered in the meantime, and the controllers do not
//! know what such a log holds. If all replicas lost records, the controllers name this replica as leader,
//! because it may have the most. It must not lead yet:
//!
//! ```text
//! registered as unopened --> opened --> named as leader: registers again --> the best replica leads
//!                                   \-> another one leads: catches up
//! ```

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_storage::log::AppendError;
use plimsoll_storage::volume::OpenReport;

use super::job::ControlRequest;
use super::worker::Worker;

impl Worker {
    /// Tries again to open the log of a replica. Returns `false` if it still can't be opened; the worker then
    /// tries later. Does nothing if no log is left to open.
    pub(super) fn open_late(&mut self, partition: &PartitionId) -> bool {
        let now = self.now();
        match self.volume.open_unread(partition, now) {
            Ok(None) => true,
            Ok(Some(found)) => {
                self.take_late(partition, &found);
                true
            }
            Err(error) => {
                self.unfinished = true;
                if !matches!(error, AppendError::OutOfSpace { .. }) {
                    self.report(partition.to_string(), "the node can't open a replica", &error.to_string());
                }
                self.check_failed();
                false
            }
        }
    }

    /// Takes a replica as the start of the node would have done.
    fn take_late(&mut self, partition: &PartitionId, found: &OpenReport) {
        self.adopt(&[*partition]);
        self.disk.reported_at = None;
        let image = self.shared.image();
        let has_others = image.partition(partition).is_some_and(|info| info.replicas.len() > 1);
        let is_damaged_area = !found.damaged.is_empty() && self.volume.is_offset_store(partition);
        // The log itself may be whole. But other replicas may have led since it was written.
        if found.loss_untold || has_others || is_damaged_area {
            self.copies.doubts.cache_lost.insert(*partition);
            self.copies.doubts.opened_late.insert(*partition, None);
        }
        self.copies.doubts.lost_ends.extend(&found.lost_ends);
        if !found.damaged.is_empty() {
            self.note_damage(*partition, false);
        }
        self.tell(partition, "the node opened a replica that it could not open when it started");
    }

    /// Returns whether the controllers know what the log of this replica holds. Before that, it may not lead.
    pub(super) fn is_known(&self, partition: &PartitionId) -> bool {
        let Some(told_after) = self.copies.doubts.opened_late.get(partition) else { return true };
        told_after.is_some_and(|former| self.shared.incarnation() != Some(former))
    }

    /// The node is about to register, with the present state of its replicas.
    pub(super) fn tell_late(&mut self) {
        let current = self.shared.incarnation();
        let doubts = &mut self.copies.doubts;
        for (partition, told_after) in &mut doubts.opened_late {
            if told_after.is_none() {
                // The controllers take the log end only from a replica that may lack records. Until then, they
                // assume that this one has the most.
                doubts.cache_lost.insert(*partition);
                *told_after = current;
            }
        }
    }

    /// Calls [`Self::forget_late`] if the replica is in the in-sync set.
    pub(super) fn forget_late_member(&mut self, partition: &PartitionId) {
        if !self.copies.doubts.opened_late.contains_key(partition) {
            return;
        }
        let (image, me) = (self.shared.image(), self.shared.spu.0);
        if image.partition(partition).is_some_and(|info| info.in_sync.contains(&me)) {
            self.forget_late(partition);
        }
    }

    /// The late start of the replica no longer matters: it leads, is in sync or is deleted.
    pub(super) fn forget_late(&mut self, partition: &PartitionId) {
        let late = &mut self.copies.doubts.opened_late;
        if late.remove(partition).is_some() && late.is_empty() {
            self.volume.loss_told();
        }
    }

    /// Requests another registration if the metadata names a replica as leader that the controllers do not
    /// know.
    pub(super) fn register_late(&mut self, image: &MetadataImage) {
        let me = self.shared.spu.0;
        let leads =
            |partition: &PartitionId| image.partition(partition).is_some_and(|info| info.leader == me);
        let mut late = self.copies.doubts.opened_late.iter();
        if !late.any(|(partition, told_after)| told_after.is_none() && leads(partition)) {
            return;
        }
        self.unfinished = true;
        if let Some(incarnation) = self.shared.incarnation() {
            // If the queue is full, the worker asks again later.
            drop(self.control.try_send(ControlRequest::RegisterAgain(incarnation)));
        }
    }
}
