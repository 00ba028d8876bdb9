//! A real Prometheus and Alertmanager with the files in `deploy`, and receivers that record. Minutes of these files last
//! seconds here.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_host::process::{Server, free_address};
use plimsoll_host::{Clock, Host};
use plimsoll_tests::pages::get;
use plimsoll_tests::{Scratch, eventually};
use serde_json::Value;

use super::alertmanager::{Alertmanager, program, write};
use super::recorder::Recorder;

pub(crate) const PROMETHEUS: [&str; 1] = ["prometheus"];
const PATIENCE: Duration = Duration::from_secs(180);

/// The shorter times keep their order, and leave room for an election.
const TIMES: [(&str, &str); 6] =
    [("30s", "6s"), ("1m", "8s"), ("2m", "10s"), ("5m", "12s"), ("10m", "16s"), ("30m", "20s")];

/// A file of `deploy` in which each of these texts is replaced.
fn deployed(file: &str, changes: &[(&str, &str)]) -> anyhow::Result<String> {
    let mut text =
        std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy").join(file))?;
    for (from, to) in changes {
        ensure!(text.contains(from), "{file} has no {from}");
        text = text.replace(from, to);
    }
    Ok(text)
}

fn rules() -> anyhow::Result<String> {
    let rules = deployed("prometheus/rules.yaml", &[("[1h]", "[2m]")])?;
    Ok(TIMES
        .iter()
        .fold(rules, |rules, (from, to)| rules.replace(&format!("for: {from}\n"), &format!("for: {to}\n"))))
}

pub(crate) struct Monitoring {
    pub(crate) manager: Alertmanager,
    pub(crate) pager: Recorder,
    pub(crate) tickets: Recorder,
    /// Gets the watchdog of the controllers.
    pub(crate) watchdog: Recorder,
    prometheus_watchdog: Recorder,
    folder: std::path::PathBuf,
    prometheus: Option<(Server, SocketAddr)>,
    clock: Clock,
}

impl Monitoring {
    /// Starts Alertmanager and its receivers.
    pub(crate) async fn start(host: &Host, scratch: &Scratch) -> anyhow::Result<Self> {
        let receiver = || Recorder::start(host, Duration::ZERO, None);
        let (pager, tickets) = (receiver().await, receiver().await);
        let (watchdog, prometheus_watchdog) = (receiver().await, receiver().await);
        let changes = [
            ("group_wait: 30s", "group_wait: 2s"),
            ("group_interval: 5m", "group_interval: 2s"),
            ("group_interval: 1m", "group_interval: 2s"),
            ("http://pager.example/alerts", &pager.url),
            ("http://tickets.example/alerts", &tickets.url),
            ("http://watchdog.example/controllers", &watchdog.url),
            ("http://watchdog.example/prometheus", &prometheus_watchdog.url),
        ];
        let example = deployed("alertmanager/example.yaml", &changes)?;
        let manager = Alertmanager::start_with(&scratch.folder("am")?, &example).await?;
        let (folder, clock) = (scratch.folder("prometheus")?, host.clock.clone());
        Ok(Self { manager, pager, tickets, watchdog, prometheus_watchdog, folder, prometheus: None, clock })
    }

    /// Starts Prometheus, and waits until it sees a healthy cluster. `ca` is that of servers with TLS.
    pub(crate) async fn scrape(&mut self, targets: &[SocketAddr], ca: Option<&Path>) -> anyhow::Result<()> {
        let listed = targets.iter().map(|target| format!("\"{target}\"")).collect::<Vec<_>>().join(", ");
        let ca = ca.map(|ca| ca.display().to_string());
        let mut changes = vec![
            ("15s", "2s"),
            ("alerts.example:9093", self.manager.url.trim_start_matches("http://")),
            (r#""controller-1.example:7022", "node-1.example:7201""#, &listed),
        ];
        match &ca {
            Some(ca) => changes.push(("/etc/prometheus/plimsoll-ca.pem", ca)),
            None => changes.extend([("scheme: https", ""), ("tls_config:", "#")]),
        }
        write(&self.folder.join("prometheus.yaml"), &deployed("prometheus/prometheus.yaml", &changes)?)?;
        // Prometheus finds its targets only after some seconds, which would be minutes for the rules.
        write(&self.folder.join("rules.yaml"), "")?;
        let (path, address) = (|name: &str| self.folder.join(name), free_address()?);
        let arguments = [
            format!("--config.file={}", path("prometheus.yaml").display()),
            format!("--storage.tsdb.path={}", path("data").display()),
            format!("--web.listen-address={address}"),
            "--web.enable-lifecycle".to_owned(),
            "--rules.alert.resend-delay=5s".to_owned(),
        ];
        let binary = program(&PROMETHEUS).map_err(anyhow::Error::msg)?;
        let mut server = Server::new("prometheus", &binary, arguments, path("prometheus.log"));
        server.start()?;
        self.prometheus = Some((server, address.parse()?));
        self.until("all servers are scraped", || async {
            let up = self.ask("query?query=up==1").await?["result"].as_array().map_or(0, Vec::len);
            ensure!(up == targets.len(), "{}", self.ask("targets").await?);
            Ok(())
        })
        .await?;
        write(&self.folder.join("rules.yaml"), &rules()?)?;
        let reload = format!("http://{address}/-/reload").parse().map_err(anyhow::Error::msg)?;
        Host::real().network.open_post(&reload).await?.json(String::new()).await?;
        self.until("the watchdog of Prometheus", || async {
            ensure!(self.prometheus_watchdog.told().len() >= 2, "it does not arrive for the cluster");
            Ok(())
        })
        .await
    }

    async fn until<F: Future<Output = anyhow::Result<()>>>(
        &self,
        what: &str,
        check: impl Fn() -> F,
    ) -> anyhow::Result<()> {
        eventually(PATIENCE, what, || async {
            self.clock.sleep(Duration::from_millis(250)).await;
            check().await
        })
        .await
    }

    /// Asks the API of Prometheus.
    pub(crate) async fn ask(&self, what: &str) -> anyhow::Result<Value> {
        let (_, address) = self.prometheus.as_ref().context("Prometheus does not run")?;
        let answer: Value = serde_json::from_str(&get(*address, &format!("/api/v1/{what}")).await?)?;
        Ok(answer["data"].clone())
    }

    /// Name and state of each alert in Prometheus, without the watchdog.
    async fn active(&self) -> anyhow::Result<Vec<String>> {
        let alerts = self.ask("alerts").await?;
        let alerts = alerts["alerts"].as_array().into_iter().flatten();
        let faults = alerts.filter(|alert| alert["labels"]["kind"] != "watchdog");
        let mut active: Vec<String> =
            faults.map(|alert| shown(&alert["labels"]["alertname"], &alert["state"])).collect();
        active.sort();
        Ok(active)
    }

    /// Waits until exactly these alerts fire, no other is pending, and the receivers have heard of as many.
    pub(crate) async fn settles_at(&self, firing: &[&str]) -> anyhow::Result<()> {
        let wanted: Vec<String> = firing.iter().map(|name| format!("{name} firing")).collect();
        self.until(&format!("only {firing:?} fire"), || async {
            let (active, told) = (self.active().await?, [self.pager.told(), self.tickets.told()].concat());
            let resolved = told.iter().filter(|(_, state)| state == "resolved").count();
            ensure!(
                active == wanted && told.len() == 2 * resolved + firing.len(),
                "{active:?} after {told:?}"
            );
            Ok(())
        })
        .await
    }

    /// Lets more time pass than any alert needs to begin or to end.
    pub(crate) async fn outlast(&self) {
        self.clock.sleep(Duration::from_secs(22)).await;
    }
}

fn shown(name: &Value, state: &Value) -> String {
    format!("{} {}", name.as_str().unwrap_or_default(), state.as_str().unwrap_or_default())
}
