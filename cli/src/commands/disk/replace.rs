//! `plimsoll disk replace`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use futures::future::join_all;
use plimsoll_advice::words;
use plimsoll_client::{Client, MetadataImage, NodeError, Reason};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{ReplaceRequest, ReplaceResponse};
use serde::Serialize;

use super::{Chosen, chosen};
use crate::change::{Change, ChangeArgs, quoted};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::words::counted;

/// A node that is silent for this long may still have its disks. Its partitions then wait for it.
const OTHER_NODE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Args)]
pub(super) struct ReplaceArgs {
    /// Number of the storage node
    #[arg(long)]
    spu: u32,
    /// The lost volume, by its path or the beginning of its id; needed only if several are missing
    #[arg(long, value_name = "PATH|ID")]
    volume: Option<String>,
    /// Goes on even if a partition has no other complete copy: its records are given up
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Replaced {
    spu: u32,
    volume: String,
    /// Capacity of the filesystem that holds the directory.
    capacity_bytes: u64,
    free_bytes: u64,
    /// Number of replicas that are filled from other copies.
    replicas: usize,
    /// Partitions without another complete copy.
    given_up: Vec<String>,
}

pub(super) async fn replace(args: ReplaceArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let image = client.metadata();
    let (volume, directory) =
        missing(&client, chosen(&image, Some(args.spu), args.volume.as_deref())?).await?;
    let (replicas, given_up) = copies(&image, &volume, &other_missing(&client, host, &image, &volume).await);
    let place = format!("{} of spu {}", volume.path, volume.spu.0);
    if !given_up.is_empty() && !args.force && !args.change.dry_run {
        let accepted = match image.object_store.as_ref().filter(|store| store.backup.is_some()) {
            Some(store) => format!(
                "the records that the back-up lacks; {}",
                words::backup_state(store, host.clock.wall_ms())
            ),
            None => "their records".to_owned(),
        };
        let why = format!(
            "EXPECTATION_FAILED: the only complete replica of {} was on the lost disk {place}, or on other missing disks: {}\n\
             mount the disks if they still exist; --force accepts the loss of {accepted}",
            counted(given_up.len(), "partition"),
            named(&given_up)
        );
        return Err(Failure::new(Code::Failed, why));
    }
    if !args.change.dry_run {
        let request = ReplaceRequest { volume_id: volume.volume_id.clone(), dry_run: false };
        client.node(volume.spu).replace_volume(request).await?;
    }
    let size = ByteSize(directory.capacity_bytes);
    let mut what = format!(
        "the empty directory {place} ({size}) as a new disk; the node copies {} to it",
        counted(replicas, "replica")
    );
    if !given_up.is_empty() {
        what.push_str(&format!(
            "; {} of them have no other complete replica: {}",
            counted(given_up.len(), "partition"),
            named(&given_up)
        ));
    }
    let detail = Replaced {
        spu: volume.spu.0,
        volume: volume.path,
        capacity_bytes: directory.capacity_bytes,
        free_bytes: directory.free_bytes,
        replicas,
        given_up,
    };
    Change::with(args.change, format!("use {what}"), format!("used {what}"), detail).print(args.change)
}

/// Finds the volume that has an empty directory in its place, according to its node.
async fn missing(client: &Client, volumes: Vec<Chosen>) -> Result<(Chosen, ReplaceResponse), Failure> {
    let spu = volumes.first().map_or(0, |volume| volume.spu.0);
    let mut found = Vec::new();
    for volume in volumes {
        let request = ReplaceRequest { volume_id: volume.volume_id.clone(), dry_run: true };
        match client.node(volume.spu).replace_volume(request).await {
            Ok(answer) => found.push((volume, answer)),
            Err(NodeError::Refused { refusal, .. }) if refusal.reason() == Reason::InvalidArgument => {}
            Err(error) => return Err(error.into()),
        }
    }
    if found.len() > 1 {
        let paths: Vec<String> = found.iter().map(|(volume, _)| quoted(&volume.path)).collect();
        let why = format!(
            "several volumes of spu {spu} are missing; choose one with --volume: {}",
            paths.join(", ")
        );
        return Err(Failure::new(Code::Usage, why));
    }
    found.pop().ok_or_else(|| {
        let why = format!(
            "no such volume of spu {spu} is missing; a volume is missing if its data directory is empty when the node starts\nsee `plimsoll disk --spu {spu}`"
        );
        Failure::new(Code::NotFound, why)
    })
}

/// Asks the other nodes for their missing volumes. The metadata may still count the replicas there as complete.
async fn other_missing(
    client: &Client,
    host: &Host,
    image: &MetadataImage,
    replaced: &Chosen,
) -> BTreeSet<Bytes> {
    // A node whose directories are all empty counts as offline, but it answers.
    let others = image.spus.iter().filter(|(id, _)| **id != replaced.spu);
    let volumes =
        others.flat_map(|(id, spu)| spu.volumes.iter().map(|volume| (*id, volume.volume_id.clone())));
    let asked = volumes.map(async |(spu, volume_id)| {
        let request = ReplaceRequest { volume_id: volume_id.clone(), dry_run: true };
        let answer = host.clock.timeout(OTHER_NODE_MAX, client.node(spu).replace_volume(request)).await;
        matches!(answer, Ok(Ok(_))).then_some(volume_id)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Counts the replicas on the volume, and lists partitions without all committed records on another node.
fn copies(image: &MetadataImage, volume: &Chosen, missing: &BTreeSet<Bytes>) -> (usize, Vec<String>) {
    let (mut replicas, mut alone) = (0, Vec::new());
    for topic in image.topics.values() {
        for partition in &topic.partitions {
            let here = |at: &plimsoll_proto::v1::ReplicaAssignment| {
                at.spu_id == volume.spu.0 && at.volume_id == volume.volume_id
            };
            if !partition.replicas.iter().any(here) {
                continue;
            }
            replicas += 1;
            let is_whole = |other: &&plimsoll_proto::v1::ReplicaAssignment| {
                (partition.in_sync.contains(&other.spu_id) || partition.eligible.contains(&other.spu_id))
                    && !partition.incomplete.contains(&other.spu_id)
                    && !missing.contains(&other.volume_id)
            };
            if partition.replicas.iter().filter(is_whole).all(|other| other.spu_id == volume.spu.0) {
                alone.push(format!("{}/{}", topic.name, partition.index));
            }
        }
    }
    alone.sort();
    (replicas, alone)
}

/// Names the first few partitions, and counts the others.
fn named(partitions: &[String]) -> String {
    const NAMED: usize = 8;
    let more = partitions.len().saturating_sub(NAMED);
    let named = partitions.iter().take(NAMED).cloned().collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{SpuId, TopicId, TopicInfo};
    use plimsoll_proto::v1::{PartitionInfo, ReplicaAssignment};

    use super::*;

    #[test]
    fn a_partition_whose_only_complete_copy_was_on_the_disk_is_named() {
        let on = |spu_id, volume: u8| ReplicaAssignment { spu_id, volume_id: vec![volume; 16].into() };
        let partition =
            |index, replicas: &[ReplicaAssignment], in_sync: &[u32], eligible: &[u32]| PartitionInfo {
                index,
                replicas: replicas.to_vec(),
                in_sync: in_sync.to_vec(),
                eligible: eligible.to_vec(),
                ..Default::default()
            };
        let partitions = vec![
            partition(0, &[on(1, 1), on(2, 2)], &[2], &[]),
            partition(1, &[on(1, 1), on(2, 2)], &[1], &[]),
            partition(2, &[on(1, 1), on(2, 2)], &[1], &[2]),
            partition(3, &[on(1, 1)], &[1], &[]),
            partition(4, &[on(1, 9)], &[1], &[]),
        ];
        let mut image = MetadataImage::empty();
        let topic = TopicInfo { name: "t".to_owned(), partitions, ..Default::default() };
        image.topics.insert(TopicId([7; 16]), topic);
        let volume = Chosen { spu: SpuId(1), volume_id: vec![1; 16].into(), path: "/a".to_owned() };
        assert_eq!(copies(&image, &volume, &BTreeSet::new()), (4, vec!["t/1".to_owned(), "t/3".to_owned()]));
        assert_eq!(copies(&image, &volume, &[vec![2; 16].into()].into()).1, ["t/0", "t/1", "t/2", "t/3"]);
        let many: Vec<String> = (0..10).map(|index| format!("t/{index}")).collect();
        assert!(named(&many).ends_with("t/7 and 2 more"), "{}", named(&many));
    }
}
