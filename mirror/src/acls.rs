//! Copies ACLs. Passwords can't be read from a source, so users do not come along.
//!
//! The controllers store a checksum of each ACL that was copied. So no mirror gives back one that somebody has removed here.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::create_acls_request::AclCreation;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_kafka_terms::import;
use plimsoll_proto::access::split_rules;
use plimsoll_proto::v1::{self, AccessEdits, Acl, Enforcement};
use twox_hash::XxHash32;

use crate::account::{AclFact, AclState};
use crate::notes::StoredNotes;
use crate::source::{Layout, catalog};
use crate::{Mirror, MirrorError};

// Kafka's numbers.
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;
const CLUSTER_ACTION: i8 = 9;
const RULES_AT_ONCE: usize = 500;
/// Their checksums fit into one request.
const NOTED_AT_ONCE: usize = 10_000;

/// The rules of both sides, each with one operation.
#[derive(Default)]
pub(crate) struct BothAcls {
    /// Those of the source that should act here. Those that deny come first, so that the others never act without them.
    pub(crate) wanted: Vec<Acl>,
    /// The reasons why ACLs can't come.
    pub(crate) refusals: Vec<String>,
    /// The checksums of all rules of the source, also for topics that are not chosen.
    theirs: BTreeSet<u64>,
    ours: BTreeMap<u64, Acl>,
}

/// The controllers store it, so it must never change.
fn checksum(rule: &Acl) -> u64 {
    let Acl { user, topic, group, operations, denies, host, is_for_user_group } = rule;
    let numbers: Vec<String> = operations.iter().map(i32::to_string).collect();
    checksum_of(&format!(
        "{user}\0{topic}\0{group}\0{}\0{denies}\0{host}\0{is_for_user_group}",
        numbers.join(",")
    ))
}

fn checksum_of(text: &str) -> u64 {
    let [high, low] = [1, 2].map(|seed| u64::from(XxHash32::oneshot(seed, text.as_bytes())));
    high << 32 | low
}

impl BothAcls {
    /// Asks our cluster only if the source has ACLs, or had some.
    pub(crate) async fn read(
        mirror: &Mirror,
        layout: &Layout,
        copied: &BTreeSet<u64>,
    ) -> Result<Self, MirrorError> {
        let mut acls = catalog::acls(&mirror.source, layout).await?;
        // Only brokers need that operation.
        acls.retain(|acl| acl.operation != CLUSTER_ACTION);
        let mut both = Self::default();
        if acls.is_empty() && copied.is_empty() {
            return Ok(both);
        }
        let access = mirror.client.admin().access().await?;
        for rule in access.all_rules() {
            let singles =
                rule.operations.iter().map(|operation| Acl { operations: vec![*operation], ..rule.clone() });
            both.ours.extend(singles.map(|single| (checksum(&single), single)));
        }
        let names = access.logins.clone().unwrap_or_default().certificate_name();
        for acl in acls {
            let rule = import::rule(&acl, names);
            both.theirs.extend(rule.as_ref().map(checksum));
            match rule {
                _ if !is_wanted(mirror, &acl) => {}
                Ok(rule) => both.wanted.push(rule),
                Err(why) => both.refusals.push(format!(
                    "the ACL of {:.200} on '{:.200}': {why}",
                    acl.principal.as_str(),
                    acl.resource_name.as_str()
                )),
            }
        }
        if access.enforcement() == Enforcement::Off && both.wanted.len() + both.refusals.len() > 0 {
            let why =
                "the source has ACLs, but this cluster lets everyone do everything; create its first user";
            both.refusals.insert(0, why.to_owned());
        }
        both.wanted.sort_by_key(|rule| !rule.denies);
        Ok(both)
    }

    /// The rules that only one side has. Pure.
    fn differences(&self, copied: &BTreeSet<u64>, follows: impl Fn(&str) -> bool) -> Vec<AclFact> {
        let fact = |rule: &Acl, state| AclFact { checksum: checksum(rule), text: rule.to_string(), state };
        let refused = |why: &String| AclFact {
            checksum: checksum_of(why),
            text: why.clone(),
            state: AclState::Refused,
        };
        let mut all: Vec<_> = self.refusals.iter().map(refused).collect();
        for rule in self.wanted.iter().filter(|rule| !self.ours.contains_key(&checksum(rule))) {
            all.push(fact(
                rule,
                if copied.contains(&checksum(rule)) { AclState::RemovedHere } else { AclState::Pending },
            ));
        }
        let removed_there = copied.difference(&self.theirs).filter_map(|checksum| self.ours.get(checksum));
        all.extend(
            removed_there.filter(|rule| follows(&rule.topic)).map(|rule| fact(rule, AclState::RemovedThere)),
        );
        all
    }
}

/// A permission for one topic comes only while the source owns that topic.
fn is_wanted(mirror: &Mirror, acl: &AclCreation) -> bool {
    let is_literal = (acl.resource_type, acl.resource_pattern_type) == (TOPIC, LITERAL);
    acl.permission_type != ALLOW || !is_literal || follows_source(mirror, &acl.resource_name)
}

/// False if a rule names exactly one topic, and that topic is promoted or not chosen.
fn follows_source(mirror: &Mirror, topic: &str) -> bool {
    let image = mirror.client.metadata();
    let is_promoted = image.topic_by_name(topic).is_some_and(|it| it.mirror.is_some() && !it.is_mirrored());
    topic.is_empty() || topic.ends_with('*') || (mirror.selection.has(topic) && !is_promoted)
}

/// The facts for an account.
pub(crate) async fn facts(
    mirror: &Mirror,
    layout: &Layout,
    notes: &StoredNotes,
) -> Result<Vec<AclFact>, MirrorError> {
    let copied = notes.copied_acls(layout).unwrap_or_default().iter().copied().collect();
    match BothAcls::read(mirror, layout, &copied).await {
        Ok(both) => Ok(both.differences(&copied, |topic| follows_source(mirror, topic))),
        Err(error @ MirrorError::Admin(_)) => Err(error),
        Err(error) => Ok(vec![AclFact { checksum: 0, text: error.to_string(), state: AclState::Unknown }]),
    }
}

/// Adds the ACLs that are new in the source. It never removes one.
#[derive(Default)]
pub(crate) struct AclCopier {
    /// The checksums that the controllers do not store yet.
    unstored: BTreeSet<u64>,
}

impl AclCopier {
    pub(crate) async fn copy(&mut self, mirror: &Mirror, layout: &Layout) -> Result<(), MirrorError> {
        let calls = MirrorCalls(&mirror.client);
        let notes = StoredNotes::read(&mirror.client).await?;
        let stored = notes.copied_acls(layout);
        let copied: BTreeSet<u64> =
            stored.unwrap_or_default().iter().chain(&self.unstored).copied().collect();
        let both = BothAcls::read(mirror, layout, &copied).await?;
        if let Some(first) = both.refusals.first() {
            let why = format!(
                "{first}; `plimsoll mirror plan` lists all {} problems, and --without-acls leaves the ACLs to you",
                both.refusals.len()
            );
            return Err(MirrorError::Settings(why));
        }
        let new: Vec<Acl> =
            both.wanted.iter().filter(|rule| !copied.contains(&checksum(rule))).cloned().collect();
        for some in new.chunks(RULES_AT_ONCE) {
            let (grant, add_acls) = split_rules(some);
            calls.edit_access(AccessEdits { grant, add_acls, is_brief: true, ..Default::default() }).await?;
            self.unstored.extend(some.iter().map(checksum));
        }
        let is_gone = |checksum: &u64| !both.theirs.contains(checksum) && !both.ours.contains_key(checksum);
        self.unstored.retain(|checksum| !is_gone(checksum));
        let forgotten: Vec<u64> = copied.into_iter().filter(is_gone).take(NOTED_AT_ONCE).collect();
        let mut is_due = stored.is_none() || !forgotten.is_empty() || !self.unstored.is_empty();
        while is_due {
            let copied: Vec<u64> = self.unstored.iter().take(NOTED_AT_ONCE).copied().collect();
            let source_cluster = layout.cluster_id.clone();
            let acls =
                v1::CopiedAcls { source_cluster, copied: copied.clone(), forgotten: forgotten.clone() };
            calls.change(v1::ChangeMirrorsRequest { acls: Some(acls), ..Default::default() }).await?;
            self.unstored.retain(|checksum| copied.binary_search(checksum).is_err());
            is_due = !self.unstored.is_empty();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_checksums_tell_who_has_removed_a_rule() {
        let rule =
            Acl { user: "eve".to_owned(), topic: "pay".to_owned(), operations: vec![1], ..Acl::default() };
        for (is_there, is_here, was_copied, expected) in [
            (true, true, true, None),
            (true, true, false, None),
            (true, false, false, Some(AclState::Pending)),
            (true, false, true, Some(AclState::RemovedHere)),
            (false, true, true, Some(AclState::RemovedThere)),
            (false, true, false, None),
        ] {
            let sum = |is_in: bool| is_in.then(|| checksum(&rule));
            let both = BothAcls {
                wanted: sum(is_there).map(|_| rule.clone()).into_iter().collect(),
                theirs: sum(is_there).into_iter().collect(),
                ours: sum(is_here).map(|sum| (sum, rule.clone())).into_iter().collect(),
                refusals: Vec::new(),
            };
            let found = both.differences(&sum(was_copied).into_iter().collect(), |_| true);
            assert_eq!(found.first().map(|fact| fact.state), expected, "{is_there} {is_here} {was_copied}");
        }
    }
}
