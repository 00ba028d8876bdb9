//! Calls for the transactions of logs.

use std::time::Duration;

use plimsoll_proto::batch::Marker;
use plimsoll_proto::disk::WriteClass;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use crate::log::{AppendError, Appended, Env, PartitionLog, TransactionView};
use crate::volume::Volume;
use crate::volume::logs::markers;

impl Volume {
    /// The transactions of a log. `None` for an offset store.
    pub fn transactions(&self, partition: &PartitionId) -> Option<TransactionView<'_>> {
        Some(self.partitions.logs.get(partition)?.log().transactions())
    }

    /// Takes [the state of the producers](TransactionView::producers_at) from another copy, if the log still ends at `end`.
    pub fn complete_producers(&mut self, partition: &PartitionId, end: Offset, encoded: &[u8]) {
        self.partitions.logs.update(partition, &mut self.cx, |entry, _| {
            if let Some(log) = entry.log_mut().filter(|log| log.log_end() == end) {
                log.complete_producers(encoded);
            }
        });
    }

    /// Appends a marker as the leader of `epoch`. Returns `None` and changes nothing if its transaction
    /// [is over](TransactionView::is_over).
    ///
    /// The marker of an open transaction needs no free space, and passes at every disk level but Failed. Any other marker
    /// needs room like the batch of a producer.
    ///
    /// # Errors
    /// As [`Volume::append_checked`].
    pub fn append_marker(
        &mut self,
        partition: &PartitionId,
        marker: Marker,
        epoch: LeaderEpoch,
        now: Duration,
        wall_ms: u64,
    ) -> Result<Option<Appended>, AppendError> {
        self.cx.time.set(now, wall_ms);
        self.take_back(partition);
        let transactions = self.transactions(partition).ok_or(AppendError::NotFound)?;
        if !transactions.is_certain() {
            return Err(AppendError::TransactionsUnknown);
        }
        if transactions.is_over(marker.producer, marker.epoch, marker.number) {
            return Ok(None);
        }
        let timestamp_ms = i64::try_from(wall_ms).unwrap_or(-1);
        let write =
            |log: &mut PartitionLog, env: &mut Env<'_>| log.append_marker(env, (marker, timestamp_ms), epoch);
        let appended = if transactions.awaits_marker(marker.producer) {
            self.on_logs(|logs, cx| markers::append_when_full(logs, (partition, Marker::BYTES), write, cx))
        } else {
            self.append(partition, (WriteClass::Produce, Marker::BYTES, Duration::MAX), write)
        };
        appended.map(Some)
    }
}
