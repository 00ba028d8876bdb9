//! Checks of the cluster from this machine: controllers, storage nodes and their health.

use std::time::Duration;

use plimsoll_client::Client;
use plimsoll_host::Host;
use plimsoll_proto::v1::SpuState;
use serde::Serialize;
use serde_json::Value;

use super::{Check, reach};
use crate::commands::health;
use crate::connect::ConnectArgs;
use crate::words;

/// Timeout for connecting to the controllers.
const CONNECT_MAX: Duration = Duration::from_secs(5);
/// Largest difference between clocks that passes. The ages of records are wrong by the same amount.
const CLOCK_MS: u64 = 5_000;

pub(super) struct Remote {
    pub(super) checks: Vec<Check>,
    /// Documents for the bundle, by name.
    pub(super) evidence: Vec<(&'static str, Value)>,
}

pub(super) async fn checks(connect: &ConnectArgs, host: &Host) -> Remote {
    let mut remote = Remote { checks: Vec::new(), evidence: Vec::new() };
    let target = match connect.target() {
        Ok(target) => target,
        Err(failure) => {
            let remedy = "name the controllers with --controller HOST:PORT";
            remote.checks.push(Check::fail("which cluster", failure.message, remedy));
            return remote;
        }
    };
    let origin = target.controllers.origin.clone();
    remote
        .checks
        .push(Check::pass("which cluster", format!("{} ({origin})", target.controllers.value.join(","))));
    let connected = connect.connect_within(host, CONNECT_MAX).await;
    let mut addresses = target.controllers.value;
    // The default names three controllers, but `standalone` has one.
    if let (Ok(client), "default") = (&connected, origin.as_str())
        && let Ok(status) = client.admin().timeout_at_most(CONNECT_MAX).stale_cluster_status().await
    {
        addresses = status.controllers.into_iter().map(|controller| controller.address).collect();
    }
    for text in &addresses {
        let address = text.rsplit_once('@').map_or(text.as_str(), |(_, address)| address);
        remote.checks.push(reach::port(host, &format!("controller {address}"), address).await);
    }
    match connected {
        Ok(client) => remote.cluster(&client, host).await,
        Err(failure) => {
            let remedy =
                "start a server with `plimsoll standalone`, or name the controllers with --controller";
            let found = failure.message.lines().next().unwrap_or_default().to_owned();
            remote.checks.push(Check::fail("metadata", found, remedy));
        }
    }
    remote
}

impl Remote {
    async fn cluster(&mut self, client: &Client, host: &Host) {
        let looked = match health::look(client, host).await {
            Ok(looked) => looked,
            Err(error) => {
                let remedy = "see `plimsoll cluster status`";
                self.checks.push(Check::fail("status", error.to_string(), remedy));
                return;
            }
        };
        let status = &looked.status;
        let id = words::hex(&status.cluster_id);
        self.checks.push(Check::pass("cluster", format!("{id}, entry {} applied", status.applied_index)));
        let levels = crate::commands::cluster::Levels::of(status);
        self.checks.push(match levels.advice() {
            None => Check::pass("feature level", levels.found()),
            Some(advice) => Check::warn("feature level", levels.found(), advice),
        });
        for spu in &status.spus {
            let info = spu.info.clone().unwrap_or_default();
            if info.state() == SpuState::Online {
                let name = format!("spu {} {}", info.spu_id, info.address);
                self.checks.push(reach::port(host, &name, &info.address).await);
                self.checks.extend(reach::kafka(host, info.spu_id, &info.address, &info.kafka_address).await);
            }
        }
        self.checks.extend(super::shared::checks(status));
        self.checks.extend(super::object_store::checks(client, status).await);
        let topics: Vec<_> = client.metadata().topics.values().cloned().collect();
        self.checks.extend(super::limits::checks(&topics, status));
        for finding in &looked.findings {
            let (name, found) = (finding.code.to_owned(), finding.summary.clone());
            let remedy = finding.way_out.clone();
            self.checks.push(match health::verdict(std::slice::from_ref(finding)) {
                health::Verdict::Ok => Check::pass(name, found),
                health::Verdict::Degraded => Check::warn(name, found, remedy),
                health::Verdict::Critical => Check::fail(name, found, remedy),
            });
        }
        if looked.findings.is_empty() {
            self.checks.push(Check::pass("health", "nothing is wrong"));
        }
        self.clock(host, &looked.events);
        self.keep("findings", &looked.findings);
        self.keep("status", &crate::commands::cluster::Status::from(looked.status));
        let topics: Vec<crate::commands::topic::Topic> = topics.into_iter().map(Into::into).collect();
        self.keep("topics", &topics);
        let events: Vec<crate::commands::events::Event> = looked.events.into_iter().map(Into::into).collect();
        self.keep("events", &events);
    }

    /// If an event is in the future, one of the clocks is wrong.
    fn clock(&mut self, host: &Host, events: &[plimsoll_client::ClusterEvent]) {
        let newest = events.iter().map(|event| event.time_ms).max();
        let Some(ahead) = newest.map(|newest| newest.saturating_sub(host.clock.wall_ms())) else { return };
        let name = "clock of this machine";
        self.checks.push(if ahead > CLOCK_MS {
            let found = format!("{} behind the newest event", words::span(ahead));
            Check::warn(name, found, "synchronise the clocks (chrony, systemd-timesyncd)")
        } else {
            Check::pass(name, "not behind the cluster")
        });
    }

    fn keep<T: Serialize>(&mut self, name: &'static str, value: &T) {
        if let Ok(value) = serde_json::to_value(value) {
            self.evidence.push((name, value));
        }
    }
}
