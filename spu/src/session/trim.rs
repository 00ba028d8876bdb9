//! The calls behind `plimsoll topic trim`.

use std::time::Duration;

use plimsoll_host::Permit;
use plimsoll_proto::action::Action;
use plimsoll_proto::compaction;
use plimsoll_proto::ids::{Offset, TopicId};
use plimsoll_proto::v1::{self, CleanupPolicy, ErrorDetail, Operation, Outcome, Reason};

use super::request::{self, invalid};
use crate::runtime::NodeHandle;

/// Clients wait 5 s for an answer.
const DELETE_MAX: Duration = Duration::from_secs(4);

pub(super) async fn delete_records(
    node: &NodeHandle,
    permit: &Permit,
    asked: v1::DeleteRecordsRequest,
) -> Result<v1::DeleteRecordsResponse, ErrorDetail> {
    let partition = request::partition(&asked.topic_id, asked.partition)?;
    node.check_topic(permit, Operation::Delete, partition.topic_id)?;
    let before = Offset::new(asked.before).map_err(|error| invalid(error.to_string()))?;
    let config = node.metadata().topics.get(&partition.topic_id).and_then(|topic| topic.config);
    if config.is_some_and(|config| compaction::policy(&config) == CleanupPolicy::Compact) {
        return Err(invalid(compaction::NOT_TRIMMED));
    }
    let deleted = node.delete_records(partition, Some(before), DELETE_MAX).await;
    let what = match &deleted {
        Ok(start) => Some(format!("before offset {start}")),
        Err(detail) if detail.outcome() == Outcome::NotWritten => None,
        Err(_) => Some(format!("asked for offset {before}; the outcome is unknown")),
    };
    if let Some(what) = what {
        let event = Action::RecordsDeleted.in_partition(partition, what);
        node.actions().note_routine(&permit.actor(), event, node.clock().now());
    }
    Ok(v1::DeleteRecordsResponse { log_start: deleted?.get() })
}

pub(super) async fn list_read_offsets(
    node: &NodeHandle,
    permit: &Permit,
    asked: v1::ListReadOffsetsRequest,
) -> Result<v1::ListReadOffsetsResponse, ErrorDetail> {
    let topic = TopicId::from_slice(&asked.topic_id).map_err(|error| invalid(error.to_string()))?;
    node.check_topic(permit, Operation::Describe, topic)?;
    let unknown =
        || ErrorDetail::not_written(Reason::CoordinatorBusy, "not all coordinators of groups answer");
    let floors = crate::group::floors_of(node, topic, true).await.ok_or_else(unknown)?;
    Ok(v1::ListReadOffsetsResponse { offsets: floors.into_values().map(Offset::get).collect() })
}
