//! Asks a cluster for the facts of its health. The crate `health` judges them.

use std::time::Duration;

use plimsoll_client::{AdminError, Client, ListAlertsResponse};
pub use plimsoll_health::{
    CODES, Case, Code, Finding, Incident, Page, Picture, Severity, Subject, Verdict, findings,
    findings_about, incidents, verdict,
};
use plimsoll_host::Host;

use crate::lags::{self, Lags};
use crate::status::{ask_each_controller, status_of};

/// Number of log entries whose events are searched for the start of a problem.
const EVENTS: u64 = 5_000;
/// Timeout for reading the events.
const EVENTS_MAX: Duration = Duration::from_secs(2);

/// Status, findings and events of the cluster. Any controller can provide them.
pub struct Looked {
    pub status: plimsoll_client::ClusterStatusResponse,
    pub findings: Vec<Finding>,
    /// The latest events, the oldest first. Empty if no controller leads.
    pub events: Vec<plimsoll_client::ClusterEvent>,
}

/// Asks the controllers and evaluates the answers.
pub async fn look(client: &Client, host: &Host) -> Result<Looked, AdminError> {
    look_with(client, host, async { None }).await.map(|(looked, _)| looked)
}

/// `alerts` is asked at the same time, and tells of receivers that fail.
async fn look_with(
    client: &Client,
    host: &Host,
    alerts: impl Future<Output = Option<ListAlertsResponse>>,
) -> Result<(Looked, Option<ListAlertsResponse>), AdminError> {
    let (status, alerts) = tokio::join!(status_of(client), alerts);
    let mut status = status?;
    ask_each_controller(client, &mut status).await;
    let image = client.metadata();
    let topics: Vec<plimsoll_client::TopicInfo> = image.topics.values().cloned().collect();
    let after = status.applied_index.saturating_sub(EVENTS);
    // The events only date the problems. A failure to read them must not hide the verdict.
    let events = if status.leader == 0 {
        Vec::new()
    } else {
        client.admin().timeout_at_most(EVENTS_MAX).list_events(after, 0).await.unwrap_or_default()
    };
    let findings = findings(&Picture {
        status: &status,
        topics: &topics,
        events: &events,
        receivers: alerts.as_ref().map_or(&[], |alerts| &alerts.receivers),
        encrypted: client.is_encrypted(),
        now_ms: host.clock.wall_ms(),
    });
    Ok((Looked { status, findings, events }, alerts))
}

/// As [`Looked`], with those who depend on the cluster: consumer groups, and receivers of notifications.
pub struct Examined {
    /// Has all findings of `cluster health`, the worst first.
    pub looked: Looked,
    pub lags: Lags,
    /// Absent if no controller leads.
    pub alerts: Option<ListAlertsResponse>,
}

/// Asks the controllers and the nodes. A server that does not answer has findings of its own.
pub async fn examine(client: &Client, host: &Host) -> Result<Examined, AdminError> {
    let admin = client.admin().timeout_at_most(EVENTS_MAX);
    let alerts = async { admin.list_alerts().await.ok() };
    let (looked, lags) = tokio::join!(look_with(client, host, alerts), lags::ask(client, host));
    let (looked, alerts) = looked?;
    Ok(Examined { looked, lags, alerts })
}
