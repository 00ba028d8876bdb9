//! Decides whether a batch is appended, waits or is refused. The volume then judges its own free space.

use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, SpuId};
use plimsoll_proto::v1::{Acks, ErrorDetail, ReplicaRoom};

use super::{Leader, ProduceRefusal, WaitReason};

/// Largest number of appends in one partition that wait for followers.
pub const WAITING_ACKS_MAX: usize = 65_536;
/// A follower that refuses a topic holds one batch at most this long, so that its client does not take the node for dead.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// All that decides about one batch at one moment.
#[derive(Clone, Debug, Default)]
pub struct BatchFacts<'a> {
    /// The acknowledgement that the producer wants.
    pub acks: Acks,
    /// The leader epoch that the producer knows.
    pub leader_epoch: LeaderEpoch,
    /// The node or a coordinator has refused the batch already.
    pub refused_before: Option<&'a ErrorDetail>,
    /// The present time.
    pub now: Duration,
    /// Time at which the batch was queued.
    pub asked_at: Duration,
    /// Time at which the producer gives up.
    pub deadline: Duration,
    /// `None` unless this replica leads.
    pub leader: Option<&'a Leader>,
    /// False if another node may lead by now.
    pub lease_runs: bool,
    /// A job has the log, or creates it.
    pub is_with_job: bool,
    /// The volume takes no records at all.
    pub is_read_only: bool,
    /// The refusal, if unread records fill the topic.
    pub topic_full: Option<ErrorDetail>,
    /// The figures for people, if the volume refuses this topic because of its growth.
    pub topic_refused: Option<&'a str>,
    /// Other nodes may not know of that refusal yet.
    pub is_refusal_new: bool,
    /// A replica is short of room, and an upload will make some.
    pub waits_for_upload: bool,
    /// Bytes of the log behind its high watermark.
    pub uncommitted_bytes: u64,
    /// The volume allows this log more of those.
    pub admits_uncommitted: bool,
    /// Appends of the log that wait for followers.
    pub waiting_acks: usize,
}

/// The decision about a batch.
#[derive(Clone, Debug, PartialEq)]
pub enum Admission {
    /// Try to append it.
    Append,
    /// Ask again in the next turn.
    Wait(WaitReason),
    /// Write nothing.
    Refuse(RefusalCause),
}

/// Why a batch is refused.
#[derive(Clone, Debug, PartialEq)]
pub enum RefusalCause {
    /// One of the facts was a refusal already.
    Given(Box<ErrorDetail>),
    /// This replica does not lead.
    NotLeader,
    /// It leads in this other epoch.
    StaleEpoch(LeaderEpoch),
    /// It could not acknowledge the batch.
    Leader(ProduceRefusal),
    /// This volume refuses the topic, with these figures.
    TopicRefused(String),
    /// The volume of this follower refuses the topic.
    TopicRefusedBy(SpuId),
    /// The batch has waited for the followers until its deadline.
    FollowersBehind,
    /// The log takes no more uncommitted records, and can commit none.
    Uncommitted {
        /// Their size.
        bytes: u64,
        /// Why they are not committed.
        why: ProduceRefusal,
    },
    /// [`WAITING_ACKS_MAX`] is reached.
    TooManyWaitingAcks,
}

impl BatchFacts<'_> {
    /// Looks at the leadership, the in-sync set, the room of the topic and the followers, in this order.
    pub fn admission(&self) -> Admission {
        if self.is_with_job {
            return Admission::Wait(WaitReason::Job);
        }
        if let Some(refusal) = self.refused_before {
            return Admission::Refuse(RefusalCause::Given(Box::new(refusal.clone())));
        }
        let Some(leader) = self.leader else { return Admission::Refuse(RefusalCause::NotLeader) };
        if leader.holds_batches(self.now) {
            return Admission::Wait(WaitReason::Job);
        }
        if leader.term().epoch != self.leader_epoch {
            return Admission::Refuse(RefusalCause::StaleEpoch(leader.term().epoch));
        }
        if let Err(why) = leader.admit(self.acks, self.lease_runs) {
            return Admission::Refuse(RefusalCause::Leader(why));
        }
        // A read-only volume refuses at once, and names its own cause.
        if !self.is_read_only
            && let Some(admission) = self.for_room(leader).or_else(|| self.for_followers(leader))
        {
            return admission;
        }
        if self.waiting_acks >= WAITING_ACKS_MAX {
            return Admission::Refuse(RefusalCause::TooManyWaitingAcks);
        }
        Admission::Append
    }

    /// Holds back a topic that has no room here, or on a follower.
    fn for_room(&self, leader: &Leader) -> Option<Admission> {
        if let Some(refusal) = &self.topic_full {
            return Some(Admission::Refuse(RefusalCause::Given(Box::new(refusal.clone()))));
        }
        if let Some(figures) = self.topic_refused {
            // With a successor, the controllers move the leadership off this volume in a moment.
            let moves_away = self.is_refusal_new && leader.has_successor();
            let until = if moves_away { self.deadline } else { self.now };
            return Some(self.wait_until(until, RefusalCause::TopicRefused(figures.to_owned())));
        }
        if let Some(follower) = leader.member_with(ReplicaRoom::Stopped) {
            // This follower is about to leave the in-sync set.
            return Some(self.wait_until(self.asked_at + DELAY_MAX, RefusalCause::TopicRefusedBy(follower)));
        }
        self.waits_for_upload.then_some(Admission::Wait(WaitReason::Log))
    }

    /// Keeps the leader from running too far ahead of its followers.
    fn for_followers(&self, leader: &Leader) -> Option<Admission> {
        let bytes = self.uncommitted_bytes;
        let is_follower_short = bytes > 0 && leader.member_with(ReplicaRoom::Short).is_some();
        if leader.term().peers.is_empty() || (self.admits_uncommitted && !is_follower_short) {
            return None;
        }
        Some(match leader.admit(Acks::All, true) {
            Ok(()) => self.wait_until(self.deadline, RefusalCause::FollowersBehind),
            Err(why) => Admission::Refuse(RefusalCause::Uncommitted { bytes, why }),
        })
    }

    fn wait_until(&self, until: Duration, then: RefusalCause) -> Admission {
        if self.now < until { Admission::Wait(WaitReason::Log) } else { Admission::Refuse(then) }
    }
}

#[cfg(test)]
mod tests {
    use super::Admission::{Append, Refuse, Wait};
    use super::RefusalCause::{
        FollowersBehind, Given, NotLeader, StaleEpoch, TooManyWaitingAcks, TopicRefused, TopicRefusedBy,
        Uncommitted,
    };
    use super::WaitReason::{Job, Log};
    use super::*;
    use crate::replica::leader_tests::leader;

    const LATE: Duration = Duration::from_secs(30);

    fn usual(leader: &Leader) -> BatchFacts<'_> {
        BatchFacts {
            acks: Acks::Leader,
            leader_epoch: leader.term().epoch,
            deadline: LATE,
            leader: Some(leader),
            lease_runs: true,
            admits_uncommitted: true,
            ..BatchFacts::default()
        }
    }

    #[test]
    fn each_fact_has_its_decision() {
        let leader = leader(&[1, 2, 3], 2);
        let usual = || usual(&leader);
        let given = ErrorDetail::default();
        let refused = || BatchFacts { topic_refused: Some("figures"), ..usual() };
        let topic_refused = || Refuse(TopicRefused("figures".to_owned()));
        for (facts, expected) in [
            (usual(), Append),
            (
                BatchFacts { is_with_job: true, leader: None, refused_before: Some(&given), ..usual() },
                Wait(Job),
            ),
            (BatchFacts { refused_before: Some(&given), ..usual() }, Refuse(Given(Box::default()))),
            (BatchFacts { leader: None, ..usual() }, Refuse(NotLeader)),
            (BatchFacts { leader_epoch: LeaderEpoch(3), ..usual() }, Refuse(StaleEpoch(LeaderEpoch(4)))),
            (
                BatchFacts { lease_runs: false, ..usual() },
                Refuse(RefusalCause::Leader(ProduceRefusal::LeaseRanOut)),
            ),
            (BatchFacts { topic_full: Some(given.clone()), ..refused() }, Refuse(Given(Box::default()))),
            (refused(), topic_refused()),
            (BatchFacts { is_refusal_new: true, ..refused() }, Wait(Log)),
            (BatchFacts { is_refusal_new: true, now: LATE, ..refused() }, topic_refused()),
            (BatchFacts { is_read_only: true, admits_uncommitted: false, ..refused() }, Append),
            (BatchFacts { waits_for_upload: true, ..usual() }, Wait(Log)),
            (BatchFacts { admits_uncommitted: false, ..usual() }, Wait(Log)),
            (BatchFacts { admits_uncommitted: false, now: LATE, ..usual() }, Refuse(FollowersBehind)),
            (BatchFacts { waiting_acks: WAITING_ACKS_MAX, ..usual() }, Refuse(TooManyWaitingAcks)),
        ] {
            assert_eq!(facts.admission(), expected, "{facts:?}");
        }
    }

    #[test]
    fn a_follower_without_room_holds_batches_back() {
        for (room, uncommitted_bytes, now, expected) in [
            (ReplicaRoom::Short, 0, Duration::ZERO, Append),
            (ReplicaRoom::Short, 1, Duration::ZERO, Wait(Log)),
            (ReplicaRoom::Stopped, 0, Duration::ZERO, Wait(Log)),
            (ReplicaRoom::Stopped, 0, DELAY_MAX, Refuse(TopicRefusedBy(SpuId(2)))),
        ] {
            let mut leader = leader(&[1, 2, 3], 2);
            leader.on_room(SpuId(2), room);
            assert_eq!(
                BatchFacts { uncommitted_bytes, now, ..usual(&leader) }.admission(),
                expected,
                "{room:?}"
            );
        }
    }

    #[test]
    fn no_batch_waits_for_a_commit_that_can_not_come() {
        let leader = leader(&[1], 2);
        let facts = BatchFacts { admits_uncommitted: false, uncommitted_bytes: 9, ..usual(&leader) };
        assert!(matches!(facts.admission(), Refuse(Uncommitted { bytes: 9, .. })));
    }
}
