//! The offset stores that a volume leads: commits, reads, and their growth (`docs/design/groups.md#the-offset-store`).
//!
//! Ordinary replication commits the changes. A read returns only after everything that it has read is committed.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::v1::{self, Acks, ErrorDetail, Reason, produce_response};
use plimsoll_storage::log::{AppendError, Appended};
use plimsoll_storage::offsets::{Change, OffsetsError, StoreRoom, StoreSize};

use super::acks::{Acknowledger, acknowledge};
use crate::runtime::messages::work::Condition;
use crate::runtime::messages::work::{ReadOffsets, StoreOffsets, Wanted};
use crate::runtime::refusal;
use crate::runtime::request::LedOffsets;
use crate::runtime::shared::Shared;
use crate::runtime::worker::logs::replica::{AckToken, Role};
use crate::runtime::worker::logs::{LocalLogs, doubts};

/// Largest number of changes that wait for the in-sync set.
const WAITING_MAX: usize = 16_384;
/// Pause between two looks at the sizes and at the held commits.
const TICK: Duration = Duration::from_millis(50);
/// A follower fetches twice a second. Its size counts for this long after a fetch.
const HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Longest time for which a commit waits for room. Then the client is told to try again.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// Largest number of commits that wait for room.
const HELD_MAX: usize = 1024;

/// The sizes of the followers, and the commits that wait for room.
#[derive(Debug, Default)]
pub(crate) struct Offsets {
    /// Sizes of followers, with the time of their last fetch.
    sizes: BTreeMap<(PartitionId, SpuId), (StoreSize, Duration)>,
    /// Commits with the time of their arrival, oldest first.
    held: Vec<(StoreOffsets, Duration)>,
    ticked_at: Duration,
}

impl Offsets {
    /// Takes the size that a follower reports.
    pub(crate) fn heard(&mut self, partition: PartitionId, spu: SpuId, size: StoreSize, now: Duration) {
        self.sizes.insert((partition, spu), (size, now));
    }

    /// Returns the least size of the followers that a growth must wait for: those that commits wait for, and those that
    /// may soon join them. `followers` tells for each whether commits wait for it.
    fn least(
        &self,
        partition: PartitionId,
        followers: impl Iterator<Item = (SpuId, bool)>,
        needed_bytes: u64,
    ) -> StoreSize {
        let size = |(spu, counts): (SpuId, bool)| match self.sizes.get(&(partition, spu)) {
            Some((size, _)) => (counts || size.bytes >= needed_bytes).then_some(*size),
            // It fetches soon, or leaves the in-sync set.
            None => counts.then_some(StoreSize { bytes: 0, ..StoreSize::UNLIMITED }),
        };
        followers.filter_map(size).fold(StoreSize::UNLIMITED, StoreSize::least)
    }

    /// True if a commit of the same group waits.
    fn holds_earlier(&self, work: &StoreOffsets) -> bool {
        let group = work.changes.first().map(Change::group);
        self.held.iter().any(|(held, _)| held.changes.first().map(Change::group) == group)
    }

    fn may_hold(&self, work: &StoreOffsets, arrived: Duration, now: Duration) -> bool {
        // The caller must get the refusal before its own timeout, which would leave the outcome unknown.
        let wait = HOLD_MAX.min(work.deadline.saturating_sub(arrived) / 2);
        self.held.len() < HELD_MAX && now < arrived + wait
    }

    fn hold(&mut self, work: StoreOffsets, arrived: Duration) {
        self.held.push((work, arrived));
    }

    pub(crate) fn refuse_held(&mut self, why: &ErrorDetail) {
        for (work, _) in self.held.drain(..) {
            // Sending fails if the caller no longer waits.
            drop(work.reply.send(produce_response::Result::Error(why.clone())));
        }
    }

    pub(crate) fn store(&mut self, logs: &mut LocalLogs, acks: &mut Acknowledger, work: StoreOffsets) {
        self.store_or_hold(logs, acks, work, logs.now());
    }

    /// Appends the changes of a request that `arrived` at this time, or holds it until the store has room.
    fn store_or_hold(
        &mut self,
        logs: &mut LocalLogs,
        acks: &mut Acknowledger,
        work: StoreOffsets,
        arrived: Duration,
    ) {
        let checked = leads_offsets(logs, &work.led).and_then(|()| check_seen(logs, &work));
        let stored = match checked {
            // Sending fails if the caller no longer waits. The same applies below.
            Err(detail) => return drop(work.reply.send(produce_response::Result::Error(detail))),
            // An earlier commit must not overwrite a later one.
            Ok(()) if self.holds_earlier(&work) => Err(OffsetsError::Busy),
            Ok(()) => self.append(logs, &work.led, &work.changes),
        };
        match stored {
            Ok(Appended { base_offset: base, end_offset: end, .. }) => {
                let token = AckToken::internal(base, end, work.reply);
                let Some(local) = &mut logs.local(&work.led.partition) else { return };
                acks.await_in_sync(local, work.deadline, token);
            }
            Err(OffsetsError::Busy) if self.may_hold(&work, arrived, logs.now()) => {
                self.hold(work, arrived);
            }
            Err(error) => drop(work.reply.send(produce_response::Result::Error(offsets_error(logs, &error)))),
        }
    }

    fn append(
        &self,
        logs: &mut LocalLogs,
        led: &LedOffsets,
        changes: &[Change],
    ) -> Result<Appended, OffsetsError> {
        self.lead_growth(logs, led);
        let (now, wall_ms) = (logs.now(), logs.context().cluster_ms());
        let stored = logs.volume_mut().offset_stores_mut().commit(
            &led.partition,
            changes,
            led.leader_epoch,
            now,
            wall_ms,
        );
        if stored.is_err() {
            logs.check_failed();
            // A snapshot may have been appended before the refusal.
            logs.due_mut().settle(led.partition);
        }
        stored
    }

    /// Lets the stores that this volume leads grow, and tries the held commits again.
    pub(crate) fn tick(&mut self, logs: &mut LocalLogs, acks: &mut Acknowledger, now: Duration) {
        if now < self.ticked_at + TICK {
            return;
        }
        self.ticked_at = now;
        self.sizes.retain(|_, (_, at)| now.saturating_sub(*at) < HEARD_WITHIN);
        let held = std::mem::take(&mut self.held);
        let led = |(partition, _): (PartitionId, StoreRoom)| {
            let Role::Leads(leader) = &logs.replicas().get(&partition)?.role else { return None };
            let led = LedOffsets { partition, leader_epoch: leader.term().epoch };
            (!logs.volume().is_lent(&partition) && leads_offsets(logs, &led).is_ok()).then_some(led)
        };
        for led in logs.volume().offsets_rooms().filter_map(led).collect::<Vec<_>>() {
            self.lead_growth(logs, &led);
        }
        for (work, arrived) in held {
            self.store_or_hold(logs, acks, work, arrived);
        }
    }

    /// Tells the volume the sizes of the followers, so that it can decide about the size of the store.
    fn lead_growth(&self, logs: &mut LocalLogs, led: &LedOffsets) {
        let role = logs.replicas().get(&led.partition).map(|replica| &replica.role);
        let (Some(Role::Leads(leader)), Some(room)) = (role, logs.volume().offsets_room(&led.partition))
        else {
            return;
        };
        let followers = leader.term().peers.keys().map(|spu| (*spu, leader.counts(*spu)));
        let least = self.least(led.partition, followers, room.needed_bytes);
        let wall_ms = logs.context().cluster_ms();
        match logs.volume_mut().offset_stores_mut().lead_growth(
            &led.partition,
            least,
            led.leader_epoch,
            wall_ms,
        ) {
            Ok(true) => logs.due_mut().settle(led.partition),
            Ok(false) => {}
            // The next call tries again.
            Err(_) => logs.check_failed(),
        }
    }
}

pub(crate) fn on_read_offsets(logs: &mut LocalLogs, acks: &mut Acknowledger, work: ReadOffsets) {
    let ReadOffsets { led, wanted, deadline, committed } = work;
    if let Err(detail) = leads_offsets(logs, &led).and_then(|()| doubts::check_end(logs, &led.partition)) {
        return drop(committed.send(produce_response::Result::Error(detail)));
    }
    let (Some(table), Some(log)) = (logs.volume().offsets(&led.partition), logs.volume().log(&led.partition))
    else {
        let detail = offsets_error(logs, &OffsetsError::Append(AppendError::NotFound));
        return drop(committed.send(produce_response::Result::Error(detail)));
    };
    match wanted {
        Wanted::Groups(None, reply) => drop(reply.send(table.groups().clone())),
        Wanted::Groups(Some(name), reply) => {
            let kept = table.groups().get(&name).cloned();
            drop(reply.send(kept.map(|kept| (name, kept)).into_iter().collect()));
        }
        Wanted::Transactions(reply) => drop(reply.send(table.transactions().clone())),
    }
    // The answer counts once everything that was read is committed.
    let end = log.log_end;
    let token = AckToken::internal(end, end, committed);
    let reached = match logs.replicas().get(&led.partition).map(|replica| &replica.role) {
        Some(Role::Leads(leader)) => leader.high_watermark() >= end,
        Some(Role::Idle | Role::Follows(_)) | None => false,
    };
    if reached {
        acknowledge(logs, &led.partition, token, v1::AckMeaning::Synced, 1);
    } else if let Some(local) = &mut logs.local(&led.partition) {
        acks.await_in_sync(local, deadline, token);
    }
}

/// Checks that a group still has the state that the caller has seen.
fn check_seen(logs: &LocalLogs, work: &StoreOffsets) -> Result<(), ErrorDetail> {
    let Some(Condition { group, holds }) = &work.condition else { return Ok(()) };
    let kept = logs.volume().offsets(&work.led.partition).and_then(|table| table.group(group));
    if holds(kept) {
        return Ok(());
    }
    let message = format!("group {group} has changed in the meantime; try again");
    Err(ErrorDetail::not_written(Reason::ExpectationFailed, message))
}

/// Checks that this replica leads in that epoch and may still commit.
fn leads_offsets(logs: &LocalLogs, led: &LedOffsets) -> Result<(), ErrorDetail> {
    let image = logs.context().image();
    let hint = || Shared::hint(&image, &led.partition);
    let not_leader = || refusal::not_leader(&led.partition, hint(), logs.context().spu());
    let replica = logs.replicas().get(&led.partition).ok_or_else(not_leader)?;
    let Role::Leads(leader) = &replica.role else { return Err(not_leader()) };
    let epoch = leader.term().epoch;
    if epoch != led.leader_epoch {
        return Err(refusal::stale_epoch(led.leader_epoch.0, epoch.0, hint()));
    }
    if replica.waiting_acks.len() >= WAITING_MAX {
        return Err(refusal::busy("commits wait for the in-sync replicas"));
    }
    let lease_runs = logs.context().lease_runs();
    // A commit needs enough in-sync members and also a running lease. Without the lease, another node may
    // lead by now.
    leader.admit(Acks::All, lease_runs).map_err(refusal::produce_refusal)?;
    if !lease_runs {
        return Err(refusal::produce_refusal(crate::replica::ProduceRefusal::LeaseRanOut));
    }
    Ok(())
}

fn offsets_error(logs: &LocalLogs, error: &OffsetsError) -> ErrorDetail {
    match error {
        OffsetsError::Full { limit_bytes, .. } => {
            let mut detail = ErrorDetail::not_written(
                Reason::OffsetsFull,
                format!(
                    "{error}, and it can't grow; delete groups that are not needed, or see `plimsoll cluster health`"
                ),
            );
            detail.limit = *limit_bytes;
            detail
        }
        OffsetsError::TooLarge { limit_bytes, .. } => {
            let mut detail = ErrorDetail::not_written(Reason::RecordTooLarge, error.to_string());
            detail.limit = *limit_bytes;
            detail
        }
        OffsetsError::Busy => refusal::busy("commits; the log of offsets waits for its followers"),
        OffsetsError::Fenced { .. } => ErrorDetail::not_written(Reason::NotPartitionOwner, error.to_string()),
        OffsetsError::Append(AppendError::NotFound) => {
            ErrorDetail::not_written(Reason::NoLeader, "the node has not created the log of offsets yet")
                .retry_after(Duration::from_millis(200))
        }
        OffsetsError::Append(error) => logs.context().place.append_error(error, &logs.volume().facts()),
    }
}

/// The figures of the fullest store of this volume.
pub(crate) fn fullest_offsets(logs: &LocalLogs) -> Option<StoreRoom> {
    let rooms = logs.volume().offsets_rooms().map(|(_, room)| room);
    rooms.max_by_key(|room| room.keys_bytes.saturating_mul(1000) / room.keys_limit_bytes.max(1))
}
