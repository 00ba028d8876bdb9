//! Requests to change and list users and permissions.

use std::time::Duration;

use plimsoll_host::{ChannelOptions, Permit};
use plimsoll_proto::access::{
    Access, Caller, Credential, Mechanism, Resource, RuleSet, Verifier, check_rule, join_rules, secret_bytes,
    spelled_out, split_rules,
};
use plimsoll_proto::invalid::Invalid;
use plimsoll_proto::v1::admin_client::AdminClient;
use plimsoll_proto::v1::change_access_request::Change as Asked;
use plimsoll_proto::v1::credential_edit::Edit;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason, entry::Change};

use super::actions::Requester;
use super::logins;
use crate::cluster::{ClusterState, Mismatch, Outcome};
use crate::raft_runtime::View;
use crate::session::answer;
use crate::session::shared::Shared;

/// Attempts when another request changes users or permissions in between.
const ATTEMPTS: u32 = 5;
/// Time limit for another controller to tell if it uses TLS.
const ANSWER_MAX: Duration = Duration::from_secs(3);

const NEEDS_TLS: &str = "users and permissions need encrypted connections: give every server tls_ca, tls_cert and \
                         tls_key, and connect with TLS (`plimsoll certs --help`)";

pub(crate) async fn change(
    shared: &Shared,
    permit: &Permit,
    request: v1::ChangeAccessRequest,
) -> Result<v1::ChangeAccessResponse, ErrorDetail> {
    let Some(asked) = request.change else {
        let state = &shared.read().await?.state;
        return Ok(listed(state, permit, false));
    };
    if !permit.is_encrypted() {
        return Err(answer::invalid(NEEDS_TLS));
    }
    if let Asked::SetLogins(change) = &asked {
        Box::pin(logins::try_new_keys(&shared.host, change)).await?;
    }
    let is_brief = matches!(&asked, Asked::Edits(edits) if edits.is_brief);
    let shared = &shared.asked_by(Requester::changing_access(permit.actor(), done(&asked)));
    let _turn = shared.access_turn.lock().await;
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let before = view.state.access();
        let after = changed(before, &asked)?;
        if after == **before {
            return Ok(listed(&view.state, permit, is_brief));
        }
        keeps_an_administrator(before, &after, &permit.caller)?;
        if !request.may_open {
            opens_nothing(before, &after, &asked)?;
        }
        if let Asked::SetLogins(change) = &asked {
            keeps_the_login(&after, &permit.caller_under(&after))?;
            if change.dry_run {
                return Ok(listed(&view.state, permit, is_brief));
            }
        }
        if !before.is_on() && !after.is_off() && after.enforcement() != before.enforcement() {
            servers_use_tls(shared, &view).await?;
        }
        let acls = after.rules().changes_since(before.rules());
        let change = Change::PatchAccess(with_secret(v1::Access { acls, ..after.without_rules() })?);
        let proposed = shared.propose(change).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                permit.note_change(&done(&asked));
                return Ok(listed(&shared.raft.view().state, permit, is_brief));
            }
            Outcome::NoOp(Mismatch::OtherState) => {}
            Outcome::NoOp(mismatch) => return Err(answer::mismatch(mismatch)),
        }
    }
    Err(ErrorDetail::not_written(
        Reason::ExpectationFailed,
        "the users and permissions kept changing; try again",
    ))
}

/// The first entry gets the secret for the salts of names that no user has; later ones keep it.
fn with_secret(mut wire: v1::Access) -> Result<v1::Access, ErrorDetail> {
    if wire.decoy_secret.is_empty() {
        let secret: [u8; 32] = secret_bytes().map_err(refused)?;
        wire.decoy_secret = secret.to_vec().into();
    }
    Ok(wire)
}

fn listed(state: &ClusterState, permit: &Permit, is_brief: bool) -> v1::ChangeAccessResponse {
    let access = state.access();
    let (rules, acls) = if is_brief { Default::default() } else { split_rules(access.rules().iter()) };
    let mechanisms = access.users().iter().flat_map(|(user, verifier)| {
        let mechanisms = verifier.credentials().iter().map(Credential::mechanism);
        mechanisms.map(|mechanism| v1::UserMechanism { user: user.clone(), mechanism: mechanism.to_wire() })
    });
    v1::ChangeAccessResponse {
        enforcement: access.enforcement().into(),
        mechanisms: mechanisms.collect(),
        users: access.users().keys().cloned().collect(),
        rules,
        acls,
        logins: Some(access.logins().clone()),
        version: state.version().0,
        encrypted: permit.is_encrypted(),
    }
}

/// Description of a change, for the log and its event.
fn done(asked: &Asked) -> String {
    let added = |rule: &v1::Acl| format!("added the rule: {rule}");
    let removed = |rule: &v1::Acl| format!("removed the rule: {rule}");
    match asked {
        Asked::SetUser(set) => {
            let name = set.user.as_ref().map_or("", |user| user.name.as_str());
            format!("set the password of user '{name}'{}", if set.admin { ", an administrator" } else { "" })
        }
        Asked::DeleteUser(name) => format!("deleted user '{name}'"),
        Asked::AddRule(rule) => added(&rule.clone().into()),
        Asked::RemoveRule(rule) => removed(&rule.clone().into()),
        Asked::AddAcl(rule) => added(rule),
        Asked::RemoveAcl(rule) => removed(rule),
        Asked::SetLogins(change) => logins::described(change),
        Asked::SetAudit(true) | Asked::AuditIfOff(_) => {
            "began the audit mode: permissions are not enforced".to_owned()
        }
        Asked::SetAudit(false) => "enforced the permissions".to_owned(),
        // A long list is cut. The node that passes it on logs each edit with its user.
        Asked::Edits(edits) => {
            let mut parts: Vec<String> =
                join_rules(&edits.grant, &edits.add_acls).iter().map(added).collect();
            parts.extend(join_rules(&edits.revoke, &edits.remove_acls).iter().map(removed));
            parts.extend(
                edits.credentials.iter().map(|it| format!("changed a password of user '{}'", it.user)),
            );
            parts.join("; ")
        }
    }
}

fn refused(invalid: Invalid) -> ErrorDetail {
    answer::invalid(invalid.to_string())
}

/// Returns users and permissions after a change.
fn changed(before: &Access, asked: &Asked) -> Result<Access, ErrorDetail> {
    let (mut wire, mut rules) = (before.without_rules(), before.rules().clone());
    match asked {
        Asked::SetUser(set) => {
            let user = set.user.clone().ok_or_else(|| answer::invalid("the request names no user"))?;
            if set.admin {
                rules.add(administrator(&user.name).into());
            }
            wire.users.retain(|known| known.name != user.name);
            wire.users.push(user);
        }
        Asked::DeleteUser(name) => {
            wire.users.retain(|user| user.name != *name);
            if !rules.remove_user(name) && !before.users().contains_key(name) {
                return Err(answer::invalid(format!(
                    "user '{name}' does not exist; list the users with `plimsoll user list`"
                )));
            }
            // The user may still have a certificate or a token, and must not gain by its deletion.
            let denials = before.rules().iter().filter(|rule| rule.denies && rule.user == *name);
            denials.for_each(|rule| rules.add(rule.clone()));
        }
        Asked::AddRule(rule) => add(&mut rules, rule.clone().into())?,
        Asked::AddAcl(rule) => add(&mut rules, rule.clone())?,
        Asked::RemoveRule(rule) => remove(&mut rules, &rule.clone().into())?,
        Asked::RemoveAcl(rule) => remove(&mut rules, rule)?,
        Asked::SetLogins(change) => wire.logins = Some(Box::new(logins::changed(before.logins(), change)?)),
        Asked::SetAudit(false) if wire.users.is_empty() && rules.is_empty() => {
            return Err(answer::invalid(
                "there are no permissions to enforce; add some with `plimsoll acl add`",
            ));
        }
        Asked::SetAudit(audit) => wire.audit = *audit,
        Asked::AuditIfOff(audit) => wire.audit |= *audit && before.is_off(),
        Asked::Edits(_) if before.is_off() => return Err(answer::invalid("permissions are off")),
        Asked::Edits(edits) => edit(&mut wire, &mut rules, before, edits)?,
    }
    if matches!(asked, Asked::DeleteUser(_) | Asked::RemoveRule(_) | Asked::RemoveAcl(_))
        && wire.users.is_empty()
        && rules.is_empty()
    {
        wire.audit = false;
    }
    before.patched(v1::Access { acls: rules.changes_since(before.rules()), ..wire }).map_err(refused)
}

fn edit(
    wire: &mut v1::Access,
    rules: &mut RuleSet,
    before: &Access,
    edits: &v1::AccessEdits,
) -> Result<(), ErrorDetail> {
    let (added, removed) =
        (join_rules(&edits.grant, &edits.add_acls), join_rules(&edits.revoke, &edits.remove_acls));
    for rule in added.iter().chain(&removed) {
        check_rule(rule).map_err(refused)?;
        if rule.is_admin() {
            return Err(answer::invalid("edits do not change the administrators"));
        }
    }
    added.into_iter().for_each(|rule| rules.add(rule));
    removed.iter().for_each(|rule| revoke(rules, rule));
    let mut users = before.users().clone();
    for v1::CredentialEdit { user, edit } in &edits.credentials {
        let (mechanism, new) = match edit.clone().ok_or_else(|| answer::invalid("an edit is empty"))? {
            Edit::Set(set) => (set.mechanism, Some(Credential::from_wire(set).map_err(refused)?)),
            Edit::Delete(mechanism) => (mechanism, None),
        };
        let old = users.remove(user).map(|verifier| verifier.credentials().to_vec()).unwrap_or_default();
        let kept = old.into_iter().filter(|old| Some(old.mechanism()) != Mechanism::from_wire(mechanism));
        users.extend(Verifier::of(kept.chain(new)).map(|verifier| (user.clone(), verifier)));
    }
    wire.users = users.iter().map(|(name, verifier)| verifier.to_wire(name)).collect();
    Ok(())
}

/// Takes away those of the operations that the user has. If one is a part of `alter`, the other part stays.
fn revoke(rules: &mut RuleSet, revoked: &v1::Acl) {
    let taken = spelled_out(revoked);
    let Some(mut rule) = rules.get(revoked).cloned() else { return };
    let parts = [Operation::AddPartitions, Operation::AlterConfigs];
    if parts.iter().any(|part| taken.contains(part)) {
        rule.operations = spelled_out(&rule).into_iter().map(i32::from).collect();
    }
    rule.operations.retain(|held| !taken.iter().any(|taken| i32::from(*taken) == *held));
    rules.set(rule);
}

fn administrator(user: &str) -> v1::AccessRule {
    v1::AccessRule::allowing(user, [Operation::Admin])
}

fn add(rules: &mut RuleSet, added: v1::Acl) -> Result<(), ErrorDetail> {
    check_rule(&added).map_err(refused)?;
    rules.add(added);
    Ok(())
}

fn remove(rules: &mut RuleSet, removed: &v1::Acl) -> Result<(), ErrorDetail> {
    let taken = &removed.operations;
    let has_all = |rule: &&v1::Acl| !taken.is_empty() && taken.iter().all(|it| rule.operations.contains(it));
    let Some(mut rule) = rules.get(removed).filter(has_all).cloned() else {
        return Err(answer::invalid(
            "this permission does not exist; list the permissions with `plimsoll acl list`",
        ));
    };
    rule.operations.retain(|operation| !taken.contains(operation));
    rules.set(rule);
    Ok(())
}

/// Refuses settings for logins that the caller could not take back. `caller` is the one that it would be afterwards.
fn keeps_the_login(after: &Access, caller: &Caller) -> Result<(), ErrorDetail> {
    match caller {
        _ if after.allows(caller, Operation::Admin, Resource::Cluster) => Ok(()),
        Caller::User(user) => Err(answer::invalid(format!(
            "your certificate would name another user; first type `plimsoll acl add --user {} --allow admin`",
            one_word(&user.name)
        ))),
        _ => Err(answer::invalid(
            "this would end your own login; do it as an administrator who logs in another way, such as with a password",
        )),
    }
}

/// Refuses a change after which nobody could change permissions any more, or no longer the caller. A caller who creates
/// an administrator with a password still has only its own certificate for the next command.
fn keeps_an_administrator(before: &Access, after: &Access, caller: &Caller) -> Result<(), ErrorDetail> {
    let (name, some_admin) = (caller.name(), after.rules().iter().any(v1::Acl::is_admin));
    let is_admin = after.allows(caller, Operation::Admin, Resource::Cluster);
    if !after.is_on() || (some_admin && is_admin) {
        return Ok(());
    }
    Err(answer::invalid(match caller {
        Caller::User(_) if !before.is_on() => format!(
            "this would enforce the permissions, and {name} would lock itself out; first type `plimsoll acl add \
             --user {} --allow admin`{}",
            one_word(name),
            if before.is_off() { ", or prepare them after `plimsoll acl audit`" } else { "" }
        ),
        _ if !some_admin && before.is_on() => "this is the last administrator; make another one first, with \
             `plimsoll acl add --user NAME --allow admin`"
            .to_owned(),
        Caller::User(_) => {
            format!("user '{name}' would no longer be an administrator; let another administrator do this")
        }
        Caller::Server(_) => {
            "this would enforce the permissions, so there must be an administrator: `plimsoll user create NAME --admin`"
                .to_owned()
        }
        Caller::Trusted | Caller::Nobody => NEEDS_TLS.to_owned(),
    }))
}

/// Refuses a change that leaves the cluster open as a side effect.
fn opens_nothing(before: &Access, after: &Access, asked: &Asked) -> Result<(), ErrorDetail> {
    if before.is_on() && after.is_off() {
        return Err(answer::invalid(
            "this is the last permission, and without it everyone who can connect may do everything; if you want that, add --force",
        ));
    }
    // The command line of version 0.3 sends this by itself, before a first entry that makes no administrator.
    if matches!(asked, Asked::AuditIfOff(_)) {
        return Err(answer::invalid(
            "this would not be enforced; first make yourself an administrator with `plimsoll acl add --user NAME \
             --allow admin`, or prepare the permissions after `plimsoll acl audit`",
        ));
    }
    Ok(())
}

/// A name as a shell needs it.
fn one_word(name: &str) -> String {
    if name.chars().all(|letter| letter.is_alphanumeric() || "._-@".contains(letter)) {
        return name.to_owned();
    }
    format!("'{}'", name.replace('\'', r"'\''"))
}

/// Checks that every server uses TLS, before the audit mode or the enforcement begins. From then on no server is let in without a
/// certificate. Controllers that are too old to know permissions do not pass either.
pub(crate) async fn servers_use_tls(shared: &Shared, view: &View) -> Result<(), ErrorDetail> {
    const REMEDY: &str = "restart it with tls_ca, tls_cert and tls_key, and try again";
    let is_plain = |id| shared.facts.get(id).is_none_or(|heard| !heard.encrypted);
    let mut live = view.state.spus().iter().filter(|(_, spu)| spu.state.is_live());
    if let Some((id, _)) = live.find(|(id, _)| is_plain(**id)) {
        return Err(answer::invalid(format!("storage node {id} does not use TLS yet; {REMEDY}")));
    }
    let others = view.peers.iter().filter(|peer| peer.id != shared.id);
    let asked = others.map(|peer| async move { (peer.id, uses_tls(shared, &peer.address).await) });
    let plain = futures::future::join_all(asked).await.into_iter().find(|(_, encrypted)| !encrypted);
    match plain {
        None => Ok(()),
        Some((id, _)) => Err(answer::invalid(format!("controller {id} does not answer with TLS; {REMEDY}"))),
    }
}

async fn uses_tls(shared: &Shared, address: &str) -> bool {
    let Ok(channel) = shared.host.network.channel(address, &ChannelOptions::default()) else { return false };
    let mut admin = AdminClient::new(channel);
    let asked = admin.change_access(v1::ChangeAccessRequest::default());
    match shared.host.clock.timeout(ANSWER_MAX, asked).await {
        Ok(Ok(answer)) => answer.into_inner().encrypted,
        Ok(Err(_)) | Err(_) => false,
    }
}

#[cfg(test)]
#[path = "users_tests.rs"]
mod tests;
