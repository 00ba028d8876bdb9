//! One replica of a volume, for a part that works on only that one.

use std::ops::Deref;

use plimsoll_proto::ids::PartitionId;
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::volume::{LogChange, Progress, Volume};

use super::LocalLogs;
use super::context::Context;
use super::replica::Replica;
use crate::replica::Completeness;

/// A replica that exists, and its log. It can read all of [`LocalLogs`], and changes only its own replica.
pub(crate) struct LocalLog<'a> {
    pub(super) logs: &'a mut LocalLogs,
    pub(super) partition: PartitionId,
}

impl Deref for LocalLog<'_> {
    type Target = LocalLogs;

    fn deref(&self) -> &LocalLogs {
        self.logs
    }
}

impl LocalLog<'_> {
    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.logs.replicas[&self.partition]
    }

    pub(crate) fn replica_mut(&mut self) -> &mut Replica {
        self.split().2
    }

    pub(crate) fn volume_mut(&mut self) -> &mut Volume {
        &mut self.logs.volume
    }

    /// For a caller that changes the replica while it uses the others.
    pub(crate) fn split(&mut self) -> (&Context, &mut Volume, &mut Replica) {
        let LocalLogs { context, volume, replicas, .. } = &mut *self.logs;
        (context, volume, replicas.get_mut(&self.partition).expect("nothing removes a borrowed replica"))
    }

    /// For the accounts of the whole volume, which an append to this log changes.
    pub(crate) fn all_logs(&mut self) -> &mut LocalLogs {
        self.logs
    }

    /// See [`LocalLogs::check_failed`].
    pub(crate) fn check_failed(&mut self) {
        self.logs.check_failed();
    }

    /// The end of the turn syncs and acknowledges the records of this log.
    pub(crate) fn settle_soon(&mut self) {
        self.logs.due.settle(self.partition);
    }

    /// The next published state shows this replica anew.
    pub(crate) fn report_soon(&mut self) {
        self.logs.due.report();
    }

    pub(crate) fn tell_doubts<T>(&mut self, event: impl FnOnce(&mut Completeness) -> T) -> T {
        self.logs.doubts.tell(&self.partition, event)
    }

    /// Syncs the log, now or by a job. Returns false if that has failed.
    pub(crate) fn flush(&mut self) -> bool {
        let flushed = self.logs.volume.flush(&self.partition);
        self.logs.has_synced(flushed.map(drop))
    }

    /// Changes the log now, or begins the exclusive job that does it.
    pub(crate) fn change(&mut self, change: LogChange) -> Result<(), DiskError> {
        let log_end = self.logs.volume.log(&self.partition).map(|log| log.log_end);
        if self.logs.volume.change(&self.partition, change.clone())? == Progress::Done {
            return Ok(());
        }
        let keeps_end =
            matches!(change, LogChange::Trim(to) | LogChange::Restart { at: to, .. } if Some(to) <= log_end);
        self.replica_mut().is_end_unknown = !keeps_end;
        Ok(())
    }
}
