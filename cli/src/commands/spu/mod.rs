//! `plimsoll spu`: runs, shows and changes storage nodes.

mod drain;

use clap::{Args, Subcommand};
use plimsoll_advice::duty::{self, unknown};
use plimsoll_client::{Client, SpuId};
use plimsoll_host::Host;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{SpuDuty, SpuStatus};
use serde::Serialize;

use crate::change::{Change, ChangeArgs, Nothing};
use crate::commands::server;
use crate::commands::server::SpuRunArgs;
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Failure, Outcome};
use crate::output::{ShowArgs, one_cell, print, table};
use crate::volume::{Volume, gauge, volumes_of, why};
use crate::words;

#[derive(Debug, Subcommand)]
pub(crate) enum SpuCommand {
    /// Runs a storage node until SIGTERM
    Run(Box<SpuRunArgs>),
    /// Lists all storage nodes
    List(QueryArgs),
    /// Shows one storage node with its volumes
    Describe(DescribeArgs),
    /// Keeps new replicas and leaderships away from a node; it keeps those that it has
    Cordon(DutyArgs),
    /// Moves leaderships, then replicas, away from a node; `spu online` cancels it
    Drain(drain::DrainArgs),
    /// Brings a node back that was cordoned, drained or taken offline
    Online(DutyArgs),
    /// Takes a node out of service until `spu online`
    Offline(OfflineArgs),
    /// Removes a node that will not come back; first drain it until nothing is left on it, and stop it
    Remove(DutyArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DescribeArgs {
    /// Number of the node
    spu: u32,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DutyArgs {
    /// Number of the node
    spu: u32,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct OfflineArgs {
    #[command(flatten)]
    duty: DutyArgs,
    /// Does so even if the node has the only live in-sync replica of a partition, which then can't be written
    #[arg(long)]
    force: bool,
}

#[derive(Serialize)]
struct Spus {
    spus: Vec<Spu>,
}

#[derive(Serialize)]
struct One {
    spu: Spu,
}

#[derive(Serialize)]
struct Spu {
    id: u32,
    state: &'static str,
    duty: &'static str,
    address: String,
    rack: String,
    incarnation: u64,
    heartbeat_age_ms: Option<u64>,
    leaders: u32,
    replicas: u32,
    volumes: Vec<Volume>,
}

pub(crate) async fn run(command: SpuCommand, host: &Host) -> Outcome {
    match command {
        SpuCommand::Run(args) => server::run_spu(*args, host).await,
        SpuCommand::List(args) => {
            let spus = all(&args.connect.connect(host).await?).await?;
            print(args.show, &Spus { spus }, |spus| list_table(&spus.spus))
        }
        SpuCommand::Describe(args) => {
            let spus = all(&args.connect.connect(host).await?).await?;
            let spu = spus.into_iter().find(|spu| spu.id == args.spu).ok_or_else(|| unknown(args.spu))?;
            print(args.show, &One { spu }, |one| describe(&one.spu))
        }
        SpuCommand::Cordon(args) => set(args, SpuDuty::Cordoned, false, host).await,
        SpuCommand::Drain(args) => drain::run(args, host).await,
        SpuCommand::Online(args) => set(args, SpuDuty::Serving, false, host).await,
        SpuCommand::Offline(OfflineArgs { duty, force }) => set(duty, SpuDuty::Offline, force, host).await,
        SpuCommand::Remove(args) => remove(args, host).await,
    }
}

async fn remove(args: DutyArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let id = SpuId(args.spu);
    let Some(known) = client.metadata().spus.get(&id).cloned() else { return Err(unknown(args.spu).into()) };
    client.admin().remove_spu(id, args.change.dry_run).await?;
    let of = |verb: &str| format!("{verb} storage node {id} at {}", known.address);
    Change::new(args.change, of("remove"), of("removed") + "; if it is started again, it joins as a new node")
        .print(args.change)
}

async fn all(client: &Client) -> Result<Vec<Spu>, Failure> {
    let status = client.admin().cluster_status().await?;
    let image = client.metadata();
    let partitions = || image.topics.values().flat_map(|topic| &topic.partitions);
    let count = |number: usize| saturate::<u32>(number);
    let spu = |status: &SpuStatus| {
        let info = status.info.clone().unwrap_or_default();
        let holds = partitions().filter(|p| p.replicas.iter().any(|replica| replica.spu_id == info.spu_id));
        Spu {
            id: info.spu_id,
            state: words::spu_state(info.state()),
            duty: words::duty(info.duty()),
            address: info.address.clone(),
            rack: info.rack.clone(),
            incarnation: info.incarnation,
            heartbeat_age_ms: (status.heartbeat_age_ms > 0).then_some(status.heartbeat_age_ms),
            leaders: count(partitions().filter(|p| p.leader == info.spu_id).count()),
            replicas: count(holds.count()),
            volumes: volumes_of(status),
        }
    };
    Ok(status.spus.iter().map(spu).collect())
}

fn list_table(spus: &[Spu]) -> String {
    let rows: Vec<Vec<String>> = spus
        .iter()
        .map(|spu| {
            vec![
                spu.id.to_string(),
                spu.address.clone(),
                spu.state.to_owned(),
                spu.duty.to_owned(),
                if spu.rack.is_empty() { "-".to_owned() } else { spu.rack.clone() },
                spu.heartbeat_age_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms")),
                spu.leaders.to_string(),
                spu.replicas.to_string(),
                spu.volumes.len().to_string(),
            ]
        })
        .collect();
    table(&["spu", "address", "state", "duty", "rack", "heard", "leads", "replicas", "volumes"], &rows)
}

fn describe(spu: &Spu) -> String {
    let rack = if spu.rack.is_empty() { "no rack".into() } else { one_cell(&spu.rack) };
    let heard = spu.heartbeat_age_ms.map_or_else(|| "never".to_owned(), |ms| format!("{ms} ms ago"));
    let drained = spu.duty == "draining" && spu.replicas == 0;
    let rows: Vec<Vec<String>> = spu
        .volumes
        .iter()
        .map(|volume| {
            vec![
                volume.path.clone(),
                volume.level.unwrap_or("unknown").to_owned(),
                gauge(volume),
                format!("{}/{}", volume.leaders, volume.replicas),
                why(volume),
            ]
        })
        .collect();
    format!(
        "storage node {} at {}, {rack}\n{}, duty {}{}; incarnation {}, last heartbeat {heard}\nleads {} of {} replicas\n\n{}",
        spu.id,
        spu.address,
        spu.state,
        spu.duty,
        if drained { " (done: it has no replicas left)" } else { "" },
        spu.incarnation,
        spu.leaders,
        spu.replicas,
        table(&["volume", "level", "not free", "leads", "why"], &rows)
    )
}

async fn set(args: DutyArgs, duty: SpuDuty, force: bool, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let told = duty::set(&client, SpuId(args.spu), duty, force, args.change.dry_run).await?;
    Change::told(args.change, told, Nothing {}).print(args.change)
}
