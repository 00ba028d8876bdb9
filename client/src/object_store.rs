//! Spilling into the object store, and the back-up there.

use std::time::Duration;

use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use crate::admin::Admin;
use crate::error::AdminError;

impl Admin {
    /// Turns spilling on or off, and sets the interval of the back-up. An interval of zero ends the back-up, and deletes it.
    /// `None` changes nothing. With `dry_run` the call only checks the values. It is safe to repeat.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the cluster has no object store, or the interval is not 5 seconds to 7 days.
    pub async fn configure_object_store(
        &self,
        spills: Option<bool>,
        backup_interval: Option<Duration>,
        dry_run: bool,
    ) -> Result<(), AdminError> {
        let backup_interval_ms = backup_interval.map(|it| saturate::<u64>(it.as_nanos().div_ceil(1_000_000)));
        self.change_object_store(v1::ConfigureObjectStoreRequest {
            spills,
            backup_interval_ms,
            dry_run,
            ..Default::default()
        })
        .await
    }

    /// Forgets all objects of a store whose content is lost, so that the leaders upload their records again. Records that were only
    /// in the store are given up. With `dry_run` the call only checks that the store is lost.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` unless every running storage node fails to use the store, and it lacks its marker.
    pub async fn start_object_store_afresh(&self, dry_run: bool) -> Result<(), AdminError> {
        self.change_object_store(v1::ConfigureObjectStoreRequest {
            starts_afresh: true,
            dry_run,
            ..Default::default()
        })
        .await
    }

    async fn change_object_store(&self, request: v1::ConfigureObjectStoreRequest) -> Result<(), AdminError> {
        self.call(&mut false, move |mut admin| async move { admin.configure_object_store(request).await })
            .await
            .map(drop)
    }
}
