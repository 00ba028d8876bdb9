//! Records of a follower that its leader lacks, although they may have been acknowledged.
//!
//! The follower sets them aside before it truncates its log. While it has no room for that, it keeps them in its log, but
//! tells its leader only of the records before them. So the leader can still commit and trim up to there, which makes room.

use std::time::Duration;

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1;
use plimsoll_storage::fs::DiskError;
use plimsoll_storage::log::{LogView, SetAside};
use plimsoll_storage::volume::LogChange;

use crate::replica::{FollowerStep, OwnLog};
use crate::runtime::worker::logs::replica::{Role, epoch_lookup};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// Pause of one partition after its leader has refused it.
pub(crate) const REFUSED_PAUSE: Duration = Duration::from_millis(100);
/// Pause of one partition if its volume had no room.
pub(crate) const FULL_PAUSE: Duration = Duration::from_millis(500);

/// The log without the records that wait to be set aside.
pub(crate) fn followed_log(logs: &LocalLogs, partition: &PartitionId) -> Option<LogView> {
    let log = logs.volume().log(partition)?;
    let Role::Follows(follower) = &logs.replicas().get(partition)?.role else { return Some(log) };
    let Some(end) = follower.surplus_from else { return Some(log) };
    Some(LogView {
        log_end: log.log_end.min(end),
        durable_end: log.durable_end.min(end),
        high_watermark: log.high_watermark.min(end),
        ..log
    })
}

/// As [`followed_log`], for the rules of a follower.
pub(crate) fn own_log(logs: &LocalLogs, partition: &PartitionId) -> Option<OwnLog> {
    followed_log(logs, partition).map(|log| as_own(logs, partition, &log))
}

fn as_own(logs: &LocalLogs, partition: &PartitionId, log: &LogView) -> OwnLog {
    OwnLog {
        log_start: log.log_start,
        high_watermark: log.high_watermark,
        log_end: log.log_end,
        last_epoch: logs.last_record_epoch(partition, log),
    }
}

/// See [`Follower::protect`](crate::replica::Follower::protect). Offsets of groups are not set aside: later commits
/// replace them, and a group that lacks one only reads records again.
pub(crate) fn protect(local: &mut LocalLog<'_>, step: FollowerStep) -> FollowerStep {
    let partition = &local.partition();
    let log = local.volume().log(partition).filter(|_| !local.volume().is_offset_store(partition));
    let whole = log.map(|log| as_own(local, partition, &log));
    let Some(whole) = whole else { return step };
    let complete_since = local.doubts().of(partition).complete_since();
    let (_, volume, replica) = local.split();
    let Role::Follows(follower) = &mut replica.role else { return step };
    follower.protect(step, whole, complete_since, epoch_lookup(volume, partition))
}

pub(crate) fn set_aside(local: &mut LocalLog<'_>, to: Offset) -> Result<(), DiskError> {
    local.report_soon();
    let done = local.change(LogChange::SetAside(to));
    check_surplus(local);
    done
}

/// Looks at the result of an attempt to set records aside, if there was one.
pub(crate) fn check_surplus(local: &mut LocalLog<'_>) {
    let partition = &local.partition();
    let (now, log) =
        (local.now(), local.volume().log(partition).filter(|_| !local.volume().is_lent(partition)));
    let Some(log) = log else { return };
    let replica = local.replica_mut();
    let Role::Follows(follower) = &mut replica.role else { return };
    let what = if follower.surplus_from.take_if(|from| log.log_end <= *from).is_some() {
        "the replica has set aside records that its leader lacks"
    } else if follower.surplus_from.is_some() {
        replica.paused_until = now + FULL_PAUSE;
        replica.fetch_not_before = replica.fetch_not_before.max(now + REFUSED_PAUSE);
        "the replica waits for room to set aside records that its leader lacks"
    } else {
        return;
    };
    local.context().report(partition.to_string(), what, "they may have been acknowledged");
}

/// The first ranges of records that are set aside, and the number of all such records.
pub(crate) fn records_set_aside(logs: &LocalLogs) -> (Vec<v1::SetAsideRecords>, u64) {
    let named = logs.volume().records_set_aside().take(v1::VolumeFacts::SET_ASIDE_MAX);
    let named = named.map(|kept| v1::SetAsideRecords {
        topic_id: kept.partition.topic_id.to_bytes(),
        partition: kept.partition.index,
        from: kept.from.get(),
        to: kept.to.get(),
        directory: kept.dir(),
    });
    let count = |kept: &SetAside| kept.to.get().saturating_sub(kept.from.get());
    (named.collect(), logs.volume().records_set_aside().map(count).fold(0, u64::saturating_add))
}
