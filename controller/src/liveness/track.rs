//! Observations of the judge about one run of a node.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, VolumeId};
use plimsoll_proto::numbers::doubled;

use super::settings::LivenessSettings;
use crate::cluster::{Spu, VolumeState};

/// Observations about one run.
#[derive(Clone, Debug)]
pub(super) struct Track {
    pub(super) incarnation: Incarnation,
    /// Time of the last heartbeat, or of the start of tracking: a new track begins with a full deadline.
    pub(super) last_heard: Duration,
    /// Time of the first heartbeat since the last gap.
    pub(super) heard_since: Option<Duration>,
    /// True if the stream ended after the last heartbeat.
    pub(super) closed: bool,
    /// Time of the last probe that the node answered.
    pub(super) answered: Option<Duration>,
    /// Time of the last command to probe.
    pub(super) probed: Option<Duration>,
    /// True if the port refused connections from two vantage points.
    pub(super) refused: bool,
    /// True if the command [`super::Command::Held`] was given for this run.
    pub(super) held_told: bool,
    pub(super) volumes: BTreeMap<VolumeId, DataPath>,
    asked: BTreeMap<Subject, Duration>,
}

/// Subject of a proposal. Proposals about one subject are not repeated with every tick.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Subject {
    Node,
    Volume(VolumeId),
}

/// Latest report about the data path of a volume.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct DataPath {
    pub(super) age: Duration,
    /// Time since which it makes progress again.
    pub(super) moving_since: Duration,
    /// Number of stalls seen in this run.
    pub(super) stalls: u32,
    pub(super) stalled: bool,
}

impl Track {
    pub(super) fn new(incarnation: Incarnation, now: Duration) -> Self {
        Self {
            incarnation,
            last_heard: now,
            heard_since: None,
            closed: false,
            answered: None,
            probed: None,
            refused: false,
            held_told: false,
            volumes: BTreeMap::new(),
            asked: BTreeMap::new(),
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        at: Duration,
        data_paths: &[(VolumeId, Duration)],
        settings: &LivenessSettings,
    ) {
        let gap = at.saturating_sub(self.last_heard) >= settings.suspect_after;
        if self.heard_since.is_none() || gap {
            self.heard_since = Some(at);
        }
        self.last_heard = self.last_heard.max(at);
        self.closed = false;
        self.refused = false;
        self.volumes.retain(|id, _| data_paths.iter().any(|(reported, _)| reported == id));
        for (id, age) in data_paths {
            let first = DataPath { age: *age, moving_since: at, stalls: 0, stalled: false };
            self.volumes.entry(*id).or_insert(first).report(at, *age, settings);
        }
    }

    pub(super) fn silence(&self, now: Duration) -> Duration {
        now.saturating_sub(self.last_heard)
    }

    /// True if all data paths have been stuck for `limit`. Failed volumes do not count: they are out of
    /// service already and say nothing about the node.
    pub(super) fn all_stuck(&self, record: &Spu, limit: Duration) -> bool {
        let failed = |id: &VolumeId| {
            record.volumes.get(id).is_some_and(|volume| matches!(volume.state, VolumeState::Failed { .. }))
        };
        let mut in_service = self.volumes.iter().filter(|(id, _)| !failed(id)).peekable();
        in_service.peek().is_some() && in_service.all(|(_, path)| path.age >= limit)
    }

    /// Returns whether a proposal is due now, and if so remembers its time.
    pub(super) fn ask(&mut self, subject: Subject, now: Duration, settings: &LivenessSettings) -> bool {
        let due = self.asked.get(&subject).is_none_or(|at| now.saturating_sub(*at) >= settings.repeat_after);
        if due {
            self.asked.insert(subject, now);
        }
        due
    }

    /// Removes a pause of the judge from all times. The `gap` counts neither as silence of the node, nor as
    /// time in which the node was heard or its volumes made progress.
    pub(super) fn credit(&mut self, gap: Duration) {
        let later = |at: Duration| at.saturating_add(gap);
        self.last_heard = later(self.last_heard);
        self.heard_since = self.heard_since.map(later);
        self.answered = self.answered.map(later);
        for path in self.volumes.values_mut() {
            path.moving_since = later(path.moving_since);
        }
    }
}

impl DataPath {
    fn report(&mut self, at: Duration, age: Duration, settings: &LivenessSettings) {
        self.age = age;
        if age >= settings.volume_stalled_after {
            if !self.stalled {
                self.stalls = self.stalls.saturating_add(1);
            }
            self.stalled = true;
            self.moving_since = at;
        } else if self.stalled {
            self.stalled = false;
            self.moving_since = at;
        }
    }

    /// True if the volume has made progress for long enough. The required time grows with the number of
    /// stalls.
    pub(super) fn is_well(&self, now: Duration, settings: &LivenessSettings) -> bool {
        let hold = doubled(settings.stall_hold, self.stalls.saturating_sub(1), settings.stall_hold_max);
        !self.stalled && now.saturating_sub(self.moving_since) >= hold
    }
}
