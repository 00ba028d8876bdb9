//! Turns reports of controllers and storage nodes into findings and a verdict. Pure: the time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_client::{ClusterEvent, ClusterStatusResponse, DiskCause, DiskLevel, TopicInfo, VolumeFacts};
use plimsoll_host::config::ByteSize;
use plimsoll_proto::forecast::full_in_ms;
use plimsoll_proto::steady::CLOCKS_DIFFER;
use plimsoll_proto::v1::{PartitionInfo, SpuDuty, SpuInfo, SpuState, SpuStatus, VolumeInfo, VolumeState};
use serde::Serialize;

use super::codes::{CODES, Code, Severity};
use super::{compaction, copies, offsets, plaintext, process};
use crate::words;

/// All reports that are evaluated.
pub(super) struct Picture<'a> {
    pub(super) status: &'a ClusterStatusResponse,
    pub(super) topics: &'a [TopicInfo],
    /// Events, to find out since when a problem exists. May be empty.
    pub(super) events: &'a [ClusterEvent],
    /// True if the controllers were asked over encrypted connections.
    pub(super) encrypted: bool,
    /// Milliseconds since 1970.
    pub(super) now_ms: u64,
}

/// A problem, with all nodes, volumes or partitions that have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub code: &'static str,
    pub severity: Severity,
    /// One line.
    pub summary: String,
    pub members: Vec<Member>,
    /// Start of the oldest occurrence, in milliseconds since 1970.
    pub since_ms: Option<u64>,
    /// The command to type next.
    pub next: String,
    /// End of the mute, in milliseconds since 1970. Until then the finding does not count.
    pub muted_until_ms: Option<u64>,
}

/// A node, volume or partition that has the problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Member {
    /// Name, such as "spu 1 /data" or "orders/3".
    pub name: String,
    /// Details about this member.
    pub detail: String,
    pub since_ms: Option<u64>,
}

/// Overall health of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum Verdict {
    Ok,
    Degraded,
    Critical,
}

/// If a node was silent for longer than this, its figures are old.
const STALE_MS: u64 = 5_000;
/// A volume that will be full within this time counts as full soon.
const SOON_MS: u64 = 600_000;

/// Values for the words in capitals in a next command.
type Names = Vec<(&'static str, String)>;

#[derive(Default)]
pub(super) struct Findings(BTreeMap<Code, Vec<(Member, Names)>>);

impl Findings {
    /// Adds a member to the finding of this code. `names` replace the words in capitals of the next command.
    pub(super) fn add(&mut self, code: Code, member: Member, names: Names) {
        self.0.entry(code).or_default().push((member, names));
    }

    /// One finding for each code, the worst first.
    pub(super) fn findings(mut self) -> Vec<Finding> {
        let found = CODES.iter().filter_map(|code| Some((*code, self.0.remove(code)?)));
        let mut findings: Vec<Finding> = found.map(|(code, members)| finding(code, members)).collect();
        findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
        findings
    }
}

/// Verdict of the worst finding that is not muted.
pub fn verdict(findings: &[Finding]) -> Verdict {
    let counted = findings.iter().filter(|finding| finding.muted_until_ms.is_none());
    let verdicts = counted.map(|finding| match finding.severity {
        Severity::Note => Verdict::Ok,
        Severity::Degraded => Verdict::Degraded,
        Severity::Critical => Verdict::Critical,
    });
    verdicts.max().unwrap_or(Verdict::Ok)
}

/// Returns all findings, the worst first.
pub(super) fn evaluate(picture: &Picture<'_>) -> Vec<Finding> {
    let mut found = Findings::default();
    plaintext::look(picture, &mut found);
    super::audit::look(picture, &mut found);
    controllers(picture, &mut found);
    super::mirror::look(picture, &mut found);
    super::object_store::look_at_content(picture, &mut found);
    for spu in &picture.status.spus {
        node(picture, spu, &mut found);
        super::object_store::look(spu, &mut found);
        let info = spu.info.clone().unwrap_or_default();
        if is_emptied(picture, &info) {
            continue;
        }
        for known in &info.volumes {
            let facts = spu.volumes.iter().find(|facts| facts.volume_id == known.volume_id);
            volume(picture, spu, known, facts, &mut found);
            // The last report of a dead node says nothing about its present state.
            if let Some(facts) = facts.filter(|_| info.state() != SpuState::Offline) {
                copies::stopped(picture, info.spu_id, facts, &mut found);
                copies::damaged(picture, info.spu_id, facts, &mut found);
                copies::set_aside(picture, info.spu_id, facts, &mut found);
                offsets::look(info.spu_id, facts, &mut found);
                compaction::held(picture, facts, &mut found);
                compaction::stopped(picture, info.spu_id, facts, &mut found);
                super::transactions::undecided(picture, info.spu_id, facts, &mut found);
                super::transactions::look(picture, facts, &mut found);
            }
        }
    }
    super::holds::runaways(picture, &mut found);
    copies::lost(picture, &mut found);
    partitions(picture, &mut found);
    super::hidden::look(picture, &mut found);
    super::few_copies::look(picture, &mut found);
    super::moves::look(picture, &mut found);
    super::moves::racks(picture, &mut found);
    compaction::not_started(picture, &mut found);
    headroom(picture, &mut found);
    found.findings()
}

fn finding(code: Code, members: Vec<(Member, Names)>) -> Finding {
    let page = code.page();
    let names = members.first().map(|(_, names)| names.clone()).unwrap_or_default();
    let next = crate::typed::filled(page.next, &names);
    let members: Vec<Member> = members.into_iter().map(|(member, _)| member).collect();
    let summary = match members.as_slice() {
        [one] => format!("{}: {}", one.name, one.detail),
        [first, ..] => format!("{} and {} more: {}", first.name, members.len() - 1, first.detail),
        [] => page.cause.to_owned(),
    };
    Finding {
        code: page.code,
        severity: page.severity,
        summary,
        since_ms: members.iter().filter_map(|member| member.since_ms).min(),
        members,
        next,
        muted_until_ms: None,
    }
}

fn controllers(picture: &Picture<'_>, found: &mut Findings) {
    let status = picture.status;
    let member = |name: String, detail: &str| Member { name, detail: detail.to_owned(), since_ms: None };
    if status.leader == 0 || status.no_quorum {
        let all = status.controllers.len();
        let name = format!("{all} controllers");
        found.add(Code::ControllerNoQuorum, member(name, "none of them leads"), Vec::new());
    }
    let percent = status.metadata_bytes.saturating_mul(100).checked_div(status.metadata_bytes_max);
    if let Some(percent) = percent.filter(|percent| *percent >= 90) {
        let detail = format!("takes {percent} % of its room");
        found.add(Code::MetadataNearFull, member("the metadata".to_owned(), &detail), Vec::new());
    }
    for controller in &status.controllers {
        let name = format!("controller {} at {}", controller.controller_id, controller.address);
        // Without a leader it is not known which controllers are reachable.
        if !controller.failure.is_empty() {
            let names = vec![("ID", controller.controller_id.to_string())];
            found.add(Code::ControllerFailed, member(name.clone(), &controller.failure), names);
        } else if !controller.reachable && status.leader != 0 {
            found.add(Code::ControllerDown, member(name.clone(), "unreachable"), Vec::new());
        }
        if controller.disk_full {
            found.add(Code::ControllerDisk, member(name.clone(), "its disk has too little room"), Vec::new());
        }
        process::look(&name, controller.process.as_ref(), found);
        let answered = controller.controller_id == status.answered_by;
        if let Some(detail) = wrong_clock(status.clock_ahead_ms).filter(|_| answered) {
            found.add(Code::ClocksDiffer, member(name, &detail), Vec::new());
        }
    }
}

/// Returns whether a node was taken out of service, has stopped and has no replicas. Then nothing is missing,
/// and its disks don't matter.
fn is_emptied(picture: &Picture<'_>, info: &SpuInfo) -> bool {
    let stopped = info.state() == SpuState::Offline && info.duty() != SpuDuty::Serving;
    let partitions = || picture.topics.iter().flat_map(|topic| &topic.partitions);
    let holds =
        |partition: &PartitionInfo| partition.replicas.iter().any(|replica| replica.spu_id == info.spu_id);
    stopped && !partitions().any(holds)
}

/// Describes a clock that is `ahead_ms` ahead of the others. `None` if that is only normal drift.
fn wrong_clock(ahead_ms: i64) -> Option<String> {
    let by_ms = ahead_ms.unsigned_abs();
    let way = if ahead_ms > 0 { "ahead" } else { "behind" };
    (Duration::from_millis(by_ms) > CLOCKS_DIFFER)
        .then(|| format!("its clock is {} {way}", words::span(by_ms)))
}

/// Time of the last matching event.
fn since(picture: &Picture<'_>, concerns: impl Fn(&ClusterEvent) -> bool) -> Option<u64> {
    picture.events.iter().rev().find(|event| concerns(event)).map(|event| event.time_ms)
}

fn node(picture: &Picture<'_>, spu: &SpuStatus, found: &mut Findings) {
    let info = spu.info.clone().unwrap_or_default();
    let id = info.spu_id;
    let member = |detail: String| Member {
        // In a restored cluster, a node has no address until it registers.
        name: if info.address.is_empty() {
            format!("spu {id}")
        } else {
            format!("spu {id} at {}", info.address)
        },
        detail,
        since_ms: since(picture, |event| {
            event.spu_id == id && ["spu_state", "spu_duty", "spu_registered"].contains(&event.kind.as_str())
        }),
    };
    let names = || vec![("SPU", id.to_string())];
    let out_of_service = match info.duty() {
        SpuDuty::Serving => None,
        SpuDuty::Cordoned => Some("cordoned"),
        SpuDuty::Draining => Some("draining"),
        SpuDuty::Offline => Some("taken out of service"),
    };
    let emptied = is_emptied(picture, &info);
    if let Some(duty) = out_of_service {
        let detail =
            if emptied { format!("{duty}, stopped, and has no replicas left") } else { duty.to_owned() };
        found.add(Code::SpuOutOfService, member(detail), names());
    }
    if emptied {
        return;
    }
    if let Some(detail) = wrong_clock(spu.clock_ahead_ms).filter(|_| info.state() != SpuState::Offline) {
        found.add(Code::ClocksDiffer, member(detail), names());
    }
    // The last report of a dead node says nothing about its present state.
    if info.state() != SpuState::Offline {
        process::look(&format!("spu {id} at {}", info.address), spu.process.as_ref(), found);
    }
    match info.state() {
        // The node runs, but it can't register without a volume. The findings of its volumes report that.
        SpuState::Offline | SpuState::Suspect if waits_for_disks(spu) => {}
        SpuState::Offline if info.duty() != SpuDuty::Offline => {
            found.add(Code::SpuOffline, member("offline".to_owned()), names());
        }
        SpuState::Suspect => found.add(Code::SpuSuspect, member("no heartbeats".to_owned()), names()),
        SpuState::Online | SpuState::Draining => {
            let stalled = !info.volumes.is_empty()
                && info.volumes.iter().all(|volume| volume.state() == VolumeState::Stalled);
            if stalled {
                found.add(Code::SpuStalled, member("no volume makes progress".to_owned()), names());
            } else if spu.heartbeat_age_ms > STALE_MS {
                let detail = format!("no heartbeat for {} s", spu.heartbeat_age_ms / 1000);
                found.add(Code::DiskUnknown, member(detail), names());
            }
        }
        SpuState::Offline | SpuState::Joining | SpuState::Unspecified => {}
    }
}

/// Returns whether the node runs but has none of its volumes.
fn waits_for_disks(spu: &SpuStatus) -> bool {
    !spu.volumes.is_empty() && spu.volumes.iter().all(|facts| facts.missing)
}

fn volume(
    picture: &Picture<'_>,
    spu: &SpuStatus,
    known: &VolumeInfo,
    facts: Option<&VolumeFacts>,
    found: &mut Findings,
) {
    let id = spu.info.as_ref().map_or(0, |info| info.spu_id);
    let live = spu.info.as_ref().is_some_and(|info| info.state() != SpuState::Offline);
    let by_event = since(picture, |event| {
        event.spu_id == id && event.volume_id == known.volume_id && event.kind == "volume_state"
    });
    let since_ms = facts.filter(|facts| facts.since_ms > 0);
    let since_ms = since_ms.map(|facts| picture.now_ms.saturating_sub(facts.since_ms)).or(by_event);
    let mut add = |code, detail: String| {
        let member = Member { name: format!("spu {id} {}", known.path), detail, since_ms };
        found.add(code, member, vec![("SPU", id.to_string())]);
    };
    let heard = live || waits_for_disks(spu);
    if let Some(facts) = facts.filter(|facts| facts.missing && heard) {
        return add(Code::VolumeMissing, facts.failure.clone());
    }
    match known.state() {
        VolumeState::Failed => {
            let why = if known.reason.is_empty() { "failed" } else { &known.reason };
            return add(Code::VolumeFailed, why.to_owned());
        }
        VolumeState::Stalled => add(Code::VolumeStalled, "it makes no progress".to_owned()),
        VolumeState::Writable | VolumeState::WriteOffline | VolumeState::Unspecified => {}
    }
    // The last report of a dead node says nothing about its present state.
    let Some(facts) = facts.filter(|_| live) else { return };
    if facts.unknown {
        add(Code::DiskUnknown, "free space was not measured recently".to_owned());
    }
    let room = format!("{} of {} free", ByteSize(facts.free_bytes), ByteSize(facts.capacity_bytes));
    let full_in_ms = full_in_ms(facts);
    let rate = full_in_ms.map_or_else(String::new, |ms| format!(", full in {}", words::span(ms)));
    if facts.drill_ms > 0 {
        let (level, left) = (words::level(facts.level()), words::span(facts.drill_ms));
        return add(Code::DiskDrill, format!("drill at {level} for {left} more"));
    }
    if facts.borrowed_bytes > 0 {
        let (bytes, left) = (ByteSize(facts.borrowed_bytes), words::span(facts.borrow_ms));
        add(Code::DiskBorrowed, format!("mark lowered by {bytes} for {left} more"));
    }
    match (facts.level(), facts.cause()) {
        (DiskLevel::ReadOnly, DiskCause::Hold) => {
            add(Code::DiskHeld, format!("{room}, held {} more", words::span(facts.hold_ms)));
        }
        (DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::ReadOnly, DiskCause::Inodes) => {
            let inodes = format!("{} of {} inodes free", facts.free_inodes, facts.capacity_inodes);
            add(Code::DiskInodes, inodes);
        }
        (DiskLevel::ReadOnly, _) => {
            add(
                Code::DiskFull,
                room.clone() + &crate::volume::obstacle(facts) + &compaction::obstacle(facts),
            );
        }
        (DiskLevel::Reclaim | DiskLevel::Throttle, _) => {
            let slowing = super::holds::slowing(picture, facts);
            add(Code::DiskNearFull, format!("{}, {room}{rate}{slowing}", words::level(facts.level())));
        }
        (DiskLevel::Failed, _) => add(Code::VolumeFailed, facts.failure.clone()),
        (DiskLevel::Normal, _) if full_in_ms.is_some_and(|ms| ms <= crate::forecast::SOON_MS) => {
            add(Code::DiskFillsSoon, format!("{room}{rate}"));
        }
        (DiskLevel::Normal | DiskLevel::Unspecified, _) => {}
    }
    let pressed = matches!(facts.level(), DiskLevel::Reclaim | DiskLevel::Throttle | DiskLevel::ReadOnly);
    if pressed && facts.reclaim_missing_bytes > 0 {
        let missing = ByteSize(facts.reclaim_missing_bytes);
        let why = super::obstacles(picture.topics, id, facts);
        add(Code::ReclaimBlocked, format!("reclaim needs {missing} more than it may delete{why}"));
    } else if pressed && facts.level() != DiskLevel::ReadOnly && full_in_ms.is_some_and(|ms| ms < SOON_MS) {
        add(Code::ReclaimCannotKeepUp, format!("{room}{rate}"));
    }
}

fn partitions(picture: &Picture<'_>, found: &mut Findings) {
    // One node may take thousands of partitions with it, so do not search all events for each.
    let changes = picture.events.iter();
    let changes =
        changes.filter(|event| ["in_sync_changed", "leader_changed"].contains(&event.kind.as_str()));
    let mut changed_ms = BTreeMap::new();
    changed_ms.extend(changes.map(|event| ((&event.topic_id, event.partition), event.time_ms)));
    let nodes: BTreeMap<_, _> =
        picture.status.spus.iter().flat_map(|spu| &spu.info).map(|it| (it.spu_id, it)).collect();
    for topic in picture.topics {
        let config = topic.config.unwrap_or_default();
        for partition in &topic.partitions {
            let is_down = partition.is_down(nodes.get(&partition.leader).copied());
            let Some((code, detail)) = partition_fault(partition, is_down, config.min_in_sync) else {
                continue;
            };
            let since_ms = changed_ms.get(&(&topic.topic_id, partition.index)).copied();
            let name = format!("{}/{}", topic.name, partition.index);
            found.add(code, Member { name, detail, since_ms }, vec![("TOPIC", topic.name.clone())]);
        }
    }
}

/// The worst fault of a partition. A partition has one finding at most.
fn partition_fault(partition: &PartitionInfo, is_down: bool, min_in_sync: u32) -> Option<(Code, String)> {
    let ids = |ids: &[u32]| ids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let (have, all) = (partition.in_sync.len(), partition.replicas.len());
    let detail = format!("{have} of {all} replicas in sync (spu {})", ids(&partition.in_sync));
    if partition.leader == 0 {
        let former = match partition.former.as_slice() {
            [] => String::new(),
            former => format!("; former members: spu {}", ids(former)),
        };
        Some((
            Code::PartitionNoLeader,
            format!("no leader; in sync: spu {}{former}", ids(&partition.in_sync)),
        ))
    } else if is_down {
        Some((
            Code::PartitionNoLeader,
            format!("its replica on spu {} is down, and no other can lead", partition.leader),
        ))
    } else if have < usize::try_from(min_in_sync).unwrap_or(usize::MAX) {
        Some((Code::PartitionBelowMinInSync, format!("{detail}, {min_in_sync} required")))
    } else if have < all {
        Some((Code::PartitionUnderReplicated, detail))
    } else {
        None
    }
}

fn headroom(picture: &Picture<'_>, found: &mut Findings) {
    let normal = |facts: &VolumeFacts| facts.level() == DiskLevel::Normal;
    if !picture.status.spus.iter().flat_map(|spu| &spu.volumes).all(normal) {
        // The findings of these volumes already report the lack of space.
        return;
    }
    let online = picture.status.spus.iter().filter(|spu| {
        let info = spu.info.clone().unwrap_or_default();
        info.state() == SpuState::Online && spu.volumes.iter().all(|facts| facts.capacity_bytes > 0)
    });
    // (id, bytes of records, bytes free above the throttle marks)
    let nodes: Vec<(u32, u64, u64)> = online
        .map(|spu| {
            let used = spu.volumes.iter().map(|facts| facts.used_bytes).sum();
            let spare = |facts: &VolumeFacts| facts.free_bytes.saturating_sub(facts.throttle_enter_bytes);
            let spare = spu.volumes.iter().map(spare).sum();
            (spu.info.as_ref().map_or(0, |info| info.spu_id), used, spare)
        })
        .collect();
    if nodes.len() < 2 {
        return;
    }
    let Some((id, used, own)) = nodes.iter().max_by_key(|(_, used, _)| *used) else { return };
    let all: u64 = nodes.iter().map(|(_, _, spare)| *spare).sum();
    let others = all.saturating_sub(*own);
    if *used > others {
        let detail = format!("holds {}, the others have room for {}", ByteSize(*used), ByteSize(others));
        let member = Member { name: format!("spu {id}"), detail, since_ms: None };
        found.add(Code::ClusterHeadroom, member, vec![("SPU", id.to_string())]);
    }
}

#[cfg(test)]
#[path = "evaluate_tests.rs"]
mod tests;
