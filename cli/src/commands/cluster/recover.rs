//! `plimsoll cluster recover`: fills a new cluster from the back-up in its object store.

use clap::Args;
use plimsoll_advice::words;
use plimsoll_client::{ClusterId, RecoverRequest, RecoverResponse, SpuState};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::say;

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Fences the old cluster out of the store for good. Without it this is a rehearsal, whose nodes need object_store_read_only
    #[arg(long)]
    take_over: bool,
    /// Folder of the back-up, if the store has several
    #[arg(long, value_name = "ID")]
    from: Option<ClusterId>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Recovered {
    folder: String,
    /// The back-up has everything from before this time. 0 if it never was complete.
    complete_ms: u64,
    topics: u64,
    groups: u64,
    users: u64,
    download_bytes: u64,
}

pub(super) async fn run(args: RecoverArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let online =
        client.metadata().spus.iter().find(|(_, spu)| spu.state() == SpuState::Online).map(|(id, _)| *id);
    let node = client.node(online.ok_or_else(|| {
        Failure::new(Code::NotFound, "no storage node is online; try `plimsoll cluster wait`")
    })?);
    let request = |folder, dry_run| RecoverRequest { folder, take_over: args.take_over, dry_run, attempt: 0 };
    let mut found =
        node.recover(request(args.from.map(|id| id.to_string()).unwrap_or_default(), true)).await?;
    say(format!(
        "found the back-up {}; {}",
        found.folder,
        words::backup_age(found.complete_ms, host.clock.wall_ms())
    ));
    if !args.change.dry_run {
        found = node.recover(request(found.folder, false)).await?;
    }
    let RecoverResponse { folder, complete_ms, topics, groups, users, download_bytes, .. } = found;
    let what = format!(
        "{topics} topics, {groups} groups and {users} users {}; topics without remote storage serve after a download of {}",
        if args.take_over { "in the place of the old cluster" } else { "as a rehearsal" },
        ByteSize(download_bytes)
    );
    let detail = Recovered { folder, complete_ms, topics, groups, users, download_bytes };
    Change::with(args.change, format!("recover {what}"), format!("recovered {what}"), detail)
        .print(args.change)
}
