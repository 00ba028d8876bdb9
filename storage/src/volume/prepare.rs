//! Keeps the append to one log from delaying the others. A [rework](super::rework) does its slow part first.
//!
//! An append is slow if it needs a new segment and none is ready, or if the page cache has dropped a block that it
//! changes. The errand ignores errors: the append meets them, too, and reports them.

use std::time::Duration;

use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::rework::Step;
use crate::log::{Copied, Env, PartitionLog};

/// For this long after an append, the page cache very likely has the last block, so the next append skips the check.
const WARM_FOR: Duration = Duration::from_secs(1);

/// Slow work before an append. Each includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Preparation {
    /// Reads the last block of the log, and the indexes of a closed one.
    ReadEnd,
    /// Reads the indexes, for a seal.
    ReadIndexes,
    /// Begins a new segment.
    Roll,
}

impl Preparation {
    pub(super) fn run(self, log: &mut PartitionLog, env: &mut Env<'_>) {
        match self {
            Self::Roll => drop(log.roll(env)),
            Self::ReadEnd | Self::ReadIndexes => log.warm(env.disk, self == Self::ReadIndexes),
        }
    }
}

impl Volume {
    /// Returns true if an append of `bytes` would wait for the device, and an errand does that instead.
    /// [`Volume::take_finished`] tells when to append.
    pub fn prepare_soon(&mut self, partition: &PartitionId, bytes: u64, now: Duration, wall_ms: u64) -> bool {
        self.set_time(now, wall_ms);
        self.prepare(partition, bytes, self.time.ms())
    }

    /// As [`Volume::prepare_soon`], for [`Volume::append_as_follower`].
    pub fn prepare_copy_soon(
        &mut self,
        partition: &PartitionId,
        copied: &Copied,
        now: Duration,
        wall_ms: u64,
    ) -> bool {
        self.set_time(now, wall_ms);
        let bytes = u64::try_from(copied.batches.len()).unwrap_or(u64::MAX);
        self.prepare(partition, bytes, copied.time_by(self.time.ms()))
    }

    fn prepare(&mut self, partition: &PartitionId, bytes: u64, appended_ms: u64) -> bool {
        let needed = self.preparation(partition, bytes, appended_ms);
        let Some(needed) = needed.filter(|_| self.run_noted && self.reworks_elsewhere(partition)) else {
            return false;
        };
        self.logs.entry(*partition).and_modify(|entry| entry.prepared = Some(needed));
        self.begin_rework(partition, Step::Prepare(needed));
        true
    }

    fn preparation(&self, partition: &PartitionId, bytes: u64, appended_ms: u64) -> Option<Preparation> {
        let now = self.time.now;
        let entry = self.logs.get(partition)?;
        let segment_bytes =
            entry.log.settings().effective_segment_bytes(self.sensor.marks().shape().capacity_bytes);
        let rolls = entry.log.is_roll_due(bytes, segment_bytes, now, appended_ms);
        let is_ready = || self.ahead.segments.ready.iter().any(|segment| segment.bytes == segment_bytes);
        let needed = if rolls && !is_ready() {
            Preparation::Roll
        } else if rolls {
            Preparation::ReadIndexes
        } else if now.saturating_sub(entry.appended_at) >= WARM_FOR {
            Preparation::ReadEnd
        } else {
            return None;
        };
        // An append waits only once for each kind of work, even if that has failed.
        let is_new = entry.prepared < Some(needed) && !entry.log.view().sync_failed;
        (is_new && (needed == Preparation::Roll || entry.log.is_cold(self.disk.as_ref(), rolls)))
            .then_some(needed)
    }
}
