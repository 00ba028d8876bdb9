//! Deletions by command. One is answered when each member of the in-sync set has synced the new log start, so that no
//! later leader brings the records back.

use plimsoll_proto::ids::{Offset, SpuId};

use super::{Leader, Progress};

impl Leader {
    /// Notes that the records before `to` are deleted. A follower that still has some does not join the in-sync set.
    pub fn on_deletion(&mut self, to: Offset) {
        self.deleted_to = self.deleted_to.max(to);
    }

    /// Takes the synced log start from a fetch, after [`Self::on_fetch`]. `None` if the follower tells none.
    pub fn on_durable_start(&mut self, spu: SpuId, start: Option<Offset>) {
        self.followers.entry(spu).and_modify(|progress| progress.durable_start = start);
    }

    /// The followers that [count](Self::counts), and may still have records before `to`.
    pub fn members_before(&self, to: Offset) -> impl Iterator<Item = SpuId> {
        let waits = move |(spu, progress): (&SpuId, &Progress)| {
            (self.counts(*spu) && !progress.has_deleted(to)).then_some(*spu)
        };
        self.followers.iter().filter_map(waits)
    }
}

impl Progress {
    /// A node of version 0.3 tells no start. Waiting for it would stop all deletions during an upgrade.
    pub(super) fn has_deleted(&self, to: Offset) -> bool {
        to == Offset::ZERO || (self.fetched.is_some() && self.durable_start.is_none_or(|start| start >= to))
    }
}
