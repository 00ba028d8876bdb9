//! Translates between Kafka's ACLs and our rules. Pure.
//!
//! An ACL is one operation of one rule. The translation works in both directions, so an ACL reads back as it was created.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::access::{Resource, check_rule, spelled_out};
use plimsoll_proto::v1::{Acl, CertificateName, Operation};

use crate::Refused;

/// In a filter, this number stands for every resource type, pattern type, operation or permission type.
pub const ANY: i8 = 1;
// Resource types.
pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 3;
pub const CLUSTER: i8 = 4;
pub const TRANSACTIONAL_ID: i8 = 5;
// Pattern types. `MATCH` is for filters: it finds the patterns that cover a name.
pub const MATCH: i8 = 2;
pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;
// Permission types.
pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;
const ALL_HOSTS: &str = "*";
const CLUSTER_NAME: &str = "kafka-cluster";

/// The number of each operation of Kafka, with ours on topics, on groups, on the cluster and on transactional ids.
const OPERATIONS: [(i8, [Option<Operation>; 4]); 10] = {
    use Operation::{
        AddPartitions, All, Alter, AlterConfigs, Consume, Create, Delete, Describe, DescribeConfigs, Group,
        IdempotentWrite, Produce,
    };
    [
        (2, [Some(All), Some(All), Some(All), Some(All)]),
        // Read
        (3, [Some(Consume), Some(Group), None, None]),
        // Write
        (4, [Some(Produce), None, None, Some(Produce)]),
        (5, [Some(Create), None, Some(Create), None]),
        (6, [Some(Delete), Some(Delete), None, None]),
        // Alter
        (7, [Some(AddPartitions), None, Some(Alter), None]),
        (8, [Some(Describe), Some(Describe), Some(Describe), Some(Describe)]),
        (10, [Some(DescribeConfigs), Some(DescribeConfigs), Some(DescribeConfigs), None]),
        (11, [Some(AlterConfigs), Some(AlterConfigs), Some(AlterConfigs), None]),
        (12, [None, None, Some(IdempotentWrite), None]),
    ]
};

/// The operations on a type of resource, each with its number in Kafka.
fn operations(resource_type: i8) -> impl Iterator<Item = (i8, Operation)> {
    let column = [TOPIC, GROUP, CLUSTER, TRANSACTIONAL_ID].iter().position(|known| *known == resource_type);
    OPERATIONS.into_iter().filter_map(move |(number, ours)| Some((number, ours[column?]?)))
}

/// The topics, groups or transactional ids, or the cluster, of an ACL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pattern {
    pub resource_type: i8,
    pub name: String,
    pub pattern_type: i8,
}

/// An ACL that allows or denies one operation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Binding {
    pub pattern: Pattern,
    /// `User:NAME` or `Group:NAME`.
    pub principal: String,
    pub host: String,
    pub permission_type: i8,
    pub operation: i8,
    ours: Operation,
}

/// Refuses a subject that would name nobody. With several common names, the user is always the whole subject.
///
/// # Errors
/// The subject has one common name, and the cluster names users by that alone.
pub fn check_subject(acl: &AclCreation, part: CertificateName) -> Result<(), Refused> {
    let parts = acl.principal.strip_prefix("User:").unwrap_or_default().split([',', '+']);
    if part == CertificateName::CommonName
        && parts.filter(|part| part.trim_start().starts_with("CN=")).count() == 1
    {
        let why = "this cluster names users by the common name: write 'User:app' for 'User:CN=app', or run \
                   `plimsoll auth certificates --name subject`";
        return Err(Refused::new(Code::InvalidRequest, why));
    }
    Ok(())
}

fn invalid(why: impl Into<String>) -> Refused {
    Refused::new(Code::InvalidRequest, why)
}

impl Binding {
    /// Reads an ACL that a client wants to create.
    ///
    /// # Errors
    /// The ACL is not valid, or no rule has its meaning.
    pub fn of_creation(acl: &AclCreation) -> Result<Self, Refused> {
        if ![ALLOW, DENY].contains(&acl.permission_type) || acl.host.is_empty() {
            return Err(invalid("an ACL must allow or deny, and have a host or '*'"));
        }
        if !matches!(acl.principal.split_once(':'), Some(("User" | "Group", _))) {
            return Err(invalid("the principal must be 'User:NAME', 'User:*' or 'Group:NAME'"));
        }
        let pattern = Pattern {
            resource_type: acl.resource_type,
            name: acl.resource_name.to_string(),
            pattern_type: acl.resource_pattern_type,
        };
        pattern.check().map_err(invalid)?;
        let ours = operations(acl.resource_type).find(|(number, _)| *number == acl.operation);
        let (operation, ours) =
            ours.ok_or_else(|| invalid("Plimsoll has no such operation on this type of resource"))?;
        let (principal, host) = (acl.principal.to_string(), acl.host.to_string());
        let binding =
            Self { pattern, principal, host, permission_type: acl.permission_type, operation, ours };
        check_rule(&binding.rule()).map_err(|why| invalid(why.to_string()))?;
        Ok(binding)
    }

    /// The ACLs of these rules, in order. `admin` has none.
    pub fn of_rules<'a>(rules: impl IntoIterator<Item = &'a Acl>) -> Vec<Self> {
        let mut all = Vec::new();
        for rule in rules {
            let (pattern, held) = (Pattern::of_rule(rule), spelled_out(rule));
            for (operation, ours) in operations(pattern.resource_type).filter(|(_, ours)| held.contains(ours))
            {
                all.push(Self {
                    pattern: pattern.clone(),
                    principal: format!(
                        "{}:{}",
                        if rule.is_for_user_group { "Group" } else { "User" },
                        rule.user
                    ),
                    host: if rule.host.is_empty() { ALL_HOSTS } else { &rule.host }.to_owned(),
                    permission_type: if rule.denies { DENY } else { ALLOW },
                    operation,
                    ours,
                });
            }
        }
        all.sort();
        all
    }

    /// The rule with the same meaning.
    pub fn rule(&self) -> Acl {
        let Pattern { resource_type, name, pattern_type } = &self.pattern;
        let names = if *pattern_type == PREFIXED { format!("{name}*") } else { name.clone() };
        let resource = match *resource_type {
            TOPIC => Resource::Topic(&names),
            GROUP => Resource::Group(&names),
            TRANSACTIONAL_ID => Resource::TransactionalId(&names),
            _ => Resource::Cluster,
        };
        let (topic, group) = resource.to_fields();
        let (kind, name) = self.principal.split_once(':').unwrap_or_default();
        Acl {
            user: name.to_owned(),
            topic,
            group,
            operations: vec![self.ours.into()],
            denies: self.permission_type == DENY,
            host: if self.host == ALL_HOSTS { String::new() } else { self.host.clone() },
            is_for_user_group: kind == "Group",
        }
    }
}

impl Pattern {
    fn of_rule(rule: &Acl) -> Self {
        let (resource_type, names) = match Resource::from_fields(&rule.topic, &rule.group) {
            Resource::Cluster => (CLUSTER, CLUSTER_NAME),
            Resource::Group(groups) => (GROUP, groups),
            Resource::Topic(topics) => (TOPIC, topics),
            Resource::TransactionalId(ids) => (TRANSACTIONAL_ID, ids),
        };
        match names.strip_suffix('*').filter(|beginning| !beginning.is_empty()) {
            Some(beginning) => Self { resource_type, name: beginning.to_owned(), pattern_type: PREFIXED },
            None => Self { resource_type, name: names.to_owned(), pattern_type: LITERAL },
        }
    }

    /// In a rule, an empty name would mean the cluster, and a '*' at the end would mean any characters.
    fn check(&self) -> Result<(), &'static str> {
        let Self { resource_type, name, pattern_type } = self;
        match (*resource_type, *pattern_type) {
            (CLUSTER, LITERAL) if name == CLUSTER_NAME => Ok(()),
            (CLUSTER, _) => Err("the cluster has the literal name 'kafka-cluster'"),
            (TOPIC, _) if matches!(Resource::from_fields(name, ""), Resource::TransactionalId(_)) => {
                Err("no topic has a ':' in its name")
            }
            (TOPIC | GROUP | TRANSACTIONAL_ID, LITERAL) if name == "*" => Ok(()),
            (TOPIC | GROUP | TRANSACTIONAL_ID, LITERAL | PREFIXED)
                if !name.is_empty() && !name.contains('*') =>
            {
                Ok(())
            }
            (TOPIC | GROUP | TRANSACTIONAL_ID, LITERAL | PREFIXED) => Err(
                "a name must not be empty, and '*' may only stand alone; use a prefixed pattern for the beginning of names",
            ),
            (TOPIC | GROUP | TRANSACTIONAL_ID, _) => Err("the pattern type must be literal or prefixed"),
            _ => Err("Plimsoll has ACLs only for topics, groups, transactional ids and the cluster"),
        }
    }

    fn covers(&self, name: &str) -> bool {
        if self.pattern_type == PREFIXED {
            name.starts_with(&self.name)
        } else {
            self.name == name || self.name == "*"
        }
    }
}

/// Chooses ACLs to describe or to delete. `None` and [`ANY`] match everything.
pub struct Filter<'a> {
    pub resource_type: i8,
    pub name: Option<&'a StrBytes>,
    pub pattern_type: i8,
    pub principal: Option<&'a StrBytes>,
    pub host: Option<&'a StrBytes>,
    pub operation: i8,
    pub permission_type: i8,
}

impl Filter<'_> {
    /// Returns the ACLs that match.
    ///
    /// # Errors
    /// The filter has a number that Kafka does not define.
    pub fn choose(&self, all: &[Binding]) -> Result<Vec<Binding>, Refused> {
        let ranges = [
            (self.resource_type, 7),
            (self.pattern_type, PREFIXED),
            (self.operation, 15),
            (self.permission_type, ALLOW),
        ];
        if !ranges.iter().all(|(number, highest)| (ANY..=*highest).contains(number)) {
            return Err(invalid("the filter has an unknown type or operation"));
        }
        Ok(all.iter().filter(|binding| self.matches(binding)).cloned().collect())
    }

    fn matches(&self, binding: &Binding) -> bool {
        let number = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let text =
            |wanted: Option<&StrBytes>, found: &str| wanted.is_none_or(|wanted| wanted.as_str() == found);
        let pattern = &binding.pattern;
        let named = match self.pattern_type {
            MATCH => self.name.is_none_or(|name| pattern.covers(name)),
            wanted => number(wanted, pattern.pattern_type) && text(self.name, &pattern.name),
        };
        named
            && number(self.resource_type, pattern.resource_type)
            && text(self.principal, &binding.principal)
            && text(self.host, &binding.host)
            && number(self.operation, binding.operation)
            && number(self.permission_type, binding.permission_type)
    }
}
