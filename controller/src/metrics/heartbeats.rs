//! Heartbeats as the leading controller receives them, and its own pauses.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_host::metrics::{Family, HeartbeatGaps, Sheet, counter, histogram};

const HEARD: Family = histogram(
    "plimsoll_heartbeat_heard_seconds",
    &[],
    "Time between two heartbeats of a storage node, as received by this controller while it led.",
);

const PAUSES: Family = counter(
    "plimsoll_controller_pauses",
    &[],
    "Times at which this controller stood still while it led. Nodes are not suspected for their silence in such a time.",
);

static STOOD_STILL: AtomicU64 = AtomicU64::new(0);

/// One for the process: the sessions that count here know nothing of scrapes.
static GAPS: LazyLock<HeartbeatGaps> = LazyLock::new(HeartbeatGaps::default);

/// Counts a heartbeat that came `gap` after the last one of the same node.
pub fn heard_after(gap: Duration) {
    GAPS.0.observe(gap);
}

/// Counts pauses of the judge.
pub fn stood_still(times: u64) {
    STOOD_STILL.fetch_add(times, Ordering::Relaxed);
}

pub(super) fn write_heard(sheet: &mut Sheet<'_>) {
    sheet.family(&HEARD, |rows| rows.histogram(&[], &GAPS.0));
    sheet.one(&PAUSES, STOOD_STILL.load(Ordering::Relaxed));
}
