//! The settings that new topics get unless they give their own.

use std::collections::BTreeMap;

use plimsoll_proto::feature::Feature;
use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
    /// Returns the defaults of the cluster, by the names of the fields in [`TopicConfig`](crate::TopicConfig).
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn topic_defaults(&self) -> Result<BTreeMap<String, u64>, AdminError> {
        // Controllers of an earlier version do not know the call.
        if !self.client.metadata().feature_level.has(Feature::ClusterSettings) {
            return Ok(BTreeMap::new());
        }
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
    /// `INVALID_ARGUMENT`: no topic could have these settings. `FEATURE_DISABLED`: upgrade every server, then call
    /// [`Admin::raise_feature_level`].
    pub async fn change_topic_defaults(
        &self,
        changes: &[(&str, Option<u64>)],
        dry_run: bool,
    ) -> Result<(), AdminError> {
        let change = |(field, value): &(&str, Option<u64>)| v1::TopicDefaultChange {
            field: (*field).to_owned(),
            value: *value,
        };
        let changes =
            v1::SettingChanges { topic_defaults: changes.iter().map(change).collect(), groups: Vec::new() };
        self.call(&mut false, move |mut admin| {
            let request = v1::ChangeSettingsRequest { changes: Some(changes.clone()), dry_run };
            async move { admin.change_settings(request).await }
        })
        .await
        .map(drop)
    }
}
