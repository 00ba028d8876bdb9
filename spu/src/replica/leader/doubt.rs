//! A leader whose log may be an old copy. It makes way for a follower that has more records.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::SpuId;

use super::{Leader, Progress};
use crate::replica::{Proposal, ReportedPosition};

impl Leader {
    /// Says whether the log may be an old copy. Until such a leader has committed a record, it changes no in-sync set
    /// while a follower may object: that would take away the follower's right to replace it.
    #[must_use]
    pub fn unproven(self, is_unproven: bool) -> Self {
        Self { is_unproven, ..self }
    }

    /// True while the log may be an old copy, and a longer log can still replace it without a loss.
    pub fn is_in_doubt(&self) -> bool {
        self.is_unproven && self.high_watermark <= self.epoch_start
    }

    /// True while a member of the in-sync set may still show committed records that this log lacks.
    pub fn may_lack_records(&self) -> bool {
        let is_unheard =
            |(spu, it): (&SpuId, &Progress)| it.fetched.is_none() && self.term.in_sync.contains(spu);
        self.is_in_doubt() && self.followers.iter().any(is_unheard)
    }

    /// Notes that a follower was told to truncate its log.
    pub fn on_diverging(&mut self, spu: SpuId, now: Duration) {
        if let Some(progress) = self.followers.get_mut(&spu) {
            (progress.may_object_until, progress.offered) = (now + self.lag_max, None);
        }
    }

    /// Notes, after [`Self::on_diverging`], that the follower holds the whole log with which this leader began, and more.
    pub fn on_offer(&mut self, spu: SpuId, position: ReportedPosition, now: Duration) {
        let has_all = !position.incomplete && self.counted_end(position.ends) >= self.epoch_start;
        let is_outside = !self.term.in_sync.contains(&spu);
        if let Some(progress) = self.followers.get_mut(&spu).filter(|_| has_all && is_outside) {
            (progress.may_object_until, progress.offered) =
                (Duration::ZERO, Some((position.incarnation, now)));
            // As a member it needs time to object, before it counts as late.
            progress.caught_up_at = now;
        }
    }

    /// Proposes to add the followers that have more records, so that they may take over. They have all committed
    /// records, and nothing more commits without them.
    pub(super) fn invite(&self, now: Duration) -> Option<Proposal> {
        let joins = |(spu, progress): (&SpuId, &Progress)| {
            let ((incarnation, at), peer) = progress.offered.zip(self.term.peers.get(spu))?;
            let is_there = peer.incarnation == Some(incarnation) && now.saturating_sub(at) <= self.lag_max;
            let has_room = peer.writable && !self.is_full(*spu);
            (is_there && has_room && !self.term.in_sync.contains(spu)).then_some(*spu)
        };
        let joining: BTreeSet<SpuId> = self.followers.iter().filter_map(joins).collect();
        if joining.is_empty() || !self.is_in_doubt() {
            return None;
        }
        let names: Vec<String> = joining.iter().map(ToString::to_string).collect();
        let reason = format!("has more records than the restarted leader: spu {}", names.join(", "));
        Some(self.propose(&self.term.in_sync | &joining, reason))
    }
}
