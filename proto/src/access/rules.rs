//! The meaning of one rule.

use std::net::IpAddr;

use super::{Resource, check_name, check_network, is_within};
use crate::group::{CONSUMER_OFFSETS, is_internal};
use crate::invalid::Invalid;
use crate::v1::Acl;
use crate::v1::Operation::{
    self, AddPartitions, Admin, All, Alter, AlterConfigs, Consume, Create, Delete, Describe, DescribeConfigs,
    Group, IdempotentWrite, Produce, Unspecified,
};

const PATTERN_BYTES_MAX: usize = 256;

/// In the field `topic` of a rule, this stands before a pattern of transactional ids. A field of its own would break programs
/// that build rules, and older ones would take such a rule for one about the cluster.
pub const TRANSACTIONAL_ID: &str = "transactional-id:";

/// All operations and their names on the command line.
pub const OPERATIONS: [(&str, Operation); 13] = [
    ("produce", Produce),
    ("consume", Consume),
    ("describe", Describe),
    ("create", Create),
    ("alter", Alter),
    ("delete", Delete),
    ("group", Group),
    ("admin", Admin),
    ("all", All),
    ("add-partitions", AddPartitions),
    ("describe-configs", DescribeConfigs),
    ("alter-configs", AlterConfigs),
    ("idempotent-write", IdempotentWrite),
];

/// Name of an operation on the command line.
pub fn operation_name(operation: Operation) -> &'static str {
    OPERATIONS.iter().find(|(_, known)| *known == operation).map_or("do this with", |(name, _)| name)
}

fn is_on_cluster(rule: &Acl) -> bool {
    rule.topic.is_empty() && rule.group.is_empty()
}

fn is_on_transactional_ids(rule: &Acl) -> bool {
    rule.topic.starts_with(TRANSACTIONAL_ID)
}

/// Every user may see the system's own topics: their leaders coordinate the consumer groups. Kafka clients do not need that,
/// and a pattern must not match a topic that they may not read.
pub(super) fn is_public(operation: Operation, resource: Resource<'_>) -> bool {
    matches!(operation, Describe | DescribeConfigs)
        && matches!(resource, Resource::Topic(name) if is_internal(name) && name != CONSUMER_OFFSETS)
}

pub(super) fn grants(rule: &Acl, wanted: Operation, resource: Resource<'_>) -> bool {
    !rule.denies
        && names(rule, resource)
        && rule.operations().any(|held| includes(held, wanted, is_on_cluster(rule)))
}

/// A denial implies no others: a user who may not write can still see the topic.
pub(super) fn forbids(rule: &Acl, wanted: Operation, resource: Resource<'_>) -> bool {
    let is_part =
        |part, whole| whole == Alter && matches!(part, AddPartitions | AlterConfigs) && !is_on_cluster(rule);
    let overlaps = |held| held == All || held == wanted || is_part(held, wanted) || is_part(wanted, held);
    rule.denies && names(rule, resource) && rule.operations().any(overlaps)
}

fn names(rule: &Acl, resource: Resource<'_>) -> bool {
    match (rule.resource(), resource) {
        (Resource::Topic(pattern), Resource::Topic(name)) if !rule.denies => covers(pattern, name),
        (Resource::Topic(pattern), Resource::Topic(name))
        | (Resource::Group(pattern), Resource::Group(name))
        | (Resource::TransactionalId(pattern), Resource::TransactionalId(name)) => matches(pattern, name),
        (Resource::Cluster, Resource::Cluster) => true,
        _ => false,
    }
}

/// True if the rule applies to a client at this address. An unknown address gets the denials of all hosts.
pub(super) fn applies_at(rule: &Acl, address: Option<IpAddr>) -> bool {
    rule.host.is_empty() || address.map_or(rule.denies, |address| is_within(address, &rule.host))
}

/// True if one operation allows another one on the same object.
fn includes(held: Operation, wanted: Operation, on_cluster: bool) -> bool {
    held == wanted
        || match held {
            All | Admin => wanted != Admin,
            Alter if !on_cluster => {
                matches!(wanted, Describe | DescribeConfigs | AddPartitions | AlterConfigs)
            }
            Create if on_cluster => false,
            AlterConfigs => wanted == DescribeConfigs,
            Produce | Consume | Describe | Create | Alter | Delete | Group | AddPartitions => {
                wanted == Describe
            }
            DescribeConfigs | IdempotentWrite | Unspecified => false,
        }
}

/// The system's own topics have the offsets of all groups. So a rule for all topics leaves them out.
fn covers(pattern: &str, topic: &str) -> bool {
    matches(pattern, topic) && (pattern.starts_with("__") || !is_internal(topic))
}

fn matches(pattern: &str, name: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(beginning) => name.starts_with(beginning),
        None => pattern == name,
    }
}

/// The operations of a rule in order, with `alter` on topics as the two operations that Kafka has for it.
pub fn spelled_out(rule: &Acl) -> Vec<Operation> {
    let mut operations = Vec::new();
    for operation in rule.operations() {
        match operation {
            Alter if !rule.topic.is_empty() => operations.extend([AddPartitions, AlterConfigs]),
            other => operations.push(other),
        }
    }
    operations.sort_unstable();
    operations.dedup();
    operations
}

/// Checks a rule.
///
/// # Errors
/// [`Invalid`] if the user, a pattern or an operation is not valid, or does not fit the others.
pub fn check_rule(rule: &Acl) -> Result<(), Invalid> {
    let wrong = |why| Err(Invalid::new("a permission", why));
    if rule.user != "*" || rule.is_for_user_group {
        check_name(&rule.user)?;
    }
    if !rule.host.is_empty() {
        check_network(&rule.host)?;
    }
    if !rule.topic.is_empty() && !rule.group.is_empty() {
        return wrong("is for topics or for groups, not for both");
    }
    if rule.topic == TRANSACTIONAL_ID {
        return wrong("must not name an empty transactional id");
    }
    for pattern in [rule.topic.strip_prefix(TRANSACTIONAL_ID).unwrap_or(&rule.topic), &rule.group] {
        let name = pattern.strip_suffix('*').unwrap_or(pattern);
        if pattern.len() > PATTERN_BYTES_MAX || name.contains('*') || name.contains(char::is_control) {
            return wrong("names a topic or group by at most 256 characters, with '*' only at the end");
        }
    }
    if !(1..=OPERATIONS.len()).contains(&rule.operations.len())
        || rule.operations().count() < rule.operations.len()
    {
        return wrong("must name at least one known operation");
    }
    rule.operations().find_map(|operation| misfit(rule, operation)).map_or(Ok(()), wrong)
}

/// Says why the rule can't have this operation.
fn misfit(rule: &Acl, operation: Operation) -> Option<&'static str> {
    let (on_topics, on_groups) = (!rule.topic.is_empty(), !rule.group.is_empty());
    let (fits, why) = match operation {
        Unspecified => (false, "must name at least one known operation"),
        Describe | All => return None,
        _ if is_on_transactional_ids(rule) => {
            (operation == Produce, "allows only produce, describe and all on transactional ids")
        }
        Admin if rule.denies => (false, "can't deny admin; deny all instead"),
        Admin => {
            (is_on_cluster(rule) && rule.user != "*", "allows admin only on the cluster, and not to everyone")
        }
        IdempotentWrite => (is_on_cluster(rule), "allows idempotent-write only on the cluster"),
        Group => (on_groups, "allows group only on groups"),
        Delete => (on_topics || on_groups, "allows delete only on topics and on groups"),
        Produce | Consume | AddPartitions => {
            (on_topics, "allows produce, consume and add-partitions only on topics")
        }
        Create | Alter => (!on_groups, "allows create and alter only on topics and on the cluster"),
        DescribeConfigs | AlterConfigs => return None,
    };
    (!fits).then_some(why)
}
