//! The judge: turns observations of nodes into proposals.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_health::{OFFLINE_STALLED, OFFLINE_UNHEARD};
use plimsoll_proto::ids::{Incarnation, SpuId, VolumeId};

use super::flaps::Flaps;
use super::settings::LivenessSettings;
use super::track::{Subject, Track};
use super::{Command, Event, Sight};
use crate::cluster::{ClusterState, Spu, SpuState, VolumeState};

/// Judges the nodes during one leadership. A new leading controller makes a new judge, which gives every
/// registered node a full deadline.
#[derive(Debug)]
pub struct Judge {
    settings: LivenessSettings,
    tracks: BTreeMap<SpuId, Track>,
    last_turn: Duration,
    pauses: u64,
    /// Nodes that went offline because they were silent, with the time of the verdict.
    silenced: VecDeque<(Duration, SpuId)>,
    flaps: Flaps,
}

impl Judge {
    /// Creates a judge at `now`, which is `wall_ms` since 1970. It tracks every node of `state` that is not
    /// offline.
    pub fn new(settings: LivenessSettings, now: Duration, wall_ms: u64, state: &ClusterState) -> Self {
        let mut judge = Self {
            settings,
            tracks: BTreeMap::new(),
            last_turn: now,
            pauses: 0,
            silenced: VecDeque::new(),
            flaps: Flaps::default(),
        };
        judge.flaps.follow(now, Some(wall_ms), state, &settings);
        judge.follow(now, state);
        judge
    }

    /// Handles one event that happened at `at`. `state` is the applied state.
    pub fn on(&mut self, at: Duration, event: Event, state: &ClusterState) -> Vec<Command> {
        self.credit_pause(at);
        self.follow(at, state);
        match event {
            Event::Heartbeat { spu, incarnation, data_paths } => {
                let settings = self.settings;
                if let Some(track) = self.track(spu, incarnation) {
                    track.heartbeat(at, &data_paths, &settings);
                }
                self.judge_one(spu, at, state)
            }
            Event::StreamClosed { spu, incarnation } => {
                if let Some(track) = self.track(spu, incarnation) {
                    // This stream may be an old one that a new stream has replaced, so its end proves
                    // nothing. The next heartbeat clears the mark.
                    track.closed = true;
                }
                self.judge_one(spu, at, state)
            }
            Event::Probed { spu, incarnation, started, direct, through } => {
                if let Some(track) = self.track(spu, incarnation) {
                    take_sights(track, at, started, direct, &through);
                }
                self.judge_one(spu, at, state)
            }
            Event::Tick => self.tick(at, state),
        }
    }

    fn tick(&mut self, now: Duration, state: &ClusterState) -> Vec<Command> {
        let window = self.settings.mass_window;
        while self.silenced.front().is_some_and(|(at, _)| now.saturating_sub(*at) > window) {
            self.silenced.pop_front();
        }
        let spus: Vec<_> = self.tracks.keys().copied().collect();
        spus.into_iter().flat_map(|spu| self.judge_one(spu, now, state)).collect()
    }

    /// Ticks are frequent. After a long gap the judge itself was paused, so the gap does not count as silence
    /// of the nodes.
    fn credit_pause(&mut self, now: Duration) {
        let gap = now.saturating_sub(self.last_turn);
        self.last_turn = self.last_turn.max(now);
        if gap >= self.settings.pause_after {
            self.pauses += 1;
            self.tracks.values_mut().for_each(|track| track.credit(gap));
        }
    }

    /// Number of its own pauses since the last call.
    pub fn take_pauses(&mut self) -> u64 {
        std::mem::take(&mut self.pauses)
    }

    /// Updates the tracks: exactly the registered runs that are not offline have one.
    fn follow(&mut self, now: Duration, state: &ClusterState) {
        self.flaps.follow(now, None, state, &self.settings);
        let live = |spu: &SpuId| state.spu(*spu).filter(|record| record.state.is_live());
        self.tracks.retain(|spu, track| live(spu).is_some_and(|r| r.incarnation == track.incarnation));
        for (spu, record) in state.spus() {
            if record.state.is_live() {
                self.tracks.entry(*spu).or_insert_with(|| Track::new(record.incarnation, now));
            }
        }
    }

    /// Returns the track of exactly this run. Late news about another run must not change it.
    fn track(&mut self, spu: SpuId, incarnation: Incarnation) -> Option<&mut Track> {
        self.tracks.get_mut(&spu).filter(|track| track.incarnation == incarnation)
    }

    fn judge_one(&mut self, spu: SpuId, now: Duration, state: &ClusterState) -> Vec<Command> {
        let held = self.is_held(now);
        let mut settings = self.settings;
        // A hold leaves the work to steadier nodes. The only node would wait for nobody.
        if state.spus().len() == 1 {
            settings.flap_hold = Duration::ZERO;
            settings.stall_hold = Duration::ZERO;
        }
        let hold = self.flaps.hold(spu, now, &settings);
        let (Some(track), Some(record)) = (self.tracks.get_mut(&spu), state.spu(spu)) else {
            return Vec::new();
        };
        let mut commands = Vec::new();
        if wants_probe(track, now, &settings) {
            track.probed = Some(now);
            commands.push(Command::Probe { spu, incarnation: track.incarnation });
        }
        if !hold.is_zero() && record.state == SpuState::Joining && !track.held_told {
            track.held_told = true;
            commands.push(Command::Held { spu, returns: self.flaps.returns(spu, now), hold });
        }
        let is_new_cluster = state.topics().is_empty() && state.deleted_topics().next().is_none();
        if let Some((wanted, reason)) = verdict(track, record, now, (held, hold), is_new_cluster, &settings) {
            if track.ask(Subject::Node, now, &settings) {
                let (incarnation, expected) = (track.incarnation, record.state);
                commands.push(Command::SetSpuState { spu, incarnation, expected, wanted, reason });
            }
            if (reason == SILENT || reason == OFFLINE_UNHEARD)
                && self.silenced.iter().all(|(_, silenced)| *silenced != spu)
            {
                self.silenced.push_back((now, spu));
            }
            return commands;
        }
        for (id, volume) in &record.volumes {
            if let Some(wanted) = volume_verdict(track, *id, &volume.state, now, &settings)
                && track.ask(Subject::Volume(*id), now, &settings)
            {
                let expected = volume.state.clone();
                let incarnation = track.incarnation;
                commands.push(Command::SetVolumeState { spu, incarnation, volume: *id, expected, wanted });
            }
        }
        commands
    }

    /// True if so many nodes are silent at once that the fault is probably not theirs. Verdicts by silence
    /// then wait.
    fn is_held(&self, now: Duration) -> bool {
        let limit = self.settings.suspect_after;
        let silent = self.tracks.iter().filter(|(spu, track)| {
            track.silence(now) >= limit && self.silenced.iter().all(|(_, gone)| gone != *spu)
        });
        let all = self.tracks.len() + self.gone();
        silent.count() + self.silenced.len() > (all / 3).max(1)
    }

    fn gone(&self) -> usize {
        self.silenced.iter().filter(|(_, spu)| !self.tracks.contains_key(spu)).count()
    }
}

/// Reason of a node that is online without waiting for `join_age`.
pub const JOINED_NEW_CLUSTER: &str = "joined a new cluster";
const SILENT: &str = "silent";

fn take_sights(track: &mut Track, at: Duration, started: Duration, direct: Sight, through: &[Sight]) {
    if track.last_heard > started {
        return;
    }
    if direct == Sight::Answered || through.contains(&Sight::Answered) {
        track.answered = Some(at);
        track.refused = false;
    } else {
        track.refused = direct == Sight::Refused && through.contains(&Sight::Refused);
    }
}

fn wants_probe(track: &Track, now: Duration, settings: &LivenessSettings) -> bool {
    let worth = track.closed || track.silence(now) >= settings.suspect_after;
    worth && track.probed.is_none_or(|at| now.saturating_sub(at) >= settings.probe_interval)
}

fn verdict(
    track: &Track,
    record: &Spu,
    now: Duration,
    (held, back_after): (bool, Duration),
    is_new_cluster: bool,
    settings: &LivenessSettings,
) -> Option<(SpuState, &'static str)> {
    let silence = track.silence(now);
    if track.refused {
        return Some((SpuState::Offline, "its port refuses connections"));
    }
    let answered =
        track.answered.is_some_and(|at| at > track.last_heard && now.saturating_sub(at) < settings.confirm);
    let hold = if held || answered { settings.mass_hold } else { Duration::ZERO };
    // A node that answers probes but sends no heartbeats can't change an in-sync set and hears no decisions. So the
    // partitions that it leads must not wait for it for ever.
    if silence >= settings.offline_after().saturating_add(hold) {
        return Some((SpuState::Offline, if answered { OFFLINE_UNHEARD } else { SILENT }));
    }
    // An offline node registers again at once. If its disks are still stuck, it stays at joining: its volumes
    // are stalled, so it leads nothing and the alerts name it. Another offline verdict would only repeat the
    // same fault, again and again.
    if record.state != SpuState::Joining && track.all_stuck(record, settings.node_stalled_after) {
        return Some((SpuState::Offline, OFFLINE_STALLED));
    }
    if silence >= settings.suspect_after {
        let newly = matches!(record.state, SpuState::Joining | SpuState::Online);
        return newly.then_some((SpuState::Suspect, "no heartbeat"));
    }
    let heard_for = track.heard_since.map(|since| track.last_heard.saturating_sub(since));
    // A node that fails again at once harms nothing while there are no replicas.
    let join_age = if is_new_cluster { Duration::ZERO } else { settings.join_age };
    match record.state {
        SpuState::Suspect if heard_for.is_some_and(|heard| heard >= back_after) => {
            Some((SpuState::Online, "it sends heartbeats again"))
        }
        SpuState::Joining
            if heard_for.is_some_and(|heard| heard >= join_age.max(back_after))
                && !track.all_stuck(record, settings.volume_stalled_after) =>
        {
            let joined = if is_new_cluster { JOINED_NEW_CLUSTER } else { "joined" };
            let reason = if back_after.is_zero() { joined } else { "joined after a hold" };
            Some((SpuState::Online, reason))
        }
        SpuState::Joining | SpuState::Suspect | SpuState::Online | SpuState::Draining | SpuState::Offline => {
            None
        }
    }
}

fn volume_verdict(
    track: &Track,
    id: VolumeId,
    state: &VolumeState,
    now: Duration,
    settings: &LivenessSettings,
) -> Option<VolumeState> {
    let path = track.volumes.get(&id)?;
    match state {
        VolumeState::Writable if path.stalled => {
            Some(VolumeState::Stalled { reason: "its disk does not respond".to_owned() })
        }
        VolumeState::Stalled { .. } if path.is_well(now, settings) => Some(VolumeState::Writable),
        VolumeState::Writable
        | VolumeState::WriteOffline { .. }
        | VolumeState::Stalled { .. }
        | VolumeState::Failed { .. } => None,
    }
}
