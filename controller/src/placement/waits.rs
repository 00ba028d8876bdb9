//! The times for which volumes have been short of room or away. Only what this leading controller has seen counts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Place;
use super::layout::Layout;
use super::volume::Condition;
use crate::cluster::{ClusterState, Duty, SpuState, VolumeState};

#[derive(Debug, Default)]
pub(super) struct Waits {
    short_since: BTreeMap<Place, Duration>,
    away_since: BTreeMap<Place, Duration>,
}

impl Waits {
    /// `date_ms` is the time of day, for maintenance windows.
    pub(super) fn look(&mut self, state: &ClusterState, layout: &Layout, now: Duration, date_ms: u64) {
        let is_short = |condition| (Condition::Near..=Condition::Full).contains(&condition);
        let short = layout.volumes.iter().filter(|volume| is_short(volume.condition));
        keep_since(&mut self.short_since, short.map(|volume| volume.place), now);

        let used = || layout.volumes.iter().filter(|volume| volume.replicas > 0).map(|volume| volume.place);
        let nodes: BTreeSet<_> =
            used().map(|(spu, _)| spu).filter(|spu| state.duty(*spu) == Duty::Serving).collect();
        let silent = nodes
            .iter()
            .filter(|spu| matches!(state.spu_state(**spu), SpuState::Offline | SpuState::Suspect))
            .count();
        let suspects_network = silent >= 2 && 3 * silent >= nodes.len();
        let windows = state
            .maintenance()
            .windows
            .iter()
            .filter(|it| it.topic.is_empty() && (it.from_ms..it.until_ms).contains(&date_ms));
        let announced: BTreeSet<u32> = windows.map(|window| window.spu_id).collect();
        let is_away = |(spu, id): &Place| {
            let has_failed =
                state.volume(*spu, *id).is_some_and(|it| matches!(it.state, VolumeState::Failed { .. }));
            let is_announced =
                state.duty(*spu) != Duty::Serving || announced.contains(&0) || announced.contains(&spu.0);
            !is_announced && if state.spu_state(*spu).is_live() { has_failed } else { !suspects_network }
        };
        keep_since(
            &mut self.away_since,
            layout.volumes.iter().map(|volume| volume.place).filter(is_away),
            now,
        );
    }

    /// Time for which the volume has been short of room.
    pub(super) fn short_for(&self, place: Place, now: Duration) -> Option<Duration> {
        self.short_since.get(&place).map(|since| now.saturating_sub(*since))
    }

    /// The volumes that have been away for this time, without an announcement or another explanation.
    pub(super) fn away_for(&self, time: Duration, now: Duration) -> BTreeSet<Place> {
        self.away_since
            .iter()
            .filter(|(_, since)| now.saturating_sub(**since) >= time)
            .map(|(place, _)| *place)
            .collect()
    }
}

fn keep_since(since: &mut BTreeMap<Place, Duration>, places: impl Iterator<Item = Place>, now: Duration) {
    *since = places.map(|place| (place, since.get(&place).copied().unwrap_or(now))).collect();
}
