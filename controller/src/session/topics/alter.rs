//! Changes of topics that are in use.

use plimsoll_proto::numbers::{counted, saturate};
use plimsoll_proto::protection;
use plimsoll_proto::settings::{flush, minimum, named_groups};
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use super::lifecycle;
use crate::cluster::{Mismatch, Outcome, altered};
use crate::decisions::kafka_settings;
use crate::session::answer;
use crate::session::shared::Shared;

/// Attempts to plan a change when other changes of the topic get in between.
pub(crate) const ATTEMPTS: u32 = 5;

/// Changes the configuration of a topic.
pub(crate) async fn alter(
    shared: &Shared,
    request: v1::AlterTopicRequest,
) -> Result<v1::AlterTopicResponse, ErrorDetail> {
    let name = lifecycle::name(&request.name)?;
    lifecycle::not_reserved(&name)?;
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let (id, topic) = view.state.topic_by_name(name.as_str()).ok_or_else(|| lifecycle::unknown(&name))?;
        kafka_settings::expect(topic, &request)?;
        let config = altered(&topic.config, &kafka_settings::completed(topic, &request))
            .map_err(|error| answer::invalid(error.to_string()))?;
        protection::allow_change(&topic.name, &topic.config, &config).map_err(|detail| *detail)?;
        crate::session::store::remote::allow(shared, &config).await?;
        if config.batch_bytes_max > topic.config.batch_bytes_max {
            let is_mirrored = topic.mirror.as_ref().is_some_and(|mirror| mirror.promoted_ms == 0);
            super::settings::allow_batches(shared, &view.state, config.batch_bytes_max, is_mirrored)?;
        }
        let mut wanted = kafka_settings::after(topic, &request, &config);
        if let Some(names) = &request.wait_for_groups {
            named_groups::note(&mut wanted, names);
        }
        if request.kafka_settings.is_none() {
            minimum::note(&mut wanted, request.min_in_sync());
            if request.flush.is_some() {
                flush::note(&mut wanted, request.flush());
            }
        }
        kafka_settings::check(&wanted)?;
        kafka_settings::check_groups(&wanted, &config, view.state.feature_level())?;
        let named = named_groups::list(&topic.kafka_settings);
        protection::allow_groups(&topic.name, &topic.config, named, named_groups::list(&wanted))
            .map_err(|detail| *detail)?;
        let shown = Some(flush::acting(config, &wanted, topic.inherited.as_ref()));
        if config == topic.config && wanted == topic.kafka_settings {
            let version = view.state.version().0;
            return Ok(v1::AlterTopicResponse { config: shown, version });
        }
        let entry = v1::AlterTopicEntry {
            topic_id: id.to_bytes(),
            expected: Some(topic.config),
            is_spill: false,
            config: Some(config),
            // Also if they stay the same: a setting that is added meanwhile may be one that this request overrides.
            kafka_settings: Some(v1::KafkaSettingsChange { expected: topic.kafka_settings.clone(), wanted }),
        };
        let proposed = shared.propose(Change::AlterTopic(entry)).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                return Ok(v1::AlterTopicResponse { config: shown, version: proposed.index });
            }
            Outcome::NoOp(Mismatch::OtherConfig) => {}
            Outcome::NoOp(Mismatch::UnknownPartition) => return Err(lifecycle::unknown(&name)),
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(busy())
}

/// Adds partitions until the topic has `request.total`.
pub(crate) async fn add_partitions(
    shared: &Shared,
    request: v1::AddPartitionsRequest,
) -> Result<v1::AddPartitionsResponse, ErrorDetail> {
    let name = lifecycle::name(&request.name)?;
    lifecycle::not_reserved(&name)?;
    shared.room_to_grow()?;
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let (id, topic) = view.state.topic_by_name(name.as_str()).ok_or_else(|| lifecycle::unknown(&name))?;
        let there = saturate::<u32>(topic.partitions.len());
        if request.total == there {
            return Ok(v1::AddPartitionsResponse { total: there, version: view.state.version().0 });
        }
        if request.total < there || request.total > crate::cluster::PARTITIONS_MAX {
            return Err(answer::invalid(format!(
                "the topic has {}; it can have more, up to {}, but never fewer",
                counted(there, "partition"),
                crate::cluster::PARTITIONS_MAX
            )));
        }
        let config = v1::TopicConfig { partitions: request.total, ..topic.config };
        let placed = lifecycle::place(shared, &view.state, &config, request.total - there, &request.nodes)?;
        let entry = v1::AddPartitionsEntry { topic_id: id.to_bytes(), expected: there, partitions: placed };
        let proposed = shared.propose(Change::AddPartitions(entry)).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                return Ok(v1::AddPartitionsResponse { total: request.total, version: proposed.index });
            }
            Outcome::NoOp(Mismatch::OtherConfig | Mismatch::PlacementChanged) => {}
            Outcome::NoOp(Mismatch::UnknownPartition) => return Err(lifecycle::unknown(&name)),
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(busy())
}

pub(crate) fn busy() -> ErrorDetail {
    ErrorDetail::not_written(
        Reason::ExpectationFailed,
        "another request changed the topic at the same time; try again",
    )
}
