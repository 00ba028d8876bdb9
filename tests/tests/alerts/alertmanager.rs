//! A real Alertmanager on a port of the loopback interface.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use plimsoll_host::process::{Server, free_address};
use plimsoll_tests::eventually;
use serde_json::Value;

/// Names of the program on Debian and elsewhere.
const PROGRAMS: [&str; 2] = ["prometheus-alertmanager", "alertmanager"];
const CONTROL: &str = "amtool";

pub(crate) struct Alertmanager {
    pub(crate) url: String,
    server: Server,
}

/// Path of a program, or the reason why tests with it are skipped.
pub(crate) fn program(names: &[&str]) -> Result<PathBuf, String> {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    let found = std::env::split_paths(&folders)
        .flat_map(|folder| names.iter().map(move |name| folder.join(name)))
        .find(|path| path.is_file());
    let packages = "packages prometheus and prometheus-alertmanager";
    found.ok_or_else(|| format!("no {} ({packages})", names.join(" or ")))
}

/// The reason why this machine can't run an Alertmanager.
pub(crate) fn missing() -> Option<String> {
    program(&PROGRAMS).and_then(|_| program(&[CONTROL])).err()
}

impl Alertmanager {
    /// Starts one in `folder`. It notifies `receiver` of every alert except the watchdog.
    pub(crate) async fn start(folder: &Path, receiver: Option<&str>) -> anyhow::Result<Self> {
        let hook = receiver.map_or_else(String::new, |url| {
            format!(", webhook_configs: [{{url: '{url}', send_resolved: true, max_alerts: 0}}]")
        });
        let text = format!(
            "route:\n  receiver: recorder\n  group_by: [alertname, spu]\n  group_wait: 1s\n  group_interval: 1s\n  \
             repeat_interval: 4h\n  routes: [{{receiver: nobody, matchers: [alertname=WATCHDOG]}}]\n\
             receivers: [{{name: nobody}}, {{name: recorder{hook}}}]\n"
        );
        Self::start_with(folder, &text).await
    }

    /// Starts one in `folder` with this configuration.
    pub(crate) async fn start_with(folder: &Path, text: &str) -> anyhow::Result<Self> {
        let address = free_address()?;
        let config = folder.join("alertmanager.yaml");
        write(&config, text)?;
        let arguments = vec![
            format!("--config.file={}", config.display()),
            format!("--storage.path={}", folder.join("alertmanager").display()),
            format!("--web.listen-address={address}"),
            // Without an address it looks for no other Alertmanager.
            "--cluster.listen-address=".to_owned(),
        ];
        let log = folder.join("alertmanager.log");
        let mut server =
            Server::new("alertmanager", &program(&PROGRAMS).map_err(anyhow::Error::msg)?, arguments, log);
        server.start()?;
        let started = Self { url: format!("http://{address}"), server };
        started.answers().await?;
        Ok(started)
    }

    async fn answers(&self) -> anyhow::Result<()> {
        eventually(Duration::from_secs(30), "Alertmanager", || async { self.active().await.map(drop) }).await
    }

    pub(crate) fn kill(&mut self) {
        self.server.kill();
    }

    pub(crate) async fn start_again(&mut self) -> anyhow::Result<()> {
        self.server.start()?;
        self.answers().await
    }

    /// Alerts that it shows as firing, without the watchdog.
    pub(crate) async fn active(&self) -> anyhow::Result<Vec<Value>> {
        let mut alerts: Vec<Value> = serde_json::from_slice(&self.control(&["query", "-o", "json"]).await?)?;
        alerts.retain(|alert| alert["labels"]["alertname"] != "WATCHDOG");
        Ok(alerts)
    }

    async fn control(&self, arguments: &[&str]) -> anyhow::Result<Vec<u8>> {
        let url = format!("--alertmanager.url={}", self.url);
        let mut command = tokio::process::Command::new(CONTROL);
        let output = command.arg("alert").args(arguments).args(["--timeout=2m", &url]).output().await;
        let output = output.context("run amtool")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(output.stdout)
    }
}

#[expect(clippy::disallowed_methods, reason = "a file of the test itself")]
pub(crate) fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| format!("write {}", path.display()))
}
