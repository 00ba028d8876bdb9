//! The account of what holds the space of a volume, added up by topics: for refusals, heartbeats and dry runs.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::v1;
use plimsoll_storage::volume::pause_between_walks;

use super::State;
use super::guards::guards;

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
}

/// Renews the summary, if that is due.
pub(crate) fn tick(state: &mut State, now: Duration) {
    if state.volume.level().level == DiskLevel::Normal {
        state.holds = HoldSummary::default();
    } else if now >= state.holds.renew_at {
        let renew_at = now + pause_between_walks(state.replicas.len(), PAUSE);
        state.holds = HoldSummary { largest: largest(state, v1::VolumeFacts::HOLDS_MAX), renew_at };
    }
}

/// The largest amounts that no reclaim can free now.
pub(crate) fn largest(state: &State, most: usize) -> Vec<v1::HeldSpace> {
    let mut sums = BTreeMap::new();
    for (partition, account) in state.volume.accounts(&guards(state)) {
        for (hold, bytes) in account.held_bytes {
            *sums.entry((partition.topic_id, hold)).or_insert(0) += bytes;
        }
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let wire = sums.into_iter().take(most).map(|((topic_id, hold), bytes)| v1::HeldSpace {
        topic_id: topic_id.to_bytes(),
        hold: hold.into(),
        bytes,
    });
    wire.collect()
}

/// Bytes that a reclaim can free now.
pub(super) fn freeable_bytes(state: &State) -> u64 {
    state.volume.accounts(&guards(state)).iter().map(|(_, account)| account.freeable_bytes).sum()
}
