//! `plimsoll cluster take-turn`: waits until one server may stop (`docs/design/deployment.md#kubernetes`).
//!
//! Two servers that ask at the same moment would both see a whole cluster. So a server first takes a *turn*, which is a short
//! maintenance window. The controllers number the windows, and the lowest number wins. When the window ends, the status of the cluster
//! shows that this server is away.

mod shutdown;
mod standing;

use std::time::Duration;

use clap::Args;
use plimsoll_client::{Admin, Client};
use plimsoll_host::Host;
use plimsoll_host::config::{Address, Span};
use plimsoll_proto::v1::{AddMaintenance, MaintenanceWindow};

use self::shutdown::ShutdownWatch;
use self::standing::Standing;
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::given;

/// Length of a turn. Within it, the server must get its signal and hand its leaderships over.
const TURN_MS: u64 = 10_000;
/// A turn counts only if the server learns of it within this time.
const TAKING_MAX: Duration = Duration::from_millis(TURN_MS / 2);
/// The reason of a maintenance window that is a turn begins with these words.
const TURN_OF: &str = "turn to stop: ";
/// Longest wait for servers that this one does not rely on. They may be unable to return before it has stopped, for example
/// while their common host is drained.
const COURTESY_MAX: Duration = Duration::from_secs(60);
const LOOK_AGAIN: Duration = Duration::from_secs(1);

#[derive(Debug, Args)]
pub(crate) struct TurnArgs {
    /// Advertised address of the controller or storage node that is about to stop
    #[arg(long, value_name = "HOST:PORT", env = "PLIMSOLL_ADVERTISE", value_parser = address)]
    server: String,
    /// Waits at most this long, but gives up if no controller leads for the time of --timeout
    #[arg(long, value_name = "TIME", value_parser = given::time)]
    wait: Option<Span>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

fn address(text: &str) -> Result<String, &'static str> {
    Address::parse_reachable(text).map(|_| text.to_owned())
}

pub(crate) async fn run(args: TurnArgs, host: &Host) -> Outcome {
    let clock = &host.clock;
    let silence_max = args.connect.target()?.timeout.value.0;
    let until = clock.now().saturating_add(args.wait.map_or(Duration::ZERO, |wait| wait.0));
    let (mut answered_at, mut unsafe_at) = (clock.now(), clock.now());
    let mut shutdown = ShutdownWatch::default();
    loop {
        if shutdown.is_shutdown(clock.now()) {
            return granted(&args, "the whole cluster is being stopped");
        }
        let is_polite = clock.now().saturating_sub(unsafe_at) < COURTESY_MAX && !shutdown.all_wait();
        let found = attempt(&args, is_polite, &mut shutdown, host).await;
        let now = clock.now();
        match found {
            Ok(Standing::Away) => return granted(&args, "it is not running in this cluster"),
            Ok(Standing::Running { needed, awaited }) if needed.is_empty() && awaited.is_empty() => {
                return granted(&args, "the cluster can do without it now");
            }
            Ok(Standing::Running { needed, awaited }) if now >= until => {
                let code = if args.wait.is_some() { Code::TimedOut } else { Code::Failed };
                let reasons = if needed.is_empty() { awaited } else { needed };
                let why = format!("{} may not stop yet:\n  {}", args.server, reasons.join("\n  "));
                return Err(Failure::new(code, why));
            }
            Ok(Standing::Running { needed, .. }) => {
                answered_at = now;
                if !needed.is_empty() {
                    unsafe_at = now;
                }
            }
            Err(failure) => {
                if !failure.may_pass() || now >= until || now.saturating_sub(answered_at) >= silence_max {
                    return Err(failure);
                }
            }
        }
        clock.sleep(LOOK_AGAIN).await;
    }
}

fn granted(args: &TurnArgs, why: &str) -> Outcome {
    let server = &args.server;
    Change::new(args.change, format!("let {server} stop: {why}"), format!("{server} may stop: {why}"))
        .print(args.change)
}

/// Takes the turn if nothing speaks against it. Connects each time, so that it notices when the cluster is being removed.
async fn attempt(
    args: &TurnArgs,
    is_polite: bool,
    shutdown: &mut ShutdownWatch,
    host: &Host,
) -> Result<Standing, Failure> {
    let client = args.connect.connect(host).await?;
    let admin = client.admin();
    if args.wait.is_some() && !args.change.dry_run {
        shutdown.look(&admin, &args.server, host.clock.now()).await?;
    }
    let (spu_id, standing) = look(&client, &args.server, is_polite).await?;
    if !standing.is_clear() {
        return Ok(standing);
    }
    let reason = format!("{TURN_OF}{}", args.server);
    if let Some(other) = other_turn(&admin, &reason).await? {
        return Ok(Standing::behind(other.reason));
    }
    if args.change.dry_run {
        return Ok(standing);
    }
    let began = host.clock.now();
    let own = admin
        .add_maintenance(AddMaintenance { spu_id, for_ms: TURN_MS, reason, ..Default::default() })
        .await?;
    let standing = match other_turn(&admin, &own.reason).await?.filter(|other| other.id < own.id) {
        Some(other) => Standing::behind(other.reason),
        // A whole turn of another server may have passed since the first look.
        None => look(&client, &args.server, is_polite).await?.1,
    };
    if host.clock.now().saturating_sub(began) > TAKING_MAX {
        return Ok(Standing::behind("the controllers answer too slowly".to_owned()));
    }
    if !standing.is_clear() {
        admin.remove_maintenance(own.id).await?;
    }
    Ok(standing)
}

/// Returns the id of the storage node, or 0 for a controller, and its standing.
async fn look(client: &Client, server: &str, is_polite: bool) -> Result<(u32, Standing), Failure> {
    let admin = client.admin();
    let status = admin.cluster_status().await?;
    let node = status.spus.iter().flat_map(|spu| &spu.info).find(|info| info.address == server);
    let standing = match node {
        Some(node) => Standing::of_node(node, &status, &admin.list_topics().await?),
        None => Standing::of_controller(server, &status),
    };
    Ok((node.map_or(0, |node| node.spu_id), if is_polite { standing } else { standing.without_courtesy() }))
}

/// The earliest turn of another server that is not over.
async fn other_turn(admin: &Admin, own: &str) -> Result<Option<MaintenanceWindow>, Failure> {
    let is_other = |window: &MaintenanceWindow| window.reason.starts_with(TURN_OF) && window.reason != own;
    Ok(admin.maintenance().await?.into_iter().find(is_other))
}
