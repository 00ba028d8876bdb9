//! The trims that followers ask of their leaders (`docs/design/retention.md#trims-for-followers`).

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1;
use plimsoll_storage::volume::Volume;

use crate::replica::TrimRequest;
use crate::runtime::convert::offset;
use crate::runtime::worker::accounts::guards::guard;
use crate::runtime::worker::accounts::spill::Spill;
use crate::runtime::worker::logs::replica::{Replicas, Role};
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// Lets the next fetches of a follower ask for a log that starts at `to`.
pub(crate) fn ask_for_trim(local: &mut LocalLog<'_>, to: Offset) {
    let partition = &local.partition();
    let (context, volume, replica) = local.split();
    let now = context.clock.now();
    let Some(log) = volume.log(partition) else { return };
    let Role::Follows(follower) = &mut replica.role else { return };
    let request = TrimRequest::new(follower.trim, (log.log_start, to), replica.settings.min_retention, now);
    volume.watchlist().note_change(*partition);
    if follower.trim.replace(request).is_none() {
        // A fetch may wait at the leader for new records. This ends the wait.
        context.shared.wake_fetchers();
    }
}

/// Drops the requests that are fulfilled, and the overdue ones that have lost their reason.
pub(crate) fn review_trim_requests(volume: &mut Volume, replicas: &mut Replicas, now: Duration) {
    let is_short = volume.space().is_short();
    let watched: Vec<PartitionId> = volume.watchlist().partitions().collect();
    for partition in &watched {
        let Some(replica) = replicas.get_mut(partition) else { continue };
        let Role::Follows(follower) = &mut replica.role else { continue };
        follower.trim.take_if(|request| {
            let is_done = volume.log(partition).is_none_or(|log| log.log_start >= request.to());
            let is_outdated = !is_short || request.age() != replica.settings.min_retention;
            is_done || (is_outdated && request.is_overdue(now))
        });
        if follower.trim.is_some() {
            volume.watchlist().watch(*partition);
        }
    }
}

/// True if the follower takes no records until its leader has made room. Otherwise a fast producer could fill the
/// volume first.
pub(crate) fn waits_for_trim(logs: &LocalLogs, request: Option<TrimRequest>) -> bool {
    request.is_some_and(|request| {
        logs.volume().level().level >= DiskLevel::Throttle && !request.is_overdue(logs.now())
    })
}

/// Trims a log that this replica leads, if the follower at `position` asks for it. If the follower gets all that it
/// has asked for, the `answer` is ready at once.
pub(crate) fn trim_as_asked(
    local: &mut LocalLog<'_>,
    spill: &Spill,
    position: &v1::ReplicaPosition,
    answer: &mut v1::ReplicaBatches,
) {
    let partition = &local.partition();
    if position.trim_to == 0 {
        return;
    }
    let guard = guard(local, spill)(partition, &local.replica().role);
    // The follower's log must still continue this one.
    let to = offset(position.trim_to.min(position.log_end));
    local.volume_mut().trim_for_follower(partition, (to, Duration::from_millis(position.trim_age_ms)), guard);
    answer.log_start = local.volume().log(partition).map_or(answer.log_start, |log| log.log_start.get());
    if answer.log_start >= position.trim_to {
        answer.result = Some(v1::replica_batches::Result::Batches(bytes::Bytes::new()));
    }
}
