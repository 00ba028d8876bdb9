//! `plimsoll cluster wait`.

use std::time::Duration;

use clap::Args;
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use plimsoll_proto::v1::SpuState;
use serde::Serialize;

use super::status_of;
use super::upgrade::missing_controllers;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{ShowArgs, print};

const LOOK_AGAIN: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Number of storage nodes that must be online
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    spus: u16,
    /// Also waits until each online storage node knows all changes so far
    #[arg(long)]
    up_to_date: bool,
    /// Longest wait; after it the exit code is 124
    #[arg(long = "for", value_name = "TIME", default_value = "10min", value_parser = given::time)]
    limit: Span,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
struct Formed {
    controllers: usize,
    spus_online: usize,
}

pub(crate) async fn run(args: WaitArgs, host: &Host) -> Outcome {
    let until = host.clock.now().saturating_add(args.limit.0);
    loop {
        match look(&args, host).await {
            Ok(formed) => {
                return print(args.show, &formed, |Formed { controllers, spus_online }| {
                    format!(
                        "the cluster has formed; controllers: {controllers}, storage nodes online: {spus_online}\n"
                    )
                });
            }
            Err(failure) if !failure.may_pass() => return Err(failure),
            Err(failure) if host.clock.now() >= until => {
                let why = format!("the cluster has not formed within {}: {}", args.limit, failure.message);
                return Err(Failure::new(Code::TimedOut, why));
            }
            Err(_) => host.clock.sleep(LOOK_AGAIN).await,
        }
    }
}

async fn look(args: &WaitArgs, host: &Host) -> Result<Formed, Failure> {
    let client = args.connect.connect(host).await?;
    let status = status_of(&client).await?;
    let nodes = status.spus.iter().flat_map(|spu| &spu.info);
    let spus_online = nodes.filter(|info| info.state() == SpuState::Online).count();
    let mut missing = missing_controllers(&status);
    if spus_online < args.spus.into() {
        missing.push(format!("{spus_online} of {} storage nodes are online", args.spus));
    }
    if args.up_to_date && missing.is_empty() {
        let behind = client.admin().await_nodes().await?;
        missing.extend(
            behind.iter().map(|spu| format!("storage node {spu} has not confirmed the latest changes")),
        );
    }
    if !missing.is_empty() {
        return Err(Failure::new(Code::Failed, missing.join("; ")));
    }
    Ok(Formed { controllers: status.controllers.len(), spus_online })
}
