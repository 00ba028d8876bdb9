//! The state of the cluster, also while no controller leads.

use std::time::Duration;

use plimsoll_client::{AdminError, Client, ClusterStatusResponse};

/// If the leading controller takes longer than this, the command asks another one.
const LEADER_MAX: Duration = Duration::from_secs(2);

/// The answer of the leading controller; without one, the answer of any other.
pub async fn status_of(client: &Client) -> Result<ClusterStatusResponse, AdminError> {
    match client.admin().timeout_at_most(LEADER_MAX).cluster_status().await {
        Err(AdminError::NoController { .. } | AdminError::TimedOut { .. }) => {
            client.admin().stale_cluster_status().await
        }
        done => done,
    }
}

/// Longest wait for the answer of another controller.
const OTHER_MAX: Duration = Duration::from_secs(1);

/// Asks the other controllers for what only they know: their open files and certificates, and the reason if one runs but takes no part.
pub async fn ask_each_controller(client: &Client, status: &mut ClusterStatusResponse) {
    let admin = client.admin().timeout_at_most(OTHER_MAX);
    let answered_by = status.answered_by;
    let others = status.controllers.iter_mut().filter(|other| other.controller_id != answered_by);
    let asked = others.map(async |controller| {
        if let Ok(answer) = admin.status_of_controller(&controller.address).await {
            plimsoll_health::take_own_answer(controller, &answer);
        }
    });
    futures::future::join_all(asked).await;
}
