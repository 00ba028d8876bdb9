//! State that all services of one controller share.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_health::Judgement;
use plimsoll_host::config::Secret;
use plimsoll_host::{Gate, Host};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ControllerId, SpuId};
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};
use tokio::sync::{mpsc, watch};

use super::answer;
use super::clocks;
use super::facts::FactsTable;
use super::propagation::{Audience, Propagation};
use crate::cluster::{ClusterState, Effect, Outcome, rules_of};
use crate::decisions::cluster_time::ClusterTime;
use crate::liveness::{Event, LivenessSettings};
use crate::notify::NotifySettings;
use crate::placement::{Layout, PlannerSettings};
use crate::raft_runtime::{ProposeError, Proposed, RaftHandle, Vantage, View};
use crate::session::access::actions::Requester;
use crate::session::leading::notify::{Judged, SharedBoard};
use crate::session::partitions::handover::{self, Urgency};
use crate::session::topics::producer_ids::ProducerIds;

/// Most events that wait for the judge. Further ones are dropped; the next heartbeat comes soon anyway.
pub(super) const EVENTS_WAITING_MAX: usize = 4096;

/// After an operator cancels an automatic move, only drains and rebuilds begin for this time.
const MOVES_HELD: Duration = Duration::from_secs(600);

/// Settings of sessions and decisions. [`SessionSettings::default`] has the values for production.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SessionSettings {
    /// Time limit of a proposal; after it the outcome is unknown. Default 5 s.
    pub propose_timeout: Duration,
    /// Time limit for a majority to confirm the leader before a read. Default 2 s.
    pub read_timeout: Duration,
    /// Time for which the creation of a topic waits for nodes to join. Default 8 s.
    pub placement_wait: Duration,
    /// Longest pause between two updates of a metadata stream. Default 1 s.
    pub bookmark_interval: Duration,
    /// Pause between two digests in a metadata stream. Default 30 s.
    pub digest_interval: Duration,
    /// Pause between two ticks of the judge. Default 100 ms.
    pub tick: Duration,
    /// Pause between two moves of leaderships to preferred replicas or off filling volumes. Default 500 ms.
    pub leader_move_interval: Duration,
    /// True if a leadership returns to the first replica of its partition. Default true.
    pub returns_leaders: bool,
    /// Reports of nodes are ignored when they are older than this. Default 3 s.
    pub facts_fresh: Duration,
    /// Time limit of one probe. Default 1 s.
    pub probe_timeout: Duration,
    /// The moves that begin by themselves. By default four run at a time, at 50 MiB/s for each node. Relief begins after
    /// 60 s, and a rebuild after 15 minutes.
    pub moves: PlannerSettings,
    /// True if the internal topic of consumer groups is created before the first group needs it. Default
    /// true.
    pub offsets_topic_early: bool,
    /// Shared secret that a storage node must present to register. Default none: every node may register.
    pub join_token: Option<Secret>,
    /// Ids of the storage nodes that may register. Default empty: every node may register.
    pub spus: BTreeSet<SpuId>,
    /// Timings of the judge.
    pub liveness: LivenessSettings,
    /// Receivers of notifications.
    pub notify: NotifySettings,
}

impl Default for SessionSettings {
    fn default() -> Self {
        Self {
            propose_timeout: Duration::from_secs(5),
            read_timeout: Duration::from_secs(2),
            placement_wait: Duration::from_secs(8),
            bookmark_interval: Duration::from_secs(1),
            digest_interval: Duration::from_secs(30),
            tick: Duration::from_millis(100),
            leader_move_interval: Duration::from_millis(500),
            returns_leaders: true,
            facts_fresh: Duration::from_secs(3),
            probe_timeout: Duration::from_secs(1),
            moves: PlannerSettings {
                moves_max: 4,
                relief_after: Duration::from_secs(60),
                rebuild_after: Duration::from_secs(900),
                balances: true,
                bytes_per_second: 50 << 20,
            },
            offsets_topic_early: true,
            join_token: None,
            spus: BTreeSet::new(),
            liveness: LivenessSettings::default(),
            notify: NotifySettings::default(),
        }
    }
}

impl SessionSettings {
    /// Checks the settings that depend on each other.
    ///
    /// # Errors
    /// A message for people that names both settings.
    pub fn check(&self) -> Result<(), String> {
        self.liveness.check()?;
        self.notify.check()?;
        if self.tick >= self.liveness.pause_after {
            return Err(
                "tick must be below liveness pause_after, or every turn looks like a pause".to_owned()
            );
        }
        if self.bookmark_interval.is_zero() || self.tick.is_zero() {
            return Err("tick and bookmark_interval must not be 0".to_owned());
        }
        if self.spus.contains(&SpuId(0)) {
            return Err("spus must not contain 0; the ids of storage nodes start at 1".to_owned());
        }
        if self.join_token.as_ref().is_some_and(Secret::is_empty) {
            return Err(
                "join_token must not be empty; to let every storage node join, leave it out".to_owned()
            );
        }
        Ok(())
    }
}

/// Handles and settings; clones share them.
#[derive(Clone, Debug)]
pub struct Shared {
    pub(super) host: Host,
    pub(super) gate: Gate,
    pub(super) id: ControllerId,
    pub(super) settings: SessionSettings,
    pub(super) raft: RaftHandle,
    pub(super) vantage: Vantage,
    pub(super) propagation: Propagation,
    pub(super) facts: FactsTable,
    /// Cluster time; kept up to date while this controller leads.
    pub(super) time: watch::Sender<ClusterTime>,
    pub(super) events: mpsc::Sender<(Duration, Event)>,
    pub(super) producer_ids: Arc<ProducerIds>,
    /// Changes of users and permissions take turns, because each replaces the result of the one before.
    pub(super) access_turn: Arc<tokio::sync::Mutex<()>>,
    pub(super) backup_reports: crate::session::store::backup::Reports,
    /// Alerts and their receivers while this controller leads.
    pub(super) board: watch::Sender<Option<SharedBoard>>,
    /// The last judgement of health, while this controller leads.
    pub(super) judgement: watch::Sender<Option<Arc<Judgement>>>,
    /// The last judgement that the notifications have taken, for the metrics.
    pub(super) judged: watch::Sender<Option<Arc<Judged>>>,
    /// Term in which this controller leads and its judge tracks every registered node.
    judging: watch::Sender<u64>,
    /// The last plan of moves, while this controller leads.
    pub(super) outlook: watch::Sender<Option<Arc<v1::ListMovesResponse>>>,
    /// See [`MOVES_HELD`].
    moves_held_until: watch::Sender<Duration>,
    stopping: watch::Receiver<bool>,
    /// `None` if the cluster acts by itself.
    requester: Option<Requester>,
}

impl Shared {
    /// Creates the shared state, and the queue that [`super::decide`] reads. `stopping` becomes true when the
    /// controller stops; open streams then end.
    pub fn new(
        host: Host,
        gate: Gate,
        id: ControllerId,
        settings: SessionSettings,
        raft: RaftHandle,
        vantage: Vantage,
        stopping: watch::Receiver<bool>,
    ) -> (Self, mpsc::Receiver<(Duration, Event)>) {
        let (events, queue) = mpsc::channel(EVENTS_WAITING_MAX);
        let facts = FactsTable::default();
        let time = watch::Sender::new(ClusterTime::default());
        let producer_ids = Arc::new(ProducerIds::default());
        let board = watch::Sender::new(None);
        let judging = watch::Sender::new(0);
        let moves_held_until = watch::Sender::new(Duration::ZERO);
        (
            Self {
                propagation: Propagation::new(host.clone()),
                host,
                gate,
                id,
                settings,
                raft,
                vantage,
                facts,
                time,
                events,
                producer_ids,
                access_turn: Arc::default(),
                backup_reports: crate::session::store::backup::Reports::default(),
                board,
                judgement: watch::Sender::new(None),
                judged: watch::Sender::new(None),
                judging,
                outlook: watch::Sender::new(None),
                moves_held_until,
                stopping,
                requester: None,
            },
            queue,
        )
    }

    /// A clone whose proposals name this client.
    pub(super) fn asked_by(&self, requester: Requester) -> Self {
        Self { requester: Some(requester), ..self.clone() }
    }

    /// Accepts writes in this term from now on: the judge has given every registered node a full deadline.
    pub(super) fn judges_in(&self, term: u64) {
        self.judging.send_replace(term);
    }

    /// Stops automatic moves for a while, because an operator cancelled one. Another leading controller does not know of this.
    pub(super) fn hold_moves(&self) {
        self.moves_held_until.send_replace(self.host.clock.now().saturating_add(MOVES_HELD));
    }

    pub(super) fn end_hold_of_moves(&self) {
        self.moves_held_until.send_replace(Duration::ZERO);
    }

    pub(super) fn holds_moves(&self, now: Duration) -> bool {
        now < *self.moves_held_until.borrow()
    }

    /// Counts the bytes of the cluster, from the recent reports.
    pub(super) fn layout(&self, state: &ClusterState) -> Layout {
        let since = self.host.clock.now().saturating_sub(self.settings.facts_fresh);
        Layout::of(state, &self.facts.volumes(since), &self.facts.sizes())
    }

    /// Checks that the disks of the controllers have room for more topics.
    pub(super) fn room_to_grow(&self) -> Result<(), ErrorDetail> {
        let view = self.leading()?;
        view.room_to_grow().map_err(answer::no_room_to_grow)
    }

    /// Returns the view if this controller leads.
    pub(super) fn leading(&self) -> Result<Arc<View>, ErrorDetail> {
        let view = self.raft.view();
        if view.is_leader && *self.judging.borrow() == view.term {
            return Ok(view);
        }
        // This controller is elected but has not applied all entries of former terms yet. That takes a
        // moment.
        let not_yet = view.leader == Some(self.id);
        Err(if not_yet {
            answer::no_quorum("this controller was just elected and is not ready yet")
        } else {
            answer::not_leading_now(&view)
        })
    }

    /// Like [`Self::leading`], but first waits for the entries that the caller may have seen at another controller.
    pub(super) async fn current(&self) -> Result<Arc<View>, ErrorDetail> {
        self.leading()?;
        self.applied(self.raft.told_commit()).await;
        self.leading()
    }

    /// Returns the view after a majority has confirmed that it is current. Works on every controller while
    /// the cluster has a leader.
    pub(super) async fn read(&self) -> Result<Arc<View>, ErrorDetail> {
        match self.raft.read_barrier(self.settings.read_timeout).await {
            Ok(index) => Ok(self.applied(index).await),
            // Only the disk of this controller fails. The caller can ask another one.
            Err(ProposeError::Disk { .. }) => Err(answer::no_quorum(
                "this controller can't write to its disk, so it can't confirm reads; ask another controller",
            )),
            Err(error) => Err(answer::from_propose(error)).map_err(|detail: ErrorDetail| ErrorDetail {
                // A read changes nothing, so its outcome is never unknown.
                outcome: v1::Outcome::NotWritten.into(),
                ..detail
            }),
        }
    }

    /// Returns the view once it includes the entry at `index`, or the latest one after a timeout.
    pub(super) async fn applied(&self, index: u64) -> Arc<View> {
        let mut views = self.raft.watch();
        let reached = views.wait_for(|view| view.applied_index >= index);
        if let Ok(Ok(view)) = self.host.clock.timeout(self.settings.read_timeout, reached).await {
            return Arc::clone(&view);
        }
        self.raft.view()
    }

    /// Proposes a change and waits until this controller has applied it. Leaders that the change replaces on purpose
    /// hand over their logs first. If a client asked for the change, this also waits for the servers that it may use next.
    pub(super) async fn propose(&self, change: Change) -> Result<Proposed, ErrorDetail> {
        self.propose_as(Urgency::of(&change), change).await
    }

    /// Like `propose`, but the caller says whether the change can wait for a handover.
    pub(super) async fn propose_as(&self, urgency: Urgency, change: Change) -> Result<Proposed, ErrorDetail> {
        let view = self.leading()?;
        let level = match &change {
            Change::RaiseFeatureLevel(raise) => FeatureLevel::from_wire(raise.level),
            _ => view.state.feature_level(),
        };
        let origin = self.requester.as_ref().map(|requester| Box::new(requester.origin(&change)));
        let audience = self.requester.as_ref().and(Audience::of(&change));
        let mut entry =
            v1::Entry { rules: rules_of(level), origin, change: Some(change), ..Default::default() };
        handover::prepare(self, &entry, urgency).await?;
        entry.time_ms = clocks::entry_ms(self, &entry);
        let proposed = self.raft.propose(entry, self.settings.propose_timeout).await;
        let proposed = proposed.map_err(answer::from_propose)?;
        let view = self.applied(proposed.index).await;
        if let (Some(audience), Outcome::Changed(_)) = (audience, &proposed.applied) {
            Box::pin(self.propagation.wait(&view, proposed.index, audience)).await;
        }
        Ok(proposed)
    }

    /// Like `propose`, but a change without effect is an error.
    pub(super) async fn change(&self, change: Change) -> Result<(u64, Effect), ErrorDetail> {
        let proposed = self.propose(change).await?;
        match proposed.applied {
            Outcome::Changed(effect) => Ok((proposed.index, effect)),
            Outcome::NoOp(mismatch) => Err(answer::mismatch(mismatch)),
        }
    }

    /// Sends an event to the judge. If the queue is full the event is dropped: heartbeats and probes repeat.
    pub(super) fn tell(&self, at: Duration, event: Event) {
        if self.events.try_send((at, event)).is_err() {
            tracing::debug!("the failure detector is overloaded and missed an event");
        }
    }

    /// Resolves when the controller stops. Cancel safe.
    pub(super) async fn stopped(&self) {
        let mut stopping = self.stopping.clone();
        // An error means that the controller has been dropped, which counts as stopped, too.
        drop(stopping.wait_for(|stopping| *stopping).await);
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_host::config::Secret;

    use super::*;
    use crate::session::testing::Alone;

    #[test]
    fn settings_that_do_not_agree_are_named() {
        type Set = fn(&mut SessionSettings);
        let rules: [(Set, &[&str]); 6] = [
            (|of| of.tick = of.liveness.pause_after, &["tick", "pause_after"]),
            (|of| of.tick = Duration::ZERO, &["tick"]),
            (|of| of.bookmark_interval = Duration::ZERO, &["bookmark_interval"]),
            (|of| of.join_token = Some(Secret::new("")), &["join_token"]),
            (|of| of.spus = [SpuId(0)].into(), &["spus"]),
            (|of| of.liveness.confirm = of.liveness.probe_interval, &["probe_interval", "confirm"]),
        ];
        assert_eq!(SessionSettings::default().check(), Ok(()));
        for (set, named) in rules {
            let mut settings = SessionSettings::default();
            set(&mut settings);
            let why = settings.check().expect_err(named[0]);
            assert!(named.iter().all(|name| why.contains(name)), "{named:?}: {why}");
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_accepts_writes_only_when_its_judge_follows_every_node() {
        let alone = Alone::start(SessionSettings::default()).await;
        let (shared, term) = (&alone.shared, alone.term);
        let change = || Change::AllocateProducerIds(v1::AllocateProducerIds { count: 1 });
        for judged in [0, term - 1] {
            shared.judges_in(judged);
            let refused = shared.propose(change()).await.unwrap_err();
            assert_eq!(refused.reason(), v1::Reason::NoQuorum, "{judged}");
        }
        shared.judges_in(term);
        shared.propose(change()).await.unwrap();
        alone.raft.stop(Duration::from_secs(1)).await;
    }
}
