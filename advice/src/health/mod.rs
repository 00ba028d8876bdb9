//! Health of a cluster: a verdict, and each problem with its members, its start and a remedy.

mod audit;
mod codes;
mod compaction;
mod copies;
mod evaluate;
mod few_copies;
mod hidden;
mod holds;
mod mirror;
mod moves;
mod object_store;
mod offsets;
mod plaintext;
mod process;
mod transactions;
mod trimming;
mod users;

use std::time::Duration;

pub use codes::{CODES, Code, Page, Severity};
pub use evaluate::{Finding, Member, Verdict, verdict};
use evaluate::{Picture, evaluate};
use plimsoll_client::{AdminError, Client, ListAlertsResponse, TopicInfo, VolumeFacts};
use plimsoll_host::Host;

use crate::lags::{self, Lag};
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
    let mut status = status_of(client).await?;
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
    let now_ms = host.clock.wall_ms();
    let encrypted = client.is_encrypted();
    let findings =
        evaluate(&Picture { status: &status, topics: &topics, events: &events, encrypted, now_ms });
    Ok(Looked { status, findings, events })
}

/// As [`Looked`], with those who depend on the cluster: consumer groups, and receivers of notifications.
pub struct Examined {
    /// Has all findings of `cluster health`, the worst first.
    pub looked: Looked,
    pub lags: Vec<Lag>,
    /// Unread records that the nodes have deleted since they started, by group.
    pub deleted_unread: std::collections::BTreeMap<String, u64>,
    /// Absent if no controller leads.
    pub alerts: Option<ListAlertsResponse>,
}

/// Asks the controllers and the nodes. A server that does not answer has findings of its own.
pub async fn examine(client: &Client, host: &Host) -> Result<Examined, AdminError> {
    let admin = client.admin().timeout_at_most(EVENTS_MAX);
    let (looked, (lags, deleted_unread), alerts) =
        tokio::join!(look(client, host), lags::ask_with_losses(client, host), admin.list_alerts());
    let (mut looked, alerts) = (looked?, alerts.ok());
    looked.findings.extend(users::evaluate(&lags, alerts.as_ref().map_or(&[], |alerts| &alerts.receivers)));
    looked.findings.sort_by_key(|finding| std::cmp::Reverse(finding.severity));
    Ok(Examined { looked, lags, deleted_unread, alerts })
}

/// The reasons for which reclaim can't free more on a volume, each after a semicolon.
pub fn obstacles(topics: &[TopicInfo], spu: u32, facts: &VolumeFacts) -> String {
    // A node of an earlier version reports no holds.
    let topics = if facts.holds.is_empty() {
        trimming::obstacle(topics, spu, &facts.volume_id)
    } else {
        holds::obstacle(topics, facts)
    };
    crate::volume::obstacle(facts) + &compaction::obstacle(facts) + &topics
}
