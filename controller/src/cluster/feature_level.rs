//! The feature level of the cluster, and the version of the rules that goes with it.
//!
//! Every entry and every stored state names the version of its rules. A controller stops at a version that it does not know,
//! also a controller that knows no feature levels. So the version keeps older controllers out of a cluster at a higher level.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;
use super::state::ClusterState;

/// Highest version of the rules that this build knows.
pub const RULES_VERSION: u32 = rules_of(FeatureLevel::NEWEST);

/// Version of the rules for the entries of a cluster at this level.
pub const fn rules_of(level: FeatureLevel) -> u32 {
    level.to_wire().saturating_add(1)
}

/// The level that has this version of the rules. No released build wrote version 1; it counts as the first level.
pub const fn level_of(rules: u32) -> FeatureLevel {
    FeatureLevel::from_wire(rules.saturating_sub(1))
}

impl ClusterState {
    /// The level that the cluster has committed.
    pub fn feature_level(&self) -> FeatureLevel {
        self.feature_level
    }

    /// The entry that raises the level, with the present runs of all nodes. The caller adds the controllers.
    pub fn raise_to(&self, level: FeatureLevel) -> v1::RaiseFeatureLevel {
        let runs = self
            .spus
            .iter()
            .map(|(id, spu)| v1::InSyncMember { spu_id: id.0, incarnation: spu.incarnation.0 });
        v1::RaiseFeatureLevel { level: level.to_wire(), spus: runs.collect(), controllers: Vec::new() }
    }
}

impl Applying<'_> {
    /// Raises the level, unless a server has joined or restarted since the proposer asked all of them.
    pub(super) fn raise_feature_level(&mut self, change: &v1::RaiseFeatureLevel) -> Result<Effect, Mismatch> {
        let (before, level) = (self.state.feature_level, FeatureLevel::from_wire(change.level));
        expect(level.is_supported(), Mismatch::UnknownRules)?;
        expect(level > before, Mismatch::Unchanged)?;
        let asked: BTreeMap<u32, u64> = change.spus.iter().map(|spu| (spu.spu_id, spu.incarnation)).collect();
        let runs = self.state.spus.iter().map(|(id, spu)| (id.0, spu.incarnation.0));
        expect(runs.eq(asked), Mismatch::OtherState)?;
        let asked: BTreeSet<u64> = change.controllers.iter().copied().collect();
        let all_asked = self.state.controllers.members.keys().all(|id| asked.contains(&id.0));
        expect(all_asked, Mismatch::OtherState)?;
        self.state.feature_level = level;
        self.event(v1::ClusterEvent {
            kind: "feature_level_raised".to_owned(),
            from: before.to_string(),
            to: level.to_string(),
            ..Default::default()
        });
        Ok(Effect::Done)
    }
}
