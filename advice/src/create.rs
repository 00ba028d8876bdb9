//! Checks a new topic as far as that is possible without the controllers.

use plimsoll_client::{MetadataImage, SpuInfo, SpuState, TopicConfig, VolumeState};
use plimsoll_proto::copies::{default_replicas, members};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::TopicName;

use crate::PlanError;

/// Refuses a name that is invalid, reserved or taken.
pub fn check_name(image: &MetadataImage, name: &str) -> Result<(), PlanError> {
    let why = if let Err(invalid) = TopicName::new(name) {
        format!("INVALID_TOPIC: {invalid}")
    } else if is_internal(name) && name != OFFSETS_TOPIC {
        format!("INVALID_TOPIC: the name {name} is reserved for an internal topic")
    } else if let Some(refusal) =
        image.feature_level.allow_topic_name(name).err().filter(|_| name != OFFSETS_TOPIC)
    {
        format!("FEATURE_DISABLED: {}", refusal.message)
    } else if image.topic_by_name(name).is_some() {
        format!(
            "TOPIC_EXISTS: topic {name} already exists\nchoose another name, or delete the topic with `plimsoll topic delete`"
        )
    } else {
        return Ok(());
    };
    Err(PlanError::Refused(why))
}

/// Returns the number of replicas that a new topic would get.
///
/// # Errors
/// The controllers would refuse the topic, as far as the metadata shows.
pub fn planned_replicas(image: &MetadataImage, config: TopicConfig) -> Result<u32, PlanError> {
    let takes_part = |spu: &&SpuInfo| {
        spu.state() == SpuState::Online
            && spu.volumes.iter().any(|volume| volume.state() == VolumeState::Writable)
    };
    let (all, with_room) = (members(image.spus.values()), members(image.spus.values().filter(takes_part)));
    let replicas = if config.replicas == 0 { default_replicas(all) } else { config.replicas };
    let may_wait = with_room > 0 && image.feature_level.has(Feature::WaitingReplicas);
    let why = if config.min_in_sync > replicas {
        format!("INVALID_ARGUMENT: --min-in-sync {} is more than the {replicas} replicas", config.min_in_sync)
    } else if replicas > all {
        format!("NO_PLACEMENT: {replicas} replicas need as many nodes; there are {all}")
    } else if replicas > with_room && !may_wait {
        format!("NO_PLACEMENT: {replicas} replicas need as many nodes with room; there are {with_room}")
    } else {
        return Ok(replicas);
    };
    Err(PlanError::Refused(why))
}
