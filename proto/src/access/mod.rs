//! Users, and what they may do.
//!
//! The controllers keep users and rules, and every server has a copy. [`table`] names the permission that each
//! call needs, [`Access`] tells whether a caller has it.

mod password;
mod scope;
pub mod table;

use std::collections::BTreeMap;
use std::fmt;

use crate::group::is_internal;
use crate::invalid::Invalid;
use crate::v1::{self, ErrorDetail, Operation, Reason};

use password::Decoys;
pub use password::{PASSWORD_BYTES, Verifier, client_proof, keyed_hash, salted_password, secret_bytes};
pub use scope::Scope;

/// Most users with a password.
pub const USERS_MAX: usize = 500;
/// Most rules.
pub const RULES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 64;
const PATTERN_BYTES_MAX: usize = 256;

/// The one who calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// A server of the cluster. It may do everything.
    Server(String),
    /// A user who logged in with a certificate or a password.
    User(String),
    /// Anyone, on a network that the operator trusts: the connection is not encrypted, and the cluster has
    /// neither users nor rules. It may do everything.
    Trusted,
    /// Someone who did not log in.
    Nobody,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(name) => write!(f, "server '{name}'"),
            Self::User(name) => write!(f, "user '{name}'"),
            Self::Trusted => f.write_str("anyone"),
            Self::Nobody => f.write_str("a client that did not log in"),
        }
    }
}

/// The object of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A topic, by name.
    Topic(&'a str),
    /// A consumer group, by name.
    Group(&'a str),
    /// The cluster as a whole.
    Cluster,
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic '{name}'"),
            Self::Group(name) => write!(f, "group '{name}'"),
            Self::Cluster => f.write_str("the cluster"),
        }
    }
}

/// A refusal. Its text names user, operation and resource, and does not tell if the resource exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The caller did not log in.
    #[error("log in first: this cluster serves only users with a certificate or a password")]
    NotLoggedIn,
    /// The caller lacks a permission.
    #[error("{caller} lacks the permission '{operation}' on {resource}")]
    NotAllowed {
        /// The caller.
        caller: Caller,
        /// Name of the operation, as in `plimsoll acl add`.
        operation: &'static str,
        /// The resource, as text.
        resource: String,
    },
}

impl From<Denied> for ErrorDetail {
    fn from(denied: Denied) -> Self {
        let reason = match &denied {
            Denied::NotLoggedIn => Reason::NotLoggedIn,
            Denied::NotAllowed { .. } => Reason::PermissionDenied,
        };
        Self::not_written(reason, denied.to_string())
    }
}

/// Users and rules of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Access {
    /// True if a server has not heard yet which users and rules there are.
    pending: bool,
    since_index: u64,
    users: BTreeMap<String, Verifier>,
    rules: Vec<v1::AccessRule>,
    /// `None` before the first change.
    decoys: Option<Decoys>,
}

impl Access {
    /// Reads users and rules from a message.
    ///
    /// # Errors
    /// [`Invalid`] if there are too many, or if one of them breaks a rule.
    pub fn from_wire(wire: v1::Access) -> Result<Self, Invalid> {
        if wire.users.len() > USERS_MAX {
            return Err(Invalid::new("the list of users", "has more than 500 entries"));
        }
        if wire.rules.len() > RULES_MAX {
            return Err(Invalid::new("the list of permissions", "has more than 1000 entries"));
        }
        wire.rules.iter().try_for_each(check_rule)?;
        let mut users = BTreeMap::new();
        for user in wire.users {
            check_name(&user.name)?;
            let name = user.name.clone();
            users.insert(name, Verifier::from_wire(user)?);
        }
        let decoys = Decoys::from_wire(&wire.decoy_secret)?;
        Ok(Self { pending: false, since_index: wire.since_index, users, rules: wire.rules, decoys })
    }

    /// The state of a server that has just started. It knows no users, but there may be some. So it serves only
    /// servers, and networks without encryption.
    pub fn pending() -> Self {
        Self { pending: true, ..Self::default() }
    }

    /// True if the server has yet to hear which users and rules there are.
    pub fn is_pending(&self) -> bool {
        self.pending
    }

    /// The message with all users and rules. Send it to servers only.
    pub fn to_wire(&self) -> v1::Access {
        v1::Access {
            since_index: self.since_index,
            users: self.users.iter().map(|(name, verifier)| verifier.to_wire(name)).collect(),
            rules: self.rules.clone(),
            decoy_secret: self.decoys.as_ref().map(Decoys::to_wire).unwrap_or_default(),
        }
    }

    /// Raft index of the entry that changed it last; 0 if there was none.
    pub fn since_index(&self) -> u64 {
        self.since_index
    }

    /// True if permissions count: there is a user or a rule. Without any, everyone who is let in may do everything.
    pub fn is_on(&self) -> bool {
        !self.users.is_empty() || !self.rules.is_empty()
    }

    /// Users with a password, by name.
    pub fn users(&self) -> &BTreeMap<String, Verifier> {
        &self.users
    }

    /// A salt for a name that no user has. It stays the same when users change, and is the same on all servers. If it
    /// changed, clients could tell it from the salt of a user.
    pub fn decoy_salt(&self, name: &str) -> [u8; 16] {
        self.decoys.as_ref().map_or([0; 16], |decoys| decoys.salt(name))
    }

    /// All rules.
    pub fn rules(&self) -> &[v1::AccessRule] {
        &self.rules
    }

    /// True if the caller may do this.
    pub fn allows(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        match caller {
            Caller::Server(_) => true,
            Caller::Trusted => !self.is_on(),
            Caller::Nobody => false,
            Caller::User(_) if !self.is_on() => !self.pending,
            Caller::User(name) => {
                let mut rules = self.rules.iter().filter(|rule| concerns(rule, name));
                is_public(operation, resource) || rules.any(|rule| grants(rule, operation, resource))
            }
        }
    }

    /// Like [`Access::allows`], with the reason of a refusal.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn check(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> Result<(), Denied> {
        if self.allows(caller, operation, resource) {
            return Ok(());
        }
        if matches!(caller, Caller::Nobody | Caller::Trusted) {
            return Err(Denied::NotLoggedIn);
        }
        Err(Denied::NotAllowed {
            caller: caller.clone(),
            operation: operation_name(operation),
            resource: resource.to_string(),
        })
    }
}

fn concerns(rule: &v1::AccessRule, user: &str) -> bool {
    rule.user == "*" || rule.user == user
}

/// Every user may see the system's own topics: their leaders coordinate the consumer groups.
fn is_public(operation: Operation, resource: Resource<'_>) -> bool {
    operation == Operation::Describe && matches!(resource, Resource::Topic(name) if is_internal(name))
}

fn grants(rule: &v1::AccessRule, operation: Operation, resource: Resource<'_>) -> bool {
    let allow = || rule.allow.iter().filter_map(|allowed| Operation::try_from(*allowed).ok());
    if allow().any(|allowed| allowed == Operation::Admin) {
        return true;
    }
    let named = match resource {
        Resource::Topic(name) => !rule.topic.is_empty() && covers(&rule.topic, name),
        Resource::Group(name) => !rule.group.is_empty() && matches(&rule.group, name),
        Resource::Cluster => rule.topic.is_empty() && rule.group.is_empty(),
    };
    // A user who may do anything with a topic or a group may see it.
    named && allow().any(|allowed| allowed == operation || operation == Operation::Describe)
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

/// Checks the name of a user.
///
/// # Errors
/// [`Invalid`] unless it has 1 to 64 letters, digits, '.', '_', '-' and '@', and begins with none of the last two.
pub fn check_name(name: &str) -> Result<(), Invalid> {
    let good = (1..=NAME_BYTES_MAX).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-' | '@'))
        && !name.starts_with(['-', '@']);
    let why = "must have 1 to 64 letters, digits, '.', '_', '-' and '@', and begin with none of the last two";
    if good { Ok(()) } else { Err(Invalid::new("a user name", why)) }
}

/// Checks a rule.
///
/// # Errors
/// [`Invalid`] if the user, a pattern or an operation is not valid, or does not fit the others.
pub fn check_rule(rule: &v1::AccessRule) -> Result<(), Invalid> {
    let wrong = |why| Err(Invalid::new("a permission", why));
    if rule.user != "*" {
        check_name(&rule.user)?;
    }
    if !rule.topic.is_empty() && !rule.group.is_empty() {
        return wrong("is for topics or for groups, not for both");
    }
    for pattern in [&rule.topic, &rule.group] {
        let name = pattern.strip_suffix('*').unwrap_or(pattern);
        if pattern.len() > PATTERN_BYTES_MAX || name.contains('*') || name.contains(char::is_control) {
            return wrong("names a topic or group by at most 256 characters, with '*' only at the end");
        }
    }
    let operations: Option<Vec<_>> =
        rule.allow.iter().map(|operation| Operation::try_from(*operation).ok()).collect();
    let Some(operations) = operations.filter(|all| !all.is_empty() && all.len() <= 8) else {
        return wrong("must name at least one known operation");
    };
    let fits = |operation: &Operation| match operation {
        Operation::Unspecified => false,
        Operation::Admin => rule.topic.is_empty() && rule.group.is_empty() && rule.user != "*",
        Operation::Group => !rule.group.is_empty(),
        Operation::Describe => true,
        Operation::Delete => !rule.topic.is_empty() || !rule.group.is_empty(),
        Operation::Produce | Operation::Consume | Operation::Create | Operation::Alter => {
            !rule.topic.is_empty()
        }
    };
    if operations.iter().all(fits) {
        return Ok(());
    }
    wrong(
        "allows produce, consume, create and alter on topics, group on groups, describe and delete on both, \
         and admin on neither and not to everyone",
    )
}

/// All operations and their names on the command line.
pub const OPERATIONS: [(&str, Operation); 8] = [
    ("produce", Operation::Produce),
    ("consume", Operation::Consume),
    ("describe", Operation::Describe),
    ("create", Operation::Create),
    ("alter", Operation::Alter),
    ("delete", Operation::Delete),
    ("group", Operation::Group),
    ("admin", Operation::Admin),
];

/// Name of an operation on the command line.
pub fn operation_name(operation: Operation) -> &'static str {
    OPERATIONS.iter().find(|(_, known)| *known == operation).map_or("do this with", |(name, _)| name)
}

#[cfg(test)]
mod tests;
