//! Random faults, receivers that fail, and changes of the leading controller, each run from a seed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_health::{Judgement, Picture};
use plimsoll_host::Random;
use plimsoll_proto::v1::{self, AlertState, VolumeState, entry::Change};

use super::board::ALERTS_MAX;
use super::*;
use crate::cluster::testing::Cluster;
use crate::cluster::{ClusterState, Outcome, RULES_VERSION};

const START_MS: u64 = 1_700_000_000_000;
const ALERTMANAGER: usize = 0;
const WEBHOOK: usize = 1;

/// Knowledge of a receiver, and everything that it was sent.
#[derive(Default)]
struct Inbox {
    /// End of each alert, in milliseconds since 1970.
    ends: BTreeMap<String, u64>,
    /// Time, alert and true for the end of a fault.
    log: Vec<(u64, v1::Alert, bool)>,
    down: bool,
}

struct World {
    cluster: Cluster,
    alerts: OpenAlerts,
    board: Board,
    inboxes: [Inbox; 2],
    at: Duration,
    random: Random,
}

fn settings() -> NotifySettings {
    NotifySettings {
        alertmanager: vec!["http://a:1".parse().unwrap()],
        webhook: vec!["http://b:1/hook".parse().unwrap()],
        ..NotifySettings::default()
    }
}

fn board(state: &ClusterState, now: Now, random: &Random) -> Board {
    let receivers = settings().receivers();
    Board::new(settings(), receivers, random, now, state.alerts().notified())
}

impl World {
    fn new(seed: u64) -> Self {
        let (cluster, random) = (Cluster::of(4), Random::seeded(seed));
        let at = Duration::from_secs(1);
        let now = Now { at, date_ms: START_MS };
        let board = board(&cluster.state, now, &random);
        let alerts = OpenAlerts::new(settings(), cluster.state.alerts().notified());
        Self { cluster, alerts, board, inboxes: Default::default(), at, random }
    }

    fn now(&self) -> Now {
        let ms = u64::try_from(self.at.as_millis()).unwrap();
        Now { at: self.at, date_ms: START_MS + ms }
    }

    fn apply(&mut self, change: Change) {
        self.cluster.index += 1;
        let time_ms = self.now().date_ms;
        let entry = v1::Entry { rules: RULES_VERSION, time_ms, change: Some(change), ..Default::default() };
        let applied = self.cluster.state.apply(self.cluster.index, &entry);
        assert!(matches!(applied.outcome, Outcome::Changed(_)), "{:?}", applied.outcome);
    }

    /// Lets the volume of a node fill, or recover.
    fn toggle(&mut self, spu: u32) {
        let (writable, full) = (VolumeState::Writable, VolumeState::WriteOffline);
        let is_full = self.current().iter().any(|alert| alert.spu_id == spu);
        let (from, to) = if is_full { (full, writable) } else { (writable, full) };
        self.apply(self.cluster.volume_state(spu, from, to));
    }

    fn current(&self) -> Vec<v1::Alert> {
        self.cluster.state.alerts().all()
    }

    fn look(&mut self) {
        let (now, state) = (self.now(), &self.cluster.state);
        let committed = state.alerts().all();
        // A cluster without nodes has no findings, so only the entries count.
        let status = v1::ClusterStatusResponse { leader: 1, ..Default::default() };
        let picture = Picture {
            status: &status,
            topics: &[],
            events: &[],
            receivers: &[],
            encrypted: true,
            now_ms: now.date_ms,
        };
        let judgement = Judgement::new(&picture, &committed);
        self.alerts
            .look(now, committed, Some(&judgement), |alert| state.alerts().is_muted(alert, now.date_ms));
        self.board.look(now, self.alerts.alerts(), |alert| state.alerts().ended_ms(alert));
    }

    /// One turn of the receiver's task. Returns false if nothing was due or the request failed.
    fn send(&mut self, line: usize) -> bool {
        let now = self.now();
        let Some(batch) = self.board.next(line, now) else {
            assert!(!self.board.is_due(line, now, 0));
            return false;
        };
        assert!((1..=256).contains(&batch.items.len()));
        if self.inboxes[line].down {
            self.board.failed(line, now, &batch, "refused".to_owned(), false);
            return false;
        }
        let firing: BTreeSet<String> = self.current().into_iter().map(|alert| alert.id).collect();
        let valid_ms = now.date_ms + u64::try_from(settings().validity().as_millis()).unwrap();
        let inbox = &mut self.inboxes[line];
        for Item { alert, ended_ms } in &batch.items {
            assert!(ended_ms.is_none() || !firing.contains(&alert.id), "resolved while it fires: {alert:?}");
            inbox.ends.insert(alert.id.clone(), ended_ms.unwrap_or(valid_ms));
            inbox.log.push((now.date_ms, alert.clone(), ended_ms.is_some()));
        }
        self.board.taken(line, now, &batch);
        while let Some(note) = self.board.notes(line) {
            self.apply(Change::NoteNotified(note.clone()));
            self.board.noted(line, &note);
        }
        true
    }

    /// Lets time pass, with a look at the state each second.
    fn pass(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.at += Duration::from_secs(1);
            self.look();
            while self.send(ALERTMANAGER) {}
            while self.send(WEBHOOK) {}
        }
    }

    /// Another controller leads. It knows only the applied state.
    fn fail_over(&mut self) {
        self.alerts = OpenAlerts::new(settings(), self.cluster.state.alerts().notified());
        self.board = board(&self.cluster.state, self.now(), &self.random);
    }

    fn active(&self, line: usize) -> BTreeSet<String> {
        let now_ms = self.now().date_ms;
        let ends = self.inboxes[line].ends.iter();
        ends.filter(|(id, ends_ms)| **ends_ms > now_ms && *id != WATCHDOG).map(|(id, _)| id.clone()).collect()
    }

    /// Notifications of the webhook without the watchdog, as (code, is over).
    fn told(&self) -> Vec<(String, bool)> {
        let log = self.inboxes[WEBHOOK].log.iter().filter(|(_, alert, _)| alert.code != WATCHDOG);
        log.map(|(_, alert, over)| (alert.code.clone(), *over)).collect()
    }
}

/// Each change comes once and in order.
fn check_log(log: &[(u64, v1::Alert, bool)], firing: &BTreeSet<String>, seed: u64) {
    let mut open = BTreeSet::new();
    for (_, alert, over) in log.iter().filter(|(_, alert, _)| alert.code != WATCHDOG) {
        let id = alert.id.clone();
        let new = if *over { open.remove(&id) } else { open.insert(id) };
        assert!(new, "seed {seed}: {} twice, over: {over}", alert.id);
    }
    assert_eq!(&open, firing, "seed {seed}");
}

#[test]
fn one_fault_is_told_once_and_its_end_once_over_any_number_of_leaders() {
    let mut world = World::new(1);
    world.toggle(1);
    let since_ms = world.current()[0].since_ms;
    world.pass(29);
    assert!(world.told().is_empty(), "it may still pass");
    world.pass(5);
    for _ in 0..3 {
        world.fail_over();
        world.pass(100);
    }
    world.toggle(1);
    world.fail_over();
    world.pass(1000);
    assert_eq!(world.told(), [("DISK_FULL".to_owned(), false), ("DISK_FULL".to_owned(), true)]);
    let mut starts = world.inboxes[ALERTMANAGER].log.iter().filter(|(_, alert, _)| alert.code != WATCHDOG);
    assert!(starts.all(|(_, alert, _)| alert.since_ms == since_ms));
}

#[test]
fn short_faults_are_sent_only_if_they_add_up_to_the_delay_within_ten_minutes() {
    for (calm_s, notifications) in [(700, 0), (300, 0), (270, 1), (10, 1)] {
        let mut world = World::new(2);
        for _ in 0..12 {
            world.toggle(1);
            world.pass(11);
            world.toggle(1);
            world.pass(calm_s);
        }
        assert_eq!(world.told().len(), notifications, "{calm_s}: {:?}", world.told());
    }
}

#[test]
fn a_fault_that_comes_back_stays_one_alert_for_days_and_over_leaders() {
    let mut world = World::new(3);
    for round in 0..20 {
        world.toggle(1);
        world.pass(60);
        if round % 6 == 4 {
            // A note about the same node makes the state forget old ones.
            world.at += Duration::from_secs(2 * 86_400);
            let other = v1::Alert { id: "other".to_owned(), spu_id: 1, index: 1, ..Default::default() };
            let note = v1::NoteNotified {
                receiver: "other".to_owned(),
                resolved: vec![other],
                ..Default::default()
            };
            world.apply(Change::NoteNotified(note));
            world.fail_over();
        }
    }
    let told = |ends: &[bool]| Vec::from_iter(ends.iter().map(|over| ("DISK_FULL".to_owned(), *over)));
    assert_eq!(world.told(), told(&[false, true, false]));
    world.pass(250);
    assert_eq!(world.told(), told(&[false, true, false, true]));
}

#[test]
fn an_alert_of_an_entry_needs_no_judgement() {
    let mut world = World::new(8);
    world.toggle(1);
    for expected in [AlertState::Pending, AlertState::Firing] {
        world.alerts.look(world.now(), world.current(), None, |_| false);
        assert_eq!(world.alerts.alerts(), [(world.current().remove(0), expected)]);
        world.at += Duration::from_secs(30);
    }
}

#[test]
fn a_window_holds_back_what_begins_in_it() {
    let mut world = World::new(4);
    let from_ms = world.now().date_ms;
    let window = |spu_id, topic: &str| v1::MaintenanceWindow {
        spu_id,
        topic: topic.to_owned(),
        from_ms,
        until_ms: from_ms + 600_000,
        ..Default::default()
    };
    let windows = vec![window(1, ""), window(0, "t")];
    world.apply(Change::SetMaintenance(v1::SetMaintenance { since_index: 0, windows }));
    world.toggle(1);
    world.toggle(2);
    world.pass(300);
    assert_eq!(world.told().len(), 1, "only node 1 is muted");
    let listed = world.board.listed(world.now());
    let state = |spu| {
        let of = |status: &&v1::AlertStatus| status.alert.as_ref().is_some_and(|alert| alert.spu_id == spu);
        listed.alerts.iter().find(of).map(v1::AlertStatus::state)
    };
    assert_eq!((state(1), state(2)), (Some(AlertState::Muted), Some(AlertState::Firing)));
    world.pass(299);
    assert_eq!(world.told().len(), 1);
    world.pass(5);
    assert_eq!(world.told().len(), 2, "it still fires at the end of the window");
}

#[test]
fn a_dead_receiver_delays_no_other_one_and_learns_the_present_state() {
    let mut world = World::new(5);
    world.inboxes[WEBHOOK].down = true;
    world.toggle(1);
    world.toggle(2);
    world.pass(40);
    assert_eq!(world.active(ALERTMANAGER).len(), 2);
    world.toggle(1);
    world.pass(600);
    let receivers = world.board.deliveries(world.at).receivers;
    let [fine, dead] = &receivers[..] else { panic!("{receivers:?}") };
    assert_eq!((fine.firing, fine.failed_total, dead.firing, dead.sent_total), (1, 0, 0, 0));
    assert_eq!((dead.waiting, fine.waits_for), (2, Duration::ZERO), "one alert and the watchdog");
    assert!(dead.waits_for >= Duration::from_secs(640) && dead.failed_total > 0, "{dead:?}");
    world.inboxes[WEBHOOK].down = false;
    world.pass(20);
    assert_eq!(world.board.deliveries(world.at).receivers[WEBHOOK].waits_for, Duration::ZERO);
    assert_eq!(world.told(), [("DISK_FULL".to_owned(), false)], "only what still fires");
    assert!(world.inboxes[WEBHOOK].log.iter().all(|(_, alert, _)| alert.spu_id != 1));
}

#[test]
fn a_receiver_that_restarted_is_told_again_at_once() {
    let mut world = World::new(7);
    world.toggle(1);
    world.toggle(2);
    world.pass(35);
    world.inboxes[ALERTMANAGER].down = true;
    world.toggle(3);
    world.pass(35);
    world.inboxes[ALERTMANAGER] = Inbox::default();
    world.pass(12);
    assert_eq!(world.active(ALERTMANAGER).len(), 3);
}

#[test]
fn what_does_not_fit_is_counted_and_never_critical() {
    let mut world = World::new(6);
    let alert = |code: &str, number: usize| v1::Alert {
        id: format!("{code}/{number}"),
        code: code.to_owned(),
        subject: number.to_string(),
        since_ms: 1,
        ..Default::default()
    };
    let warnings = (0..ALERTS_MAX + 5).map(|number| alert("DISK_NEARFULL", number));
    let critical = (0..300).map(|number| alert("DISK_FULL", number));
    let now = world.now();
    let firing = warnings.chain(critical).map(|alert| (alert, AlertState::Firing));
    world.board.look(now, firing.collect(), |_| None);
    // The watchdog takes a place, too.
    assert_eq!(world.board.listed(now).left_out, 6);
    let batch = world.board.next(ALERTMANAGER, now).unwrap();
    assert_eq!(batch.items.len(), 256);
    assert!(batch.items.iter().all(|item| item.alert.code == "DISK_FULL"), "critical ones come first");
}

mod long {
    use super::*;

    #[test]
    fn receivers_agree_with_the_state_whatever_fails() {
        for seed in 0..60 {
            let mut world = World::new(seed);
            let random = Random::seeded(seed);
            for _ in 0..120 {
                match random.below(10) {
                    0..5 => world.toggle(1 + u32::try_from(random.below(4)).unwrap()),
                    5 => world.fail_over(),
                    6 => world.inboxes[usize::try_from(random.below(2)).unwrap()].down ^= true,
                    _ => world.pass(random.below(400)),
                }
            }
            world.inboxes.iter_mut().for_each(|inbox| inbox.down = false);
            world.pass(1000);
            let open = world.alerts.alerts().into_iter().map(|(alert, _)| alert);
            let (firing, subjects): (BTreeSet<String>, Vec<String>) =
                open.map(|alert| (alert.id, alert.subject)).unzip();
            assert_eq!(
                subjects,
                Vec::from_iter(world.current().into_iter().map(|alert| alert.subject)),
                "seed {seed}"
            );
            assert_eq!(world.active(ALERTMANAGER), firing, "seed {seed}");
            check_log(&world.inboxes[WEBHOOK].log, &firing, seed);
        }
    }
}
