//! Moves that do not end or find no room, and replicas that share a rack.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::v1::{MoveCause, Shortfall, SpuDuty};

use super::Picture;
use super::hidden::partition;
use crate::finding::{Member, Occurrences};
use crate::words::{counted, shortfall, stated};
use crate::{Code, Subject};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let Some(moves) = &picture.status.moves else { return };
    for stalled in &moves.stalled {
        let Some(name) = partition(picture, &stalled.topic_id, stalled.partition) else { continue };
        let detail = format!("The move of {name} waits: {}.", stalled.obstacle);
        let since_ms = Some(picture.now_ms.saturating_sub(stalled.stalled_ms));
        found.add(Code::MoveStalled, Member { name, detail, since_ms }, Vec::new());
    }
    // A drain that lacks a node, not room, has the note of its node.
    let is_finding =
        |lacking: &&Shortfall| lacking.missing_bytes > 0 || lacking.cause() == MoveCause::Rebuild;
    for lacking in moves.shortfalls.iter().filter(is_finding) {
        let member = Member {
            name: format!("spu {}", lacking.spu_id),
            detail: stated(&shortfall(lacking)),
            since_ms: None,
        };
        found.add_at(Subject::Node(lacking.spu_id), Code::NoRoomToMove, member, Vec::new());
    }
    if moves.is_paused {
        let detail = format!("The pause holds back {}.", counted(moves.planned, "move"));
        found.add(
            Code::MovesPaused,
            Member { name: "cluster".to_owned(), detail, since_ms: None },
            Vec::new(),
        );
    }
}

/// Adds one member for each topic that has two replicas of a partition in one rack.
pub(super) fn racks(picture: &Picture<'_>, found: &mut Occurrences) {
    let nodes = || picture.status.spus.iter().filter_map(|spu| spu.info.as_ref());
    // A node without a rack shares it with no other.
    let rack_of: BTreeMap<u32, (&str, u32)> = nodes()
        .map(|it| (it.spu_id, (it.rack.as_str(), if it.rack.is_empty() { it.spu_id } else { 0 })))
        .collect();
    let serving: BTreeSet<_> =
        nodes().filter(|it| it.duty() == SpuDuty::Serving).map(|it| rack_of[&it.spu_id]).collect();
    for topic in picture.topics {
        let mut sharing = BTreeMap::<Code, (usize, u32, &str)>::new();
        for info in &topic.partitions {
            let mut used = BTreeSet::new();
            let racks = info.settled().iter().filter_map(|replica| rack_of.get(&replica.spu_id));
            if let Some((rack, _)) =
                racks.fold(None, |shared, rack| if used.insert(*rack) { shared } else { Some(*rack) })
            {
                let code = if serving.is_subset(&used) { Code::TopicFewCopies } else { Code::RackShared };
                sharing.entry(code).or_insert((0, info.index, rack)).0 += 1;
            }
        }
        for (code, (count, first, rack)) in sharing {
            let more = match count - 1 {
                0 => String::new(),
                more => format!(", like {}", counted(more, "more partition")),
            };
            let detail = format!("{}/{first} has two replicas in rack {rack}{more}.", topic.name);
            let member = Member { name: topic.name.clone(), detail, since_ms: None };
            found.add(code, member, vec![("TOPIC", topic.name.clone())]).way_out = (code
                == Code::TopicFewCopies)
                .then(|| "Unless that is intended, add a node in another rack.".to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{
        ClusterStatusResponse, MoveCause, MoveSummary, PartitionInfo, ReplicaAssignment, SpuInfo, SpuStatus,
        TopicInfo,
    };
    use plimsoll_proto::v1::{Shortfall, StalledMove};

    use super::*;

    /// The findings for nodes in these racks, with one partition on the first three.
    fn findings(racks: [&str; 4], moves: MoveSummary) -> Vec<(&'static str, String)> {
        let node = |(spu_id, rack): (u32, &str)| SpuStatus {
            info: Some(SpuInfo { spu_id, rack: rack.to_owned(), ..Default::default() }),
            ..Default::default()
        };
        let status = ClusterStatusResponse {
            spus: (1..).zip(racks).map(node).collect(),
            moves: Some(moves),
            ..Default::default()
        };
        let replicas = (1..=3).map(|spu_id| ReplicaAssignment { spu_id, ..Default::default() }).collect();
        let topics = [TopicInfo {
            name: "t".to_owned(),
            partitions: vec![PartitionInfo { replicas, ..Default::default() }],
            ..Default::default()
        }];
        let picture = Picture {
            status: &status,
            topics: &topics,
            events: &[],
            receivers: &[],
            encrypted: true,
            now_ms: 0,
        };
        let mut found = Occurrences::default();
        look(&picture, &mut found);
        super::racks(&picture, &mut found);
        found.findings().into_iter().map(|finding| (finding.code, finding.cause)).collect()
    }

    #[test]
    fn a_shared_rack_is_a_fault_if_another_one_is_there_and_otherwise_a_note() {
        for (racks, expected) in [
            (["a", "b", "c", "a"], None),
            ([""; 4], None),
            (["a", "b", "a", "c"], Some("RACK_SHARED")),
            (["a", "b", "a", "b"], Some("TOPIC_FEW_COPIES")),
        ] {
            let expected = expected.map(|code| (code, "t/0 has two replicas in rack a.".to_owned()));
            assert_eq!(findings(racks, MoveSummary::default()), Vec::from_iter(expected), "{racks:?}");
        }
    }

    #[test]
    fn stalled_moves_missing_room_and_a_pause_are_named() {
        let moves = MoveSummary {
            stalled: vec![StalledMove { obstacle: "no room".to_owned(), ..Default::default() }],
            shortfalls: vec![Shortfall {
                spu_id: 2,
                cause: MoveCause::Drain.into(),
                replicas: 3,
                missing_bytes: 1 << 20,
                replicas_without_node: 0,
                missing_where: "1MiB on spu 1 /data".to_owned(),
            }],
            is_paused: true,
            planned: 5,
            ..Default::default()
        };
        let expected = [
            ("MOVE_STALLED", "The move of t/0 waits: no room."),
            (
                "NO_ROOM_TO_MOVE",
                "The drain finds no place for 3 replicas; 1MiB of room are missing (1MiB on spu 1 /data).",
            ),
            ("MOVES_PAUSED", "The pause holds back 5 moves."),
        ];
        assert_eq!(findings([""; 4], moves), expected.map(|(code, summary)| (code, summary.to_owned())));
    }
}
