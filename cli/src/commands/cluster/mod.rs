//! `plimsoll cluster`.

mod console;
mod finalize;
mod local;
mod metrics;
mod node_restart;
mod object_store;
mod ready;
mod recover;
mod restore;
mod start;
mod status;
mod stop;
mod turn;
mod upgrade;
mod wait;

use clap::Subcommand;
use plimsoll_host::Host;

use crate::connect::QueryArgs;
use crate::exit::Outcome;

pub(crate) use finalize::Levels;
pub(crate) use plimsoll_advice::status::{ask_each_controller, status_of};
pub(crate) use status::{Controller, Status};

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Starts a cluster of processes on this machine, in the background
    Start(start::StartArgs),
    /// Stops a cluster on this machine; each server hands its leaderships over and syncs its data first
    Stop(stop::StopArgs),
    /// Shows the state of the cluster: a verdict, each problem, and what to do about it
    Health(QueryArgs),
    /// Succeeds only if clients can write, or with --consumers if they can read; for the health check of a container
    Ready(ready::ReadyArgs),
    /// Prints counters and alerts of the whole cluster, in the text format of Prometheus
    Metrics(QueryArgs),
    /// Shows controllers, storage nodes and partitions
    Status(status::StatusArgs),
    /// Shows during a rolling upgrade whether you may restart the next server
    Upgrade(upgrade::UpgradeArgs),
    /// Waits until one server may stop, and lets no other one go at the same time; for hooks that run before a stop
    TakeTurn(turn::TurnArgs),
    /// Waits until a cluster has formed: every controller answers, and enough storage nodes are online
    Wait(wait::WaitArgs),
    /// Ends an upgrade: raises the feature level, which enables new features and ends the way back
    Finalize(finalize::FinalizeArgs),
    /// Makes restored data directories a cluster of their own; run it on each machine before its servers start
    Restore(restore::RestoreArgs),
    /// Shows the age of the back-up in the object store; turns that back-up and spilling on or off
    ObjectStore(object_store::ObjectStoreArgs),
    /// Fills a new cluster from the back-up in its object store, with the same offsets
    Recover(recover::RecoverArgs),
}

pub(crate) async fn run(command: ClusterCommand, host: &Host) -> Outcome {
    match command {
        ClusterCommand::Start(args) => start::run(args, host).await,
        ClusterCommand::Stop(args) => stop::run(args, host).await,
        ClusterCommand::Health(args) => crate::commands::health::cluster_health(args, host).await,
        ClusterCommand::Ready(args) => ready::run(args, host).await,
        ClusterCommand::Metrics(args) => metrics::run(args, host).await,
        ClusterCommand::Status(args) => status::run(args, host).await,
        ClusterCommand::Upgrade(args) => upgrade::run(args, host).await,
        ClusterCommand::TakeTurn(args) => turn::run(args, host).await,
        ClusterCommand::Wait(args) => wait::run(args, host).await,
        ClusterCommand::Finalize(args) => finalize::run(args, host).await,
        ClusterCommand::Restore(args) => restore::run(&args, host),
        ClusterCommand::ObjectStore(args) => object_store::run(args, host).await,
        ClusterCommand::Recover(args) => recover::run(args, host).await,
    }
}
