//! Alerts, their receivers, and maintenance windows.

use plimsoll_proto::v1::{self, change_maintenance_request::Change};

use crate::admin::Admin;
use crate::error::AdminError;
use crate::services::AdminService;

impl Admin {
    /// Returns the alerts as the leading controller sends them, and their receivers.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn list_alerts(&self) -> Result<v1::ListAlertsResponse, AdminError> {
        self.call(&mut false, |mut admin| async move { admin.list_alerts(v1::ListAlertsRequest {}).await })
            .await
    }

    /// Lets the leading controller send a test notification to each receiver, and returns their answers. After
    /// a change of the leading controller, a receiver may get two of them.
    ///
    /// # Errors
    /// [`AdminError`]. A receiver that does not answer is no error; its answer says so.
    pub async fn test_alert(&self) -> Result<Vec<v1::TestAnswer>, AdminError> {
        let ask = |mut admin: AdminService| async move { admin.test_alert(v1::TestAlertRequest {}).await };
        Ok(self.call(&mut false, ask).await?.answers)
    }

    /// Returns the maintenance windows that are not over, in order of their ids.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn maintenance(&self) -> Result<Vec<v1::MaintenanceWindow>, AdminError> {
        Ok(self.change_maintenance(None).await?.windows)
    }

    /// Adds a maintenance window, and returns it. New faults in it are not sent until it ends. If an answer is
    /// lost, the window may be added twice.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the node or topic does not exist, or there are too many windows.
    pub async fn add_maintenance(
        &self,
        window: v1::AddMaintenance,
    ) -> Result<v1::MaintenanceWindow, AdminError> {
        let answer = self.change_maintenance(Some(Change::Add(window))).await?;
        let added = answer.windows.into_iter().find(|window| window.id == answer.added);
        added.ok_or_else(|| AdminError::Malformed("the answer lacks the new window".to_owned()))
    }

    /// Removes a maintenance window.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: there is no such window.
    pub async fn remove_maintenance(&self, id: u64) -> Result<(), AdminError> {
        self.change_maintenance(Some(Change::Remove(id))).await.map(drop)
    }

    async fn change_maintenance(
        &self,
        change: Option<Change>,
    ) -> Result<v1::ChangeMaintenanceResponse, AdminError> {
        self.call(&mut false, move |mut admin| {
            let request = v1::ChangeMaintenanceRequest { change: change.clone() };
            async move { admin.change_maintenance(request).await }
        })
        .await
    }
}
