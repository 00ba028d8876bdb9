//! Logs that may have come back shorter. Coordinators lower the offsets of groups by these notes (`docs/design/recovery.md`).

use std::sync::Arc;

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1;

use super::apply::{Applying, expect, partition_id};
use super::{ClusterState, Effect, Mismatch};

/// True if the state would take this report.
pub fn is_shortened_anew(state: &ClusterState, report: &v1::ShortenedReport) -> bool {
    news(state, report).is_some()
}

fn news(state: &ClusterState, report: &v1::ShortenedReport) -> Option<(PartitionId, v1::ShortenedLog)> {
    let id = partition_id(&report.topic_id, report.partition).ok()?;
    let partition = state.partition(id)?;
    let log = report.log.filter(|log| Offset::new(log.end).is_ok())?;
    let noted_epoch = partition.shortened.as_ref().map_or(0, |noted| noted.leader_epoch);
    (noted_epoch < log.leader_epoch && log.leader_epoch <= partition.leader_epoch.0).then_some((id, log))
}

pub(super) fn apply(applying: &mut Applying<'_>, change: &v1::NoteShortened) -> Result<Effect, Mismatch> {
    for report in &change.logs {
        let Some((id, log)) = news(applying.state, report) else { continue };
        let topic = applying.state.topics.get_mut(&id.topic_id).map(Arc::make_mut);
        let partition = topic.and_then(|topic| topic.partitions.get_mut(usize::try_from(id.index).ok()?));
        if let Some(partition) = partition {
            let at_ms = log.at_ms.min(applying.time_ms);
            partition.shortened = Some(Box::new(v1::ShortenedLog { at_ms, ..log }));
            applying.touched.topics.insert(id.topic_id);
        }
    }
    expect(!applying.touched.topics.is_empty(), Mismatch::Unchanged)?;
    Ok(Effect::Done)
}
