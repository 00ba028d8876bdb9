//! Partitions that are not served, refuse records or lack a copy.

use std::collections::BTreeMap;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{
    DiskLevel, MemoryLevel, PartitionInfo, ReplicaAssignment, SpuInfo, SpuState, SpuStatus, VolumeState,
};

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject};

/// The storage nodes by their ids.
struct Nodes<'a>(BTreeMap<u32, (&'a SpuInfo, &'a SpuStatus)>);

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    // One node may take thousands of partitions with it, so do not search all events for each.
    let changes = picture.events.iter();
    let changes =
        changes.filter(|event| ["in_sync_changed", "leader_changed"].contains(&event.kind.as_str()));
    let mut changed_ms = BTreeMap::new();
    changed_ms.extend(changes.map(|event| ((&event.topic_id, event.partition), event.time_ms)));
    let nodes = picture.status.spus.iter().filter_map(|spu| Some((spu.info.as_ref()?, spu)));
    let nodes = Nodes(nodes.map(|(info, spu)| (info.spu_id, (info, spu))).collect());
    for topic in picture.topics {
        let config = topic.config.unwrap_or_default();
        for partition in &topic.partitions {
            let mut add = |code, state: String, since_ms, places| {
                let name = format!("{}/{}", topic.name, partition.index);
                let member = Member { detail: format!("{name} {state}."), name, since_ms };
                let fault = found.add(code, member, vec![("TOPIC", topic.name.clone())]);
                fault.way_out = nodes.way_out(code, &topic.topic_id, partition).map(str::to_owned);
                fault.places = places;
            };
            let is_down = partition.is_down(nodes.0.get(&partition.leader).map(|(info, _)| *info));
            if let Some(why) = nodes.unopened_at_leader(&topic.topic_id, partition).filter(|_| !is_down) {
                let detail = format!("can't be opened by its leader, node {}: {why}", partition.leader);
                add(Code::PartitionNoLeader, detail, None, Vec::new());
                continue;
            }
            if let Some((code, detail)) = fault(partition, is_down, config.min_in_sync) {
                let since_ms = changed_ms.get(&(&topic.topic_id, partition.index)).copied();
                add(code, detail, since_ms, nodes.awaited(partition, code));
            }
            // Groups commit their offsets on full disks, too.
            if is_down || topic.name == OFFSETS_TOPIC {
                continue;
            }
            if let Some((place, why)) = nodes.refusal(partition) {
                let detail = format!("is led by node {}, which {why}", partition.leader);
                add(Code::PartitionRefuses, detail, None, vec![place]);
            } else if let Some(replica) = nodes.full_follower(partition, config.min_in_sync) {
                let detail = format!("needs its replica on node {}, which has a full disk", replica.spu_id);
                add(Code::PartitionRefuses, detail, None, vec![nodes.place(replica)]);
            }
        }
    }
}

impl Nodes<'_> {
    fn place(&self, replica: &ReplicaAssignment) -> Subject {
        let node = self.0.get(&replica.spu_id);
        node.map_or(Subject::Node(replica.spu_id), |(info, _)| Subject::of_replica(info, &replica.volume_id))
    }

    /// The way out, if the partition waits for no node.
    fn way_out(&self, fault: Code, topic_id: &[u8], partition: &PartitionInfo) -> Option<&'static str> {
        let is_online = |replica: &ReplicaAssignment| {
            self.0.get(&replica.spu_id).is_some_and(|(info, _)| info.state() == SpuState::Online)
        };
        if fault == Code::PartitionNoLeader {
            return self.unopened_at_leader(topic_id, partition).map(|_| super::copies::UNOPENED_WAY_OUT);
        }
        (fault == Code::PartitionBelowMinInSync && partition.replicas.iter().all(is_online))
            .then_some("All its nodes run. Look for a slow link or disk among them. To see the replicas:")
    }

    /// The error, if the leader can't open its replica.
    fn unopened_at_leader(&self, topic_id: &[u8], partition: &PartitionInfo) -> Option<&str> {
        let volumes = self.0.get(&partition.leader).into_iter().flat_map(|(_, spu)| &spu.volumes);
        let mut unopened = volumes.flat_map(|facts| &facts.unopened);
        let found =
            unopened.find(|replica| replica.topic_id == topic_id && replica.partition == partition.index);
        found.map(|replica| replica.why.as_str())
    }

    /// The volumes for whose replicas a partition with this fault waits.
    fn awaited(&self, partition: &PartitionInfo, fault: Code) -> Vec<Subject> {
        let is_in_sync = |replica: &&ReplicaAssignment| partition.in_sync.contains(&replica.spu_id);
        let replicas: Vec<&ReplicaAssignment> = match fault {
            Code::PartitionNoLeader if !partition.in_sync.is_empty() => {
                partition.replicas.iter().filter(is_in_sync).collect()
            }
            _ => partition.settled().iter().filter(|replica| !is_in_sync(replica)).collect(),
        };
        replicas.into_iter().map(|replica| self.place(replica)).collect()
    }

    /// An in-sync replica on a full volume, if too few others are left. It stays in the set until it misses a record.
    fn full_follower<'p>(
        &self,
        partition: &'p PartitionInfo,
        min_in_sync: u32,
    ) -> Option<&'p ReplicaAssignment> {
        let is_full = |replica: &&ReplicaAssignment| {
            let mut volumes = self.0.get(&replica.spu_id).into_iter().flat_map(|(_, spu)| &spu.volumes);
            volumes.any(|facts| facts.volume_id == replica.volume_id && facts.level() == DiskLevel::ReadOnly)
        };
        let in_sync = partition.replicas.iter().filter(|replica| partition.in_sync.contains(&replica.spu_id));
        let (full, working): (Vec<_>, Vec<_>) = in_sync.partition(is_full);
        let needed = usize::try_from(min_in_sync).ok()?;
        let is_decisive = working.len() < needed && needed <= partition.in_sync.len();
        full.first().copied().filter(|_| is_decisive)
    }

    /// The volume of the leader, and the reason if it takes no records.
    fn refusal(&self, partition: &PartitionInfo) -> Option<(Subject, &'static str)> {
        let (info, spu) = self.0.get(&partition.leader)?;
        let replica = partition.replicas.iter().find(|replica| replica.spu_id == partition.leader)?;
        let known = info.volumes.iter().find(|volume| volume.volume_id == replica.volume_id)?;
        let facts = spu.volumes.iter().find(|facts| facts.volume_id == replica.volume_id);
        let why = if known.state() == VolumeState::Stalled {
            "has a disk that hangs"
        } else if facts.is_some_and(|facts| facts.level() == DiskLevel::ReadOnly) {
            "has a full disk"
        } else if spu.process.as_ref().is_some_and(|process| process.memory() == MemoryLevel::Critical) {
            "lacks memory"
        } else {
            return None;
        };
        Some((self.place(replica), why))
    }
}

/// The worst lack of replicas in a partition, as it follows the name of the partition.
fn fault(partition: &PartitionInfo, is_down: bool, min_in_sync: u32) -> Option<(Code, String)> {
    let ids = |ids: &[u32]| ids.iter().map(u32::to_string).collect::<Vec<_>>().join(", ");
    let have = partition.in_sync.len();
    let copies = || {
        format!(
            "has {have} of {} replicas in sync (node {})",
            partition.settled().len(),
            ids(&partition.in_sync)
        )
    };
    if partition.leader == 0 {
        let former = match partition.former.as_slice() {
            [] => String::new(),
            former => format!("; formerly in sync: node {}", ids(former)),
        };
        Some((
            Code::PartitionNoLeader,
            format!("waits for a complete replica; last in sync: node {}{former}", ids(&partition.in_sync)),
        ))
    } else if is_down {
        Some((
            Code::PartitionNoLeader,
            format!("waits for its replica on node {}, because no other can lead", partition.leader),
        ))
    } else if have < saturate::<usize>(min_in_sync) {
        Some((Code::PartitionBelowMinInSync, format!("{}, and needs {min_in_sync}", copies())))
    } else {
        partition.lacks_copy().then(|| (Code::PartitionUnderReplicated, copies()))
    }
}
