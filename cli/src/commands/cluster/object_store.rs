//! `plimsoll cluster object-store`: spilling, and the back-up of the running cluster.

use std::time::Duration;

use clap::Args;
use plimsoll_advice::{given, words};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::output::print;
use crate::typed::Typed;

#[derive(Debug, Args)]
pub(crate) struct ObjectStoreArgs {
    /// Lets a filling disk turn remote storage on for the topics that fill it
    #[arg(long, value_name = "CHOICE", value_parser = ["on", "off"])]
    spill: Option<String>,
    /// Keeps everything that is older than this in the object store [5s to 7d; off deletes the back-up]
    #[arg(long, value_name = "TIME", value_parser = interval)]
    backup_interval: Option<Duration>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

fn interval(text: &str) -> Result<Duration, String> {
    if text == "off" { Ok(Duration::ZERO) } else { Ok(given::time(text)?.0) }
}

fn typed(interval: Duration) -> String {
    if interval.is_zero() { "off".to_owned() } else { Span(interval).to_string() }
}

#[derive(Serialize)]
struct StoreView {
    /// Empty if the cluster has no store.
    url: String,
    read_only: bool,
    spill: bool,
    /// 0 without a back-up.
    backup_interval_ms: u64,
    /// The back-up has everything from before this time. 0 until it is complete.
    backup_complete_ms: u64,
}

impl StoreView {
    fn spill(&self) -> &'static str {
        if self.spill { "on" } else { "off" }
    }

    fn interval(&self) -> String {
        typed(Duration::from_millis(self.backup_interval_ms))
    }

    fn text(&self, now_ms: u64) -> String {
        if self.url.is_empty() {
            return "the cluster has no object store\n".to_owned();
        }
        let (url, mode) = (&self.url, if self.read_only { " (read-only)" } else { "" });
        let age = (self.backup_interval_ms > 0)
            .then(|| format!("; {}", words::backup_age(self.backup_complete_ms, now_ms)));
        format!(
            "object store: {url}{mode}\nspill: {}\nback-up interval: {}{}\n",
            self.spill(),
            self.interval(),
            age.unwrap_or_default()
        )
    }
}

pub(super) async fn run(args: ObjectStoreArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let store = admin.cluster_status().await?.object_store.unwrap_or_default();
    let backup = store.backup.unwrap_or_default();
    let before = StoreView {
        url: store.url,
        read_only: store.is_read_only,
        spill: store.spills,
        backup_interval_ms: backup.interval_ms,
        backup_complete_ms: backup.complete_ms,
    };
    let (mut told, mut undo) = (Vec::new(), Typed::new("cluster object-store", &[]));
    if let Some(spill) = &args.spill {
        told.push(format!("spill {} -> {spill}", before.spill()));
        undo = undo.flag("--spill", before.spill());
    }
    if let Some(interval) = args.backup_interval {
        told.push(format!("back-up interval {} -> {}", before.interval(), typed(interval)));
        undo = undo.flag("--backup-interval", before.interval());
    }
    if told.is_empty() {
        return print(args.change.output, &before, |view| view.text(host.clock.wall_ms()));
    }
    admin
        .configure_object_store(args.spill.map(|it| it == "on"), args.backup_interval, args.change.dry_run)
        .await?;
    let ends = args.backup_interval == Some(Duration::ZERO) && store.backup.is_some();
    let deleted = ends.then(|| "the back-up, also records that a recovery has not downloaded yet".to_owned());
    let what = format!("set {}", told.join(", "));
    Change::new(args.change, what.clone(), what).deletes(deleted).undo(undo).print(args.change)
}
