//! `plimsoll partition relocate` and `plimsoll partition release`.

use clap::Args;
use plimsoll_client::{Client, PartitionInfo, SpuId, VolumeId, VolumeInfo};
use plimsoll_host::Host;

use super::moves::partition;
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::typed::Typed;

#[derive(Debug, Args)]
pub(crate) struct RelocateArgs {
    /// The partition
    #[arg(value_name = "TOPIC/INDEX", value_parser = partition)]
    partition: (String, u32),
    /// The storage node whose replica moves
    #[arg(long)]
    spu: u32,
    /// The data directory of that node to which it moves
    #[arg(long, value_name = "DIR")]
    volume: String,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ReleaseArgs {
    /// The partition
    #[arg(value_name = "TOPIC/INDEX", value_parser = partition)]
    partition: (String, u32),
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(crate) async fn relocate(args: RelocateArgs, host: &Host) -> Outcome {
    let (client, (topic, index), spu) = (args.connect.connect(host).await?, args.partition, SpuId(args.spu));
    let volumes = client.metadata().spus.get(&spu).map(|info| info.volumes.clone());
    let volumes = volumes.ok_or_else(|| plimsoll_advice::duty::unknown(spu.0))?;
    let wanted =
        volumes.iter().find(|it| std::path::Path::new(&it.path) == std::path::Path::new(&args.volume));
    let Some((id, path)) = wanted.and_then(|it| Some((VolumeId::from_slice(&it.volume_id).ok()?, &it.path)))
    else {
        let paths: Vec<&str> = volumes.iter().map(|it| it.path.as_str()).collect();
        return Err(Failure::new(
            Code::NotFound,
            format!("storage node {spu} has no volume {}, only {}", args.volume, paths.join(", ")),
        ));
    };
    let moved = client.admin().moves().relocate(topic.clone(), index, spu, id, args.change.dry_run).await?;
    let is_old = |volume: &&VolumeInfo| {
        moved.iter().flat_map(|it| &it.from).any(|it| it.spu_id == spu.0 && it.volume_id == volume.volume_id)
    };
    let name = format!("{topic}/{index}");
    let undo = volumes
        .iter()
        .find(is_old)
        .map(|old| Typed::new("partition relocate", &[&name]).flag("--spu", spu).flag("--volume", &old.path));
    let what = match moved {
        Some(_) => format!("the replica of {name} on storage node {spu} to {path}"),
        None => format!("nothing: {name} is already there, or on its way"),
    };
    Change::new(args.change, format!("move {what}"), format!("moving {what}"))
        .undo_all(undo)
        .print(args.change)
}

pub(crate) async fn release(args: ReleaseArgs, host: &Host) -> Outcome {
    let (client, (topic, index)) = (args.connect.connect(host).await?, args.partition);
    let info = described(&client, &topic, index).await?;
    if !args.change.dry_run {
        client.admin().moves().release(topic.clone(), index).await?;
    }
    let what = match info.is_placed_by_hand {
        true => format!("{topic}/{index}, so that the controllers may move it"),
        false => format!("nothing: {topic}/{index} was not placed by hand"),
    };
    Change::new(args.change, format!("release {what}"), format!("released {what}")).print(args.change)
}

async fn described(client: &Client, topic: &str, index: u32) -> Result<PartitionInfo, Failure> {
    let partitions = client.admin().describe_topic(topic).await?.partitions;
    let found = partitions.into_iter().find(|partition| partition.index == index);
    found.ok_or_else(|| Failure::new(Code::NotFound, format!("partition {topic}/{index} does not exist")))
}
