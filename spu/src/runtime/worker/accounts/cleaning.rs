//! The state of cleaning on a volume, for people: in refusals, heartbeats and answers to operators.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1::{self, CleaningWait};
use plimsoll_storage::log::{CleaningHold, CleaningView};
use plimsoll_storage::volume::{Volume, pause_between_walks};

use crate::runtime::worker::logs::replica::{Replica, Replicas, Role};

/// Shortest pause between two summaries. Each looks at every segment of every compacted log.
const PAUSE: Duration = Duration::from_millis(250);

/// All compacted logs of a volume together, as they were a moment ago.
#[derive(Debug, Default)]
pub(crate) struct CleaningSummary {
    facts: Option<v1::VolumeCleaning>,
    renewed_at: Option<Duration>,
    /// The counter of each log at that time. It starts again when the log is opened.
    freed_bytes: BTreeMap<PartitionId, u64>,
    freed_bytes_total: u64,
}

impl CleaningSummary {
    /// Looks at the logs again, if that is due.
    pub(crate) fn renew(&mut self, volume: &Volume, replicas: &Replicas, now: Duration) {
        if self
            .renewed_at
            .is_some_and(|at| now.saturating_sub(at) < pause_between_walks(replicas.len(), PAUSE))
        {
            return;
        }
        self.renewed_at = Some(now);
        let before = std::mem::take(&mut self.freed_bytes);
        let (mut logs, mut stopped) = (Vec::new(), Vec::new());
        for (log, partition, CleaningView { freed_bytes, hold, .. }) in each_log(volume, replicas, now) {
            if let Some(CleaningHold::Stopped(violation)) = hold
                && stopped.len() < v1::VolumeFacts::HELD_LOGS_MAX
            {
                let (topic_id, violation) = (log.topic_id.clone(), violation.to_string());
                stopped.push(v1::StoppedCleaning { topic_id, partition: log.partition, violation });
            }
            self.freed_bytes_total +=
                freed_bytes.saturating_sub(before.get(&partition).copied().unwrap_or(0));
            self.freed_bytes.insert(partition, freed_bytes);
            logs.push(log);
        }
        self.facts = sum(logs).map(|sum| v1::VolumeCleaning {
            freed_bytes_total: self.freed_bytes_total,
            stopped,
            ..sum
        });
    }

    /// `None` if the volume has no compacted log.
    pub(crate) fn facts(&self) -> Option<&v1::VolumeCleaning> {
        self.facts.as_ref()
    }
}

/// The compacted logs, those that would free most first.
pub(crate) fn by_gain(volume: &Volume, replicas: &Replicas, now: Duration) -> Vec<v1::CleaningOfLog> {
    let mut logs: Vec<_> = each_log(volume, replicas, now).map(|(log, ..)| log).collect();
    logs.sort_by_key(|log| std::cmp::Reverse(log.cleaning.unwrap_or_default().cleanable_bytes));
    logs
}

/// The state of one log. `None` unless its topic is compacted.
pub(crate) fn of_log(
    volume: &Volume,
    partition: &PartitionId,
    replica: &Replica,
    now: Duration,
) -> Option<v1::Cleaning> {
    Some(wire(volume, partition, replica, &volume.cleaning(partition)?, now))
}

/// Each compacted log with its partition, and its state as the volume has it.
fn each_log(
    volume: &Volume,
    replicas: &Replicas,
    now: Duration,
) -> impl Iterator<Item = (v1::CleaningOfLog, PartitionId, CleaningView)> {
    let compacted = replicas.iter().filter(|(_, replica)| replica.settings.cleaning.is_some());
    compacted.filter_map(move |(partition, replica)| {
        let view = volume.cleaning(partition)?;
        let log = v1::CleaningOfLog {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            bytes: volume.log(partition)?.bytes,
            cleaning: Some(wire(volume, partition, replica, &view, now)),
        };
        Some((log, *partition, view))
    })
}

fn wire(
    volume: &Volume,
    partition: &PartitionId,
    replica: &Replica,
    view: &CleaningView,
    now: Duration,
) -> v1::Cleaning {
    let holder = replica.cleaning_reports.holder(now).and_then(|(spu, held)| {
        let Role::Leads(leader) = &replica.role else { return None };
        let is_future = leader.term().peers.get(&spu).is_some_and(|peer| peer.is_future());
        Some((if is_future { spu.twin() } else { spu }, held))
    });
    v1::Cleaning {
        cleaned_to: volume.cleaned(partition).cleaned_to.get(),
        dirty_bytes: view.dirty_bytes,
        cleanable_bytes: view.freeable_bytes,
        waits_for: wait(view).into(),
        tombstones_held_by: holder.map_or(0, |(spu, _)| spu.0),
        held_ms: holder.map_or(0, |(_, time)| millis(time)),
    }
}

fn wait(view: &CleaningView) -> CleaningWait {
    match view.hold {
        _ if view.is_running => CleaningWait::Unspecified,
        // Both end as soon as the node has heard from the controllers.
        Some(CleaningHold::Off | CleaningHold::Clock) => CleaningWait::Unspecified,
        Some(CleaningHold::NoRoom) => CleaningWait::Room,
        Some(CleaningHold::Damaged | CleaningHold::Stopped(_)) => CleaningWait::Repair,
        Some(CleaningHold::Unread) => CleaningWait::Unread,
        Some(CleaningHold::OpenTransaction) => CleaningWait::Transaction,
        Some(CleaningHold::MinLag) => CleaningWait::MinLag,
        Some(CleaningHold::Uncommitted) => CleaningWait::Records,
        Some(CleaningHold::Replicas) if view.dirty_bytes == 0 => CleaningWait::Replicas,
        None if view.dirty_bytes == 0 => CleaningWait::Records,
        Some(CleaningHold::Replicas) | None => CleaningWait::DirtyRatio,
    }
}

fn sum(mut logs: Vec<v1::CleaningOfLog>) -> Option<v1::VolumeCleaning> {
    let cleanings = || logs.iter().filter_map(|log| log.cleaning);
    let most = cleanings().max_by_key(|it| (it.waits_for() != CleaningWait::Records, it.cleanable_bytes))?;
    let sum = v1::VolumeCleaning {
        bytes: logs.iter().map(|log| log.bytes).sum(),
        dirty_bytes: cleanings().map(|it| it.dirty_bytes).sum(),
        cleanable_bytes: cleanings().map(|it| it.cleanable_bytes).sum(),
        waits_for: most.waits_for,
        ..v1::VolumeCleaning::default()
    };
    logs.retain(|log| log.cleaning.is_some_and(|it| it.tombstones_held_by > 0));
    logs.sort_by_key(|log| std::cmp::Reverse(log.cleaning.unwrap_or_default().held_ms));
    let logs_held = saturate::<u32>(logs.len());
    logs.truncate(v1::VolumeFacts::HELD_LOGS_MAX);
    Some(v1::VolumeCleaning { held: logs, logs_held, ..sum })
}
