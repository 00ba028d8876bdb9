//! The settings that new topics and share groups get unless they give their own.

use std::collections::BTreeMap;

use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;
use crate::services::AdminService;

impl Admin {
    /// Returns the defaults of the cluster, by the names of the fields in [`TopicConfig`](crate::TopicConfig).
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn topic_defaults(&self) -> Result<BTreeMap<String, u64>, AdminError> {
        let request = v1::DescribeTopicDefaultsRequest {};
        Ok(self
            .call(&mut false, move |mut admin| async move { admin.describe_topic_defaults(request).await })
            .await?
            .values)
    }

    /// Sets defaults, all or none, such as `("retention_ms", Some(604_800_000))`. `None` removes one. Existing topics do not
    /// change. With `dry_run` the call only checks the changes. It is safe to repeat.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: no topic could have these settings.
    pub async fn change_topic_defaults(
        &self,
        changes: &[(&str, Option<u64>)],
        dry_run: bool,
    ) -> Result<(), AdminError> {
        let change = |(field, value): &(&str, Option<u64>)| v1::TopicDefaultChange {
            field: (*field).to_owned(),
            value: *value,
        };
        let topic_defaults = changes.iter().map(change).collect();
        self.change_settings(v1::SettingChanges { topic_defaults, ..Default::default() }, dry_run)
            .await
            .map(drop)
    }

    /// Returns the defaults that are set for all share groups, by their Kafka names.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn group_defaults(&self) -> Result<BTreeMap<String, String>, AdminError> {
        let request = v1::DescribeGroupDefaultsRequest {};
        let ask = move |mut admin: AdminService| async move { admin.describe_group_defaults(request).await };
        Ok(self.call(&mut false, ask).await?.values)
    }

    /// Sets defaults for all share groups, all or none, such as `("share.delivery.count.limit", Some("3"))`. `None` removes one.
    /// They act at once on each group without a value of its own. With `dry_run` the call only checks the changes.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` names the valid values.
    pub async fn change_group_defaults(
        &self,
        changes: &[(&str, Option<&str>)],
        dry_run: bool,
    ) -> Result<(), AdminError> {
        let change = |(name, value): &(&str, Option<&str>)| v1::GroupDefaultChange {
            name: (*name).to_owned(),
            value: value.map(str::to_owned),
        };
        let group_defaults = changes.iter().map(change).collect();
        self.change_settings(v1::SettingChanges { group_defaults, ..Default::default() }, dry_run)
            .await
            .map(drop)
    }

    pub(crate) async fn change_settings(
        &self,
        changes: v1::SettingChanges,
        dry_run: bool,
    ) -> Result<v1::ChangeSettingsResponse, AdminError> {
        self.call(&mut false, move |mut admin| {
            let request = v1::ChangeSettingsRequest { changes: Some(changes.clone()), dry_run };
            async move { admin.change_settings(request).await }
        })
        .await
    }
}
