//! `plimsoll controller`: lists and changes the controllers. Only one controller joins or leaves at a time.

use clap::{Args, Subcommand};
use plimsoll_host::Host;
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::v1::{ClusterStatusResponse, ControllerStatus};
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::commands::cluster::{self, Controller};
use crate::commands::server::{self, ControllerRunArgs};
use crate::connect::{ConnectArgs, QueryArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{print, table};

#[derive(Debug, Subcommand)]
pub(crate) enum ControllerCommand {
    /// Runs a controller until SIGTERM
    Run(ControllerRunArgs),
    /// Lists the controllers
    List(QueryArgs),
    /// Adds a controller, which was started with --join, to the cluster
    Add(AddArgs),
    /// Removes a controller; its number is never used again
    Remove(IdArgs),
    /// Makes this controller the leader
    Transfer(IdArgs),
}

#[derive(Debug, Args)]
pub(crate) struct AddArgs {
    /// The new controller
    #[arg(value_name = "ID@HOST:PORT", value_parser = member)]
    member: (u64, String),
    /// Removes this controller in the same step, because its disk is lost or damaged
    #[arg(long, value_name = "ID")]
    replaces: Option<u64>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct IdArgs {
    /// Number of the controller
    id: u64,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Controllers {
    controllers: Vec<Controller>,
}

fn member(text: &str) -> Result<(u64, String), String> {
    let wrong = || format!("'{text}' is not ID@HOST:PORT");
    let (id, address) = text.split_once('@').ok_or_else(wrong)?;
    let id = id.parse().ok().filter(|id| *id > 0).ok_or_else(wrong)?;
    if given::is_address(address) { Ok((id, address.to_owned())) } else { Err(wrong()) }
}

/// Refuses a new controller for the same reasons as the controllers, as far as their status shows them.
/// Returns `false` if it is a member already, because the command was repeated.
fn check_joining(status: &ClusterStatusResponse, id: u64, address: &str) -> Result<bool, Failure> {
    match status.controllers.iter().find(|known| known.controller_id == id || known.address == address) {
        Some(known) if known.controller_id == id && known.address == address => Ok(false),
        Some(known) if known.controller_id == id => {
            Err(invalid(format!("controller {id} already exists, at {}", known.address)))
        }
        Some(_) => Err(invalid(format!("another controller has the address {address}"))),
        None => Ok(true),
    }
}

/// As [`check_joining`], for a controller that is removed.
fn check_leaving(status: &ClusterStatusResponse, id: u64) -> Outcome {
    check_there(status, id)?;
    let others = status.controllers.len() - 1;
    if others == 0 {
        return Err(invalid("the last controller can't be removed".to_owned()));
    }
    let answers = |known: &&ControllerStatus| known.controller_id != id && (known.leader || known.reachable);
    let reachable = status.controllers.iter().filter(answers).count();
    if reachable <= others / 2 {
        return Err(unmet(format!(
            "without controller {id}, only {reachable} of {others} controllers would answer, which is no majority; start the others first"
        )));
    }
    Ok(())
}

/// As [`check_joining`], for a controller that shall lead.
fn check_leading(status: &ClusterStatusResponse, id: u64) -> Outcome {
    let known = check_there(status, id)?;
    if known.leader || known.reachable {
        return Ok(());
    }
    Err(unmet(format!("controller {id} does not answer")))
}

fn check_there(status: &ClusterStatusResponse, id: u64) -> Result<&ControllerStatus, Failure> {
    let known = status.controllers.iter().find(|known| known.controller_id == id);
    known.ok_or_else(|| invalid(format!("controller {id} does not exist")))
}

fn invalid(why: String) -> Failure {
    Failure::new(Code::Failed, format!("INVALID_ARGUMENT: {why}"))
}

fn unmet(why: String) -> Failure {
    Failure::new(Code::Failed, format!("EXPECTATION_FAILED: {why}"))
}

pub(crate) async fn run(command: ControllerCommand, host: &Host) -> Outcome {
    match command {
        ControllerCommand::Run(args) => server::run_controller(args, host).await,
        ControllerCommand::List(args) => list(args, host).await,
        ControllerCommand::Add(args) => {
            if let Some(lost) = args.replaces {
                return replace(args, lost, host).await;
            }
            let admin = args.connect.connect(host).await?.admin();
            let (id, address) = args.member;
            if !check_joining(&admin.cluster_status().await?, id, &address)? {
                // Offer no undo: it would remove a controller that was a member before.
                let there = format!("controller {id} at {address}, which is a member already");
                return Change::new(args.change, format!("keep {there}"), format!("kept {there}"))
                    .print(args.change);
            }
            if !args.change.dry_run {
                admin.add_controller(ControllerId(id), address.clone()).await?;
            }
            let of = |verb: &str| format!("{verb} controller {id} at {address}");
            Change::new(args.change, of("add"), of("added"))
                .undo(format!("plimsoll controller remove {id}"))
                .print(args.change)
        }
        ControllerCommand::Remove(args) => {
            let admin = args.connect.connect(host).await?.admin();
            if args.change.dry_run {
                check_leaving(&admin.cluster_status().await?, args.id)?;
            } else {
                admin.remove_controller(ControllerId(args.id)).await?;
            }
            let of = |verb: &str| format!("{verb} controller {}", args.id);
            Change::new(args.change, of("remove"), of("removed")).print(args.change)
        }
        ControllerCommand::Transfer(args) => transfer(args, host).await,
    }
}

async fn list(args: QueryArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let mut status = client.admin().cluster_status().await?;
    cluster::ask_each_controller(&client, &mut status).await;
    let controllers = status.controllers.into_iter().map(Controller::from);
    print(args.show, &Controllers { controllers: controllers.collect() }, |all| {
        let row = |controller: &Controller| {
            let state = match (controller.leader, controller.reachable) {
                _ if controller.failure.is_some() => "failed",
                (true, _) => "leads",
                (false, true) => "follows",
                (false, false) => "unreachable",
            };
            let disk = if controller.disk_full { "full" } else { "has room" };
            let applied = controller.applied_index.to_string();
            vec![
                controller.id.to_string(),
                controller.address.clone(),
                state.to_owned(),
                applied,
                disk.to_owned(),
            ]
        };
        let rows: Vec<_> = all.controllers.iter().map(row).collect();
        let mut text = table(&["controller", "address", "state", "entries", "disk"], &rows);
        for controller in &all.controllers {
            if let Some(why) = &controller.failure {
                text.push_str(&format!("\ncontroller {} says: {why}\n", controller.id));
            }
        }
        text
    })
}

async fn transfer(args: IdArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let status = admin.cluster_status().await?;
    let before = status.leader;
    if before == args.id {
        let leads = format!("controller {before} as leader, as before");
        return Change::new(args.change, format!("keep {leads}"), format!("kept {leads}")).print(args.change);
    }
    if args.change.dry_run {
        check_leading(&status, args.id)?;
    } else {
        let leads = admin.transfer_controller(ControllerId(args.id)).await?;
        if leads.0 != args.id {
            return Err(Failure::new(Code::Failed, format!("controller {leads} leads")));
        }
    }
    let of = |verb: &str| format!("{verb} leadership from controller {before} to {}", args.id);
    Change::new(args.change, of("move"), of("moved"))
        .undo(format!("plimsoll controller transfer {before}"))
        .print(args.change)
}

/// Adds a controller in the place of another one that does not come back.
async fn replace(args: AddArgs, lost: u64, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let (id, address) = args.member;
    let status = admin.cluster_status().await?;
    // If an earlier run did only half of the work, this one does the rest.
    let former = status.controllers.iter().find(|known| known.controller_id == lost);
    if id == lost {
        return Err(invalid(format!(
            "a lost controller can't return with its old number; start it with another number than {id}"
        )));
    }
    // Two controllers can't have the same address. If the new one takes it, remove the former one first.
    let same_address = former.is_some_and(|former| former.address == address);
    if !same_address {
        check_joining(&status, id, &address)?;
    }
    if former.is_some() {
        check_leaving(&status, lost)?;
    }
    let (add, remove) = (
        async || admin.add_controller(ControllerId(id), address.clone()).await,
        async || admin.remove_controller(ControllerId(lost)).await,
    );
    if !args.change.dry_run {
        if same_address {
            remove().await?;
        }
        add().await?;
        if former.is_some() && !same_address {
            remove().await?;
        }
    }
    let place = match former {
        Some(_) => format!("in place of controller {lost}"),
        None => format!("(controller {lost} was removed before)"),
    };
    let of = |verb: &str| format!("{verb} controller {id} at {address} {place}");
    Change::new(args.change, of("add"), of("added")).print(args.change)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_has_a_number_and_an_address() {
        assert_eq!(member("4@h:7001"), Ok((4, "h:7001".to_owned())));
        for wrong in ["h:7001", "0@h:7001", "x@h:7001", "@h:1", "9@nonsense", "9@", "9@h:0", "9@:7001"] {
            assert!(member(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_would_be_refused_is_seen_beforehand() {
        let status = |reachable: &[bool]| ClusterStatusResponse {
            leader: 1,
            controllers: (1..)
                .zip(reachable)
                .map(|(id, reachable)| ControllerStatus {
                    controller_id: id,
                    address: format!("c{id}:7001"),
                    leader: id == 1,
                    reachable: *reachable,
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let why = |done: Outcome| done.map_err(|failure| (failure.code, failure.message));
        let joins = |status, id, address| {
            let joins = check_joining(status, id, address);
            joins.map_err(|failure| (failure.code, failure.message))
        };
        let refused = |done: Outcome, words: &str| {
            let (code, message) = why(done).expect_err(words);
            assert!(code == 1 && message.contains(words), "{words}: {message}");
        };
        let (one, three, two_of_three) = (status(&[true]), status(&[true; 3]), status(&[true, true, false]));
        assert_eq!(joins(&three, 4, "c4:7001"), Ok(true));
        assert_eq!(joins(&three, 3, "c3:7001"), Ok(false), "it is there");
        refused(check_joining(&three, 3, "c4:7001").map(drop), "controller 3 already exists, at c3:7001");
        refused(check_joining(&three, 4, "c3:7001").map(drop), "another controller has the address c3:7001");
        assert_eq!(why(check_leaving(&three, 3)), Ok(()));
        assert_eq!(why(check_leaving(&two_of_three, 3)), Ok(()));
        refused(check_leaving(&three, 9), "controller 9 does not exist");
        refused(check_leaving(&one, 1), "the last controller can't be removed");
        refused(
            check_leaving(&two_of_three, 2),
            "without controller 2, only 1 of 2 controllers would answer",
        );
        assert_eq!(why(check_leading(&three, 2)), Ok(()));
        refused(check_leading(&three, 9), "controller 9 does not exist");
        refused(check_leading(&two_of_three, 3), "controller 3 does not answer");
    }
}
