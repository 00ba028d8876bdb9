//! Calls about the cleaning of compacted logs.

use plimsoll_proto::ids::{Offset, PartitionId};

use crate::log::cleaning::changes;
use crate::log::{Cleaned, CleaningBounds, CleaningView};
use crate::volume::Volume;
use crate::volume::cleaner::schedule;

/// Cleaning.
impl Volume {
    /// The progress of a log's cleaning, for its other replicas. Cheap. The default for an unknown log.
    pub fn cleaned(&self, partition: &PartitionId) -> Cleaned {
        self.partitions
            .logs
            .get(partition)
            .map(|entry| schedule::cleaned(entry, &self.cx))
            .unwrap_or_default()
    }

    /// The state of cleaning, for people. `None` for a log without a policy.
    pub fn cleaning(&self, partition: &PartitionId) -> Option<CleaningView> {
        schedule::view(self.partitions.logs.get(partition)?, &self.cx)
    }

    /// Tells a log what its other replicas allow and ask for. A log that was just opened drops no tombstone.
    pub fn set_cleaning_bounds(&mut self, partition: &PartitionId, bounds: CleaningBounds) {
        let logs = &mut self.partitions.logs;
        // Equal bounds must not keep the log in the watchlist.
        if logs.get(partition).is_some_and(|entry| !entry.cleaning.has_bounds(bounds))
            && let Some(entry) = logs.get_mut(partition)
        {
            entry.cleaning.set_bounds(bounds);
        }
    }

    /// Notes that the log gets records from a copy that has dropped tombstones up to this offset. Ignores a lower one than the
    /// log has. Durable with the next checkpoint, and before the next repair writes.
    pub fn adopt_dropped(&mut self, partition: &PartitionId, dropped_to: Offset) {
        let known =
            self.partitions.logs.get(partition).map(|entry| entry.log().cleaning().progress().dropped_to);
        if known.is_some_and(|known| known < dropped_to) {
            self.on_logs(|logs, cx| {
                logs.with(partition, cx, |log, _| changes::adopt_dropped(log, dropped_to))
            });
        }
    }
}
