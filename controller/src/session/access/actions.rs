//! Tells in the events who did what (`docs/design/security.md#who-did-it`).

use plimsoll_proto::action::{ACTIONS_MAX, Action, signed};
use plimsoll_proto::v1::backup_entry::Step;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};
use prost::Message as _;

use crate::session::answer;
use crate::session::shared::Shared;

/// Only administrators see these events, because their texts may have names that others must not see.
pub(crate) const FOR_ADMINISTRATORS: [&str; 4] =
    ["access_changed", "settings_changed", "maintenance_changed", "transaction_aborted"];
const EVENT_BYTES_MAX: usize = 5000;

/// The client for which a session makes its proposals.
#[derive(Clone, Debug)]
pub(crate) struct Requester {
    actor: v1::Actor,
    /// Describes a change of users or permissions. Its entry has only the result.
    access_change: String,
}

impl Requester {
    pub(crate) fn new(actor: v1::Actor) -> Self {
        Self { actor, access_change: String::new() }
    }

    pub(crate) fn changing_access(actor: v1::Actor, access_change: String) -> Self {
        Self { actor, access_change }
    }

    /// The origin of an entry. It describes those changes that make no event by themselves.
    pub(crate) fn origin(&self, change: &Change) -> v1::ClusterEvent {
        let event = |kind: &str, parts: Vec<String>| v1::ClusterEvent {
            kind: kind.to_owned(),
            to: parts.join("; "),
            ..Default::default()
        };
        let described = match change {
            Change::PatchAccess(_) => event("access_changed", vec![self.access_change.clone()]),
            Change::ChangeQuotas(list) => event("quotas_changed", list.quotas.iter().map(quota).collect()),
            Change::ChangeSettings(changes) => event("settings_changed", settings(changes)),
            Change::ChangeBackup(v1::BackupEntry { step: Some(Step::Configure(it)) }) => {
                let parts = [
                    given("spill", it.spills),
                    given("backup_interval_ms", it.backup_interval_ms),
                    given("start_afresh", it.starts_afresh.then_some(true)),
                ];
                event("settings_changed", parts.into_iter().flatten().collect())
            }
            Change::SetMaintenance(set) => {
                let ids: Vec<u64> = set.windows.iter().map(|window| window.id).collect();
                event("maintenance_changed", vec![format!("the windows are now {ids:?}")])
            }
            Change::ReleasePartition(it) => v1::ClusterEvent {
                topic_id: it.topic_id.clone(),
                partition: it.partition,
                ..event("partition_released", Vec::new())
            },
            _ => v1::ClusterEvent::default(),
        };
        signed(described, &self.actor)
    }
}

fn given(name: &str, value: Option<impl std::fmt::Debug>) -> Option<String> {
    value.map(|value| format!("{name} {value:?}"))
}

fn quota(quota: &v1::Quota) -> String {
    let parts = [
        given("user", quota.user.as_ref()),
        given("client id", quota.client_id.as_ref()),
        given("produce", quota.produce_bytes_per_s),
        given("fetch", quota.fetch_bytes_per_s),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn settings(changes: &v1::SettingChanges) -> Vec<String> {
    let defaults = changes.topic_defaults.iter().map(|it| {
        format!(
            "default {} = {}",
            it.field,
            it.value.map_or_else(|| "unset".to_owned(), |value| value.to_string())
        )
    });
    let groups = changes
        .groups
        .iter()
        .map(|it| format!("group '{}': {} = {}", it.group, it.name, it.value.as_deref().unwrap_or("unset")));
    let group_defaults = changes.group_defaults.iter().map(|change| {
        format!("default of share groups: {} = {}", change.name, change.value.as_deref().unwrap_or("unset"))
    });
    defaults.chain(groups).chain(group_defaults).collect()
}

/// Commits events about actions.
pub(crate) async fn note(shared: &Shared, events: Vec<v1::ClusterEvent>) -> Result<(), ErrorDetail> {
    let is_action =
        |it: &v1::ClusterEvent| Action::KINDS.contains(&&*it.kind) && it.encoded_len() <= EVENT_BYTES_MAX;
    if events.len() > ACTIONS_MAX || !events.iter().all(is_action) {
        return Err(answer::invalid("a report has at most 100 short events about actions"));
    }
    shared.change(Change::NoteActions(v1::NoteActionsRequest { events })).await?;
    Ok(())
}
