//! A partition without new records. Its followers need not repeat their positions, and its leader needs no ticks.

use std::time::Duration;

use plimsoll_proto::ids::SpuId;

use super::{Leader, Progress};

impl Leader {
    /// Returns whether the follower may stop repeating its position until the log grows. Its time to catch up then begins
    /// with the next record. Call this after [`Self::on_fetch`].
    pub fn let_rest(&mut self, spu: SpuId) -> bool {
        let is_settled =
            (self.counts(spu) || self.is_kept_out(spu)) && self.high_watermark >= self.ends.log_end;
        let rests = is_settled && self.followers.get(&spu).is_some_and(|progress| self.has_all(progress));
        self.followers.entry(spu).and_modify(|progress| progress.rests = rests);
        rests
    }

    /// False if [`Self::tick`] has nothing urgent to propose before the next fetch, append or change of the metadata.
    pub fn needs_ticks(&self, now: Duration) -> bool {
        let is_unsettled = |(spu, progress): (&SpuId, &Progress)| {
            let last_fetch = progress.fetched.map(|fetch| fetch.at).max(progress.offered.map(|(_, at)| at));
            match self.term.in_sync.contains(spu) {
                true => !self.has_all(progress),
                false if self.is_kept_out(*spu) => false,
                false => last_fetch.is_some_and(|at| now.saturating_sub(at) <= self.lag_max),
            }
        };
        self.proposed.is_some() || self.followers.iter().any(is_unsettled)
    }

    /// Notes that resting followers still have all records.
    pub(super) fn count_rest(&mut self, now: Duration) {
        let log_end = self.ends.log_end;
        for progress in self.followers.values_mut().filter(|progress| progress.rests) {
            if progress.fetched.is_some_and(|fetch| fetch.ends.log_end >= log_end) {
                progress.caught_up_at = now;
            }
        }
    }

    /// True if only new metadata can let this follower join the in-sync set, for example because its disk is full.
    fn is_kept_out(&self, spu: SpuId) -> bool {
        self.acknowledges() && self.term.peers.get(&spu).is_some_and(|peer| !peer.writable)
    }

    fn has_all(&self, progress: &Progress) -> bool {
        progress.fetched.is_some_and(|fetch| !fetch.incomplete && fetch.ends.log_end >= self.ends.log_end)
    }
}
