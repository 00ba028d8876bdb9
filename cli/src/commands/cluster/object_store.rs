//! `plimsoll cluster object-store`: spilling, and the back-up of the running cluster.

use std::time::Duration;

use clap::Args;
use plimsoll_advice::loss::{OnlyInStore, only_in_store};
use plimsoll_advice::{given, words};
use plimsoll_client::Client;
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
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
    /// After the loss of the store's content: uploads what the disks have again
    #[arg(long, conflicts_with_all = ["spill", "backup_interval"])]
    start_afresh: bool,
    /// Starts afresh even if records were only in the store: they are given up
    #[arg(long, requires = "start_afresh")]
    force: bool,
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
    /// The back-up has everything from before this time. 0 until it is complete, and while the store fails.
    backup_complete_ms: u64,
}

impl StoreView {
    fn spill(&self) -> &'static str {
        if self.spill { "on" } else { "off" }
    }

    fn interval(&self) -> String {
        typed(Duration::from_millis(self.backup_interval_ms))
    }

    fn text(&self, backup_state: &str) -> String {
        if self.url.is_empty() {
            return "the cluster has no object store\n".to_owned();
        }
        let (url, mode) = (&self.url, if self.read_only { " (read-only)" } else { "" });
        let age = (self.backup_interval_ms > 0).then(|| format!("; {backup_state}"));
        format!(
            "object store: {url}{mode}\nspill: {}\nback-up interval: {}{}\n",
            self.spill(),
            self.interval(),
            age.unwrap_or_default()
        )
    }
}

pub(super) async fn run(args: ObjectStoreArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    if args.start_afresh {
        return start_afresh(&args, &client, host).await;
    }
    let admin = client.admin();
    let store = admin.cluster_status().await?.object_store.unwrap_or_default();
    let backup = store.backup.unwrap_or_default();
    let before = StoreView {
        url: store.url.clone(),
        read_only: store.is_read_only,
        spill: store.spills,
        backup_interval_ms: backup.interval_ms,
        backup_complete_ms: store.backup_complete_ms(),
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
        return print(args.change.output, &before, |view| {
            view.text(&words::backup_state(&store, host.clock.wall_ms()))
        });
    }
    admin
        .configure_object_store(args.spill.map(|it| it == "on"), args.backup_interval, args.change.dry_run)
        .await?;
    let ends = args.backup_interval == Some(Duration::ZERO) && store.backup.is_some();
    let deleted = ends.then(|| "the back-up, also records that a recovery has not downloaded yet".to_owned());
    let what = format!("set {}", told.join(", "));
    Change::new(args.change, what.clone(), what).deletes(deleted).undo(undo).print(args.change)
}

#[derive(Serialize)]
struct FreshStart {
    only_in_store: Vec<OnlyInStore>,
}

async fn start_afresh(args: &ObjectStoreArgs, client: &Client, host: &Host) -> Outcome {
    client.admin().start_object_store_afresh(true).await?;
    let only_in_store = only_in_store(client, host).await;
    let describe = |OnlyInStore { topic, partition, offsets }: &OnlyInStore| {
        format!("offsets {} to {} of {topic}/{partition}", offsets.start, offsets.end - 1)
    };
    let mut lost: Vec<String> = only_in_store.iter().map(describe).collect();
    if client.metadata().object_store.as_ref().is_some_and(|store| !store.emptied_stores.is_empty()) {
        lost.push("the offsets of the groups whose disks are lost".to_owned());
    }
    let lost =
        (!lost.is_empty()).then(|| format!("what may have been only in the store: {}", lost.join(", ")));
    if let Some(lost) = lost.as_ref().filter(|_| !args.force) {
        let why = format!(
            "EXPECTATION_FAILED: a fresh start gives up {lost}\n\
             mount the store or bring its content back if it still exists; --force accepts the loss"
        );
        return Err(Failure::new(Code::Failed, why));
    }
    if !args.change.dry_run {
        client.admin().start_object_store_afresh(false).await?;
    }
    let done = "started the object store afresh; the leaders now upload what their disks have, and a back-up exists \
                again when `plimsoll cluster object-store` shows its age";
    Change::with(args.change, "start the object store afresh", done, FreshStart { only_in_store })
        .deletes(lost)
        .print(args.change)
}
