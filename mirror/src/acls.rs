//! Copies ACLs. Passwords can't be read from a source, so users do not come along.

use std::collections::BTreeSet;

use kafka_protocol::messages::create_acls_request::AclCreation;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_kafka_terms::import;
use plimsoll_proto::access::split_rules;
use plimsoll_proto::v1::{AccessEdits, Acl, Enforcement};

use crate::source::{Layout, catalog};
use crate::{Mirror, MirrorError};

// Kafka's numbers.
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const ALLOW: i8 = 3;
const CLUSTER_ACTION: i8 = 9;
const RULES_AT_ONCE: usize = 500;

#[derive(Default)]
pub(crate) struct Translation {
    /// Those that deny come first, so that the others never act without them.
    pub(crate) rules: Vec<Acl>,
    /// The reasons why the ACLs can't come.
    pub(crate) refusals: Vec<String>,
}

pub(crate) async fn translate(mirror: &Mirror, layout: &Layout) -> Result<Translation, MirrorError> {
    let is_for_other_topic = |acl: &AclCreation| {
        (acl.resource_type, acl.resource_pattern_type) == (TOPIC, LITERAL)
            && acl.resource_name.as_str() != "*"
            && !mirror.selection.has(&acl.resource_name)
    };
    let (mut acls, mut found) = (catalog::acls(&mirror.source, layout).await?, Translation::default());
    // Only brokers need that operation.
    acls.retain(|acl| {
        acl.operation != CLUSTER_ACTION && !(acl.permission_type == ALLOW && is_for_other_topic(acl))
    });
    if acls.is_empty() {
        return Ok(found);
    }
    let access = mirror.client.admin().access().await?;
    if access.enforcement() == Enforcement::Off {
        found.refusals.push(
            "the source has ACLs, but this cluster lets everyone do everything; create its first user"
                .to_owned(),
        );
    }
    let names = access.logins.unwrap_or_default().certificate_name();
    for acl in acls {
        match import::rule(&acl, names) {
            Ok(rule) => found.rules.push(rule),
            Err(why) => found.refusals.push(format!(
                "the ACL of {:.200} on '{:.200}': {why}",
                acl.principal.as_str(),
                acl.resource_name.as_str()
            )),
        }
    }
    found.rules.sort_by_key(|rule| !rule.denies);
    Ok(found)
}

/// Adds the ACLs that are new in the source. It never removes one.
#[derive(Default)]
pub(crate) struct AclCopier {
    copied: BTreeSet<String>,
}

impl AclCopier {
    pub(crate) async fn copy(&mut self, mirror: &Mirror, layout: &Layout) -> Result<(), MirrorError> {
        let Translation { mut rules, refusals } = translate(mirror, layout).await?;
        if let Some(first) = refusals.first() {
            let why = format!(
                "{first}; `plimsoll mirror plan` lists all {} problems, and --without-acls leaves the ACLs to you",
                refusals.len()
            );
            return Err(MirrorError::Settings(why));
        }
        let all = rules.iter().map(Acl::to_string).collect();
        rules.retain(|rule| !self.copied.contains(&rule.to_string()));
        for some in rules.chunks(RULES_AT_ONCE) {
            let (grant, add_acls) = split_rules(some);
            MirrorCalls(&mirror.client)
                .edit_access(AccessEdits { grant, add_acls, is_brief: true, ..Default::default() })
                .await?;
        }
        self.copied = all;
        Ok(())
    }
}
