//! The account of what holds the space of a volume, added up by topics: for refusals, heartbeats and dry runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::v1;
use plimsoll_storage::volume::pause_between_walks;

use super::guards::guards;
use super::spill::Spill;
use crate::runtime::worker::logs::LocalLogs;

/// Shortest pause between two summaries. Each looks at every segment.
const PAUSE: Duration = Duration::from_millis(500);
/// A refusal names a hold only if that has one part in this many of the volume.
const NAMED_SHARE: u64 = 20;

/// The largest holds as they were a moment ago. Empty while the volume has room.
#[derive(Debug, Default)]
pub(crate) struct HoldSummary {
    largest: Vec<v1::HeldSpace>,
    renew_at: Duration,
}

impl HoldSummary {
    pub(crate) fn largest(&self) -> &[v1::HeldSpace] {
        &self.largest
    }

    /// The end of a refusal. It names no topic, because the producer may not be allowed to see that one.
    pub(super) fn in_words(&self, capacity_bytes: u64) -> String {
        let named = self.largest.first().filter(|held| held.bytes >= capacity_bytes / NAMED_SHARE);
        named.map_or_else(String::new, |held| {
            let (why, release) = (held.hold().in_words(), held.hold().release());
            format!("; one topic keeps {} bytes of records that {why}: {release}", held.bytes)
        })
    }

    /// Renews the summary, if that is due.
    pub(super) fn renew(&mut self, logs: &LocalLogs, spill: &Spill, now: Duration) {
        if logs.volume().level().level == DiskLevel::Normal {
            *self = Self::default();
        } else if now >= self.renew_at {
            self.renew_at = now + pause_between_walks(logs.replicas().len(), PAUSE);
            self.largest = largest(logs, spill, v1::VolumeFacts::HOLDS_MAX);
        }
    }
}

/// The largest amounts that no reclaim can free now.
pub(crate) fn largest(logs: &LocalLogs, spill: &Spill, most: usize) -> Vec<v1::HeldSpace> {
    let (mut sums, guards, retention) = (BTreeMap::new(), guards(logs, spill), logs.volume().retention());
    for (partition, account) in retention.accounts(&guards) {
        let is_protected =
            logs.replicas().get(&partition).is_some_and(|replica| replica.settings.is_protected);
        for (hold, bytes) in account.held_bytes {
            let hold =
                if is_protected && hold.needs_lower_limits() { v1::SpaceHold::Protected } else { hold };
            let empty = || v1::HeldSpace {
                topic_id: partition.topic_id.to_bytes(),
                hold: hold.into(),
                ..Default::default()
            };
            let sum = sums.entry((partition.topic_id, hold)).or_insert_with(empty);
            sum.bytes += bytes;
            if let Some(guard) = guards.get(&partition).filter(|_| hold == v1::SpaceHold::Retention) {
                sum.trimmable_bytes +=
                    retention.freeable_with_trim(partition, *guard).saturating_sub(account.freeable_bytes);
            }
        }
    }
    let mut sums: Vec<_> = sums.into_values().collect();
    sums.sort_by_key(|held| Reverse(held.bytes));
    sums.truncate(most);
    sums
}

/// Bytes that a reclaim can free now.
pub(super) fn freeable_bytes(logs: &LocalLogs, spill: &Spill) -> u64 {
    let accounts = logs.volume().retention().accounts(&guards(logs, spill));
    accounts.iter().map(|(_, account)| account.freeable_bytes).sum()
}
