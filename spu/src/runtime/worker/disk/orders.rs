//! Orders of an operator for one volume: a plan of reclaim, reclaim itself, a lowered mark, a drill, a scrub.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{self, ErrorDetail};
use plimsoll_storage::space::operator::{borrowable, drill_bytes};
use plimsoll_storage::space::reclaim::Deletion;
use plimsoll_storage::space::{Borrowed, Drill, ReclaimPlan, ReclaimReason, Want};
use plimsoll_storage::volume::{ReplicaGuards, RetentionPreview, Volume};

use crate::runtime::messages::work::{BegunDryRun, Order};
use crate::runtime::meter::survey::Tracked;
use crate::runtime::refusal;
use crate::runtime::worker::accounts::guards::guards;
use crate::runtime::worker::accounts::spill::Spill;
use crate::runtime::worker::accounts::{RoomAccounts, cleaning, holds};
use crate::runtime::worker::logs::context::Context;
use crate::runtime::worker::logs::replica::{Role, log_settings};
use crate::runtime::worker::logs::{LocalLogs, remote};
use crate::runtime::worker::records::uploads;
use crate::runtime::worker::repair::scrub::Scrubbing;

/// Largest number of logs in one answer. They take half a megabyte.
const LOGS_MAX: usize = 10_000;
/// Largest number of compacted logs in a plan.
const CLEANINGS_MAX: usize = 1000;
/// Largest number of holds in a plan.
const HOLDS_MAX: usize = 100;

pub(crate) fn on_order(
    logs: &mut LocalLogs,
    accounts: &RoomAccounts,
    scrubbing: &mut Scrubbing,
    order: Order,
) {
    let spill = &accounts.spill;
    // Sending fails if the caller no longer waits. The order is carried out anyway.
    match order {
        Order::Scrub { only_tell, reply } => drop(reply.send(scrubbing.order(logs, only_tell))),
        Order::Reclaim { target_free_bytes, execute, reply } => {
            drop(reply.send(Ok(reclaim_to(logs, accounts, target_free_bytes, execute))));
        }
        Order::Retention { topic, config, floors, reply } => {
            drop(reply.send(Ok(begin_dry_run(logs, spill, topic, &config, &floors))));
        }
        Order::Logs { topic, after, reply } => {
            drop(reply.send(Ok(sizes(logs, topic, after, LOGS_MAX))));
        }
        Order::Writers { topic, reply } => {
            drop(reply.send(Ok(accounts.usage.account().writers_of(topic, logs.now()))));
        }
        Order::Borrow { bytes, ttl, dry_run, reply } => {
            let (context, volume, _) = logs.split();
            drop(reply.send(borrow(context, volume, bytes, ttl, dry_run)));
        }
        Order::Drill { level, ttl, dry_run, reply } => {
            let (context, volume, _) = logs.split();
            drop(reply.send(drill(context, volume, level, ttl, dry_run)))
        }
    }
}

fn reclaim_to(
    logs: &mut LocalLogs,
    accounts: &RoomAccounts,
    target_free_bytes: u64,
    execute: bool,
) -> v1::PlanReclaimResponse {
    let spill = &accounts.spill;
    let facts = logs.volume().facts();
    let want = Want { bytes: target_free_bytes.saturating_sub(facts.free_bytes), inodes: 0 };
    let guards = guards(logs, spill);
    let plan = logs.volume().reclaim_plan(want, &guards);
    if execute {
        logs.volume_mut().reclaim_now(want);
        tracing::warn!(
            volume = %logs.context().place.path, target_free_bytes, planned_bytes = plan.bytes,
            "an operator started a reclaim"
        );
    }
    let starts = |partition: &PartitionId| logs.volume().log(partition).map_or(0, |log| log.log_start.get());
    let mut cleanings = cleaning::by_gain(logs.volume(), logs.replicas(), logs.now());
    cleanings.truncate(CLEANINGS_MAX);
    let (bytes, of_topics) = accounts.refusals.recovery(logs, accounts.usage.account()).unwrap_or_default();
    let missing =
        facts.recovery_missing.filter(|_| facts.drill.is_none()).unwrap_or(Want { bytes, inodes: 0 });
    let borrowable = borrowable(logs.volume().space().marks());
    let borrowing_helps = (1..=borrowable).contains(&missing.bytes) && missing.inodes == 0;
    let borrowed = facts.borrowed.map_or(0, |borrowed| borrowed.bytes);
    v1::PlanReclaimResponse {
        recovery: refusal::recovery(&facts).unwrap_or(of_topics),
        recovery_missing_bytes: missing.bytes,
        recovery_borrow_bytes: if borrowing_helps { borrowed + borrowable } else { 0 },
        cleanings,
        holds: holds::largest(logs, spill, HOLDS_MAX),
        free_bytes: facts.free_bytes,
        capacity_bytes: facts.capacity_bytes,
        // A drill pretends that space is taken. With the real number here, that space would seem to
        // belong to other programs. 0 means unknown.
        used_bytes: match facts.drill {
            None => facts
                .used_bytes
                .saturating_add(facts.preallocated_bytes)
                .saturating_add(logs.controller_bytes()),
            Some(_) => 0,
        },
        ..planned(&plan, &guards, starts)
    }
}

fn begin_dry_run(
    logs: &LocalLogs,
    spill: &Spill,
    topic: TopicId,
    config: &v1::TopicConfig,
    floors: &BTreeMap<PartitionId, Offset>,
) -> BegunDryRun {
    let (settings, mut guards) = (log_settings(config), guards(logs, spill));
    for (partition, guard) in guards.iter_mut().filter(|(it, _)| it.topic_id == topic) {
        guard.group_floor = floors.get(partition).copied();
    }
    let uploaded = logs.tiered().partitions().filter(|it| it.topic_id == topic).filter_map(|partition| {
        let mut log = uploads::state_of(logs, partition)?;
        log.retention.age_ms_max = settings.retention_age_max.map(millis);
        log.retention.bytes_max = settings.retention_bytes_max;
        log.retention.now_ms =
            log.retention.now_ms.map(|ms| ms.saturating_add(millis(RetentionPreview::AHEAD)));
        Some((partition.index, log))
    });
    let turned_off = logs.tiered().partitions().filter(|it| it.topic_id == topic && !config.remote_storage);
    BegunDryRun {
        evicted: turned_off.filter_map(|it| Some((it.index, remote::size_of(logs, it)?))).collect(),
        uploaded: uploaded.collect(),
        local: logs.volume().retention().preview(topic, settings, &guards),
    }
}

fn borrow(
    context: &Context,
    volume: &mut Volume,
    bytes: u64,
    ttl: Duration,
    dry_run: bool,
) -> Result<v1::BorrowResponse, ErrorDetail> {
    let now = context.clock.now();
    let lent_already = volume.facts().borrowed.map_or(0, |borrowed| borrowed.bytes);
    let present = volume.space().marks().bytes(DiskLevel::ReadOnly).enter;
    let most = borrowable(volume.space().marks()).saturating_add(lent_already);
    if bytes > most {
        let mut detail = refusal::invalid(format!(
            "the read-only mark of this volume can be lowered by at most {most} bytes"
        ));
        detail.limit = most;
        return Err(detail);
    }
    let configured = present.saturating_add(lent_already);
    if !dry_run {
        let until = now.saturating_add(ttl);
        volume.space_mut().borrow((bytes > 0).then_some(Borrowed { bytes, until }));
        tracing::warn!(
            volume = %context.place.path, bytes, seconds = ttl.as_secs(),
            "an operator lowered the read-only mark"
        );
    }
    Ok(v1::BorrowResponse {
        read_only_enter_bytes: configured.saturating_sub(bytes),
        read_only_enter_bytes_configured: configured,
        borrowed_bytes: bytes,
        ttl_ms: if bytes == 0 { 0 } else { millis(ttl) },
    })
}

fn drill(
    context: &Context,
    volume: &mut Volume,
    level: Option<DiskLevel>,
    ttl: Duration,
    dry_run: bool,
) -> Result<v1::DrillResponse, ErrorDetail> {
    let facts = volume.facts();
    let Some(level) = level else {
        if !dry_run {
            volume.space_mut().drill(None);
        }
        return Ok(v1::DrillResponse { free_bytes: facts.free_bytes, ..Default::default() });
    };
    let free_bytes = drill_bytes(volume.space().marks(), level)
        .ok_or_else(|| refusal::invalid("the level of a drill must be reclaim, throttle or read-only"))?;
    if facts.drill.is_none() {
        may_drill(level, facts.level, volume.space().is_short())?;
    }
    if !dry_run {
        let until = context.clock.now().saturating_add(ttl);
        volume.space_mut().drill(Some(Drill { free_bytes, until }));
        tracing::warn!(
            volume = %context.place.path, to = %level, seconds = ttl.as_secs(),
            "an operator started a drill; it uses no space and deletes nothing"
        );
    }
    Ok(v1::DrillResponse {
        pretended_free_bytes: free_bytes,
        free_bytes: facts.free_bytes,
        ttl_ms: millis(ttl),
    })
}

/// Refuses a drill that would hide a real shortage, or that would change nothing. `is_short` is true if the free
/// space is below the mark of Reclaim.
fn may_drill(wanted: DiskLevel, present: DiskLevel, is_short: bool) -> Result<(), ErrorDetail> {
    if is_short {
        return Err(refusal::invalid("the volume is short of space; a drill would hide that"));
    }
    // The limit on changes can keep a level up, although the volume has enough space.
    if present >= wanted {
        return Err(refusal::invalid(format!(
            "the volume is already at level {present}; drill a worse level"
        )));
    }
    Ok(())
}

/// Returns the logs in order, so that the next request can continue behind the last one.
fn sizes(
    logs: &LocalLogs,
    topic: Option<TopicId>,
    after: Option<PartitionId>,
    most: usize,
) -> v1::ListLogsResponse {
    let volume = logs.volume();
    let replicas = logs.replicas();
    let mut partitions = volume.partitions();
    partitions
        .retain(|id| topic.is_none_or(|topic| id.topic_id == topic) && after.is_none_or(|after| *id > after));
    partitions.sort_unstable();
    let more = partitions.len() > most;
    partitions.truncate(most);
    let mut topics: BTreeMap<TopicId, Vec<v1::LogSize>> = BTreeMap::new();
    for id in partitions {
        let Some(log) = volume.log(&id) else { continue };
        let tracked = replicas.get(&id).map(|replica| &replica.tracked);
        let latest = replicas.get(&id).and_then(|replica| match &replica.role {
            Role::Leads(leader) => leader.latest(),
            Role::Follows(_) | Role::Idle => None,
        });
        topics.entry(id.topic_id).or_default().push(v1::LogSize {
            partition: id.index,
            bytes: log.bytes,
            preallocated_bytes: log.preallocated_bytes,
            log_start: remote::start_of(logs, &id, &log).get(),
            remote: remote::size_of(logs, &id),
            high_watermark: log.high_watermark.get(),
            log_end: log.log_end.get(),
            records_end: latest.map(|latest| logs.records_end(&id, latest).get()),
            fill_bytes_per_s: tracked.map_or(0, Tracked::fill_bytes_per_s),
            oldest_ms: tracked.and_then(Tracked::oldest_ms).unwrap_or(0),
            cleaning: replicas
                .get(&id)
                .and_then(|replica| cleaning::of_log(volume, &id, replica, logs.now())),
        });
    }
    let topics = topics.into_iter().map(|(id, logs)| v1::LogsOfTopic { topic_id: id.to_bytes(), logs });
    v1::ListLogsResponse { topics: topics.collect(), more }
}

/// Sums up a plan for each log.
fn planned(
    plan: &ReclaimPlan,
    guards: &ReplicaGuards,
    start_of: impl Fn(&PartitionId) -> u64,
) -> v1::PlanReclaimResponse {
    let mut logs: BTreeMap<PartitionId, v1::ReclaimOfLog> = BTreeMap::new();
    let mut segments = 0u32;
    for deletion in plan.deletions() {
        let Deletion { partition, end_offset, bytes, reason, .. } = *deletion;
        segments = segments.saturating_add(1);
        let log = logs.entry(partition).or_insert_with(|| v1::ReclaimOfLog {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            log_start_before: start_of(&partition),
            group_floor_plus_1: guards
                .get(&partition)
                .and_then(|guard| guard.group_floor)
                .map_or(0, |floor| floor.get().saturating_add(1)),
            ..Default::default()
        });
        log.segments = log.segments.saturating_add(1);
        log.bytes = log.bytes.saturating_add(bytes);
        log.log_start_after = end_offset.get();
        log.reason = log.reason.max(wire_reason(reason).into());
    }
    v1::PlanReclaimResponse {
        logs: logs.into_values().collect(),
        segments,
        bytes: plan.bytes,
        inodes: plan.inodes,
        missing_bytes: plan.missing_bytes,
        ..Default::default()
    }
}

fn wire_reason(reason: ReclaimReason) -> v1::ReclaimReason {
    match reason {
        ReclaimReason::LeaderLogStart => v1::ReclaimReason::LeaderLogStart,
        ReclaimReason::Age => v1::ReclaimReason::Age,
        ReclaimReason::Size => v1::ReclaimReason::Size,
        ReclaimReason::Pressure => v1::ReclaimReason::Pressure,
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::{Offset, TopicId};
    use plimsoll_storage::space::reclaim::Step;

    use super::*;

    #[test]
    fn a_drill_needs_enough_space_and_a_worse_level() {
        use DiskLevel::{Failed, Normal, ReadOnly, Reclaim, Throttle};
        for (wanted, present, is_short, allowed) in [
            (ReadOnly, Normal, false, true),
            (ReadOnly, Reclaim, false, true),
            (ReadOnly, Throttle, false, true),
            (Reclaim, Normal, false, true),
            (Reclaim, Throttle, false, false),
            (ReadOnly, ReadOnly, false, false),
            (ReadOnly, Failed, false, false),
            (ReadOnly, Reclaim, true, false),
        ] {
            let result = may_drill(wanted, present, is_short);
            assert_eq!(result.is_ok(), allowed, "{wanted} {present} {is_short}");
        }
    }

    #[test]
    fn a_plan_is_told_by_log_with_its_strongest_reason() {
        let partition = |index| PartitionId { topic_id: TopicId([7; 16]), index };
        let delete = |index, from, to, reason| {
            Step::Delete(Deletion {
                partition: partition(index),
                base_offset: Offset::new(from).expect("small"),
                end_offset: Offset::new(to).expect("small"),
                bytes: 10,
                reason,
            })
        };
        let plan = ReclaimPlan {
            steps: vec![
                delete(1, 0, 5, ReclaimReason::Age),
                delete(0, 2, 4, ReclaimReason::Size),
                Step::Roll { partition: partition(1) },
                delete(1, 5, 9, ReclaimReason::Pressure),
            ],
            bytes: 30,
            inodes: 9,
            missing_bytes: 1,
        };
        let told = planned(&plan, &ReplicaGuards::new(), |partition| u64::from(partition.index));
        assert_eq!((told.segments, told.bytes, told.inodes, told.missing_bytes), (3, 30, 9, 1));
        let log = |at: usize| {
            let log = &told.logs[at];
            (log.partition, log.segments, log.bytes, log.log_start_before, log.log_start_after, log.reason())
        };
        assert_eq!(log(0), (0, 1, 10, 0, 4, v1::ReclaimReason::Size));
        assert_eq!(log(1), (1, 2, 20, 1, 9, v1::ReclaimReason::Pressure));
    }
}
