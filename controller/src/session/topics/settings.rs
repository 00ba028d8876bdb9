//! Requests for the defaults of topics and the settings of groups, and the defaults' effect on a new topic.

use plimsoll_host::Permit;
use plimsoll_proto::access::{Caller, Resource};
use plimsoll_proto::copies::{DEFAULT_MAX, LEFT_TO_CLUSTER};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::settings::FOR_CREATION;
use plimsoll_proto::settings::group::EXPECTED;
use plimsoll_proto::settings::table::FLUSH;
use plimsoll_proto::settings::{flush, letters, minimum};
use plimsoll_proto::topic::KafkaSettings;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, entry::Change};

use crate::cluster::ClusterState;
use crate::session::answer;
use crate::session::shared::Shared;

/// Checks the permission on each group. The one on the cluster covers all groups that no rule denies.
fn check_resources(permit: &Permit, changes: &v1::SettingChanges) -> Result<(), ErrorDetail> {
    let has_defaults = !changes.topic_defaults.is_empty() || !changes.group_defaults.is_empty();
    if has_defaults || changes.groups.is_empty() {
        permit.check(Operation::AlterConfigs, Resource::Cluster)?;
    }
    let scope = permit.scope();
    for group in changes.groups.iter().map(|change| Resource::Group(&change.group)) {
        let is_covered = scope.allows(Operation::AlterConfigs, Resource::Cluster)
            && !scope.forbids(Operation::AlterConfigs, group);
        permit.check(Operation::AlterConfigs, if is_covered { Resource::Cluster } else { group })?;
    }
    Ok(())
}

/// Checks the permission that a setting of dead letters needs, and notes its author.
fn sign(permit: &Permit, change: &mut v1::GroupSettingChange) -> Result<(), ErrorDetail> {
    let value = change.value.as_deref().unwrap_or_default();
    if let Some((operation, resource)) = letters::needs(&change.name, value) {
        permit.check(operation, resource)?;
    }
    if !letters::has_author(&change.name) {
        change.author = None;
    } else if !matches!(permit.caller, Caller::Server(_)) {
        change.author = v1::SettingAuthor::of(&permit.caller);
    }
    Ok(())
}

pub(crate) async fn change(
    shared: &Shared,
    permit: &Permit,
    request: v1::ChangeSettingsRequest,
) -> Result<v1::ChangeSettingsResponse, ErrorDetail> {
    let mut changes = request.changes.unwrap_or_default();
    check_resources(permit, &changes)?;
    // `auto` needs no default, and controllers of version 0.3 would refuse this one.
    for change in changes.topic_defaults.iter_mut().filter(|change| change.field == FLUSH.field) {
        change.value = change.value.filter(|policy| *policy != FLUSH.default);
    }
    let state = &shared.current().await?.state;
    let mut fields = changes.topic_defaults.iter().map(|change| change.field.as_str());
    if fields.any(|field| FOR_CREATION.iter().any(|setting| setting.field == field)) {
        state.feature_level().require(Feature::CreationDefaults).map_err(|detail| *detail)?;
    }
    if changes.groups.iter().any(|change| change.name == EXPECTED.name && change.value.is_some()) {
        state.feature_level().require(Feature::ExpectedLag).map_err(|detail| *detail)?;
    }
    changes.groups.iter_mut().try_for_each(|change| sign(permit, change))?;
    let changed = state.settings().changed(&changes).map_err(|error| answer::invalid(error.to_string()))?;
    let scope = permit.scope();
    let former = changes.groups.iter().map(|change| {
        let value = state.settings().groups.get(&change.group).and_then(|own| own.values.get(&change.name));
        let value =
            value.map(|value| letters::shown(&change.name, value, |topic| scope.sees(topic)).to_owned());
        v1::GroupSettingChange { value, author: None, ..change.clone() }
    });
    let unchanged = v1::ChangeSettingsResponse { version: state.version().0, former: former.collect() };
    if changed == **state.settings() {
        return Ok(unchanged);
    }
    let defaults = changed.defaults().to_config();
    crate::session::store::remote::allow(shared, &defaults).await?;
    if defaults.batch_bytes_max > state.settings().defaults().to_config().batch_bytes_max {
        allow_batches(shared, state, defaults.batch_bytes_max, false)?;
    }
    if request.dry_run {
        return Ok(unchanged);
    }
    let (version, _) = shared.change(Change::ChangeSettings(changes)).await?;
    Ok(v1::ChangeSettingsResponse { version, ..unchanged })
}

/// Checks that a topic may allow batches of `bytes`. A mirror only copies the setting of its source, so the memory of the
/// nodes must not keep it from copying the topic.
pub(crate) fn allow_batches(
    shared: &Shared,
    state: &ClusterState,
    bytes: u32,
    is_mirrored: bool,
) -> Result<(), ErrorDetail> {
    plimsoll_proto::topic::allow_batches(state.feature_level(), bytes).map_err(|detail| *detail)?;
    let Some(spu) = shared.facts.too_small_for(bytes).filter(|_| !is_mirrored) else { return Ok(()) };
    let needed_mib = bytes.div_ceil(64 << 10);
    Err(answer::invalid(format!(
        "spu {spu} has too little memory for batches of {bytes} bytes: give each node {needed_mib}MiB, or allow smaller batches"
    )))
}

/// The settings of a new topic.
pub(crate) struct NewSettings {
    pub(crate) config: v1::TopicConfig,
    pub(crate) kafka: KafkaSettings,
    pub(crate) inherited: Option<v1::TopicDefaults>,
}

impl NewSettings {
    /// Adds the defaults of the cluster to the settings that a user gave. The settings of a mirrored topic are those of its source.
    pub(crate) fn inherit(&mut self, state: &ClusterState, is_mirrored: bool) {
        if FLUSH.is_given(&self.config) {
            flush::note(&mut self.kafka, self.config.flush());
        }
        minimum::note(&mut self.kafka, self.config.min_in_sync);
        let mut defaults = state.settings().defaults();
        if !is_mirrored {
            defaults.limit_future_times();
        }
        let mut inherited = defaults.fill(&mut self.config);
        if self.config.replicas == 0 {
            inherited.values.insert(LEFT_TO_CLUSTER.to_owned(), DEFAULT_MAX.into());
        }
        if self.config.min_in_sync == 0 {
            let replicas = super::copies::or_default(state, self.config.replicas);
            self.config.min_in_sync = minimum::acting(minimum::chosen(&self.kafka, &inherited), replicas);
        }
        self.inherited = Some(inherited);
    }
}
