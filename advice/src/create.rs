//! Checks a new topic as far as that is possible without the controllers.

use plimsoll_client::{
    AdminError, Client, MetadataImage, Reason, Refusal, SpuInfo, SpuState, TopicConfig, VolumeState,
};
use plimsoll_proto::copies::{default_replicas, members};
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::TopicName;
use plimsoll_proto::settings::minimum;
use plimsoll_proto::topic::KafkaSettings;
use plimsoll_proto::v1::{ErrorDetail, TopicDefaults};

use crate::words::counted;
use crate::{PlanError, settings};

/// A new topic with the defaults of the cluster.
pub struct Inherited {
    /// The settings that were given, and the defaults.
    pub config: TopicConfig,
    /// Names the defaults that act, if any does.
    pub note: Option<String>,
}

impl Inherited {
    /// Asks the controllers for the defaults.
    pub async fn of(client: &Client, given: TopicConfig) -> Result<Self, AdminError> {
        let mut config = given;
        let inherited = TopicDefaults { values: client.admin().topic_defaults().await? }.fill(&mut config);
        let chosen = minimum::chosen(&KafkaSettings::new(), &inherited).filter(|_| given.min_in_sync == 0);
        if let (Some(_), Ok(replicas)) = (chosen, planned_replicas(&client.metadata(), given)) {
            config.min_in_sync = minimum::acting(chosen, replicas);
        }
        let taken =
            settings::with_flags().filter(|(_, setting)| setting.value(&config) != setting.value(&given));
        let taken: Vec<_> =
            taken.map(|(flag, it)| format!("{flag} {}", settings::readable(it, it.value(&config)))).collect();
        let note =
            (!taken.is_empty()).then(|| format!("the defaults of the cluster add: {}", taken.join(", ")));
        Ok(Self { config, note })
    }
}

/// Refuses a name that is invalid, reserved or taken.
pub fn check_name(image: &MetadataImage, name: &str) -> Result<(), PlanError> {
    let why = if let Err(invalid) = TopicName::new(name) {
        format!("INVALID_TOPIC: {invalid}")
    } else if image.topic_by_name(name).is_some() {
        format!(
            "TOPIC_EXISTS: topic {name} already exists\nchoose another name, or delete the topic with `plimsoll topic delete`"
        )
    } else if name == OFFSETS_TOPIC {
        return Ok(());
    } else {
        return Ok(check_unreserved(name)?);
    };
    Err(PlanError::Refused(why))
}

/// Refuses the name of a topic that only the system may change.
pub(crate) fn check_unreserved(name: &str) -> Result<(), AdminError> {
    let why = format!("the name {name} is reserved for an internal topic");
    let refused = AdminError::Refused(Refusal::new(ErrorDetail::not_written(Reason::InvalidTopic, why)));
    if is_internal(name) { Err(refused) } else { Ok(()) }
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
    let why = if config.min_in_sync > replicas {
        format!(
            "INVALID_ARGUMENT: --min-in-sync {} is more than the {}",
            config.min_in_sync,
            counted(replicas, "replica")
        )
    } else if replicas > all {
        format!("NO_PLACEMENT: {replicas} replicas need as many nodes; there are {all}")
    } else if replicas > 0 && with_room == 0 {
        format!("NO_PLACEMENT: {replicas} replicas need as many nodes with room; there are {with_room}")
    } else {
        return Ok(replicas);
    };
    Err(PlanError::Refused(why))
}
