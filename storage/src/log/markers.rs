//! The steps with which a log keeps its transactions, its producers and the room for markers in agreement.

use plimsoll_proto::batch::{self, BatchHeader, Marker, iter_batches};
use plimsoll_proto::ids::LeaderEpoch;

use super::{
    AppendError, AppendFailure, Appended, Env, PartitionLog, ReadError, TransactionView, Transactions,
};
use crate::fs::DiskError;

/// Bytes that one read takes while the log looks for its transactions.
const READ_BYTES: usize = 1 << 20;

impl PartitionLog {
    pub(crate) fn transactions(&self) -> TransactionView<'_> {
        TransactionView(self)
    }

    /// Appends a marker as the leader of `epoch`. The caller has checked that it is not outdated.
    pub(crate) fn append_marker(
        &mut self,
        env: &mut Env<'_>,
        (marker, timestamp_ms): (Marker, i64),
        epoch: LeaderEpoch,
    ) -> Result<Appended, AppendFailure> {
        if let Some(current) = self.epochs.last().filter(|last| epoch < *last) {
            return Err(AppendError::StaleEpoch { given: epoch, current }.into());
        }
        self.log_end().checked_add(1).ok_or(AppendError::OffsetsExhausted)?;
        let mut bytes = marker.encode(timestamp_ms).to_vec();
        batch::stamp(&mut bytes, self.log_end(), epoch).map_err(AppendError::Corrupt)?;
        let header = BatchHeader::parse(&bytes).map_err(AppendError::Corrupt)?;
        self.append_stamped(env, [&bytes, &[]], &[header])
    }

    /// Number of these next batches that the log takes on a full disk: into the room that it holds, or because they only end
    /// transactions.
    pub(crate) fn takes_when_full(&self, headers: &[BatchHeader]) -> usize {
        let mut bytes = 0;
        let fitting =
            headers.iter().zip(self.transactions.open_after(headers)).take_while(|(header, open)| {
                bytes += u64::try_from(header.size_bytes).expect("usize is at most 64 bits");
                self.segments.holds_room() && self.segments.has_room_for(bytes + open * Marker::BYTES)
            });
        fitting.count().max(headers.iter().take_while(|header| self.is_ending(header)).count())
    }

    /// True for the marker of an open transaction.
    pub(super) fn is_ending(&self, header: &BatchHeader) -> bool {
        Marker::of(header).is_some_and(|marker| self.transactions().awaits_marker(marker.producer))
    }

    /// Bytes that the log must hold for markers behind these next batches. `None` if it holds no room.
    pub(super) fn marker_bytes_after(&self, headers: &[BatchHeader]) -> Option<u64> {
        let holds = self.segments.holds_room() || headers.iter().any(|header| header.transactional);
        holds.then(|| self.transactions.open_after(headers).last().unwrap_or(0) * Marker::BYTES)
    }

    /// Takes batches that were appended.
    pub(super) fn record_transactions(&mut self, headers: &[BatchHeader], now_ms: u64) {
        let was_used = self.transactions.is_used();
        headers.iter().for_each(|header| self.transactions.record(header, now_ms));
        // Without transactions, a log does not remember if it has ever seen the batches that it lacks.
        if !was_used && self.transactions.is_used() && self.lacks().next().is_some() {
            self.transactions.has_missed();
        }
    }

    /// Must be called before a repair writes these batches. If they are the first ones with transactions, the log must be read
    /// afterwards, also after a crash.
    pub(super) fn expect_repair(&mut self, env: &Env<'_>, headers: &[BatchHeader]) -> Result<(), DiskError> {
        if self.transactions.is_used() || !headers.iter().any(|header| header.transactional) {
            return Ok(());
        }
        self.transactions.has_missed();
        self.checkpoint.outdate();
        self.write_checkpoint(env)
    }

    /// Must be called when the log was opened or cut. Finds the transactions if they are not known, and holds room for their
    /// markers.
    pub(crate) fn restore_transactions(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        if !self.transactions.is_used() {
            return Ok(());
        }
        if self.transactions().wants_reading() {
            self.read_transactions(env)?;
        }
        self.trim_transactions();
        let open = self.transactions.open().len() + self.producers.deleted_transactions(self.log_start);
        let open = u64::try_from(open).expect("usize is at most 64 bits");
        self.segments.hold_room(env.disk, open * Marker::BYTES)
    }

    /// Must be called when the log start has moved.
    pub(super) fn trim_transactions(&mut self) {
        if self.transactions.is_used() {
            self.transactions.trim_head(self.log_start);
            self.producers.keep_only_open(self.log_start, |id| self.transactions.open().contains_key(&id));
        }
    }

    /// True if the log holds room that no marker will need.
    pub(crate) fn holds_needless_room(&self) -> bool {
        self.segments.holds_room()
            && self.transactions.is_quiet()
            && self.producers.deleted_transactions(self.log_start) == 0
    }

    /// Reads whole batches and not only their headers, because a wrong bit could turn an abort into a commit.
    fn read_transactions(&mut self, env: &mut Env<'_>) -> Result<(), DiskError> {
        let (mut found, mut from, end) = (Transactions::begin_reading(), self.log_start, self.log_end());
        // All copies have removed the aborted records below this offset. A repair may have brought committed ones without
        // their markers.
        let cleaned = self.cleaning.progress();
        let decided_to = cleaned.dropped_to.min(cleaned.replaced_to);
        while from < end {
            let before = from;
            match self.reader().read(env, from, end, READ_BYTES) {
                Ok(batches) => {
                    for (header, _) in iter_batches(&batches).filter_map(Result::ok) {
                        if header.control || header.end_offset() > decided_to {
                            found.record(&header, env.wall_ms);
                        }
                        from = header.end_offset();
                    }
                    found.commit_to(self.high_watermark);
                }
                Err(ReadError::Damaged { to, .. } | ReadError::Lost { to, .. }) => {
                    found.record_hole(from);
                    from = to;
                }
                Err(ReadError::Disk(error)) => return Err(error),
                Err(
                    ReadError::OffsetTrimmed { .. }
                    | ReadError::OffsetNotAvailable { .. }
                    | ReadError::NotFound,
                ) => {}
            }
            if from <= before {
                return Err(DiskError::NotFound { operation: "read" });
            }
        }
        found.end_reading(self.transactions().lacking(), &self.transactions);
        self.transactions = found;
        self.checkpoint.outdate();
        Ok(())
    }
}
