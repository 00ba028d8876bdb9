//! The state of a transactional id, and its format in the offset store.
//!
//! ```text
//!   state u8 | producer id i64 | epoch i16 | previous id i64, or -1 | previous epoch i16 | serial u64 | timeout u32
//!   | began at u64 | changed at u64 | { 0u8 | topic id 16 | count u32 | partition u32* }* | { 1u8 | length u32 | group }*
//! ```
//!
//! Only participants change the size. So a decision takes exactly the room of the open transaction that it replaces.

use std::collections::BTreeSet;
use std::fmt;

use bytes::{Buf as _, BufMut as _, Bytes};
use plimsoll_proto::batch::Decision;
use plimsoll_proto::ids::{PartitionId, ProducerEpoch, ProducerId, TopicId};
use plimsoll_proto::transaction::Producer;
use plimsoll_proto::v1::{self, TransactionState};

use crate::group::by_topic;

const TOPIC: u8 = 0;
const GROUP: u8 = 1;
/// The states, by their number in the format.
const STATES: [State; 6] = [
    State::Empty,
    State::Ongoing,
    State::Ending(Decision::Commit),
    State::Ending(Decision::Abort),
    State::Ended(Decision::Commit),
    State::Ended(Decision::Abort),
];

/// Something that a transaction changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Participant {
    /// The transaction appends records to a partition.
    Partition(PartitionId),
    /// The transaction commits offsets of a group.
    Group(String),
}

impl fmt::Display for Participant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Partition(partition) => write!(f, "partition {partition}"),
            Self::Group(group) => write!(f, "group {group}"),
        }
    }
}

/// State of the latest transaction of an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// The producer has begun none.
    Empty,
    Ongoing,
    /// The decision is made. Some participants may not know it yet.
    Ending(Decision),
    Ended(Decision),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) state: State,
    /// The only producer that may begin a transaction. Markers carry its id and epoch.
    pub(super) producer: Producer,
    /// The same client with its former epoch, if it may not have heard of `producer` yet.
    pub(super) previous: Option<Producer>,
    /// Number of the latest transaction. With it, participants recognise late markers and late writes.
    pub(super) serial: u64,
    pub(super) timeout_ms: u32,
    /// Cluster time at which the transaction began; 0 without one.
    pub(super) began_ms: u64,
    pub(super) changed_ms: u64,
    pub(super) participants: BTreeSet<Participant>,
}

impl Entry {
    pub(super) fn is_open(&self) -> bool {
        matches!(self.state, State::Ongoing | State::Ending(_))
    }

    /// Adapts the times to a new coordinator. While that one has only its own clock, which may be wrong, ages begin anew.
    pub(super) fn take_over(&mut self, now_ms: u64, is_cluster_time: bool) {
        self.set_times(|at_ms| if is_cluster_time { at_ms.min(now_ms) } else { at_ms.max(now_ms) });
    }

    pub(super) fn set_times(&mut self, adapted: impl Fn(u64) -> u64) {
        self.changed_ms = adapted(self.changed_ms);
        if self.state == State::Ongoing {
            self.began_ms = adapted(self.began_ms);
        }
    }

    fn topics(&self) -> Vec<v1::TopicPartitions> {
        let partitions = self.participants.iter().filter_map(|participant| match participant {
            Participant::Partition(partition) => Some(*partition),
            Participant::Group(_) => None,
        });
        by_topic(&partitions.collect())
    }

    fn groups(&self) -> impl Iterator<Item = &String> {
        self.participants.iter().filter_map(|participant| match participant {
            Participant::Partition(_) => None,
            Participant::Group(group) => Some(group),
        })
    }

    pub(super) fn encode(&self) -> Bytes {
        let narrow = |count: usize| u32::try_from(count).expect("participants are limited");
        let mut out = Vec::with_capacity(128);
        out.extend(
            (0..).zip(STATES).find_map(|(number, state): (u8, _)| (state == self.state).then_some(number)),
        );
        let none = Producer { id: ProducerId(-1), epoch: ProducerEpoch(-1) };
        for producer in [self.producer, self.previous.unwrap_or(none)] {
            out.put_i64(producer.id.0);
            out.put_i16(producer.epoch.0);
        }
        out.put_u64(self.serial);
        out.put_u32(self.timeout_ms);
        out.put_u64(self.began_ms);
        out.put_u64(self.changed_ms);
        for topic in self.topics() {
            out.put_u8(TOPIC);
            out.put_slice(&topic.topic_id);
            out.put_u32(narrow(topic.partitions.len()));
            topic.partitions.iter().for_each(|index| out.put_u32(*index));
        }
        for group in self.groups() {
            out.put_u8(GROUP);
            out.put_u32(narrow(group.len()));
            out.put_slice(group.as_bytes());
        }
        out.into()
    }

    /// `None` if the bytes are not in the format.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let from = &mut bytes;
        Some(Self {
            state: *STATES.get(usize::from(from.try_get_u8().ok()?))?,
            producer: producer(from)?,
            previous: Some(producer(from)?).filter(|previous| previous.id.0 >= 0),
            serial: from.try_get_u64().ok()?,
            timeout_ms: from.try_get_u32().ok()?,
            began_ms: from.try_get_u64().ok()?,
            changed_ms: from.try_get_u64().ok()?,
            participants: participants(from)?,
        })
    }

    /// The entry for a client. The caller adds the coordinator.
    pub(super) fn describe(&self, id: &str) -> v1::TransactionInfo {
        let state = match self.state {
            State::Empty => TransactionState::Empty,
            State::Ongoing => TransactionState::Ongoing,
            State::Ending(Decision::Commit) => TransactionState::Committing,
            State::Ending(Decision::Abort) => TransactionState::Aborting,
            State::Ended(Decision::Commit) => TransactionState::Committed,
            State::Ended(Decision::Abort) => TransactionState::Aborted,
        };
        v1::TransactionInfo {
            transactional_id: id.to_owned(),
            producer: Some(self.producer.to_wire()),
            state: state.into(),
            timeout_ms: self.timeout_ms,
            began_ms: self.began_ms,
            changed_ms: self.changed_ms,
            partitions: self.topics(),
            groups: self.groups().cloned().collect(),
            coordinator: 0,
        }
    }
}

fn producer(from: &mut &[u8]) -> Option<Producer> {
    Some(Producer {
        id: ProducerId(from.try_get_i64().ok()?),
        epoch: ProducerEpoch(from.try_get_i16().ok()?),
    })
}

fn participants(from: &mut &[u8]) -> Option<BTreeSet<Participant>> {
    let mut all = BTreeSet::new();
    while let Ok(kind) = from.try_get_u8() {
        match kind {
            TOPIC => {
                let mut topic_id = TopicId([0; 16]);
                from.try_copy_to_slice(&mut topic_id.0).ok()?;
                for _ in 0..from.try_get_u32().ok()? {
                    all.insert(Participant::Partition(PartitionId {
                        topic_id,
                        index: from.try_get_u32().ok()?,
                    }));
                }
            }
            GROUP => {
                let length = usize::try_from(from.try_get_u32().ok()?).ok()?;
                let (name, rest) = from.split_at_checked(length)?;
                all.insert(Participant::Group(std::str::from_utf8(name).ok()?.to_owned()));
                *from = rest;
            }
            _ => return None,
        }
    }
    Some(all)
}
