//! Requests for the defaults of topics and the settings of groups, and the defaults' effect on a new topic.

use plimsoll_proto::feature::Feature;
use plimsoll_proto::settings::group;
use plimsoll_proto::settings::minimum;
use plimsoll_proto::topic::KafkaSettings;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};

use super::answer;
use super::shared::Shared;
use crate::cluster::ClusterState;

pub(super) async fn change(
    shared: &Shared,
    request: v1::ChangeSettingsRequest,
) -> Result<v1::ChangeSettingsResponse, ErrorDetail> {
    let (state, changes) = (&shared.current().await?.state, request.changes.unwrap_or_default());
    let changed = state.settings().changed(&changes).map_err(|error| answer::invalid(error.to_string()))?;
    let former = changes.groups.iter().map(|it| v1::GroupSettingChange {
        value: state.settings().groups.get(&it.group).and_then(|own| own.values.get(&it.name)).cloned(),
        ..it.clone()
    });
    let unchanged = v1::ChangeSettingsResponse { version: state.version().0, former: former.collect() };
    if changed == **state.settings() {
        return Ok(unchanged);
    }
    state.feature_level().require(Feature::ClusterSettings).map_err(|refusal| *refusal)?;
    if changes.groups.iter().any(|it| it.value.is_some() && group::is_for_queues(&it.name)) {
        state.feature_level().require(Feature::Queues).map_err(|refusal| *refusal)?;
    }
    super::remote::allow(shared, &changed.defaults().to_config()).await?;
    if request.dry_run {
        return Ok(unchanged);
    }
    let (version, _) = shared.change(Change::ChangeSettings(changes)).await?;
    Ok(v1::ChangeSettingsResponse { version, ..unchanged })
}

/// The settings of a new topic.
pub(super) struct NewSettings {
    pub(super) config: v1::TopicConfig,
    pub(super) kafka: KafkaSettings,
    pub(super) inherited: Option<v1::TopicDefaults>,
}

impl NewSettings {
    /// Adds the defaults of the cluster to the settings that a user gave.
    pub(super) fn inherit(&mut self, state: &ClusterState) {
        if state.feature_level().has(Feature::ClusterSettings) {
            minimum::note(&mut self.kafka, self.config.min_in_sync);
            let inherited = state.settings().defaults().fill(&mut self.config);
            if self.config.min_in_sync == 0 {
                let replicas = super::copies::or_default(state, self.config.replicas);
                self.config.min_in_sync = minimum::acting(minimum::chosen(&self.kafka, &inherited), replicas);
            }
            self.inherited = Some(inherited);
        }
    }
}
