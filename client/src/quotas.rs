//! Limits for the bytes per second of users and client ids.

use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
    /// Returns all quotas, in order of user and client id.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn quotas(&self) -> Result<Vec<v1::Quota>, AdminError> {
        Ok(self
            .call(&mut false, |mut admin| async move { admin.list_quotas(v1::ListQuotasRequest {}).await })
            .await?
            .quotas)
    }

    /// Applies up to 100 changes, all or none. A limit of `None` stays as it is, and `Some(0)` removes it. A quota without
    /// limits is deleted. With `dry_run` the call only checks the changes. It is safe to repeat.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: a name is missing or not allowed, or there are too many quotas.
    pub async fn change_quotas(&self, changes: Vec<v1::Quota>, dry_run: bool) -> Result<(), AdminError> {
        self.call(&mut false, move |mut admin| {
            let request = v1::ChangeQuotasRequest { changes: changes.clone(), dry_run };
            async move { admin.change_quotas(request).await }
        })
        .await
        .map(drop)
    }
}
