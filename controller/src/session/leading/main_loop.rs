//! Main loop of the leading controller: it receives events, judges nodes and proposes entries.
//!
//! The loop never waits for a proposal. Proposals run as separate tasks, and the judge asks again until the
//! applied state shows the change.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_host::Task;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{self, entry::Change};
use tokio::sync::mpsc;

use super::former::FormerElections;
use super::probe;
use super::reach::Reaching;
use crate::decisions::cluster_time::ClusterTime;
use crate::decisions::loans::next_note;
use crate::decisions::memory::MemoryWatch;
use crate::decisions::offsets_topic::OffsetsTopic;
use crate::decisions::{holdings, outages, runaways, spill, volume_removal};
use crate::election::{LeaderMove, ReturnBackOff, leave_damaged, leave_short, next_leader_moves};
use crate::liveness::{Command, Event, Judge};
use crate::placement;
use crate::raft_runtime::View;
use crate::session::clocks;
use crate::session::shared::{EVENTS_WAITING_MAX, Shared};
use crate::session::store::backup;
use crate::session::topics::lifecycle;

/// Pause between two checks for damaged leaders. The moves of the previous check are committed by then.
const DAMAGED_PAUSE: Duration = Duration::from_millis(300);

/// Makes decisions while this controller leads, and waits while it does not. Ends when the controller stops.
pub async fn decide(shared: Shared, mut queue: mpsc::Receiver<(Duration, Event)>) {
    let mut views = shared.raft.watch();
    loop {
        let mut leads = false;
        tokio::select! {
            biased;
            () = shared.stopped() => {}
            view = views.wait_for(|view| view.is_leader) => leads = view.is_ok(),
        }
        if !leads {
            return;
        }
        lead(&shared, &mut queue).await;
    }
}

async fn lead(shared: &Shared, queue: &mut mpsc::Receiver<(Duration, Event)>) {
    shared.facts.clear();
    while queue.try_recv().is_ok() {}
    let view = shared.raft.view();
    let now = shared.host.clock.now();
    let term = view.term;
    shared.time.send_modify(ClusterTime::begin);
    // Use the time of the latest entry: this controller's clock may be wrong, and no node has reported its
    // own yet.
    let newest_ms = view.state.events().after(0).last().map_or(0, |event| event.time_ms);
    let judge = Judge::new(shared.settings.liveness, now, newest_ms, &view.state);
    shared.judges_in(term);
    let logged = view.state.version().0;
    let mut turn = Decider {
        shared: shared.clone(),
        judge,
        tick_at: now,
        moves_at: now,
        damaged_at: now,
        former: FormerElections::default(),
        leader_moving: None,
        memory: MemoryWatch::default(),
        noting_memory: BTreeMap::new(),
        noting: None,
        holdings_at: now,
        noting_holdings: None,
        offsets: OffsetsTopic::new(now),
        reaching: Reaching::default(),
        back_off: ReturnBackOff::new(&view.state),
        logged,
    };
    loop {
        let events = tokio::select! {
            biased;
            () = shared.stopped() => return,
            () = shared.host.clock.sleep_until(turn.tick_at) => until_tick(shared.host.clock.now(), queue),
            event = queue.recv() => event.into_iter().collect(),
        };
        if events.is_empty() {
            return;
        }
        for (at, event) in events {
            let view = shared.raft.view();
            if !view.is_leader || view.term != term {
                return;
            }
            turn.take(at, event, &view);
        }
    }
}

/// Returns all events received until `now`, then a tick. The order matters: heartbeats that wait in the queue
/// of a slow judge must not count as silence.
fn until_tick(now: Duration, queue: &mut mpsc::Receiver<(Duration, Event)>) -> Vec<(Duration, Event)> {
    let mut events = Vec::with_capacity(queue.len() + 1);
    while events.len() < EVENTS_WAITING_MAX
        && let Ok(event) = queue.try_recv()
    {
        events.push(event);
    }
    events.push((now, Event::Tick));
    events
}

struct Decider {
    shared: Shared,
    judge: Judge,
    tick_at: Duration,
    moves_at: Duration,
    damaged_at: Duration,
    former: FormerElections,
    leader_moving: Option<Task>,
    memory: MemoryWatch,
    /// The proposals in flight. A node that is slow to hand over must not delay the others.
    noting_memory: BTreeMap<SpuId, Task>,
    noting: Option<Task>,
    holdings_at: Duration,
    noting_holdings: Option<Task>,
    offsets: OffsetsTopic,
    reaching: Reaching,
    back_off: ReturnBackOff,
    /// Index up to which events were logged.
    logged: u64,
}

impl Decider {
    fn take(&mut self, at: Duration, event: Event, view: &View) {
        let tick = event == Event::Tick;
        for command in self.judge.on(at, event, &view.state) {
            self.execute(command);
        }
        if tick {
            crate::metrics::stood_still(self.judge.take_pauses());
            self.tick_at = at.saturating_add(self.shared.settings.tick);
            clocks::keep(&self.shared, at, view);
            self.leave_damaged(at, view);
            self.back_off.follow(&view.state, at);
            let given_up = self.reaching.tick(&self.shared, at, &view.state, &self.back_off);
            given_up
                .into_iter()
                .filter_map(|next| move_leader(view, next))
                .for_each(|change| self.propose(change));
            self.former.tick(&self.shared, at, view);
            self.note_memory(at, view);
            self.move_leaders(at, view);
            self.note_one_report(at, view);
            self.note_holdings(at, view);
            self.make_offsets_topic(at, view);
            self.log(view);
        }
    }

    /// Logs the events of newly applied entries. Changes of partitions follow from those of nodes and
    /// volumes, so they are logged at debug level.
    fn log(&mut self, view: &View) {
        for event in view.state.events().after(self.logged) {
            let (spu, from, to, reason) = (event.spu_id, &event.from, &event.to, &event.reason);
            match event.kind.as_str() {
                "leader_changed"
                | outages::KIND
                | "in_sync_changed"
                | "replica_relocated"
                | "reassignment_started"
                | "reassignment_finished"
                | "reassignment_cancelled" => {
                    tracing::debug!(
                        kind = event.kind,
                        partition = event.partition,
                        from,
                        to,
                        reason,
                        "applied"
                    );
                }
                kind => {
                    let [user, address, group] = [&event.user, &event.address, &event.group]
                        .map(|text| (!text.is_empty()).then_some(text));
                    tracing::info!(
                        kind,
                        index = event.index,
                        spu,
                        from,
                        to,
                        reason,
                        group,
                        user,
                        address,
                        "applied"
                    );
                }
            }
        }
        self.logged = view.state.version().0;
    }

    fn execute(&self, command: Command) {
        match command {
            Command::Probe { spu, incarnation } => {
                self.beside("probe", probe::round(self.shared.clone(), spu, incarnation));
            }
            Command::Held { spu, returns, hold } => tracing::warn!(
                %spu, returns, hold_s = hold.as_secs(),
                "a storage node was offline too often; it gets leaderships and new replicas again after it has sent heartbeats for hold_s seconds"
            ),
            Command::SetSpuState { spu, incarnation, expected, wanted, reason } => {
                tracing::debug!(%spu, %incarnation, from = %expected, to = %wanted, reason, "the controller proposes a state of a storage node");
                self.propose(Change::SetSpuState(v1::SetSpuState {
                    spu_id: spu.0,
                    incarnation: incarnation.0,
                    expected: expected.to_wire().into(),
                    wanted: wanted.to_wire().into(),
                    reason: reason.to_owned(),
                }));
            }
            Command::SetVolumeState { spu, incarnation, volume, expected, wanted } => {
                tracing::debug!(%spu, %volume, from = expected.name(), to = wanted.name(), "the controller proposes a state of a volume");
                self.propose(Change::SetVolumeState(v1::SetVolumeState {
                    spu_id: spu.0,
                    volume_id: volume.to_bytes(),
                    incarnation: incarnation.0,
                    expected: expected.to_wire().into(),
                    wanted: wanted.to_wire().into(),
                    reason: wanted.reason().to_owned(),
                }));
            }
        }
    }

    /// Moves leaderships at once from replicas that lack records to complete ones.
    fn leave_damaged(&mut self, now: Duration, view: &View) {
        if now < self.damaged_at {
            return;
        }
        let since = now.saturating_sub(self.shared.settings.facts_fresh);
        let (damaged, stopped) = (self.shared.facts.damaged(since), self.shared.facts.stopped(since));
        if damaged.is_empty() && stopped.is_empty() {
            return;
        }
        self.damaged_at = now.saturating_add(DAMAGED_PAUSE);
        let moves = leave_damaged(&view.state, &damaged).chain(leave_short(&view.state, &stopped));
        for change in moves.filter_map(|next| move_leader(view, next)) {
            self.propose(change);
        }
    }

    /// Records which nodes lack memory. These entries move their leaderships.
    fn note_memory(&mut self, now: Duration, view: &View) {
        let shared = &self.shared;
        self.noting_memory.retain(|_, proposal| !proposal.is_finished());
        let heard = |spu| shared.facts.memory(spu);
        for change in self.memory.look(&view.state, heard, now, shared.settings.facts_fresh) {
            self.noting_memory.entry(SpuId(change.spu_id)).or_insert_with(|| {
                shared.host.tasks.spawn("note memory", propose(shared.clone(), Change::SetSpuMemory(change)))
            });
        }
    }

    /// Moves leaderships back to the preferred replica, or off a volume that refuses their topic.
    fn move_leaders(&mut self, now: Duration, view: &View) {
        let busy = self.leader_moving.as_ref().is_some_and(|moving| !moving.is_finished());
        if busy || now < self.moves_at {
            return;
        }
        self.moves_at = now.saturating_add(self.shared.settings.leader_move_interval);
        let since = now.saturating_sub(self.shared.settings.facts_fresh);
        let mut volumes = self.shared.facts.volumes(since);
        // A volume without a report gets no leadership.
        volumes.retain(|(spu, _), _| self.reaching.may_lead(&view.state, *spu));
        let may_return = |spu| {
            self.shared.settings.returns_leaders && self.back_off.waiting(now).all(|(node, ..)| node != spu)
        };
        let next = next_leader_moves(&view.state, &volumes, &self.shared.facts.damaged(since), may_return);
        let changes = next.into_iter().filter_map(|next| move_leader(view, next));
        let moves: Vec<_> = changes.map(|change| propose(self.shared.clone(), change)).collect();
        if !moves.is_empty() {
            let moving = async { drop(futures::future::join_all(moves).await) };
            self.leader_moving = Some(self.shared.host.tasks.spawn("move leader", moving));
        }
    }

    /// Records one change at a time: of a lowered read-only threshold, of the back-up, of a topic that fills a volume, of
    /// the volumes of a node, or of shortened logs.
    fn note_one_report(&mut self, now: Duration, view: &View) {
        if self.noting.as_ref().is_some_and(|noting| !noting.is_finished()) {
            return;
        }
        let shared = self.shared.clone();
        let since = now.saturating_sub(shared.settings.facts_fresh);
        let heard = |spu| shared.facts.get(spu);
        let runaway = || runaways::next_note(&view.state, heard, since).map(Change::NoteRunaway);
        let backup = || backup::next_note(&view.state, shared.time.borrow().agreed_ms(now)?);
        let mirror = || crate::cluster::mirrors::next_note(&view.state, shared.time.borrow().agreed_ms(now)?);
        let spill = || spill::next(&view.state, heard, since).map(Change::AlterTopic);
        let loan = next_note(&view.state, heard, since).map(Change::NoteLoan);
        let removal = || volume_removal::next(&view.state, heard, since).map(Change::RemoveVolume);
        // It comes last, because a full journal refuses it.
        let shortened = || {
            shared.time.borrow().agreed_ms(now)?;
            crate::decisions::shortened::next_note(&view.state, heard).map(Change::NoteShortened)
        };
        let note = loan.or_else(runaway).or_else(backup).or_else(mirror).or_else(spill).or_else(removal);
        if let Some(note) = note.or_else(shortened) {
            let task = propose(self.shared.clone(), note);
            self.noting = Some(self.shared.host.tasks.spawn("note a report", task));
        }
    }

    /// Records how much the volumes hold. On full disks the journal keeps its room for elections, so only losses are noted.
    fn note_holdings(&mut self, now: Duration, view: &View) {
        if self.noting_holdings.as_ref().is_some_and(|noting| !noting.is_finished()) {
            return;
        }
        let is_due = now >= self.holdings_at && view.room_to_grow().is_ok();
        if let Some(note) = holdings::next_note(&view.state, |spu| self.shared.facts.get(spu), is_due) {
            self.holdings_at = now.saturating_add(holdings::NOTE_EVERY);
            let task = propose(self.shared.clone(), Change::NoteHoldings(note));
            self.noting_holdings = Some(self.shared.host.tasks.spawn("note holdings", task));
        }
    }

    /// Creates the internal topic of consumer groups, if it can get all its replicas.
    fn make_offsets_topic(&mut self, now: Duration, view: &View) {
        if !self.shared.settings.offsets_topic_early {
            return;
        }
        let only_node = view.state.spus().keys().next().filter(|_| view.state.spus().len() == 1);
        let heard = only_node.and_then(|spu| self.shared.facts.get(*spu));
        let is_standalone =
            heard.is_some_and(|heard| heard.volumes.iter().any(v1::VolumeFacts::is_beside_controller));
        let Some(nodes) = self.offsets.due(&view.state, now, is_standalone) else { return };
        let since = now.saturating_sub(self.shared.settings.facts_fresh);
        let assignable = placement::assignable(&view.state, &self.shared.facts.volumes(since));
        if usize::try_from(assignable).is_ok_and(|assignable| assignable < nodes) {
            return;
        }
        let shared = self.shared.clone();
        self.beside("offsets topic", async move {
            let request = v1::CreateTopicRequest { name: OFFSETS_TOPIC.to_owned(), ..Default::default() };
            if let Err(error) = lifecycle::create(&shared, request).await {
                tracing::debug!(reason = ?error.reason(), error.message, "the controller could not create the topic for consumer offsets");
            }
        });
    }

    fn propose(&self, change: Change) {
        self.beside("propose", propose(self.shared.clone(), change));
    }

    fn beside(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.shared.host.tasks.spawn(name, work).detach();
    }
}

fn move_leader(view: &View, next: LeaderMove) -> Option<Change> {
    let partition = view.state.partition(next.partition)?;
    Some(Change::MoveLeader(v1::MoveLeader {
        topic_id: next.partition.topic_id.to_bytes(),
        partition: next.partition.index,
        partition_epoch: partition.partition_epoch.0,
        leader: next.to.0,
        leader_incarnation: view.state.spus().incarnation(next.to)?.0,
        reason: next.reason.to_owned(),
        former_leaves: next.former_leaves,
    }))
}

/// Proposes once. A failure is not retried here: the judge asks again while the reason exists.
async fn propose(shared: Shared, change: Change) {
    match shared.propose(change).await {
        Ok(proposed) => tracing::debug!(index = proposed.index, outcome = ?proposed.applied, "decided"),
        Err(error) => {
            tracing::debug!(reason = ?error.reason(), error.message, "the controllers did not commit a decision")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::SpuState;
    use crate::cluster::testing::Cluster;
    use crate::liveness::LivenessSettings;

    const BEAT: Duration = Duration::from_millis(500);

    /// Runs a judge of three nodes for `length`. Each of its turns takes `turn`, and its queue has room for
    /// `room` events. Nodes 1 and 2 send heartbeats on time, node 3 sends none. Returns the states that the
    /// judge proposed.
    fn judged(turn: Duration, room: usize, length: Duration) -> BTreeMap<SpuId, SpuState> {
        let state = Cluster::of(3).state;
        let settings = LivenessSettings::default();
        let start = Duration::from_secs(100);
        let mut judge = Judge::new(settings, start, 0, &state);
        let (events, mut queue) = mpsc::channel(room);
        let (mut beat_at, mut now) = (start, start);
        let mut wanted = BTreeMap::new();
        while now < start + length {
            while beat_at <= now {
                for spu in [1, 2].map(SpuId) {
                    let incarnation = state.spus().incarnation(spu).unwrap();
                    let beat = Event::Heartbeat { spu, incarnation, data_paths: Vec::new() };
                    // Like a session: an event is dropped if the queue is full.
                    drop(events.try_send((beat_at, beat)));
                }
                beat_at += BEAT;
            }
            for (at, event) in until_tick(now, &mut queue) {
                for command in judge.on(at, event, &state) {
                    if let Command::SetSpuState { spu, wanted: state, .. } = command {
                        wanted.insert(spu, state);
                    }
                }
            }
            now += turn;
        }
        wanted
    }

    #[test]
    fn a_heartbeat_is_judged_by_its_receipt_however_late_it_is_read() {
        let all = [Duration::from_millis(100), Duration::from_millis(900), Duration::from_secs(8)];
        for turn in all {
            let wanted = judged(turn, EVENTS_WAITING_MAX, Duration::from_secs(60));
            assert!(
                !wanted.contains_key(&SpuId(1)) && !wanted.contains_key(&SpuId(2)),
                "{turn:?}: {wanted:?}"
            );
        }
        let silent = judged(Duration::from_millis(900), EVENTS_WAITING_MAX, Duration::from_secs(60));
        assert_eq!(silent.get(&SpuId(3)), Some(&SpuState::Offline), "a silent one is found all the same");
    }

    #[test]
    fn a_full_queue_accuses_nobody() {
        // Each node sends sixteen heartbeats during one turn, and the queue holds only the first two of each.
        // So the nodes seem silent for seven seconds.
        let wanted = judged(Duration::from_secs(8), 4, Duration::from_secs(60));
        assert!(!wanted.contains_key(&SpuId(1)) && !wanted.contains_key(&SpuId(2)), "{wanted:?}");
    }
}
