//! Frees the unused blocks of all logs when room gets short. While appends go on, errands do it for a few logs at a time.

use plimsoll_proto::disk::{DiskCause, DiskLevel};

use super::Volume;
use super::rework::Step;
use crate::fs::DiskError;
use crate::log::AppendFailure;
use crate::space::Repeat;

/// Number of logs that errands have at a time. Their appends wait meanwhile.
const LOGS_MAX: usize = 4;

impl Volume {
    pub(super) fn begin_to_give_back(&mut self) {
        self.give_back_ahead();
        self.giving_back = self.logs.keys().copied().collect();
        self.give_back_more();
    }

    /// Frees all unused blocks now if an append has failed for lack of them, and the volume is not full without them.
    /// They count as free space, so the level gives no warning before. Returns true if the append should be repeated.
    pub(super) fn give_back_for(&mut self, failure: &AppendFailure) -> bool {
        let AppendFailure::Disk { error, needed_bytes, uncut: false, .. } = failure else { return false };
        let unused = self.accounts.preallocated_bytes;
        let helps = matches!(error, DiskError::OutOfSpace { cause: DiskCause::Bytes, .. })
            && unused >= *needed_bytes
            && unused + needed_bytes > self.marks().bytes(DiskLevel::ReadOnly).enter;
        if !helps {
            return false;
        }
        for segment in std::mem::take(&mut self.ahead.segments.ready) {
            // The next start removes the files that are left.
            let _ = segment.remove(self.disk.as_ref());
            self.removed_ahead(segment);
        }
        let holding = self.logs.iter().filter(|(_, entry)| entry.log.preallocated() > 0);
        for partition in holding.map(|(partition, _)| *partition).collect::<Vec<_>>() {
            if let Some(Err(error)) = self.with_log(&partition, |log, env| log.give_back(env)) {
                self.note_failure(&error, 0);
                return false;
            }
        }
        self.look_again();
        true
    }

    /// Goes on with the logs that are left. A volume that refuses appends does them all now.
    pub(super) fn give_back_more(&mut self) {
        if self.giving_back.is_empty() {
            return;
        }
        match self.sensor.view().level {
            DiskLevel::Throttle | DiskLevel::ReadOnly => {}
            DiskLevel::Normal | DiskLevel::Reclaim | DiskLevel::Failed => return self.giving_back.clear(),
        }
        let mut left = std::mem::take(&mut self.giving_back);
        left.retain(|partition| self.logs.get(partition).is_some_and(|entry| entry.log.preallocated() > 0));
        for partition in left {
            let is_elsewhere = self.hands_out_reworks();
            if is_elsewhere && (self.errands.resting >= LOGS_MAX || self.is_reworked(&partition)) {
                self.giving_back.push(partition);
            } else if is_elsewhere {
                self.begin_rework(&partition, Step::GiveBack);
            } else if let Some(Err(error)) = self.with_log(&partition, |log, env| log.give_back(env)) {
                // Only a failure of the device changes anything here, and that needs nothing further of the volume.
                self.sensor.operation_failed(&error, Repeat::Create, self.time.now);
                return self.giving_back.clear();
            }
        }
    }
}
