//! Requests to change and list users and permissions.

use std::time::Duration;

use plimsoll_host::{ChannelOptions, Permit};
use plimsoll_proto::access::{
    Access, Caller, Credential, Mechanism, Resource, Verifier, check_rule, operation_name, secret_bytes,
    spelled_out,
};
use plimsoll_proto::feature::{Feature, FeatureLevel};
use plimsoll_proto::invalid::Invalid;
use plimsoll_proto::v1::admin_client::AdminClient;
use plimsoll_proto::v1::change_access_request::Change as Asked;
use plimsoll_proto::v1::credential_edit::Edit;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason, entry::Change};
use prost::Message as _;

use super::answer;
use super::shared::Shared;
use crate::cluster::{ClusterState, Mismatch, Outcome};
use crate::raft_runtime::View;

/// Attempts when another request changes users or permissions in between.
const ATTEMPTS: u32 = 5;
/// Most bytes of all users and permissions. Each entry contains all of them, and a journal may be as small as 1 MiB.
const BYTES_MAX: usize = 256 << 10;
/// Time limit for another controller to tell if it uses TLS.
const ANSWER_MAX: Duration = Duration::from_secs(3);

const NEEDS_TLS: &str = "users and permissions need encrypted connections: give every server tls_ca, tls_cert and \
                         tls_key, and connect with TLS (`plimsoll certs --help`)";

pub(super) async fn change(
    shared: &Shared,
    permit: &Permit,
    request: v1::ChangeAccessRequest,
) -> Result<v1::ChangeAccessResponse, ErrorDetail> {
    let Some(asked) = request.change else {
        let state = &shared.read().await?.state;
        return Ok(listed(state, permit));
    };
    if !permit.is_encrypted() {
        return Err(answer::invalid(NEEDS_TLS));
    }
    for _ in 0..ATTEMPTS {
        let view = shared.current().await?;
        let before = view.state.access();
        let after = changed_at(view.state.feature_level(), before, asked.clone())?;
        if after == **before {
            return Ok(listed(&view.state, permit));
        }
        keeps_an_administrator(before, &after, &permit.caller)?;
        if !before.is_on() && !after.is_off() && after.enforcement() != before.enforcement() {
            servers_use_tls(shared, &view).await?;
        }
        let proposed = shared.propose(Change::SetAccess(entry(&after)?)).await?;
        match proposed.applied {
            Outcome::Changed(_) => {
                permit.note_change(&done(&asked));
                return Ok(listed(&shared.raft.view().state, permit));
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

/// The entry that replaces users and permissions. The first one gets the secret for the salts of names that no user has;
/// later ones keep it.
fn entry(after: &Access) -> Result<v1::Access, ErrorDetail> {
    let mut wire = after.to_wire();
    if wire.decoy_secret.is_empty() {
        let secret: [u8; 32] = secret_bytes().map_err(refused)?;
        wire.decoy_secret = secret.to_vec().into();
    }
    Ok(wire)
}

fn listed(state: &ClusterState, permit: &Permit) -> v1::ChangeAccessResponse {
    let access = state.access();
    let mechanisms = access.users().iter().flat_map(|(user, verifier)| {
        let mechanisms = verifier.credentials().iter().map(Credential::mechanism);
        mechanisms.map(|mechanism| v1::UserMechanism { user: user.clone(), mechanism: mechanism.to_wire() })
    });
    v1::ChangeAccessResponse {
        enforcement: access.enforcement().into(),
        mechanisms: mechanisms.collect(),
        users: access.users().keys().cloned().collect(),
        rules: access.rules().to_vec(),
        version: state.version().0,
        encrypted: permit.is_encrypted(),
    }
}

/// Description of a change, for the log.
fn done(asked: &Asked) -> String {
    let rule = |rule: &v1::AccessRule| {
        let names = rule.allow.iter().filter_map(|operation| Operation::try_from(*operation).ok());
        let names: Vec<&str> = names.map(operation_name).collect();
        format!("'{}': topic '{}', group '{}', {}", rule.user, rule.topic, rule.group, names.join(", "))
    };
    match asked {
        Asked::SetUser(set) => {
            let name = set.user.as_ref().map_or("", |user| user.name.as_str());
            format!("set the password of user '{name}'{}", if set.admin { ", an administrator" } else { "" })
        }
        Asked::DeleteUser(name) => format!("deleted user '{name}'"),
        Asked::AddRule(added) => format!("gave a permission to {}", rule(added)),
        Asked::RemoveRule(removed) => format!("took a permission from {}", rule(removed)),
        Asked::SetAudit(true) | Asked::AuditIfOff(_) => {
            "began the audit mode: permissions are not enforced".to_owned()
        }
        Asked::SetAudit(false) => "enforced the permissions".to_owned(),
        // The node that passes them on logs each edit with its user.
        Asked::Edits(v1::AccessEdits { grant, revoke, credentials }) => {
            format!(
                "gave {} permissions, took {}, and changed {} passwords",
                grant.len(),
                revoke.len(),
                credentials.len()
            )
        }
    }
}

fn refused(invalid: Invalid) -> ErrorDetail {
    answer::invalid(invalid.to_string())
}

/// As [`changed`], with only what every server of this level can read.
fn changed_at(level: FeatureLevel, before: &Access, mut asked: Asked) -> Result<Access, ErrorDetail> {
    if let Asked::SetUser(v1::SetUser { user: Some(user), .. }) = &mut asked
        && !level.has(Feature::KafkaAccess)
    {
        user.sha512 = None;
    }
    let after = changed(before, &asked)?;
    after.features().try_for_each(|feature| level.require(feature)).map_err(|detail| *detail)?;
    Ok(after)
}

/// Returns users and permissions after a change.
fn changed(before: &Access, asked: &Asked) -> Result<Access, ErrorDetail> {
    let mut wire = before.to_wire();
    match asked {
        Asked::SetUser(set) => {
            let user = set.user.clone().ok_or_else(|| answer::invalid("the request names no user"))?;
            if set.admin {
                add(&mut wire.rules, &administrator(&user.name));
            }
            wire.users.retain(|known| known.name != user.name);
            wire.users.push(user);
        }
        Asked::DeleteUser(name) => {
            let count = wire.users.len() + wire.rules.len();
            wire.users.retain(|user| user.name != *name);
            wire.rules.retain(|rule| rule.user != *name);
            if wire.users.len() + wire.rules.len() == count {
                return Err(answer::invalid(format!(
                    "user '{name}' does not exist; list the users with `plimsoll user list`"
                )));
            }
        }
        Asked::AddRule(rule) => {
            check_rule(rule).map_err(refused)?;
            add(&mut wire.rules, rule);
        }
        Asked::RemoveRule(rule) => remove(&mut wire.rules, rule)?,
        Asked::SetAudit(false) if wire.users.is_empty() && wire.rules.is_empty() => {
            return Err(answer::invalid(
                "there are no permissions to enforce; add some with `plimsoll acl add`",
            ));
        }
        Asked::SetAudit(audit) => wire.audit = *audit,
        Asked::AuditIfOff(audit) => wire.audit |= *audit && before.is_off(),
        Asked::Edits(_) if before.is_off() => return Err(answer::invalid("permissions are off")),
        Asked::Edits(edits) => edit(&mut wire, before, edits)?,
    }
    if matches!(asked, Asked::DeleteUser(_) | Asked::RemoveRule(_))
        && wire.users.is_empty()
        && wire.rules.is_empty()
    {
        wire.audit = false;
    }
    if wire.encoded_len() > BYTES_MAX {
        let text =
            "more than 256 KiB of users and permissions; name topics by their beginning, as in 'orders*'";
        return Err(answer::invalid(text));
    }
    Access::from_wire(wire).map_err(refused)
}

fn edit(wire: &mut v1::Access, before: &Access, edits: &v1::AccessEdits) -> Result<(), ErrorDetail> {
    for rule in edits.grant.iter().chain(&edits.revoke) {
        check_rule(rule).map_err(refused)?;
        if rule.allow().any(|operation| operation == Operation::Admin) {
            return Err(answer::invalid("edits do not change the administrators"));
        }
    }
    edits.grant.iter().for_each(|rule| add(&mut wire.rules, rule));
    edits.revoke.iter().for_each(|rule| revoke(&mut wire.rules, rule));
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
fn revoke(rules: &mut Vec<v1::AccessRule>, revoked: &v1::AccessRule) {
    let taken = spelled_out(revoked);
    let Some(rule) = rules.iter_mut().find(|rule| same_object(rule, revoked)) else { return };
    let parts = [Operation::AddPartitions, Operation::AlterConfigs];
    if parts.iter().any(|part| taken.contains(part)) {
        rule.allow = spelled_out(rule).into_iter().map(i32::from).collect();
    }
    rule.allow.retain(|held| !taken.iter().any(|taken| i32::from(*taken) == *held));
    rules.retain(|rule| !rule.allow.is_empty());
}

fn administrator(user: &str) -> v1::AccessRule {
    v1::AccessRule {
        user: user.to_owned(),
        allow: vec![Operation::Admin.into()],
        ..v1::AccessRule::default()
    }
}

fn same_object(a: &v1::AccessRule, b: &v1::AccessRule) -> bool {
    (&a.user, &a.topic, &a.group) == (&b.user, &b.topic, &b.group)
}

/// Adds the operations of a rule to the one for the same user and names, if there is one.
fn add(rules: &mut Vec<v1::AccessRule>, added: &v1::AccessRule) {
    let at = rules.iter().position(|rule| same_object(rule, added)).unwrap_or_else(|| {
        rules.push(v1::AccessRule { allow: Vec::new(), ..added.clone() });
        rules.len() - 1
    });
    let allow = &mut rules[at].allow;
    allow.extend(&added.allow);
    allow.sort_unstable();
    allow.dedup();
}

fn remove(rules: &mut Vec<v1::AccessRule>, removed: &v1::AccessRule) -> Result<(), ErrorDetail> {
    let has_all =
        |rule: &v1::AccessRule| removed.allow.iter().all(|operation| rule.allow.contains(operation));
    let at = rules.iter().position(|rule| same_object(rule, removed) && has_all(rule));
    let Some(at) = at.filter(|_| !removed.allow.is_empty()) else {
        return Err(answer::invalid(
            "this permission does not exist; list the permissions with `plimsoll acl list`",
        ));
    };
    rules[at].allow.retain(|operation| !removed.allow.contains(operation));
    if rules[at].allow.is_empty() {
        rules.remove(at);
    }
    Ok(())
}

/// Refuses a change after which nobody could change permissions any more, or no longer the caller. A caller who creates
/// an administrator with a password still has only its own certificate for the next command.
fn keeps_an_administrator(before: &Access, after: &Access, caller: &Caller) -> Result<(), ErrorDetail> {
    let admin = i32::from(Operation::Admin);
    let some_admin = after.rules().iter().any(|rule| rule.allow.contains(&admin));
    let is_admin = after.allows(caller, Operation::Admin, Resource::Cluster);
    if !after.is_on() || (some_admin && is_admin) {
        return Ok(());
    }
    Err(answer::invalid(match caller {
        Caller::User(name) if !before.is_on() => format!(
            "this would enforce the permissions, and {name} would lock itself out; first type `plimsoll acl add \
             --user {} --allow admin`{}",
            one_word(name),
            if before.is_off() { ", or prepare them after `plimsoll acl audit`" } else { "" }
        ),
        _ if !some_admin && before.is_on() => "this is the last administrator; make another one first, with \
             `plimsoll acl add --user NAME --allow admin`"
            .to_owned(),
        Caller::User(name) => {
            format!("user '{name}' would no longer be an administrator; let another administrator do this")
        }
        Caller::Server(_) => {
            "this would enforce the permissions, so there must be an administrator: `plimsoll user create NAME --admin`"
                .to_owned()
        }
        Caller::Trusted | Caller::Nobody => NEEDS_TLS.to_owned(),
    }))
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
pub(super) async fn servers_use_tls(shared: &Shared, view: &View) -> Result<(), ErrorDetail> {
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
    let asked = admin.change_access(v1::ChangeAccessRequest { change: None });
    match shared.host.clock.timeout(ANSWER_MAX, asked).await {
        Ok(Ok(answer)) => answer.into_inner().encrypted,
        Ok(Err(_)) | Err(_) => false,
    }
}

#[cfg(test)]
#[path = "access_tests.rs"]
mod tests;
