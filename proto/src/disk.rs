//! Types for the state of a disk. All parts of the system share them.

use std::fmt;

use crate::ids::PartitionId;
use crate::numbers::saturate;
use crate::v1;

impl v1::VolumeFacts {
    /// Largest number of stopped replicas that the facts of one volume name.
    pub const STOPPED_REPLICAS_MAX: usize = 64;
    /// Largest number of damaged replicas that the facts of one volume name.
    pub const DAMAGED_REPLICAS_MAX: usize = 64;
    /// Largest number of ranges of set-aside records that the facts of one volume name.
    pub const SET_ASIDE_MAX: usize = 64;
    /// Largest number of logs with held tombstones that the facts of one volume name.
    pub const HELD_LOGS_MAX: usize = 16;
    /// Largest number of open transactions that the facts of one volume name.
    pub const OPEN_TRANSACTIONS_MAX: usize = 16;
    /// Largest number of holds that the facts of one volume name.
    pub const HOLDS_MAX: usize = 8;
    /// Largest number of runaway topics that the facts of one volume name.
    pub const RUNAWAYS_MAX: usize = 16;
    /// Largest number of growing topics that the facts of one volume name.
    pub const GROWTH_MAX: usize = 32;
    /// Largest number of groups at risk that the facts of one volume name.
    pub const GROUPS_MAX: usize = 32;
    /// Largest number of shortened logs that the facts of one volume name.
    pub const SHORTENED_MAX: usize = 256;
    /// Largest number of topics near their limit that the facts of one volume name.
    pub const HELD_TOPICS_MAX: usize = 32;
    /// Largest number of clients that are named for one topic.
    pub const CLIENTS_MAX: usize = 3;
    /// Largest size of the name of a client.
    pub const CLIENT_BYTES_MAX: usize = 640;
    /// Largest number of nonces from earlier registrations that a directory remembers.
    pub const KNOWN_NONCES_MAX: usize = 8;
}

impl v1::TopicClients {
    /// Collects the clients of a topic from the facts of all volumes: first the largest writer on each, then the next ones.
    pub fn of<'a>(topic_id: &[u8], volumes: impl IntoIterator<Item = &'a v1::VolumeFacts>) -> Vec<String> {
        let lists =
            volumes.into_iter().flat_map(|facts| &facts.clients).filter(|list| list.topic_id == topic_id);
        let mut ranked: Vec<_> = lists.flat_map(|list| list.clients.iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut seen = std::collections::BTreeSet::new();
        let names = ranked.into_iter().map(|(_, name)| name).filter(|name| seen.insert(*name));
        names.take(v1::VolumeFacts::CLIENTS_MAX).cloned().collect()
    }
}

impl v1::DamagedReplica {
    /// False for a leader that only may lack records at its end, until another node leads.
    pub fn lacks_records(&self) -> bool {
        self.from < self.to
    }
}

impl v1::VolumeFacts {
    /// Largest number of unopened replicas that a volume names.
    pub const UNOPENED_MAX: usize = 16;

    /// True for the volume of `plimsoll standalone`.
    pub fn is_beside_controller(&self) -> bool {
        self.controller_bytes > 0
    }

    /// True if the volume refuses this topic because of its growth.
    pub fn refuses(&self, topic_id: &[u8]) -> bool {
        self.runaways.iter().any(|runaway| runaway.topic_id == topic_id)
    }

    /// Number of damaged replicas, named or not.
    pub fn count_damaged(&self) -> u32 {
        let whole = self.damaged_replicas.iter().filter(|replica| !replica.lacks_records()).count();
        self.replicas_damaged.saturating_sub(saturate::<u32>(whole))
    }

    /// Free bytes at which the level reclaim ends.
    pub fn reclaim_exit(&self) -> u64 {
        if self.reclaim_exit_bytes > 0 {
            return self.reclaim_exit_bytes;
        }
        // On a node of version 0.3, all levels end at the same distance above their marks.
        let distance = self.read_only_exit_bytes.saturating_sub(self.read_only_enter_bytes);
        self.reclaim_enter_bytes.saturating_add(distance)
    }

    /// Space that other files take. Not known during a drill, because the free bytes are not real then.
    pub fn others_bytes(&self) -> Option<u64> {
        let is_known = self.capacity_bytes > 0 && !self.unknown && self.drill_ms == 0;
        let logs = self.used_bytes.saturating_add(self.preallocated_unused_bytes);
        let ours = logs.saturating_add(self.controller_bytes);
        is_known.then(|| self.capacity_bytes.saturating_sub(self.free_bytes).saturating_sub(ours))
    }
}

impl v1::ReplicaAssignment {
    /// True if its volume, which is among these, refuses the topic. The replica can't catch up then.
    pub fn is_refused(&self, topic_id: &[u8], volumes: &[v1::VolumeFacts]) -> bool {
        volumes.iter().any(|volume| volume.volume_id == self.volume_id && volume.refuses(topic_id))
    }
}

impl v1::ProcessFacts {
    /// Largest number of unreachable leaders that a node names.
    pub const UNREACHABLE_MAX: usize = 64;
    /// Largest number of old clients that a node names.
    pub const OLD_CLIENTS_MAX: usize = 8;
}

impl v1::ReplicaReport {
    /// Largest number of reports in one heartbeat.
    pub const PER_HEARTBEAT_MAX: usize = 512;

    /// Reports a replica whose log the node could not open yet. Nobody knows its end, so it may have more
    /// records than any other replica, or fewer.
    pub fn unopened(partition: &PartitionId) -> Self {
        Self {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            last_epoch: u32::MAX,
            log_end: u64::MAX,
            lost_end: true,
            ..Self::default()
        }
    }

    /// True if the node could not open the log yet.
    pub fn is_unopened(&self) -> bool {
        self.log_end == u64::MAX
    }
}

/// Level of a volume: the less space is free, the worse the level. Ordered from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub enum DiskLevel {
    /// There is enough space. Retention works as configured.
    #[default]
    Normal,
    /// The volume deletes all data that may be deleted. It usually gets no new replicas.
    Reclaim,
    /// Topics that fill the volume are stopped, and leaders are asked to move.
    Throttle,
    /// Produce requests are refused with `DISK_FULL`. All other requests work.
    ReadOnly,
    /// The device failed, so the volume accepts no writes. This is another state than a full disk.
    Failed,
}

impl DiskLevel {
    /// True if produce requests may be accepted at this level.
    pub fn accepts_produce(self) -> bool {
        self < Self::ReadOnly
    }
}

impl fmt::Display for DiskLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Normal => "normal",
            Self::Reclaim => "reclaim",
            Self::Throttle => "throttle",
            Self::ReadOnly => "read-only",
            Self::Failed => "failed",
        })
    }
}

/// The resource of a volume that is short.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum DiskCause {
    /// Free bytes.
    Bytes,
    /// Free inodes.
    Inodes,
    /// A quota of the filesystem.
    Quota,
    /// A configured byte limit, or the file size limit of the process.
    Limit,
    /// There is space again, but the volume recovered too often lately and must wait.
    Hold,
}

impl fmt::Display for DiskCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Bytes => "bytes",
            Self::Inodes => "inodes",
            Self::Quota => "quota",
            Self::Limit => "limit",
            Self::Hold => "hold",
        })
    }
}

/// Class of a write that needs space. Ordered by priority: the first class is refused first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum WriteClass {
    /// Records of producers.
    Produce,
    /// Records that a follower copies from its leader.
    FollowerCatchUp,
    /// Offsets of consumer groups.
    ConsumerOffsets,
    /// Checkpoints, epochs and other control data.
    ControlPlane,
    /// Writes that a deletion needs.
    Deletion,
}
