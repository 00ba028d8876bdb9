//! The facts about the time that the cluster needs after the last fault.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_history::{LIVE_WITHIN, Regained};
use plimsoll_proto::ids::PartitionId;

/// The way from the end of the faults to a whole cluster.
#[derive(Default)]
pub(super) struct Healing {
    /// Time at which the last fault was undone.
    began_at: Option<Duration>,
    regained: BTreeSet<(PartitionId, Regained)>,
    /// End of the last hold of a volume or a node. The cluster holds them back by design if they came back too often.
    pub(super) held_until: Option<Duration>,
    /// Time at which all copies were in sync again.
    pub(super) whole_at: Option<Duration>,
    /// Time until all copies were in sync and every partition acknowledged records again.
    pub(super) took: Duration,
}

impl Healing {
    pub(super) fn begin(&mut self, at: Duration) {
        self.began_at = Some(at);
    }

    /// True for the first operation after the faults that shows this property. `since` is its start.
    pub(super) fn is_first_proof(&mut self, partition: PartitionId, what: Regained, since: Duration) -> bool {
        self.began_at.is_some_and(|began| since >= began) && self.regained.insert((partition, what))
    }

    /// Records that a volume or a node is held back until this time.
    pub(super) fn held_back(&mut self, until: Duration) {
        self.held_until = self.held_until.max(Some(until));
    }

    /// True if it took longer than [`LIVE_WITHIN`], and a hold explains that.
    pub(super) fn is_excused(&self) -> bool {
        let is_late =
            self.whole_at.zip(self.began_at).is_some_and(|(whole, began)| whole > began + LIVE_WITHIN);
        is_late && self.held_until.is_some()
    }
}
