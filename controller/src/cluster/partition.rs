//! Topics, partitions and the places of their replicas.

use std::collections::BTreeSet;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionEpoch, SpuId, TopicId, VolumeId};
use plimsoll_proto::topic::KafkaSettings;
use plimsoll_proto::v1;

/// Position of the log of a replica that lost its page cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct CacheLoss {
    /// Leader epoch of its last batch.
    pub last_epoch: LeaderEpoch,
    /// End of its log when the node reported the loss.
    pub log_end: u64,
}

impl CacheLoss {
    /// Stands for a log whose node is away. It is greater than every real log, so an election waits for its report.
    pub const AWAITED: Self = Self { last_epoch: LeaderEpoch(u32::MAX), log_end: 0 };
}

/// One copy of a partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Replica {
    /// Node that holds the replica.
    pub spu: SpuId,
    /// Volume that holds the replica.
    pub volume: VolumeId,
    /// Set while the replica may not lead: it lost its page cache and has not caught up since.
    pub cache_lost: Option<CacheLoss>,
}

/// Move of a partition to other nodes. Until it is finished, the partition has both the old and the new
/// replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Reassignment {
    /// Replicas after the move, in order of preference.
    pub to: Vec<(SpuId, VolumeId)>,
    /// Replicas before the move. A future replica that has taken over stands here in the place of the old one.
    pub from: Vec<(SpuId, VolumeId)>,
    /// Reason for the move.
    pub cause: MoveCause,
    /// Index of the entry that began the move.
    pub since_index: u64,
}

/// Reason why replicas move.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MoveCause {
    /// An operator asked for this move.
    Asked,
    /// A node is being drained.
    Drain,
    /// A volume is short of room.
    Relief,
    /// A node or a volume has been away for a long time.
    Rebuild,
    /// Two replicas share a rack.
    Racks,
    /// The volumes are used unevenly, or will be.
    Balance,
}

impl MoveCause {
    /// Converts the cause to its wire format.
    pub fn to_wire(self) -> v1::MoveCause {
        match self {
            Self::Asked => v1::MoveCause::Asked,
            Self::Drain => v1::MoveCause::Drain,
            Self::Relief => v1::MoveCause::Relief,
            Self::Rebuild => v1::MoveCause::Rebuild,
            Self::Racks => v1::MoveCause::Racks,
            Self::Balance => v1::MoveCause::Balance,
        }
    }

    /// Reads the cause from its wire format; `None` if the sender left it out.
    pub fn from_wire(cause: v1::MoveCause) -> Option<Self> {
        match cause {
            v1::MoveCause::Unspecified => None,
            v1::MoveCause::Asked => Some(Self::Asked),
            v1::MoveCause::Drain => Some(Self::Drain),
            v1::MoveCause::Relief => Some(Self::Relief),
            v1::MoveCause::Rebuild => Some(Self::Rebuild),
            v1::MoveCause::Racks => Some(Self::Racks),
            v1::MoveCause::Balance => Some(Self::Balance),
        }
    }

    /// Describes the cause in a few words, for events.
    pub fn name(self) -> &'static str {
        match self {
            Self::Asked => "asked for",
            Self::Drain => "its node is drained",
            Self::Relief => "its volume is short of room",
            Self::Rebuild => "its node or volume is lost",
            Self::Racks => "two replicas share a rack",
            Self::Balance => "the volumes are used unevenly",
        }
    }
}

/// Converts replicas to their wire format.
pub fn assignments(places: &[(SpuId, VolumeId)]) -> Vec<v1::ReplicaAssignment> {
    places
        .iter()
        .map(|(spu, volume)| v1::ReplicaAssignment { spu_id: spu.0, volume_id: volume.to_bytes() })
        .collect()
}

/// One partition.
///
/// Invariants:
/// - The in-sync set is never empty and contains only replicas of the partition. The leader is in it.
/// - `eligible` contains only replicas outside of the in-sync set. It is empty while the partition has a
///   leader and the set has its minimum.
/// - Every change raises `partition_epoch`. A change of the leader or of its incarnation also raises
///   `leader_epoch`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// Replicas in order of preference: the first one leads when it can.
    pub replicas: Vec<Replica>,
    /// In-sync set: replicas that hold every committed record.
    pub in_sync: BTreeSet<SpuId>,
    /// Replicas outside of the in-sync set that still hold every committed record: they were in it when it
    /// fell below the minimum of the topic, and a set below its minimum commits nothing.
    pub eligible: BTreeSet<SpuId>,
    /// Replicas that stopped being complete since the leader last proposed a set, the latest first. See
    /// [`crate::election::remember_former`].
    pub former: Vec<SpuId>,
    /// Current leader. `None` only while every candidate lost its page cache and not all have reported.
    pub leader: Option<(SpuId, Incarnation)>,
    /// Epoch of the current leader. Replicas refuse former leaders by it.
    pub leader_epoch: LeaderEpoch,
    /// Version of this partition.
    pub partition_epoch: PartitionEpoch,
    /// Leader epoch of the last election that may have lost committed records; 0 if there was none.
    pub lossy_epoch: LeaderEpoch,
    /// The move of the partition that is under way, if any.
    pub reassignment: Option<Reassignment>,
    /// The records in the object store. A change of them raises no epoch.
    pub remote: Option<Box<v1::RemoteLog>>,
    /// True if somebody has chosen its nodes.
    pub is_placed_by_hand: bool,
    /// The last time that its log may have come back shorter. A change raises no epoch.
    pub shortened: Option<Box<v1::ShortenedLog>>,
}

impl Partition {
    /// Replica on the given node, if there is one.
    pub fn replica(&self, spu: SpuId) -> Option<&Replica> {
        self.replicas.iter().find(|replica| replica.spu == spu)
    }

    /// Node that leads the partition.
    pub fn leader_spu(&self) -> Option<SpuId> {
        self.leader.map(|(spu, _)| spu)
    }

    /// True if the replica holds every committed record, provided that its page cache is intact.
    pub fn is_complete(&self, spu: SpuId) -> bool {
        self.in_sync.contains(&spu) || self.eligible.contains(&spu)
    }

    /// True if another replica than that of this node holds every committed record.
    pub fn is_whole_without(&self, spu: SpuId) -> bool {
        self.intact_beside(spu).any(|other| self.is_complete(other))
    }

    /// Nodes of the other replicas that are not known to have lost records.
    pub fn intact_beside(&self, spu: SpuId) -> impl Iterator<Item = SpuId> {
        let is_intact = move |other: &&Replica| other.spu != spu && other.cache_lost.is_none();
        self.replicas.iter().filter(is_intact).map(|other| other.spu)
    }

    /// True if the node holds a replica.
    pub fn is_on(&self, spu: SpuId) -> bool {
        self.replica(spu).is_some()
    }

    /// Nodes and volumes of the replicas, in order of preference.
    pub fn places(&self) -> Vec<(SpuId, VolumeId)> {
        self.replicas.iter().map(|replica| (replica.spu, replica.volume)).collect()
    }

    /// True if fewer replicas are in sync than the partition has without a running move.
    pub fn lacks_copy(&self) -> bool {
        self.in_sync.len()
            < self.reassignment.as_ref().map_or(self.replicas.len(), |moving| moving.from.len())
    }

    /// Converts the partition to the form in which metadata shows it.
    pub fn to_info(&self, index: u32) -> v1::PartitionInfo {
        v1::PartitionInfo {
            index,
            replicas: assignments(&self.places()),
            in_sync: self.in_sync.iter().map(|spu| spu.0).collect(),
            leader: self.leader.map_or(0, |(spu, _)| spu.0),
            leader_epoch: self.leader_epoch.0,
            partition_epoch: self.partition_epoch.0,
            leader_incarnation: self.leader.map_or(0, |(_, incarnation)| incarnation.0),
            eligible: self.eligible.iter().map(|spu| spu.0).collect(),
            former: self.former.iter().map(|spu| spu.0).collect(),
            lossy_epoch: self.lossy_epoch.0,
            remote: self.remote.clone(),
            shortened: self.shortened.clone(),
            is_placed_by_hand: self.is_placed_by_hand,
            incomplete: self
                .replicas
                .iter()
                .filter(|at| at.cache_lost.is_some())
                .map(|at| at.spu.0)
                .collect(),
            reassignment: self.reassignment.as_ref().map(|moving| v1::Reassignment {
                to: assignments(&moving.to),
                from: assignments(&moving.from),
                cause: moving.cause.to_wire().into(),
                since_index: moving.since_index,
            }),
        }
    }
}

/// One topic.
#[derive(Clone, PartialEq, Debug)]
pub struct Topic {
    /// Unique among the topics that exist.
    pub name: String,
    /// Configuration of the topic.
    pub config: v1::TopicConfig,
    /// Settings as Kafka clients gave them. `config` has their effect.
    pub kafka_settings: KafkaSettings,
    /// The defaults of the cluster when the topic was created. `None` for a topic from below feature level 10, until its
    /// replicas change.
    pub inherited: Option<v1::TopicDefaults>,
    /// Present if a mirror has created the topic.
    pub mirror: Option<Box<v1::TopicMirror>>,
    /// Partitions by index.
    pub partitions: Vec<Partition>,
    /// True if the topic ever had another setting than `flush = ack`. A lost page cache may then have cost
    /// acknowledged records.
    pub was_not_synced: bool,
}

impl Topic {
    /// As [`v1::TopicInfo::acting_config`].
    pub fn acting_config(&self) -> v1::TopicConfig {
        match &self.mirror {
            Some(mirror) if mirror.promoted_ms == 0 => plimsoll_proto::mirror::without_limits(self.config),
            Some(_) | None => self.config,
        }
    }

    /// True if every acknowledged record was synced before its acknowledgement. A lost page cache then costs none.
    pub fn is_always_synced(&self) -> bool {
        self.config.flush() == v1::FlushPolicy::Ack && !self.was_not_synced
    }

    /// The logs of its partitions in the object store.
    pub(super) fn remote_logs_mut(&mut self) -> impl Iterator<Item = &mut v1::RemoteLog> {
        self.partitions.iter_mut().filter_map(|partition| partition.remote.as_deref_mut())
    }

    /// The topic as users see it.
    pub fn describe(&self, id: TopicId) -> v1::TopicInfo {
        let info = self.to_info(id);
        v1::TopicInfo { config: info.shown_config(), ..info }
    }

    /// Converts the topic to the form in which metadata shows it.
    pub fn to_info(&self, id: TopicId) -> v1::TopicInfo {
        v1::TopicInfo {
            topic_id: id.to_bytes(),
            name: self.name.clone(),
            config: Some(self.config),
            partitions: (0u32..).zip(&self.partitions).map(|(index, p)| p.to_info(index)).collect(),
            was_not_synced: self.was_not_synced,
            kafka_settings: self.kafka_settings.clone(),
            inherited: self.inherited.clone(),
            mirror: self.mirror.clone(),
        }
    }
}
