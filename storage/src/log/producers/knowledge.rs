//! The one answer to "does this replica know its producers?"
//!
//! ```text
//!                forgets a producer: it is old, or one too many
//!   Whole ------------------------------------------------------> ForgottenTo(id)
//!    ^ |                                                            | ^      ^
//!    | | misses batches                              misses batches | |      |
//!    | v                                                            v |      | a day
//!   Missed (asks its leader with each fetch) ....................... Missed -+
//!      |      the answer of a leader that has missed none leads back         |
//!      |                                                                     |
//!      | the leader has missed batches, too                                  |
//!      v                                                                     |
//!   MissedByLeader (asks again after a restart) -----------------------------'
//! ```
//!
//! A log *misses batches* when it has offsets whose batches it has not seen, and can't read:
//!
//! - It restarts behind its end, or skips offsets, and no copy tells it the producers.
//! - It finds a hole, or deleted segments, that its checkpoint has not seen.
//! - Its head is deleted, and a truncation or a checkpoint without room costs it the state of a producer.
//!
//! Any producer may have written these batches. So no producer counts as new meanwhile, and no retry is written twice.

use plimsoll_proto::ids::ProducerId;

use crate::log::times::since;

/// Time after its last batch for which a producer is remembered. Missed batches matter for as long.
pub(super) const REMEMBERED_MS: u64 = 24 * 3_600_000;
/// Stored for missed batches. Earlier builds read it as "every producer may be forgotten", which is true.
const ANY_PRODUCER: i64 = i64::MAX;
const NO_PRODUCER: i64 = -1;

/// The extent to which a log knows the producers that have written to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ProducerKnowledge(State);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Whole,
    /// With the highest id of a forgotten producer. Ids ascend, so this leaves new producers out.
    ForgottenTo(ProducerId),
    /// With the cluster time of the first append since.
    Missed(Option<u64>),
    MissedByLeader(Option<u64>),
}

/// Events.
impl ProducerKnowledge {
    /// The log has dropped the state of this producer on purpose.
    pub(crate) fn on_forgotten(&mut self, id: ProducerId) {
        self.0 = match self.0 {
            State::Whole => State::ForgottenTo(id),
            State::ForgottenTo(to) => State::ForgottenTo(to.max(id)),
            missed @ (State::Missed(_) | State::MissedByLeader(_)) => missed,
        };
    }

    /// The log has missed batches.
    pub(super) fn on_missed(&mut self) {
        self.0 = State::Missed(None);
    }

    /// The log has taken over the producers that its leader knows.
    pub(super) fn on_told(&mut self, leader: Self) {
        self.0 = match (self.0, leader.0) {
            (State::Missed(at_ms), State::Missed(_) | State::MissedByLeader(_)) => {
                State::MissedByLeader(at_ms)
            }
            (State::Missed(_) | State::MissedByLeader(_), told @ (State::Whole | State::ForgottenTo(_))) => {
                told
            }
            (own @ State::MissedByLeader(_), State::Missed(_) | State::MissedByLeader(_)) => own,
            (own @ (State::Whole | State::ForgottenTo(_)), _) => own,
        };
    }

    /// The log has appended a batch at this cluster time. `highest` is the highest id that it knows.
    pub(super) fn on_append(&mut self, now_ms: u64, highest: Option<ProducerId>) {
        if let State::Missed(at_ms) | State::MissedByLeader(at_ms) = &mut self.0
            && since(*at_ms.get_or_insert(now_ms), now_ms) >= REMEMBERED_MS
            && let Some(highest) = highest
        {
            self.0 = State::ForgottenTo(highest);
        }
    }
}

/// Questions.
impl ProducerKnowledge {
    /// True if a producer without a state in this log may have written to it.
    pub(super) fn may_have_written(self, id: ProducerId) -> bool {
        match self.0 {
            State::Whole => false,
            State::ForgottenTo(to) => id <= to,
            State::Missed(_) | State::MissedByLeader(_) => true,
        }
    }

    /// True if a follower should ask its leader for the producers.
    pub(crate) fn asks_leader(self) -> bool {
        matches!(self.0, State::Missed(_))
    }
}

/// The field "forgotten up to" of a checkpoint.
impl ProducerKnowledge {
    pub(crate) fn to_stored(self) -> i64 {
        match self.0 {
            State::Whole => NO_PRODUCER,
            State::ForgottenTo(to) => to.0,
            State::Missed(_) | State::MissedByLeader(_) => ANY_PRODUCER,
        }
    }

    pub(crate) fn from_stored(stored: i64) -> Self {
        Self(match stored {
            ..0 => State::Whole,
            ANY_PRODUCER => State::Missed(None),
            to => State::ForgottenTo(ProducerId(to)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MISSED: ProducerKnowledge = ProducerKnowledge(State::Missed(None));

    fn forgotten_to(id: i64) -> ProducerKnowledge {
        ProducerKnowledge(State::ForgottenTo(ProducerId(id)))
    }

    #[test]
    fn a_leader_that_has_missed_batches_is_asked_once_after_each_start() {
        let mut own = MISSED;
        own.on_told(MISSED);
        assert!(!own.asks_leader() && own.may_have_written(ProducerId(9)));
        let mut own = ProducerKnowledge::from_stored(own.to_stored());
        assert!(own.asks_leader());
        own.on_told(forgotten_to(8));
        assert_eq!(own, forgotten_to(8));
    }

    #[test]
    fn missed_batches_count_for_a_day_if_no_leader_answers() {
        let mut own = MISSED;
        for now_ms in [5, 4 + REMEMBERED_MS] {
            own.on_append(now_ms, Some(ProducerId(7)));
            own.on_forgotten(ProducerId(3));
            assert!(own.may_have_written(ProducerId(8)));
        }
        own.on_append(5 + REMEMBERED_MS, Some(ProducerId(7)));
        assert_eq!(own, forgotten_to(7));
    }
}
