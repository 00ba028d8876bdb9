//! The feature level of the cluster.

use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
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
