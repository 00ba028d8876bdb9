//! The bound on uncommitted records. No limit may delete them, so producers must not run far ahead of the followers.

/// The uncommitted records of a volume should take at most one part in this many of it. They never take twice as much.
const VOLUME_SHARE: u64 = 32;
/// A partition with a smaller size limit may still have this much in flight.
const IN_FLIGHT_BYTES: u64 = 8 << 20;

/// One log whose leader is about to append.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UncommittedLog {
    pub(crate) uncommitted_bytes: u64,
    pub(crate) size_limit: Option<u64>,
    /// False while its in-sync set is too small.
    pub(crate) can_commit: bool,
}

/// The uncommitted records of all logs of one volume.
#[derive(Debug, Default)]
pub(crate) struct Uncommitted {
    bytes: u64,
    /// Number of logs that have some.
    logs: u64,
}

impl Uncommitted {
    /// Notes that one log had `before` uncommitted bytes, and has `after` now.
    pub(crate) fn change(&mut self, before: u64, after: u64) {
        self.bytes = self.bytes + after - before;
        self.logs = self.logs + u64::from(after > 0) - u64::from(before > 0);
    }

    /// True if the volume has reached its hard bound.
    pub(crate) fn is_at_bound(&self, capacity_bytes: u64) -> bool {
        self.bytes >= 2 * (capacity_bytes / VOLUME_SHARE)
    }

    /// True if the log may take another batch. When the volume has its share, only the logs with less than an equal part
    /// of it go on. At the hard bound, a log that commits may have one batch in flight.
    pub(crate) fn admits(&self, log: UncommittedLog, capacity_bytes: u64) -> bool {
        let (own, share) = (log.uncommitted_bytes, capacity_bytes / VOLUME_SHARE);
        if self.is_at_bound(capacity_bytes) {
            return own == 0 && log.can_commit;
        }
        let is_within_limit = log.size_limit.is_none_or(|limit| own < limit.max(IN_FLIGHT_BYTES));
        is_within_limit && (self.bytes < share || own.saturating_mul(self.logs) < share)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const CAPACITY: u64 = 3200 * MIB;

    /// Lets each log in turn append batches of 1 MiB for as long as it may, while nothing commits. Returns their MiB.
    fn fill(volume: &mut Uncommitted, logs: usize, size_limit: Option<u64>, can_commit: bool) -> Vec<u64> {
        let mut fill_one = || {
            let mut log = UncommittedLog { uncommitted_bytes: 0, size_limit, can_commit };
            while volume.admits(log, CAPACITY) {
                volume.change(log.uncommitted_bytes, log.uncommitted_bytes + MIB);
                log.uncommitted_bytes += MIB;
            }
            log.uncommitted_bytes / MIB
        };
        (0..logs).map(|_| fill_one()).collect()
    }

    #[test]
    fn a_partition_has_at_most_its_size_limit_and_its_share_of_the_volume() {
        for (limit_mib, expected) in [(None, 100), (Some(1), 8), (Some(20), 20), (Some(500), 100)] {
            let limit = limit_mib.map(|mib| mib * MIB);
            assert_eq!(fill(&mut Uncommitted::default(), 1, limit, false), [expected], "{limit_mib:?}");
        }
    }

    #[test]
    fn any_number_of_stalled_partitions_take_a_sixteenth_and_do_not_stop_one_that_commits() {
        let mut volume = Uncommitted::default();
        let stalled = fill(&mut volume, 1000, None, false);
        assert_eq!((&stalled[..3], stalled.iter().sum::<u64>()), (&[100, 50, 34][..], 200));
        assert_eq!(fill(&mut volume, 2, None, true), [1, 1]);
    }
}
