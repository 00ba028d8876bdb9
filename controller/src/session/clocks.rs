//! Reads the clocks for the [cluster time](crate::decisions::cluster_time).

use super::shared::Shared;
use crate::cluster::SpuState;
use crate::raft_runtime::View;
use plimsoll_proto::v1;
use std::time::Duration;

/// The time that this entry should carry.
pub(super) fn entry_ms(shared: &Shared, entry: &v1::Entry) -> u64 {
    shared.time.borrow().entry_ms(entry, shared.host.clock.now(), shared.host.clock.wall_ms())
}

/// Compares the clocks that the leading controller heard lately.
pub(super) fn keep(shared: &Shared, now: Duration, view: &View) {
    let clocks = shared.facts.clocks(now.saturating_sub(shared.settings.facts_fresh));
    let running = view.state.spus().iter().filter(|(_, spu)| spu.state != SpuState::Offline);
    let (mut heard, mut silent) = (Vec::new(), 0);
    for (spu, _) in running {
        match clocks.get(spu) {
            Some(clock) => heard.push(*clock),
            None => silent += 1,
        }
    }
    let own_wall_ms = shared.host.clock.wall_ms();
    shared.time.send_modify(|time| time.look(now, own_wall_ms, &heard, silent));
}

/// Date to show to people, in milliseconds since 1970.
pub(super) fn date_ms(shared: &Shared) -> u64 {
    let clock = &shared.host.clock;
    shared.time.borrow().date_ms(clock.now(), clock.wall_ms())
}

/// Milliseconds by which a wall clock that now shows `wall_ms` is ahead of most others.
pub(super) fn ahead_ms(shared: &Shared, wall_ms: u64) -> i64 {
    i64::try_from(i128::from(wall_ms) - i128::from(date_ms(shared))).unwrap_or(0)
}
