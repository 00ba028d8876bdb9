//! Changes of topics that are in use.

use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use super::shared::Shared;
use super::{answer, copies, topics};
use crate::cluster::{Mismatch, Outcome, altered};
use crate::placement;

/// Attempts to plan a change when other changes of the topic get in between.
pub(super) const ATTEMPTS: u32 = 5;

/// Changes the configuration of a topic.
pub(super) async fn alter(
    shared: &Shared,
    request: v1::AlterTopicRequest,
) -> Result<v1::AlterTopicResponse, ErrorDetail> {
    let name = topics::name(&request.name)?;
    topics::not_reserved(&name)?;
    shared.room_to_grow()?;
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let (id, topic) = view.state.topic_by_name(name.as_str()).ok_or_else(|| topics::unknown(&name))?;
        let config = altered(&topic.config, &request).map_err(|error| answer::invalid(error.to_string()))?;
        view.state
            .feature_level()
            .allow_topic_limit(config.retention_topic_bytes)
            .map_err(|detail| *detail)?;
        if config == topic.config {
            let version = view.state.version().0;
            return Ok(v1::AlterTopicResponse { config: Some(config), version });
        }
        let entry = v1::AlterTopicEntry {
            topic_id: id.to_bytes(),
            expected: Some(topic.config),
            config: Some(config),
        };
        let proposed = shared.propose(Change::AlterTopic(entry)).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                return Ok(v1::AlterTopicResponse { config: Some(config), version: proposed.index });
            }
            Outcome::NoOp(Mismatch::OtherConfig) => {}
            Outcome::NoOp(Mismatch::UnknownPartition) => return Err(topics::unknown(&name)),
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(busy())
}

/// Adds partitions until the topic has `request.total`.
pub(super) async fn add_partitions(
    shared: &Shared,
    request: v1::AddPartitionsRequest,
) -> Result<v1::AddPartitionsResponse, ErrorDetail> {
    let name = topics::name(&request.name)?;
    topics::not_reserved(&name)?;
    shared.room_to_grow()?;
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let (id, topic) = view.state.topic_by_name(name.as_str()).ok_or_else(|| topics::unknown(&name))?;
        let there = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
        if request.total == there {
            return Ok(v1::AddPartitionsResponse { total: there, version: view.state.version().0 });
        }
        if request.total < there || request.total > crate::cluster::PARTITIONS_MAX {
            return Err(answer::invalid(format!(
                "the topic has {there} partitions; it can have more, up to {}, but never fewer",
                crate::cluster::PARTITIONS_MAX
            )));
        }
        let since = shared.host.clock.now().saturating_sub(shared.settings.facts_fresh);
        let facts = shared.facts.volumes(since);
        let placed = placement::assign(&view.state, &facts, request.total - there, topic.config.replicas)
            .map_err(|error| copies::no_placement(shared, &view.state, &error))?;
        let entry = v1::AddPartitionsEntry { topic_id: id.to_bytes(), expected: there, partitions: placed };
        let proposed = shared.propose(Change::AddPartitions(entry)).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                return Ok(v1::AddPartitionsResponse { total: request.total, version: proposed.index });
            }
            Outcome::NoOp(Mismatch::OtherConfig | Mismatch::PlacementChanged) => {}
            Outcome::NoOp(Mismatch::UnknownPartition) => return Err(topics::unknown(&name)),
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(busy())
}

pub(super) fn busy() -> ErrorDetail {
    ErrorDetail::not_written(
        Reason::ExpectationFailed,
        "another request changed the topic at the same time; try again",
    )
}
