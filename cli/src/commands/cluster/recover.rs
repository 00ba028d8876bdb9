//! `plimsoll cluster recover`: fills a new cluster from its object store, and from the disks of the old cluster.

use std::io::IsTerminal as _;
use std::time::Duration;

use clap::Args;
use plimsoll_advice::health::{self, Code};
use plimsoll_advice::{old_disks, words};
use plimsoll_client::{
    AdminError, Client, ClusterId, MetadataImage, PartitionId, RecoverRequest, RecoverResponse, SpuId,
    SpuState,
};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{self, Failure, Outcome};
use crate::output::say;
use crate::words::counted;

const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct RecoverArgs {
    /// Fences the old cluster out of the store for good. Without it this is a rehearsal, whose nodes need object_store_read_only
    #[arg(long)]
    take_over: bool,
    /// Storage nodes of the old cluster whose disks are gone for good, as 1,3 or as all. A take-over waits for all other disks
    #[arg(long, value_name = "IDS", requires = "take_over", value_parser = lost_nodes)]
    lost_nodes: Option<LostNodes>,
    /// Takes only the old disks, because the object store is lost or there was none. Names, settings and users do not come back
    #[arg(long, conflicts_with_all = ["take_over", "from"])]
    disks_only: bool,
    /// Name for the topic with this id, which is otherwise recovered-ID; repeat it for each
    #[arg(long, value_name = "ID=NAME", requires = "disks_only")]
    name: Vec<String>,
    /// Takes over even if the old cluster still runs
    #[arg(long, requires = "take_over")]
    fence_running_cluster: bool,
    /// If the topics do not fit the disks, gives the largest ones remote storage
    #[arg(long)]
    remote_storage: bool,
    /// Begins even if the topics do not fit the disks
    #[arg(long)]
    ignore_room: bool,
    /// If retention would delete recovered records at once: keep removes those limits, delete accepts the loss, and lets groups skip deleted records
    #[arg(long, value_name = "CHOICE", value_parser = ["keep", "delete"])]
    expired: Option<String>,
    /// Accepts each loss of records for which the command would refuse to begin
    #[arg(long)]
    force: bool,
    /// Also waits for the download of the records, and shows what is left; the default on a terminal
    #[arg(long)]
    wait: bool,
    /// Folder of the back-up, if the store has several
    #[arg(long, value_name = "ID")]
    from: Option<ClusterId>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Clone, Debug)]
enum LostNodes {
    All,
    These(Vec<u32>),
}

fn lost_nodes(text: &str) -> Result<LostNodes, &'static str> {
    if text == "all" {
        return Ok(LostNodes::All);
    }
    let ids: Result<_, _> = text.split(',').map(str::parse).collect();
    ids.map(LostNodes::These).map_err(|_| "expected ids of storage nodes, such as 1,3, or all")
}

#[derive(Serialize)]
struct Recovered {
    folder: String,
    /// The back-up has everything from before this time. 0 if it never was complete.
    complete_ms: u64,
    topics: u64,
    groups: u64,
    users: u64,
    /// Partitions with a log on the disks of the old cluster, and those without one.
    partitions_on_disks: u64,
    other_partitions: u64,
    /// The topics on those disks that no catalog lists.
    unlisted_topics: Vec<String>,
    download_bytes: u64,
    /// Room on all disks together.
    room_bytes: u64,
    fits: bool,
    /// The topics that get remote storage.
    remote_topics: Vec<String>,
    /// True if an earlier command has ended the recovery. The figures are 0 then.
    was_recovered: bool,
}

pub(super) async fn run(args: RecoverArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let online =
        client.metadata().spus.iter().find(|(_, spu)| spu.state() == SpuState::Online).map(|(id, _)| *id);
    let online = online.ok_or_else(|| {
        Failure::new(exit::Code::NotFound, "no storage node is online; try `plimsoll cluster wait`")
    })?;
    let node = client.node(online);
    let request = |folder, dry_run| RecoverRequest {
        folder,
        take_over: args.take_over,
        lost_spus: if let Some(LostNodes::These(ids)) = &args.lost_nodes { ids.clone() } else { Vec::new() },
        all_are_lost: matches!(args.lost_nodes, Some(LostNodes::All)),
        disks_only: args.disks_only,
        names: args.name.clone(),
        dry_run,
        attempt: 0,
        fences_running: args.fence_running_cluster,
        uses_remote_storage: args.remote_storage,
        ignores_room: args.ignore_room,
        keeps_expired: args.expired.as_deref() == Some("keep"),
        deletes_expired: args.force || args.expired.as_deref() == Some("delete"),
    };
    if args.take_over && !args.fence_running_cluster {
        say("looking at the back-up, and for signs that its cluster still runs; this can take a minute");
    }
    let mut found =
        node.recover(request(args.from.map(|id| id.to_string()).unwrap_or_default(), true)).await?;
    if !found.was_recovered {
        sources(&found, host.clock.wall_ms()).into_iter().for_each(say);
    }
    if args.disks_only {
        Box::pin(check_left_behind(&client, online, args.force)).await?;
    }
    if found.has_newer_offsets {
        say(
            "warning: the offsets of its groups may be newer than its records, so a program that copies records may skip some; reset such groups",
        );
    }
    let waits = !args.change.dry_run && !args.disks_only && (args.wait || std::io::stderr().is_terminal());
    if !args.change.dry_run {
        found = node.recover(request(found.folder, false)).await?;
    }
    let has_downloaded = waits
        && tokio::select! {
            biased;
            () = until_served(&client) => true,
            () = show_downloads(&client, host) => false,
        };
    let mut what = in_words(&found, args.take_over, has_downloaded);
    if !found.expired_topics.is_empty() {
        let effect = match args.expired.as_deref() {
            Some("keep") => "to keep their records, limits are removed from",
            _ => "retention deletes the expired records of",
        };
        what.push_str(&format!("; {effect} {}", found.expired_topics.join(", ")));
    }
    let RecoverResponse {
        folder,
        complete_ms,
        topics,
        groups,
        users,
        partitions_on_disks,
        other_partitions,
        unlisted_topics,
        download_bytes,
        room_bytes,
        fits,
        remote_topics,
        was_recovered,
        ..
    } = found;
    let detail = Recovered {
        folder,
        complete_ms,
        topics,
        groups,
        users,
        partitions_on_disks,
        other_partitions,
        unlisted_topics,
        download_bytes,
        room_bytes,
        fits,
        remote_topics,
        was_recovered,
    };
    Change::with(args.change, format!("recover {what}"), format!("recovered {what}"), detail)
        .print(args.change)
}

/// Names the records that only a replica which was behind has, and refuses to give them up without `force`.
async fn check_left_behind(client: &Client, asked: SpuId, force: bool) -> Result<(), Failure> {
    let mut records = 0u64;
    for (partition, offsets) in old_disks::left_behind(client, asked).await? {
        say(format!(
            "offsets {} to {} of {}/{} do not come back, because another replica has evicted or deleted them",
            offsets.start,
            offsets.end - 1,
            partition.topic_id,
            partition.index
        ));
        records = records.saturating_add(offsets.end - offsets.start);
    }
    if records == 0 || force {
        return Ok(());
    }
    let why = format!(
        "EXPECTATION_FAILED: the recovery gives up {} that only some replicas still have\n\
         stop the nodes and save them with `plimsoll log export`, if you need them; --force accepts the loss",
        counted(records, "record")
    );
    Err(Failure::new(exit::Code::Failed, why))
}

/// Tells where the records come from, and which ones do not come back.
fn sources(found: &RecoverResponse, now_ms: u64) -> Vec<String> {
    let RecoverResponse { folder, partitions_on_disks, other_partitions, .. } = found;
    let (store, others) = if folder.is_empty() {
        (
            "without a catalog, no names, settings, users or records of the object store come back"
                .to_owned(),
            "are empty",
        )
    } else if found.lacks_backup {
        (
            format!("found the catalog {folder}, but no back-up"),
            "keep only the records that remote storage has uploaded",
        )
    } else {
        (
            format!("found the back-up {folder}; {}", words::backup_age(found.complete_ms, now_ms)),
            "come from the back-up",
        )
    };
    let mut lines = vec![store];
    if *partitions_on_disks > 0 {
        lines.push(format!("partitions that go on from their logs on the old disks: {partitions_on_disks}"));
    }
    if *other_partitions > 0 {
        lines.push(format!("partitions that are on none of the disks, and {others}: {other_partitions}"));
    }
    let unlisted = found.unlisted_topics.iter();
    lines.extend(unlisted.map(|topic| format!("only on the disks, and kept without limits: {topic}")));
    lines
}

fn in_words(found: &RecoverResponse, takes_over: bool, has_downloaded: bool) -> String {
    let RecoverResponse { folder, topics, groups, users, .. } = found;
    if found.was_recovered {
        return format!("nothing: the recovery from {folder} has ended before, and is not repeated");
    }
    let topics = counted(*topics, "topic");
    let users = counted(*users, "user");
    if folder.is_empty() {
        return format!("{topics} from the old disks, with the offsets of their groups");
    }
    let purpose = if takes_over { "in the place of the old cluster" } else { "as a rehearsal" };
    if found.lacks_backup || (found.partitions_on_disks > 0 && found.other_partitions == 0) {
        return format!("{topics}, {users} and the groups on the old disks {purpose}");
    }
    let mut what = format!("{topics}, {} and {users} {purpose}", counted(*groups, "group"));
    if !found.remote_topics.is_empty() {
        what.push_str(&format!("; remote storage is turned on for {}", found.remote_topics.join(", ")));
    }
    if !has_downloaded {
        what.push_str(&format!(
            "; topics without remote storage serve after a download of {}, which `plimsoll cluster health` shows; they {} the disks ({} for all replicas)",
            ByteSize(found.download_bytes),
            if found.fits { "fit" } else { "do not fit" },
            ByteSize(found.room_bytes)
        ));
    }
    what
}

/// Returns when the leader of each partition answers, which it does only after its download.
async fn until_served(client: &Client) {
    let has_all_topics = |image: &MetadataImage| {
        image.object_store.as_ref().is_some_and(|store| !store.recovered_from.is_empty())
    };
    while !client.wait_metadata(LOOK_EVERY, has_all_topics).await {}
    for (&topic_id, topic) in &client.metadata().topics {
        for info in &topic.partitions {
            let partition = PartitionId { topic_id, index: info.index };
            while client.metadata().partition(&partition).is_some()
                && client.partition_ends(partition, None).await.is_err()
            {}
        }
    }
}

/// Shows what health says about the downloads. Returns only if the recovered permissions refuse this caller.
async fn show_downloads(client: &Client, host: &Host) {
    let mut said = String::new();
    loop {
        host.clock.sleep(LOOK_EVERY).await;
        let findings = match Box::pin(health::look(client, host)).await {
            Ok(looked) => looked.findings,
            Err(AdminError::Refused(refusal)) => return say(format!("can't follow the download: {refusal}")),
            Err(_) => continue,
        };
        let recovering =
            findings.iter().filter(|finding| Code::named(finding.code) == Some(Code::Recovering));
        let records =
            recovering.flat_map(|finding| &finding.members).find(|member| member.name == "the records");
        let text = records.map_or("waiting until each partition serves", |member| &member.detail);
        if text != said {
            text.clone_into(&mut said);
            say(&said);
        }
    }
}
