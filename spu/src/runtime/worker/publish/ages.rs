//! The ages of unread records that came before this process, so that a restart does not make them young.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::remote::log_of;
use plimsoll_storage::volume::Volume;

use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::replica::Replicas;

/// A timestamp may lie this far outside the times of its segment: a record travels for a while, and clocks differ.
const SKEW_MS_MAX: u64 = 60_000;

/// The time of the record at which a group continues. A read takes a survey or two. A group that moves on meanwhile is
/// given the time of its earlier position, which is much closer than the times of the segment.
#[derive(Clone, Copy, Debug, Default)]
struct Lookup {
    /// The record to read next.
    wanted: Option<Offset>,
    /// The record that was read last, and its time if that is credible.
    found: Option<(Offset, Option<u64>)>,
}

/// The lookups for each partition and group.
#[derive(Debug, Default)]
pub(super) struct OldRecords {
    asked: BTreeMap<(PartitionId, Arc<str>), Lookup>,
    /// Those of the last survey.
    known: BTreeMap<(PartitionId, Arc<str>), Lookup>,
}

impl OldRecords {
    /// The age of a record. Its producer may have set any timestamp, so the times of the segments bound it.
    pub(super) fn age(
        &mut self,
        logs: &LocalLogs,
        group: &Arc<str>,
        partition: PartitionId,
        offset: Offset,
    ) -> Option<Duration> {
        let start = logs.volume().log(&partition)?.log_start;
        let within = logs.volume().retention().appended_within_ms(&partition, offset)?;
        let appended_ms = if offset < start {
            // Evicted records count as evenly spread.
            let image = logs.context().image();
            let remote = log_of(&image, &partition)?;
            let all_ms = u128::from(within.end().saturating_sub(remote.first_appended_ms));
            let later = u128::from(start.get() - offset.get());
            let before_ms = (all_ms * later).checked_div(start.get().saturating_sub(remote.start).into())?;
            within.end().saturating_sub(before_ms.try_into().ok()?)
        } else {
            let key = (partition, group.clone());
            let mut lookup = self.known.get(&key).copied().unwrap_or_default();
            if lookup.found.is_none_or(|(found, _)| found != offset) {
                lookup.wanted.get_or_insert(offset);
            }
            self.asked.insert(key, lookup);
            let stamped_ms = lookup.found.and_then(|(_, ms)| ms);
            stamped_ms.map_or(*within.end(), |ms| ms.clamp(*within.start(), *within.end()))
        };
        Some(Duration::from_millis(logs.context().cluster_ms().saturating_sub(appended_ms)))
    }

    /// Ends a survey: reads missing timestamps until `deadline`, and forgets those that it did not ask for.
    pub(super) fn read(&mut self, logs: &mut LocalLogs, deadline: Duration) {
        self.known = std::mem::take(&mut self.asked);
        for ((partition, _), lookup) in &mut self.known {
            let Some(offset) = lookup.wanted else { continue };
            if logs.now() < deadline && !logs.volume_mut().read_soon(partition, offset, 1) {
                let (_, volume, replicas) = logs.split();
                *lookup = Lookup {
                    wanted: None,
                    found: Some((offset, credible_time(volume, replicas, partition, offset))),
                };
            }
        }
    }
}

/// Reads the timestamp at `offset`. `None` if the record can't have been appended at that time.
fn credible_time(
    volume: &mut Volume,
    replicas: &Replicas,
    partition: &PartitionId,
    offset: Offset,
) -> Option<u64> {
    let within = volume.retention().appended_within_ms(partition, offset)?;
    let segment_age_max = replicas.get(partition)?.settings.segment_age_max;
    timestamp_at(volume, partition, offset).filter(|ms| is_credible(*ms, &within, segment_age_max))
}

fn is_credible(stamped_ms: u64, within: &RangeInclusive<u64>, segment_age_max: Duration) -> bool {
    let earliest = within.end().saturating_sub(millis(segment_age_max)).max(*within.start());
    (earliest.saturating_sub(SKEW_MS_MAX)..=within.end().saturating_add(SKEW_MS_MAX)).contains(&stamped_ms)
}

/// Reads the time of the batch at `offset`. A log that can't be read has no time: consumers and the scrub report the damage.
pub(super) fn timestamp_at(volume: &mut Volume, partition: &PartitionId, offset: Offset) -> Option<u64> {
    let end = volume.log(partition)?.high_watermark;
    let header = BatchHeader::parse(&volume.read(partition, offset, end, 1).ok()?).ok()?;
    // The age counts from the append, and a batch is appended after its newest record was made.
    header.max_timestamp_ms.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_counts_if_it_is_close_to_the_times_of_its_segment() {
        const HOUR: u64 = 3_600_000;
        for (name, stamped_ms, start_ms, expected) in [
            ("within", 95 * HOUR, 90 * HOUR, true),
            ("sent before the previous segment ended", 90 * HOUR - 5, 90 * HOUR, true),
            ("replayed", 80 * HOUR, 90 * HOUR, false),
            ("from the future", 101 * HOUR, 90 * HOUR, false),
            ("older than a segment gets", 70 * HOUR, 0, false),
        ] {
            let is_taken =
                is_credible(stamped_ms, &(start_ms..=100 * HOUR), Duration::from_millis(24 * HOUR));
            assert_eq!(is_taken, expected, "{name}");
        }
    }
}
