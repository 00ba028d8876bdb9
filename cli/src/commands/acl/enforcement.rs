//! `plimsoll acl audit` and `plimsoll acl enforce`, and the warnings while permissions protect nothing.

use clap::Args;
use plimsoll_client::{ChangeAccessResponse, Enforcement};
use plimsoll_host::Host;

use super::{changeable, denials};
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::say;
use crate::typed::Typed;

const NOT_ENFORCED: &str = "permissions are NOT enforced (audit mode): everyone who can connect may do everything\n\
                            see who would be refused with `plimsoll acl denials`, then type `plimsoll acl enforce`\n";

#[derive(Debug, Args)]
pub(crate) struct AuditArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Debug, Args)]
pub(crate) struct EnforceArgs {
    /// Also if `acl denials` lists requests, or a server can't be asked
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The enforcement as a word for programs.
pub(crate) fn name(access: &ChangeAccessResponse) -> &'static str {
    match access.enforcement() {
        Enforcement::On => "on",
        Enforcement::Audit => "audit",
        Enforcement::Off | Enforcement::Unspecified => "off",
    }
}

/// Lines for the end of a list of users or permissions. Empty outside the audit mode.
pub(crate) fn note(access: &ChangeAccessResponse) -> &'static str {
    if access.enforcement() == Enforcement::Audit { NOT_ENFORCED } else { "" }
}

/// Says if a change has turned the enforcement on or off, or has no effect yet.
pub(crate) fn tell(before: &ChangeAccessResponse, after: &ChangeAccessResponse) {
    match after.enforcement() {
        Enforcement::Audit => say(NOT_ENFORCED.trim_end()),
        same if same == before.enforcement() => {}
        Enforcement::On => say("permissions are enforced now: servers refuse what no permission allows"),
        Enforcement::Off | Enforcement::Unspecified => {
            say("permissions are off now: everyone who can connect may do everything")
        }
    }
}

/// As [`tell`], for the dry run of a new entry. Fails if the controllers would refuse it as the first one.
pub(crate) fn tell_plan(before: &ChangeAccessResponse, makes_admin: bool) -> Outcome {
    match (before.enforcement(), makes_admin) {
        (Enforcement::Off, true) => say(
            "this would enforce permissions at once; for running clients, begin with `plimsoll acl audit`",
        ),
        (Enforcement::Off, false) => {
            let why = "the first entry must make you an administrator\n\
                       type `plimsoll acl add --user NAME --allow admin`, or prepare the permissions after `plimsoll acl audit`";
            return Err(Failure::new(Code::Failed, why));
        }
        _ => tell(before, before),
    }
    Ok(())
}

/// Fails as the controllers would, for the dry run of a removal that leaves no user and no permission.
pub(crate) fn plan_last_removal(before: &ChangeAccessResponse, force: bool) -> Outcome {
    if before.enforcement() == Enforcement::On && !force {
        let why = "this is the last permission, and without it everyone who can connect may do everything\n\
                   if you want that, add --force";
        return Err(Failure::new(Code::Failed, why));
    }
    Ok(())
}

pub(super) async fn audit(args: AuditArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let before = changeable(&admin).await?;
    if !args.change.dry_run {
        tell(&before, &admin.audit_permissions().await?);
    }
    let undo =
        (before.enforcement() == Enforcement::On).then(|| Typed::new("acl enforce", &[]).flags(" --force"));
    let would = "begin the audit mode, in which permissions are not enforced";
    Change::new(args.change, would, "began the audit mode").undo_all(undo).print(args.change)
}

pub(super) async fn enforce(args: EnforceArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let admin = client.admin();
    let before = changeable(&admin).await?.enforcement();
    if before == Enforcement::Off {
        return Err(Failure::new(
            Code::Failed,
            "there are no permissions to enforce\nadd some with `plimsoll acl add`",
        ));
    }
    if before == Enforcement::Audit {
        if !args.force {
            let report = denials::gather(&client).await?;
            if !report.is_clear() {
                let text = report.text(|command| args.change.for_cluster(command).to_string());
                let why = format!(
                    "this could end running clients, so nothing was changed\n{text}or enforce anyway with --force"
                );
                return Err(Failure::new(Code::Failed, why));
            }
        }
        if !args.change.dry_run {
            admin.enforce_permissions().await?;
        }
    }
    let undo = (before == Enforcement::Audit).then(|| Typed::new("acl audit", &[]));
    let done = "permissions are enforced: servers refuse what no permission allows";
    Change::new(args.change, "enforce the permissions", done).undo_all(undo).print(args.change)
}
