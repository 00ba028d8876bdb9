//! The transactional ids of one partition of the internal topic, in one epoch of its leader. Pure.
//!
//! Each id does one thing at a time: it stores an entry, tells its participants a decision, or waits for a producer id.
//! Answers and markers come only from stored entries. All times are cluster time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::batch::Decision;
use plimsoll_proto::ids::ProducerId;
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use super::crowding::Crowding;
use super::entry::{Entry, Participant, State};
use super::rules::{self, Answer, ConnectionNumber, Request, Situation, Step};

/// Time after which an unused id is deleted. In a full store it gives way earlier.
pub(super) const IDLE_MS_MAX: u64 = 7 * 24 * 60 * 60 * 1000;
/// Longest time for which a request waits for its turn.
const WAIT_MS_MAX: u64 = 3000;
/// Most requests that wait for one id.
const WAITING_MAX: usize = 4096;
/// Pause before the end of a transaction is stored. The next transaction usually makes that write needless.
const SAVE_AFTER_MS: u64 = 1000;
/// Pause after the store has refused a write that no client asked for.
const AGAIN_MS: u64 = 200;
/// Most timers that one tick serves. Many ids may expire at the same time.
const DUE_AT_ONCE: usize = 64;

/// Names a request until it is answered.
pub(super) type Ticket = u64;

/// A stored decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ending {
    pub(super) producer: Producer,
    pub(super) serial: u64,
    pub(super) decision: Decision,
}

/// Commands to the owner of a coordinator.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Command {
    Answer(Ticket, Result<Answer, Box<ErrorDetail>>),
    /// Store the state of an id, or delete it. Then call [`Coordinator::stored`], but only with a certain result.
    Store(String, Option<Bytes>),
    /// Tell all participants. Then call [`Coordinator::told`].
    Tell(String, Ending, BTreeSet<Participant>),
    /// Get an unused producer id for [`Coordinator::fetched_id`].
    FetchId(String),
}

#[derive(Debug)]
struct Waiting {
    ticket: Ticket,
    request: Request,
    until_ms: u64,
}

#[derive(Debug, Default)]
enum Work {
    #[default]
    Idle,
    /// Stores `next`. The request that caused this is answered afterwards, or else takes its next step.
    Storing {
        next: Option<Entry>,
        cause: Option<Waiting>,
        answers: bool,
    },
    Telling,
    FetchingId,
}

/// One transactional id.
#[derive(Debug, Default)]
struct Slot {
    /// The stored entry, except that the store may still have `Ending` for `Ended`.
    entry: Option<Entry>,
    /// Set while the store has `Ending` for `Ended`: the time at which to correct that.
    save_at_ms: Option<u64>,
    work: Work,
    waiting: VecDeque<Waiting>,
    /// The newest connection that has added to the open transaction.
    added_on: Option<ConnectionNumber>,
    unused_id: Option<ProducerId>,
    /// The id writes nothing by itself before this time.
    paused_until_ms: u64,
    /// Its key in [`Coordinator::timers`].
    timer_ms: Option<u64>,
}

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Coordinator {
    slots: BTreeMap<String, Slot>,
    timers: BTreeSet<(u64, String)>,
    crowding: Crowding,
}

impl Coordinator {
    /// Takes over with the contents of the store. The commands finish the transactions that are decided.
    pub(super) fn new(
        entries: impl IntoIterator<Item = (String, Entry)>,
        now_ms: u64,
    ) -> (Self, Vec<Command>) {
        let (mut this, mut commands) = (Self::default(), Vec::new());
        for (id, entry) in entries {
            commands.extend(this.change(&id, now_ms, |slot, _| slot.entry = Some(entry)));
        }
        (this, commands)
    }

    pub(super) fn request(
        &mut self,
        id: &str,
        request: Request,
        ticket: Ticket,
        now_ms: u64,
    ) -> Vec<Command> {
        self.change(id, now_ms, |slot, commands| {
            if slot.waiting.len() < WAITING_MAX {
                slot.waiting.push_back(Waiting { ticket, request, until_ms: now_ms + WAIT_MS_MAX });
            } else {
                commands.push(refusal(ticket, busy("too many requests wait for this transactional id")));
            }
        })
    }

    /// Takes the result of a [`Command::Store`]. An error means that the entry will never be in the store.
    pub(super) fn stored(&mut self, id: &str, result: Result<(), ErrorDetail>, now_ms: u64) -> Vec<Command> {
        if let Some(full) = result.as_ref().err().filter(|detail| detail.reason() == Reason::OffsetsFull)
            && let Some(commands) = self.make_room(id, full.limit, now_ms)
        {
            return commands;
        }
        let mut commands = self.change(id, now_ms, |slot, commands| slot.stored(result, now_ms, commands));
        for waiting in self.crowding.on_written(id) {
            if let Some(Work::Storing { next, .. }) = self.slots.get(&waiting).map(|slot| &slot.work) {
                commands.push(Command::Store(waiting, next.as_ref().map(Entry::encode)));
            }
        }
        commands
    }

    /// Deletes the finished ids that were unused for longest, so that the write of `id` can be repeated. `None` if its
    /// request must be refused.
    fn make_room(&mut self, id: &str, limit_bytes: u64, now_ms: u64) -> Option<Vec<Command>> {
        let Work::Storing { cause: Some(cause), .. } = &self.slots.get(id)?.work else { return None };
        if now_ms >= cause.until_ms {
            return None;
        }
        let mut leaving = Vec::new();
        if !self.crowding.is_making_room() {
            let by_age = self.timers.iter().map(|(_, id)| id);
            let finished = by_age.filter(|id| self.slots.get(*id).is_some_and(Slot::is_finished));
            leaving.extend(finished.take(self.crowding.surplus(self.slots.len(), limit_bytes)).cloned());
            leaving.first()?;
        }
        let mut commands = Vec::new();
        for old in &leaving {
            commands.extend(
                self.change(old, now_ms, |slot, commands| commands.push(slot.store(old, None, None, false))),
            );
        }
        self.crowding.wait(id, leaving);
        Some(commands)
    }

    /// Notes that every participant has the result of a [`Command::Tell`] for good.
    pub(super) fn told(&mut self, id: &str, now_ms: u64) -> Vec<Command> {
        self.change(id, now_ms, |slot, _| {
            assert!(matches!(std::mem::take(&mut slot.work), Work::Telling));
            if let Some(entry) = &mut slot.entry
                && let State::Ending(decision) = entry.state
            {
                entry.state = State::Ended(decision);
                entry.participants.clear();
                slot.save_at_ms = Some(now_ms + SAVE_AFTER_MS);
            }
        })
    }

    /// Takes the result of a [`Command::FetchId`].
    pub(super) fn fetched_id(
        &mut self,
        id: &str,
        result: Result<ProducerId, ErrorDetail>,
        now_ms: u64,
    ) -> Vec<Command> {
        self.change(id, now_ms, |slot, commands| {
            assert!(matches!(std::mem::take(&mut slot.work), Work::FetchingId));
            match result {
                Ok(unused) => slot.unused_id = Some(unused),
                Err(detail) => {
                    let why = busy(&format!("the coordinator got no producer id: {}", detail.message));
                    commands
                        .extend(slot.waiting.drain(..).map(|waiting| refusal(waiting.ticket, why.clone())));
                }
            }
        })
    }

    /// Time passes: aborts transactions that have timed out, deletes idle ids, and refuses requests that wait too long.
    pub(super) fn tick(&mut self, now_ms: u64) -> Vec<Command> {
        let due = self.timers.iter().take_while(|(at_ms, _)| *at_ms <= now_ms).take(DUE_AT_ONCE);
        let due: Vec<String> = due.map(|(_, id)| id.clone()).collect();
        let mut commands = Vec::new();
        for id in due {
            commands.extend(self.change(&id, now_ms, |slot, commands| slot.tick(&id, now_ms, commands)));
        }
        commands
    }

    /// Cluster time has replaced the node's own clock, which may have been wrong by any amount. So all ages begin anew.
    pub(super) fn on_cluster_time(&mut self, now_ms: u64) -> Vec<Command> {
        let ids: Vec<String> = self.slots.keys().cloned().collect();
        ids.iter().flat_map(|id| self.change(id, now_ms, |slot, _| slot.begin_ages_at(now_ms))).collect()
    }

    /// Time of the next [`Coordinator::tick`] that has something to do.
    pub(super) fn next_tick_ms(&self) -> Option<u64> {
        self.timers.first().map(|(at_ms, _)| *at_ms)
    }

    pub(super) fn entry(&self, id: &str) -> Option<&Entry> {
        self.slots.get(id)?.entry.as_ref()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &Entry)> {
        self.slots.iter().filter_map(|(id, slot)| Some((id.as_str(), slot.entry.as_ref()?)))
    }

    /// Changes an id, lets it go on as far as it can, and sets its timer.
    fn change(
        &mut self,
        id: &str,
        now_ms: u64,
        change: impl FnOnce(&mut Slot, &mut Vec<Command>),
    ) -> Vec<Command> {
        let mut commands = Vec::new();
        let slot = self.slots.entry(id.to_owned()).or_default();
        let was_stored = slot.entry.is_some();
        change(slot, &mut commands);
        self.crowding.count(id, was_stored, slot.entry.is_some());
        slot.go_on(id, now_ms, &mut commands);
        let timer_ms =
            slot.waiting.front().map(|first| first.until_ms).into_iter().chain(slot.own_write_ms()).min();
        if let Some(at_ms) = std::mem::replace(&mut slot.timer_ms, timer_ms) {
            self.timers.remove(&(at_ms, id.to_owned()));
        }
        self.timers.extend(timer_ms.map(|at_ms| (at_ms, id.to_owned())));
        if slot.entry.is_none() && matches!(slot.work, Work::Idle) {
            assert!(slot.waiting.is_empty(), "requests wait only for work");
            self.slots.remove(id);
        }
        commands
    }
}

impl Slot {
    /// True if the id only waits for its expiry.
    fn is_finished(&self) -> bool {
        matches!(self.work, Work::Idle)
            && self.save_at_ms.is_none()
            && self.entry.as_ref().is_some_and(|entry| !entry.is_open())
    }

    fn begin_ages_at(&mut self, now_ms: u64) {
        let (next, cause) = match &mut self.work {
            Work::Storing { next, cause, .. } => (next.as_mut(), cause.as_mut()),
            Work::Idle | Work::Telling | Work::FetchingId => (None, None),
        };
        self.entry.iter_mut().chain(next).for_each(|entry| entry.set_times(|_| now_ms));
        self.waiting.iter_mut().chain(cause).for_each(|waiting| waiting.until_ms = now_ms + WAIT_MS_MAX);
        self.save_at_ms = self.save_at_ms.map(|_| now_ms + SAVE_AFTER_MS);
        self.paused_until_ms = 0;
    }

    fn go_on(&mut self, id: &str, now_ms: u64, commands: &mut Vec<Command>) {
        if let (Work::Idle, Some(entry)) = (&self.work, &self.entry)
            && let State::Ending(decision) = entry.state
        {
            let ending = Ending { producer: entry.producer, serial: entry.serial, decision };
            commands.push(Command::Tell(id.to_owned(), ending, entry.participants.clone()));
            self.work = Work::Telling;
        }
        let mut at = 0;
        while matches!(self.work, Work::Idle | Work::Telling)
            && let Some(waiting) = self.waiting.remove(at)
        {
            let Self { added_on, unused_id, .. } = *self;
            match (Situation { entry: self.entry.as_ref(), added_on, unused_id, now_ms })
                .step(&waiting.request)
            {
                Ok(Step::Answer(answer)) => commands.push(self.answer(&waiting, answer)),
                Err(detail) => commands.push(refusal(waiting.ticket, detail)),
                Ok(Step::StoreAndAnswer(mut next)) => {
                    rules::add_following(&mut next, self.waiting.range(at..).map(|next| &next.request));
                    commands.push(self.store(id, Some(next), Some(waiting), true));
                }
                Ok(Step::Store(next)) => commands.push(self.store(id, Some(next), Some(waiting), false)),
                Ok(Step::Wait) => {
                    self.waiting.insert(at, waiting);
                    at += 1;
                }
                Ok(Step::NeedsId) => {
                    self.waiting.insert(at, waiting);
                    self.begin(Work::FetchingId);
                    commands.push(Command::FetchId(id.to_owned()));
                }
            }
        }
    }

    fn answer(&mut self, waiting: &Waiting, answer: Answer) -> Command {
        if let Request::Add { connection, .. } = waiting.request {
            self.added_on = self.added_on.max(connection);
        }
        Command::Answer(waiting.ticket, Ok(answer))
    }

    fn begin(&mut self, work: Work) {
        assert!(matches!(self.work, Work::Idle), "an id that is ending changes only when that is done");
        self.work = work;
    }

    fn store(&mut self, id: &str, next: Option<Entry>, cause: Option<Waiting>, answers: bool) -> Command {
        let command = Command::Store(id.to_owned(), next.as_ref().map(Entry::encode));
        self.unused_id = None;
        self.begin(Work::Storing { next, cause, answers });
        command
    }

    fn stored(&mut self, result: Result<(), ErrorDetail>, now_ms: u64, commands: &mut Vec<Command>) {
        let Work::Storing { next, cause, answers } = std::mem::take(&mut self.work) else {
            unreachable!("each result belongs to a command");
        };
        if let Err(detail) = result {
            match cause {
                Some(cause) => commands.push(refusal(cause.ticket, detail)),
                None => self.paused_until_ms = now_ms + AGAIN_MS,
            }
            return;
        }
        if next.as_ref().is_none_or(|next| next.state != State::Ongoing) {
            self.added_on = None;
        }
        (self.entry, self.save_at_ms) = (next, None);
        let (Some(cause), Some(entry)) = (cause, &self.entry) else { return };
        if answers {
            let answer = Answer::of(entry, true);
            commands.push(self.answer(&cause, answer));
        } else {
            self.waiting.push_front(cause);
        }
    }

    /// Time at which the id changes without a request.
    fn own_write_ms(&self) -> Option<u64> {
        let entry = self.entry.as_ref().filter(|_| matches!(self.work, Work::Idle))?;
        let at_ms = match entry.state {
            State::Ongoing => entry.began_ms.saturating_add(entry.timeout_ms.into()),
            State::Empty | State::Ending(_) | State::Ended(_) => {
                self.save_at_ms.unwrap_or(entry.changed_ms.saturating_add(IDLE_MS_MAX))
            }
        };
        Some(at_ms.max(self.paused_until_ms))
    }

    fn tick(&mut self, id: &str, now_ms: u64, commands: &mut Vec<Command>) {
        let late = self.waiting.partition_point(|waiting| waiting.until_ms <= now_ms);
        for late in self.waiting.drain(..late) {
            let why = match self.work {
                Work::Telling => {
                    "the last transaction is still ending: a partition or a group is not available"
                }
                Work::FetchingId => "the coordinator waits for a controller",
                Work::Idle | Work::Storing { .. } => "the coordinator waits for the replicas of its store",
            };
            commands.push(refusal(late.ticket, busy(why)));
        }
        let is_due = self.own_write_ms().is_some_and(|at_ms| at_ms <= now_ms);
        let Some(entry) = self.entry.as_ref().filter(|_| is_due) else { return };
        let next = match entry.state {
            State::Ongoing => Some(rules::timed_out(entry, now_ms)),
            State::Empty | State::Ending(_) | State::Ended(_) => self.save_at_ms.map(|_| entry.clone()),
        };
        commands.push(self.store(id, next, None, false));
    }
}

fn refusal(ticket: Ticket, detail: ErrorDetail) -> Command {
    Command::Answer(ticket, Err(Box::new(detail)))
}

/// The outcome is unknown, because a request may wait after its first step.
pub(super) fn busy(why: &str) -> ErrorDetail {
    ErrorDetail::unknown(Reason::CoordinatorBusy, why).retry_after(Duration::from_millis(100))
}
