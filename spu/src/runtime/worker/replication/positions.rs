//! The positions that a follower names in its next fetch: all but those that the leader keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, SpuId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;

use super::surplus::followed_log;
use super::tombstones::stuck_bytes;
use super::trims::waits_for_trim;
use crate::replica::LogTip;
use crate::replica::{Follower, cleaned_to_wire};
use crate::runtime::worker::accounts::RoomAccounts;
use crate::runtime::worker::logs::replica::{Replica, Replicas, Role};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// After this time a follower names a kept position again. So a change that either side has missed is only late.
const KEPT_MAX: Duration = Duration::from_secs(120);

/// The followers of a volume that may have to name their positions.
#[derive(Debug, Default)]
pub(crate) struct Positions {
    by_leader: BTreeMap<SpuId, BTreeSet<PartitionId>>,
    /// The level that kept positions stand for. Leaders make no difference between Normal and Reclaim.
    level: Option<DiskLevel>,
}

impl Positions {
    /// Lets the next fetch name the position of this replica, unless its leader keeps the same one.
    pub(crate) fn review(&mut self, replicas: &Replicas, partition: PartitionId) {
        if let Some(Role::Follows(follower)) = replicas.get(&partition).map(|replica| &replica.role) {
            self.by_leader.entry(follower.leader).or_default().insert(partition);
        }
    }

    /// Positions of the replicas that follow `leader` and may fetch now. With `all`, the leader keeps none.
    pub(crate) fn next(
        &mut self,
        logs: &mut LocalLogs,
        accounts: &RoomAccounts,
        leader: SpuId,
        all: bool,
    ) -> Vec<v1::ReplicaPosition> {
        let (now, facts) = (logs.now(), logs.volume().facts());
        if facts.failure.is_some() {
            // Records beyond the durable end of a failed device do not count, not even for the leader.
            return Vec::new();
        }
        let level = Some(facts.level.max(DiskLevel::Reclaim));
        let is_new_level = std::mem::replace(&mut self.level, level) != level;
        if all || is_new_level {
            self.forget_kept(logs.split().2, |other| is_new_level || other == leader);
        }
        let (level, mut named) = (v1::DiskLevel::from(facts.level).into(), Vec::new());
        self.by_leader.entry(leader).or_default().retain(|partition| {
            let Some(replica) = logs.replicas().get(partition) else { return false };
            let follower = match &replica.role {
                Role::Follows(follower) if follower.leader == leader => follower,
                Role::Follows(_) | Role::Leads(_) | Role::Idle => return false,
            };
            let Some(position) = position(logs, accounts, partition, (replica, follower), now) else {
                return true;
            };
            if replica.kept.as_deref().is_some_and(|(kept, until)| *kept == position && now < *until) {
                return false;
            }
            logs.split().2.entry(*partition).and_modify(|replica| replica.kept = None);
            named.push(v1::ReplicaPosition { topic_id: partition.topic_id.to_bytes(), level, ..position });
            true
        });
        named
    }

    /// Notes that a fetch has ended for this replica. Its leader keeps no position, unless [`keep`] follows.
    pub(crate) fn answered(&mut self, replicas: &mut Replicas, partition: PartitionId) {
        replicas.entry(partition).and_modify(|replica| replica.kept = None);
        self.review(replicas, partition);
    }

    fn forget_kept(&mut self, replicas: &mut Replicas, is_meant: impl Fn(SpuId) -> bool) {
        for (partition, replica) in replicas {
            if let Role::Follows(follower) = &replica.role
                && is_meant(follower.leader)
            {
                replica.kept = None;
                self.by_leader.entry(follower.leader).or_default().insert(*partition);
            }
        }
    }
}

/// Notes that the leader keeps `position`. The replica goes on asking until it has the leader's log start and high watermark.
pub(crate) fn keep(
    local: &mut LocalLog<'_>,
    position: &v1::ReplicaPosition,
    (log_start, high_watermark): (Offset, Offset),
) {
    let partition = &local.partition();
    let log = local.volume().log(partition).filter(|_| !local.volume().is_lent(partition));
    if log.is_some_and(|log| log.log_start >= log_start && log.high_watermark >= high_watermark) {
        let kept = v1::ReplicaPosition { topic_id: Bytes::new(), level: 0, ..position.clone() };
        local.replica_mut().kept = Some(Box::new((kept, local.now() + KEPT_MAX)));
    }
}

/// The position without the topic and the level. `None` if the replica may not fetch now.
fn position(
    logs: &LocalLogs,
    accounts: &RoomAccounts,
    partition: &PartitionId,
    (replica, follower): (&Replica, &Follower),
    now: Duration,
) -> Option<v1::ReplicaPosition> {
    if follower.stopped.is_some() || replica.fetch_not_before > now || replica.is_end_unknown {
        return None;
    }
    // More records would keep the durable end behind the leader's high watermark.
    let is_completing = logs.doubts().of(partition).awaits_sync();
    let log = followed_log(logs, partition)?;
    let is_lent = logs.volume().is_lent(partition);
    let trim = follower.trim.filter(|request| request.to() > log.log_start && !is_lent);
    let is_full = replica.paused_until > now || waits_for_trim(logs, trim);
    let store = logs.volume().offsets_room(partition).map(|room| room.size);
    let room = accounts.room_of_follower(logs, partition);
    let tip = LogTip { log_end: log.log_end, last_epoch: logs.last_record_epoch(partition, &log) };
    Some(v1::ReplicaPosition {
        room: room.into(),
        refusal: accounts.refusal_of(logs, partition, 0).unwrap_or_default().to_owned(),
        arrival: replica.arrival.into(),
        stuck_bytes: stuck_bytes(logs, partition, replica, room),
        area_bytes: store.map_or(0, |store| store.bytes),
        area_reach_bytes: store.map_or(0, |store| store.reach_bytes),
        topic_id: Bytes::new(),
        partition: partition.index,
        leader_epoch: follower.epoch.0,
        log_end: log.log_end.get(),
        durable_end: log.durable_end.get(),
        durable_start: logs.volume().durable_start(partition).map(Offset::get),
        last_epoch: follower.compared_epoch(tip).map_or(0, |epoch| epoch.0),
        awaits_sync: logs.awaits_sync(partition),
        level: 0,
        paused: is_full || is_completing || is_lent,
        incomplete: log.damaged,
        has_more: follower.has_more,
        lacks_producers: logs.volume().transactions(partition).is_some_and(|log| log.lacks_producers()),
        cleaned: cleaned_to_wire(logs.volume().cleaned(partition)),
        trim_to: trim.map_or(0, |request| request.to().get()),
        trim_age_ms: trim.map_or(0, |request| millis(request.age())),
    })
}
