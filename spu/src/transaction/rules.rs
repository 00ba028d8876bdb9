//! The effect of one request on a transactional id. Pure.
//!
//! ```text
//!   init --> Empty --add--> Ongoing --end, init, timeout--> Ending --every participant knows--> Ended
//!              ^               ^                                                                  | |
//!              |               +------------------------------- add ------------------------------+ |
//!              +----------------------------------------------- init -------------------------------+
//! ```

use std::collections::BTreeSet;

use plimsoll_proto::batch::Decision;
use plimsoll_proto::ids::{ProducerEpoch, ProducerId};
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use super::entry::{Entry, Participant, State};

/// Highest epoch that a producer gets. One more is left for the markers that fence it.
pub(super) const EPOCH_LAST: ProducerEpoch = ProducerEpoch(i16::MAX - 1);
/// Most partitions and groups of one transaction.
pub(super) const PARTICIPANTS_MAX: usize = 16_384;
/// Time after the end of a transaction in which a commit without a transaction counts as [early](early_commit).
pub(super) const EARLY_COMMIT_MS: u64 = 1000;

/// Counts the connections of a listener in the order in which they were opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConnectionNumber(pub u64);

/// A producer's request to end its transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct End {
    /// The producer.
    pub producer: Producer,
    /// Commit or abort.
    pub decision: Decision,
    /// Set if the producer keeps its epoch, as older Kafka clients do. Then only the connection can show that a request
    /// is late and meant an earlier transaction.
    pub keeps_epoch_on: Option<ConnectionNumber>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// Asks for a producer. `current` is set if the client has one, and must not take the id back from another client.
    Init {
        timeout_ms: u32,
        current: Option<Producer>,
    },
    Add {
        producer: Producer,
        participants: BTreeSet<Participant>,
        connection: Option<ConnectionNumber>,
    },
    /// Checks that the open transaction has this participant.
    Verify {
        producer: Producer,
        participant: Participant,
    },
    End(End),
    /// An operator aborts the open transaction.
    Abort,
}

/// The state of an id after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) producer: Producer,
    pub(super) serial: u64,
    /// True if this request has changed the id.
    pub(super) has_changed: bool,
}

impl Answer {
    pub(super) fn of(entry: &Entry, has_changed: bool) -> Self {
        Self { producer: entry.producer, serial: entry.serial, has_changed }
    }
}

/// The next step of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Answer(Answer),
    /// Store this entry, then answer with it.
    StoreAndAnswer(Entry),
    /// Store this entry, then ask for the next step.
    Store(Entry),
    /// Ask again when the transaction has ended.
    Wait,
    /// Ask again with an unused producer id.
    NeedsId,
}

/// An id, and all else that a step depends on.
pub(super) struct Situation<'a> {
    pub(super) entry: Option<&'a Entry>,
    /// The newest connection that has added to the open transaction, if this coordinator knows it.
    pub(super) added_on: Option<ConnectionNumber>,
    pub(super) unused_id: Option<ProducerId>,
    pub(super) now_ms: u64,
}

impl Situation<'_> {
    pub(super) fn step(&self, request: &Request) -> Result<Step, ErrorDetail> {
        let known = || self.entry.ok_or_else(unknown_id);
        match request {
            Request::Init { timeout_ms, current } => self.init(*timeout_ms, *current),
            Request::Add { producer, participants, .. } => self.add(known()?, *producer, participants),
            Request::Verify { producer, participant } => verify(known()?, *producer, participant),
            Request::End(end) => self.end(known()?, end),
            Request::Abort => Ok(match known()? {
                entry if entry.state == State::Ongoing => {
                    Step::StoreAndAnswer(decided_with_next_epoch(entry, Decision::Abort, None, self.now_ms))
                }
                entry => Step::Answer(Answer::of(entry, false)),
            }),
        }
    }

    fn init(&self, timeout_ms: u32, current: Option<Producer>) -> Result<Step, ErrorDetail> {
        let empty = |producer, previous, serial| Entry {
            state: State::Empty,
            producer,
            previous,
            serial,
            timeout_ms,
            began_ms: 0,
            changed_ms: self.now_ms,
            participants: BTreeSet::new(),
        };
        let Some(entry) = self.entry else {
            return Ok(self.with_new_id(|producer| empty(producer, current, 0)));
        };
        let is_repeated = current.is_some() && current == entry.previous;
        if !is_repeated && current.is_some_and(|current| current != entry.producer) {
            return Err(fenced());
        }
        Ok(match entry.state {
            State::Ongoing => {
                Step::Store(decided_with_next_epoch(entry, Decision::Abort, current, self.now_ms))
            }
            State::Ending(_) => Step::Wait,
            State::Empty | State::Ended(_) if is_repeated => self.hand_out(entry),
            State::Empty | State::Ended(_) => {
                self.with_next_epoch(entry, |next| empty(next, current, entry.serial))
            }
        })
    }

    fn add(
        &self,
        entry: &Entry,
        producer: Producer,
        added: &BTreeSet<Participant>,
    ) -> Result<Step, ErrorDetail> {
        check_producer(entry, producer)?;
        let mut next = match entry.state {
            State::Ending(_) => return Ok(Step::Wait),
            State::Ongoing if added.is_subset(&entry.participants) => {
                return Ok(Step::Answer(Answer::of(entry, false)));
            }
            State::Ongoing => entry.clone(),
            State::Empty | State::Ended(_) => Entry {
                state: State::Ongoing,
                previous: None,
                serial: entry.serial + 1,
                began_ms: self.now_ms,
                ..entry.clone()
            },
        };
        next.changed_ms = self.now_ms;
        next.participants.extend(added.iter().cloned());
        if next.participants.len() > PARTICIPANTS_MAX {
            let why = format!("a transaction may have at most {PARTICIPANTS_MAX} partitions and groups");
            return Err(ErrorDetail::not_written(Reason::RecordTooLarge, why));
        }
        Ok(Step::StoreAndAnswer(next))
    }

    fn end(&self, entry: &Entry, end: &End) -> Result<Step, ErrorDetail> {
        let End { producer, decision, keeps_epoch_on } = *end;
        let decided = match entry.state {
            State::Ending(decided) | State::Ended(decided) => Some(decided),
            State::Empty | State::Ongoing => None,
        };
        if entry.previous == Some(producer) && decided.is_some() {
            // The client has missed the answer, or its transaction has timed out.
            return match keeps_epoch_on {
                None if decided == Some(decision) => Ok(self.hand_out(entry)),
                None => Err(not_open(entry)),
                Some(_) if decided == Some(decision) && decision == Decision::Commit => {
                    Ok(Step::Answer(Answer::of(entry, false)))
                }
                Some(_) => Err(fenced()),
            };
        }
        check_producer(entry, producer)?;
        let now_ms = self.now_ms;
        match (entry.state, keeps_epoch_on) {
            (State::Ongoing, None) => {
                let next = decided_with_next_epoch(entry, decision, Some(producer), now_ms);
                Ok(if next.producer.epoch > EPOCH_LAST {
                    Step::Store(next)
                } else {
                    Step::StoreAndAnswer(next)
                })
            }
            (State::Ongoing, Some(connection)) if Some(connection) < self.added_on => {
                let why = "a later connection has added to the open transaction; connect again";
                Err(ErrorDetail::not_written(Reason::ExpectationFailed, why))
            }
            (State::Ongoing, Some(_)) => Ok(Step::StoreAndAnswer(Entry {
                state: State::Ending(decision),
                changed_ms: now_ms,
                ..entry.clone()
            })),
            (_, Some(_)) if decided == Some(decision) => Ok(Step::Answer(Answer::of(entry, false))),
            // The client may have sent records that have not arrived yet. The next epoch fences them.
            (State::Empty | State::Ended(_), None) if decision == Decision::Abort => {
                let (state, previous) = (State::Ended(Decision::Abort), Some(producer));
                let aborted =
                    |producer| Entry { state, producer, previous, changed_ms: now_ms, ..entry.clone() };
                Ok(self.with_next_epoch(entry, aborted))
            }
            (State::Ending(_), None) if decision == Decision::Abort => Ok(Step::Wait),
            (State::Ending(_), None) => Err(early_commit()),
            (State::Ended(_), None) if now_ms < entry.changed_ms.saturating_add(EARLY_COMMIT_MS) => {
                Err(early_commit())
            }
            (State::Empty | State::Ending(_) | State::Ended(_), _) => Err(not_open(entry)),
        }
    }

    /// Answers with the producer of an entry. If its epochs are used up, it first gets a new id.
    fn hand_out(&self, entry: &Entry) -> Step {
        match entry.state {
            _ if entry.producer.epoch <= EPOCH_LAST => Step::Answer(Answer::of(entry, false)),
            // The markers need the old id.
            State::Ongoing | State::Ending(_) => Step::Wait,
            State::Empty | State::Ended(_) => {
                self.with_new_id(|producer| Entry { producer, ..entry.clone() })
            }
        }
    }

    fn with_next_epoch(&self, entry: &Entry, next: impl FnOnce(Producer) -> Entry) -> Step {
        if entry.producer.epoch < EPOCH_LAST {
            Step::StoreAndAnswer(next(raised(entry.producer)))
        } else {
            self.with_new_id(next)
        }
    }

    fn with_new_id(&self, next: impl FnOnce(Producer) -> Entry) -> Step {
        let first = self.unused_id.map(|id| Producer { id, epoch: ProducerEpoch(0) });
        first.map_or(Step::NeedsId, |first| Step::StoreAndAnswer(next(first)))
    }
}

/// Lets the write of an open transaction also serve the requests that are next, as far as they only add to it. Otherwise
/// a producer that sends to many partitions at once would wait for one synced write each.
pub(super) fn add_following<'a>(next: &mut Entry, following: impl Iterator<Item = &'a Request>) {
    for request in following {
        match request {
            Request::Add { producer, participants, .. }
                if next.state == State::Ongoing
                    && *producer == next.producer
                    && next.participants.len() + participants.len() <= PARTICIPANTS_MAX =>
            {
                next.participants.extend(participants.iter().cloned());
            }
            _ => return,
        }
    }
}

/// The entry after a timeout. The producer may go on once it has asked for its next epoch.
pub(super) fn timed_out(entry: &Entry, now_ms: u64) -> Entry {
    decided_with_next_epoch(entry, Decision::Abort, Some(entry.producer), now_ms)
}

/// Needs no new producer id, so it works without a controller.
fn decided_with_next_epoch(
    entry: &Entry,
    decision: Decision,
    previous: Option<Producer>,
    now_ms: u64,
) -> Entry {
    assert_eq!(entry.state, State::Ongoing);
    let (state, producer) = (State::Ending(decision), raised(entry.producer));
    Entry { state, producer, previous, changed_ms: now_ms, ..entry.clone() }
}

fn raised(producer: Producer) -> Producer {
    Producer { epoch: ProducerEpoch(producer.epoch.0.saturating_add(1)), ..producer }
}

fn verify(entry: &Entry, producer: Producer, participant: &Participant) -> Result<Step, ErrorDetail> {
    check_producer(entry, producer)?;
    if entry.state == State::Ongoing && entry.participants.contains(participant) {
        return Ok(Step::Answer(Answer::of(entry, false)));
    }
    let why = format!("{participant} is not part of an open transaction of this producer");
    Err(ErrorDetail::not_written(Reason::InvalidTransactionState, why))
}

fn check_producer(entry: &Entry, producer: Producer) -> Result<(), ErrorDetail> {
    if producer == entry.producer && producer.epoch <= EPOCH_LAST {
        Ok(())
    } else if producer.id == entry.producer.id
        || entry.previous.is_some_and(|previous| previous.id == producer.id)
    {
        Err(fenced())
    } else {
        let why = format!("the transactional id does not belong to producer {}", producer.id);
        Err(ErrorDetail::not_written(Reason::UnknownTransactionalId, why))
    }
}

pub(super) fn unknown_id() -> ErrorDetail {
    ErrorDetail::not_written(
        Reason::UnknownTransactionalId,
        "the transactional id does not exist, or has expired",
    )
}

fn fenced() -> ErrorDetail {
    let why = "another producer has taken over the transactional id, or the transaction has timed out";
    ErrorDetail::not_written(Reason::ProducerFenced, why)
}

/// Kafka's Java client can send a commit before the records of its transaction, if it has just ended the one before. After
/// this refusal it sends them, and repeats the commit. After [`not_open`] it would give up. Apache Kafka refuses in this way
/// while it writes markers; ours are often written before the request arrives.
fn early_commit() -> ErrorDetail {
    let why = "the last transaction has just ended, and the next one has no records yet";
    ErrorDetail::not_written(Reason::CoordinatorBusy, why)
}

fn not_open(entry: &Entry) -> ErrorDetail {
    let why = match entry.state {
        State::Empty | State::Ongoing => "the producer has not begun a transaction",
        State::Ending(Decision::Commit) | State::Ended(Decision::Commit) => {
            "no transaction is open; the last one was committed"
        }
        State::Ending(Decision::Abort) | State::Ended(Decision::Abort) => {
            "no transaction is open; the last one was aborted, or has timed out"
        }
    };
    ErrorDetail::not_written(Reason::InvalidTransactionState, why)
}
