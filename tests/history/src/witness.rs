//! Compares what health says with what really happened, in both directions.
//!
//! - If clients suffer for a minute, a finding must name their partition or group.
//! - A finding of DEGRADED or worse must have a real [`Trouble`], at most a minute ago.
//!
//! The test tells the troubles from its own faults and from the disks, never from findings.

use std::collections::BTreeMap;
use std::time::Duration;

use thiserror::Error;

/// Health may be late by this time, at the begin and at the end of a problem.
pub const TOLD_WITHIN: Duration = Duration::from_secs(60);
/// A trouble counts as present for this time after it was seen, and so does a harm. Tests look at intervals, and reports of
/// nodes take a moment.
const PRESENT_FOR: Duration = Duration::from_secs(10);

/// A kind of real problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    /// A process, a link or a device does not work.
    Outage,
    /// A disk is short of room, seems to be, or is filled by a topic without a limit.
    Room,
    /// The disks are too small to take the records of a lost node.
    SmallDisks,
    /// A node lacks memory or files.
    Resources,
    /// A partition has fewer replicas in sync than its topic asks for.
    Copies,
    /// A server has lost data, or may have.
    Damage,
    /// A wall clock is wrong.
    Clock,
    /// The object store fails or loses objects.
    Store,
    /// A mirror has stopped.
    Mirror,
    /// Records were deleted before a group read them.
    Unread,
    /// A group is behind in a topic that keeps unread records.
    SlowGroup,
    /// A share group has dropped records without a dead letter.
    Dropped,
    /// A cluster is being recovered from its back-up.
    Recovery,
}

/// The troubles that justify a code. A code that is not listed is always false.
fn troubles_of(said: &Said) -> &'static [Trouble] {
    use Trouble::{
        Clock, Copies, Damage, Dropped, Mirror, Outage, Recovery, Resources, Room, SlowGroup, SmallDisks,
        Store, Unread,
    };
    match said.code.as_str() {
        "CONTROLLER_NO_QUORUM" | "SPU_OFFLINE" | "SPU_SUSPECT" | "SPU_UNREACHABLE" => &[Outage],
        "VOLUME_FAILED" | "VOLUME_STALLED" => &[Outage],
        // A filesystem may report impossible figures.
        "DISK_UNKNOWN" => &[Outage, Room],
        "CONTROLLER_DOWN" if said.detail.contains("takes no part") => &[Outage, Room, Damage],
        "CONTROLLER_DOWN" => &[Outage],
        "CONTROLLER_DISK" | "DISK_FULL" | "DISK_NEARFULL" | "DISK_HELD" => &[Room],
        "RECLAIM_BLOCKED" | "RECLAIM_CANNOT_KEEP_UP" | "TOPIC_FILLS_DISK" | "OFFSETS_NEARFULL" => &[Room],
        "MEMORY_LOW" | "MEMORY_CRITICAL" | "OPEN_FILES" => &[Resources],
        "PARTITION_REFUSES" => &[Outage, Room, Resources],
        "PARTITION_NO_LEADER" | "PARTITION_BELOW_MIN_IN_SYNC" | "PARTITION_UNDER_REPLICATED" => {
            &[Outage, Copies]
        }
        "OFFSETS_FEW_COPIES" => &[Copies],
        "MOVE_STALLED" | "NO_ROOM_TO_MOVE" => &[Outage, Room, SmallDisks],
        "REPLICA_STOPPED" | "REPLICA_DAMAGED" | "RECORDS_LOST" | "RECORDS_SET_ASIDE" => &[Damage],
        "CLOCKS_DIFFER" => &[Clock],
        "OBJECT_STORE_FAILED" | "OBJECTS_LOST" | "BACKUP_BEHIND" => &[Store],
        "MIRROR_BEHIND" => &[Mirror],
        "UNREAD_RECORDS_DELETED" => &[Unread],
        "RECOVERING" => &[Recovery, Damage, Outage],
        "TOPIC_FULL" => &[SlowGroup],
        "DEAD_LETTERS_WAIT" => &[Outage, Room, Resources, Copies],
        "JOBS_DROPPED" => &[Dropped],
        _ => &[],
    }
}

/// The clients that suffer.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Victim {
    /// The producers and consumers of this topic and index.
    Partition(String, u32),
    /// A consumer group that has lost unread records.
    Group(String),
    /// A share group whose dead letters wait.
    Letters(String),
    /// A share group that has dropped records.
    Jobs(String),
}

/// One member of a finding that is DEGRADED or worse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Said {
    /// The code of the finding.
    pub code: String,
    /// The name of the member, such as "orders/3" or "spu 1 /data".
    pub member: String,
    /// Its details, for the report.
    pub detail: String,
}

impl Said {
    fn names(&self, victim: &Victim) -> bool {
        match (victim, self.code.as_str()) {
            (Victim::Partition(..), "RECOVERING")
                if ["the cluster", "the groups"].contains(&&*self.member) =>
            {
                true
            }
            (Victim::Group(group), code) => code == "UNREAD_RECORDS_DELETED" && self.member == *group,
            (Victim::Letters(group), code) => code == "DEAD_LETTERS_WAIT" && self.member == *group,
            (Victim::Jobs(group), code) => code == "JOBS_DROPPED" && self.member == *group,
            (Victim::Partition(..), "CONTROLLER_NO_QUORUM") => true,
            (Victim::Partition(topic, _), "TOPIC_FILLS_DISK" | "TOPIC_FULL") => self.member == *topic,
            (
                Victim::Partition(topic, index),
                "PARTITION_NO_LEADER"
                | "PARTITION_BELOW_MIN_IN_SYNC"
                | "PARTITION_REFUSES"
                | "RECOVERING"
                | "OBJECT_STORE_FAILED",
            ) => self.member == format!("{topic}/{index}"),
            (Victim::Partition(..), _) => false,
        }
    }

    /// The node at which the trouble must be. The finding about room for a node's replicas names that node, but others lack the room.
    fn node(&self) -> Option<u32> {
        if self.code == "NO_ROOM_TO_MOVE" {
            return None;
        }
        self.member.strip_prefix("spu ")?.split(' ').next()?.parse().ok()
    }
}

/// A statement of health that is not true, or a missing one.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
pub enum Untruth {
    /// Clients have suffered for a minute, and no finding has named them.
    #[error("{victim:?} has suffered for a minute, and no finding names it; health says {said:?}")]
    Silent {
        /// The clients.
        victim: Victim,
        /// The last findings.
        said: Vec<Said>,
    },
    /// A finding has had no real cause for a minute, or never had one.
    #[error("health says {0:?}, but nothing like that has happened lately")]
    FalseAlarm(Said),
}

/// The time for which a victim has suffered without a finding.
#[derive(Clone, Copy, Debug)]
struct Suffering {
    since: Duration,
    last: Duration,
}

/// Knows what really happened. Give it all events in the order of their times.
#[derive(Debug, Default)]
pub struct Witness {
    /// The last time of each trouble, by its node if it has one.
    troubles: BTreeMap<(Trouble, Option<u32>), Duration>,
    victims: BTreeMap<Victim, Suffering>,
    said: Vec<Said>,
}

impl Witness {
    /// A trouble is present, at one storage node or anywhere.
    pub fn trouble(&mut self, at: Duration, trouble: Trouble, node: Option<u32>) {
        self.troubles.insert((trouble, node), at);
    }

    /// Clients have asked for `wanted` records since the last call, and have written or read `got` of them.
    ///
    /// # Errors
    /// If they have got less than half for a minute, and no finding has named them.
    pub fn served(&mut self, at: Duration, victim: Victim, wanted: u64, got: u64) -> Result<(), Untruth> {
        if got.saturating_mul(2) >= wanted || self.is_named(&victim) {
            self.victims.remove(&victim);
            return Ok(());
        }
        let before = self.victims.get(&victim).filter(|before| at <= before.last + PRESENT_FOR);
        let since = before.map_or(at, |before| before.since);
        if at > since + TOLD_WITHIN {
            return Err(Untruth::Silent { victim, said: self.said.clone() });
        }
        self.victims.insert(victim, Suffering { since, last: at });
        Ok(())
    }

    /// Health says this now.
    ///
    /// # Errors
    /// For the first finding that has had no trouble within the last minute.
    pub fn hear(&mut self, at: Duration, said: Vec<Said>) -> Result<(), Untruth> {
        self.said = said;
        self.unfounded(at, TOLD_WITHIN).map_or(Ok(()), |said| Err(Untruth::FalseAlarm(said.clone())))
    }

    /// True if the last findings name this victim.
    pub fn is_named(&self, victim: &Victim) -> bool {
        self.said.iter().any(|said| said.names(victim))
    }

    /// Returns true if each of the last findings has a present trouble. Earlier troubles then excuse no later finding.
    pub fn settle(&mut self, at: Duration) -> bool {
        let is_settled = self.unfounded(at, PRESENT_FOR).is_none();
        if is_settled {
            self.troubles.retain(|_, last| at <= *last + PRESENT_FOR);
        }
        is_settled
    }

    /// Forgets all troubles. The test has seen that health is quiet, and tells those again that last.
    pub fn forget(&mut self) {
        self.troubles.clear();
    }

    /// The last findings.
    pub fn said(&self) -> &[Said] {
        &self.said
    }

    fn unfounded(&self, at: Duration, within: Duration) -> Option<&Said> {
        let is_founded = |said: &Said| {
            self.troubles.iter().any(|((trouble, node), last)| {
                let is_there = node.zip(said.node()).is_none_or(|(real, named)| real == named);
                troubles_of(said).contains(trouble) && is_there && at <= *last + within
            })
        };
        self.said.iter().find(|said| !is_founded(said))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn said(code: &str, member: &str) -> Vec<Said> {
        vec![Said { code: code.to_owned(), member: member.to_owned(), detail: String::new() }]
    }

    /// The first second at which the witness objects, while a partition takes this many of ten records.
    fn objects_at(findings: Vec<Said>, got: u64) -> Option<u64> {
        let mut witness = Witness::default();
        [Trouble::Copies, Trouble::Room].into_iter().for_each(|trouble| witness.trouble(s(0), trouble, None));
        assert_eq!(witness.hear(s(0), findings), Ok(()));
        (0..100).find(|at| witness.served(s(*at), Victim::Partition("t".to_owned(), 1), 10, got).is_err())
    }

    #[test]
    fn a_partition_that_takes_less_than_half_must_be_named() {
        assert_eq!(objects_at(Vec::new(), 5), None);
        assert_eq!(objects_at(Vec::new(), 4), Some(61));
        assert_eq!(objects_at(said("PARTITION_REFUSES", "t/1"), 0), None);
        assert_eq!(objects_at(said("TOPIC_FILLS_DISK", "t"), 0), None);
        assert_eq!(objects_at(said("PARTITION_REFUSES", "t/0"), 0), Some(61));
        assert_eq!(
            objects_at(said("PARTITION_UNDER_REPLICATED", "t/1"), 0),
            Some(61),
            "that one says it is served"
        );
    }

    #[test]
    fn the_replicas_of_a_node_may_lack_room_because_another_node_is_full() {
        let mut witness = Witness::default();
        assert!(witness.hear(s(0), said("NO_ROOM_TO_MOVE", "spu 1")).is_err());
        witness.trouble(s(0), Trouble::Room, Some(2));
        assert_eq!(witness.hear(s(1), said("NO_ROOM_TO_MOVE", "spu 1")), Ok(()));
    }

    #[test]
    fn a_finding_needs_a_trouble_of_its_kind_and_node_within_a_minute() {
        let mut witness = Witness::default();
        witness.trouble(s(0), Trouble::Room, Some(1));
        assert!(witness.hear(s(1), said("DISK_NEARFULL", "spu 2 /d")).is_err());
        assert!(witness.hear(s(1), said("SPU_OFFLINE", "spu 1 at a:1")).is_err());
        assert!(witness.hear(s(61), said("DISK_NEARFULL", "spu 1 /d")).is_err());
        assert_eq!(witness.hear(s(30), said("DISK_NEARFULL", "spu 1 /d")), Ok(()));
        assert!(!witness.settle(s(30)));
        assert_eq!(witness.hear(s(31), Vec::new()), Ok(()));
        assert!(witness.settle(s(31)));
        assert!(witness.hear(s(32), said("DISK_NEARFULL", "spu 1 /d")).is_err(), "that trouble was over");
    }
}
