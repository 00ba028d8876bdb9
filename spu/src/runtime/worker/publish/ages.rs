//! The ages of unread records that came before this process, so that a restart does not make them young.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::remote::log_of;

use crate::runtime::worker::state::State;

/// The timestamps of the records at which groups continue. `None` until one is read.
#[derive(Debug, Default)]
pub(super) struct OldRecords {
    asked: BTreeMap<(PartitionId, Offset), Option<u64>>,
    /// Those of the last survey.
    known: BTreeMap<(PartitionId, Offset), Option<u64>>,
}

impl OldRecords {
    /// The age of a record. Its producer may have set any timestamp, so the times of the segments bound it.
    pub(super) fn age(&mut self, state: &State, partition: PartitionId, offset: Offset) -> Option<Duration> {
        let start = state.volume.log(&partition)?.log_start;
        let within = state.volume.retention().appended_within_ms(&partition, offset)?;
        let appended_ms = if offset < start {
            // Evicted records count as evenly spread.
            let image = state.context.image();
            let remote = log_of(&image, &partition)?;
            let all_ms = u128::from(within.end().saturating_sub(remote.first_appended_ms));
            let later = u128::from(start.get() - offset.get());
            let before_ms = (all_ms * later).checked_div(start.get().saturating_sub(remote.start).into())?;
            within.end().saturating_sub(before_ms.try_into().ok()?)
        } else {
            let stamped_ms = self.known.get(&(partition, offset)).copied().flatten();
            self.asked.insert((partition, offset), stamped_ms);
            let segment_age_max = state.replicas.get(&partition)?.settings.segment_age_max;
            let is_likely =
                |ms: &u64| within.contains(ms) && Duration::from_millis(within.end() - ms) <= segment_age_max;
            stamped_ms.filter(is_likely).unwrap_or(*within.end())
        };
        Some(Duration::from_millis(state.context.cluster_ms().saturating_sub(appended_ms)))
    }

    /// Ends a survey: reads missing timestamps until `deadline`, and forgets those that it did not ask for.
    pub(super) fn read(&mut self, state: &mut State, deadline: Duration) {
        self.known = std::mem::take(&mut self.asked);
        for ((partition, offset), stamped_ms) in self.known.iter_mut().filter(|(_, ms)| ms.is_none()) {
            if state.now() < deadline && !state.volume.read_soon(partition, *offset, 1) {
                *stamped_ms = Some(timestamp_at(state, partition, *offset).unwrap_or(0));
            }
        }
    }
}

/// Reads the time of the batch at `offset`. A log that can't be read has no time: consumers and the scrub report the damage.
pub(super) fn timestamp_at(state: &mut State, partition: &PartitionId, offset: Offset) -> Option<u64> {
    let end = state.volume.log(partition)?.high_watermark;
    let header = BatchHeader::parse(&state.volume.read(partition, offset, end, 1).ok()?).ok()?;
    header.append_time_ms().unwrap_or(header.base_timestamp_ms).try_into().ok()
}
