//! The feature level of the cluster.

use std::time::Duration;

use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;
use crate::refusal::Refusal;

/// Time for the metadata to show a level that another client has just raised.
const RAISED_WITHIN: Duration = Duration::from_secs(1);

impl Admin {
    /// Checks that the cluster can limit a whole topic to `bytes` (`retention_topic_bytes`); 0 always passes. Calls that create
    /// and alter topics check this themselves, because a controller of an earlier version would ignore the limit.
    ///
    /// # Errors
    /// `FEATURE_DISABLED`: upgrade every server, then call [`Admin::raise_feature_level`].
    pub async fn check_topic_limit(&self, bytes: u64) -> Result<(), AdminError> {
        self.check_topic_config(&v1::TopicConfig { retention_topic_bytes: bytes, ..Default::default() }).await
    }

    /// As [`Admin::check_topic_limit`], for all settings that need a feature level: the limit, the rules for timestamps, and
    /// compaction.
    ///
    /// # Errors
    /// `FEATURE_DISABLED`: upgrade every server, then call [`Admin::raise_feature_level`].
    pub async fn check_topic_config(&self, config: &v1::TopicConfig) -> Result<(), AdminError> {
        let wait = RAISED_WITHIN.min(self.timeout);
        self.client.wait_metadata(wait, |image| image.feature_level.allow_config(config).is_ok()).await;
        let allowed = self.client.metadata().feature_level.allow_config(config);
        allowed.map_err(|detail| AdminError::Refused(Refusal::new(*detail)))
    }

    /// Raises the feature level of the cluster to the highest one of its controllers. From then on, servers of a lower
    /// level do not start. With `dry_run` the call only checks that every server supports the level. A cluster that has the
    /// level already stays as it is.
    ///
    /// # Errors
    /// `UNSUPPORTED_PROTOCOL`: the message names the servers that are too old or do not answer. `EXPECTATION_FAILED`: a
    /// server restarted meanwhile; call again.
    pub async fn raise_feature_level(
        &self,
        dry_run: bool,
    ) -> Result<v1::RaiseFeatureLevelResponse, AdminError> {
        let request = v1::RaiseFeatureLevelRequest { dry_run };
        let answer = self
            .call(&mut false, move |mut admin| async move { admin.raise_feature_level(request).await })
            .await?;
        self.visible(answer.version).await;
        Ok(answer)
    }
}
