//! Users, and what they may do.
//!
//! The controllers keep users and rules, and every server has a copy. [`table`] names the permission that each
//! call needs, [`Access`] tells whether a caller has it.

mod acl;
mod logins;
mod names;
mod networks;
mod password;
mod rule_set;
mod rules;
mod scope;
mod scram;
pub mod table;

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use prost::Message as _;

use crate::invalid::Invalid;
use crate::v1::{self, Enforcement, ErrorDetail, Operation, Reason};

pub use acl::{join_rules, split_rules};
pub use logins::{ACCEPTED_TOKENS, CERTIFICATE_NAMES, LOGIN_FAULTS_MAX, LoginChange, login_changes};
pub use names::{NAME_BYTES_MAX, changes_direction, check_login_name, check_name};
pub use networks::{check_network, is_within};
use password::Decoys;
pub use password::{Verifier, keyed_hash, secret_bytes};
pub use rule_set::RuleSet;
pub use rules::{OPERATIONS, TRANSACTIONAL_ID, check_rule, operation_name, spelled_out};
pub use scope::Scope;
pub use scram::{Credential, ITERATIONS, Mechanism};

/// Most users with a password.
pub const USERS_MAX: usize = 500;
/// Most rules.
pub const RULES_MAX: usize = 50_000;
/// Most bytes of all users and rules. They must fit into one message of 4 MiB.
const BYTES_MAX: usize = 4_000_000;
/// Longest token. With the other headers of a request, it must fit into 64 KiB.
pub const TOKEN_BYTES_MAX: usize = 60 << 10;
/// The header in which a console names the address of a browser.
pub const FORWARDED_FOR: &str = "plimsoll-forwarded-for";
/// The header in which a server names the [`v1::Actor`] whose request it passes on.
pub const ACTOR: &str = "plimsoll-actor-bin";

/// A user, with all that rules can name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// Name of the user.
    pub name: String,
    /// The groups of users that its token names.
    pub groups: Vec<String>,
    /// Address of its client.
    pub address: Option<IpAddr>,
}

/// The one who calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// A server of the cluster. It may do everything.
    Server(String),
    /// A user who logged in with a certificate, a password or a token.
    User(Arc<Identity>),
    /// Anyone, on a network that the operator trusts: the connection is not encrypted, and the cluster
    /// enforces no permissions. It may do everything.
    Trusted,
    /// Someone who did not log in.
    Nobody,
}

impl Caller {
    /// A user without groups, at an unknown address.
    pub fn user(name: impl Into<String>) -> Self {
        Self::User(Arc::new(Identity { name: name.into(), ..Identity::default() }))
    }

    /// Name of the user or server. Empty for all others.
    pub fn name(&self) -> &str {
        match self {
            Self::Server(name) => name,
            Self::User(user) => &user.name,
            Self::Trusted | Self::Nobody => "",
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(name) => write!(f, "server '{name}'"),
            Self::User(user) => write!(f, "user '{}'", user.name),
            Self::Trusted => f.write_str("a client without TLS"),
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
    /// The name under which a producer runs transactions.
    TransactionalId(&'a str),
    /// The cluster as a whole.
    Cluster,
}

impl<'a> Resource<'a> {
    /// Reads the fields `topic` and `group` of a rule or a denial. The names of a rule are patterns.
    pub fn from_fields(topic: &'a str, group: &'a str) -> Self {
        match (topic, group) {
            ("", "") => Self::Cluster,
            ("", group) => Self::Group(group),
            _ => topic.strip_prefix(TRANSACTIONAL_ID).map_or(Self::Topic(topic), Self::TransactionalId),
        }
    }

    /// The fields `topic` and `group` of a rule or a denial.
    pub fn to_fields(self) -> (String, String) {
        match self {
            Self::Topic(name) => (name.to_owned(), String::new()),
            Self::Group(name) => (String::new(), name.to_owned()),
            Self::TransactionalId(name) => (format!("{TRANSACTIONAL_ID}{name}"), String::new()),
            Self::Cluster => Default::default(),
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Topic(name) => write!(f, "topic '{name}'"),
            Self::Group(name) => write!(f, "group '{name}'"),
            Self::TransactionalId(name) => write!(f, "transactional id '{name}'"),
            Self::Cluster => f.write_str("the cluster"),
        }
    }
}

/// A refusal. Its text names user, operation and resource, and does not tell if the resource exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// The caller did not log in.
    #[error("log in first: this cluster serves only users with a certificate, a password or a token")]
    NotLoggedIn,
    /// The certificate of the caller gives no name, for this reason.
    #[error(
        "the client's certificate names no user: {0}; `plimsoll auth certificates` chooses the part that names it"
    )]
    Nameless(String),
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
            Denied::NotLoggedIn | Denied::Nameless(_) => Reason::NotLoggedIn,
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
    rules: RuleSet,
    logins: v1::LoginSettings,
    /// Size of the rules in a message.
    rule_bytes: usize,
    /// `None` before the first change.
    decoys: Option<Decoys>,
    /// True if the rules are not enforced.
    audit: bool,
}

impl Access {
    /// Reads users and rules from a message.
    ///
    /// # Errors
    /// [`Invalid`] if there are too many, or if one of them breaks a rule.
    pub fn from_wire(wire: v1::Access) -> Result<Self, Invalid> {
        check_count(wire.rules.len() + wire.acls.len())?;
        let rules = join_rules(&wire.rules, &wire.acls);
        rules.iter().try_for_each(check_rule)?;
        Self::of(wire, rules.into_iter().collect())
    }

    /// Reads a message that has only the [changes](RuleSet::changes_since) of the rules.
    ///
    /// # Errors
    /// As [`Self::from_wire`].
    pub fn patched(&self, patch: v1::Access) -> Result<Self, Invalid> {
        patch.acls.iter().filter(|rule| !rule.operations.is_empty()).try_for_each(check_rule)?;
        let mut rules = self.rules.clone();
        patch.acls.iter().for_each(|rule| rules.set(rule.clone()));
        Self::of(patch, rules)
    }

    fn of(wire: v1::Access, rules: RuleSet) -> Result<Self, Invalid> {
        if wire.users.len() > USERS_MAX {
            return Err(Invalid::new("the list of users", "has more than 500 entries"));
        }
        check_count(rules.iter().count())?;
        let mut users = BTreeMap::new();
        for user in wire.users {
            check_login_name(&user.name)?;
            let name = user.name.clone();
            users.insert(name, Verifier::from_wire(user)?);
        }
        let decoys = Decoys::from_wire(&wire.decoy_secret)?;
        let (since_index, logins, audit) = (wire.since_index, *wire.logins.unwrap_or_default(), wire.audit);
        let rule_bytes = rules.iter().map(framed_bytes).sum();
        let access = Self { pending: false, since_index, users, rules, logins, rule_bytes, decoys, audit };
        if access.bytes() > BYTES_MAX {
            let why = "has more than 4 MB; name topics by their beginning, as in 'orders*'";
            return Err(Invalid::new("the list of users and permissions", why));
        }
        Ok(access)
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
        let (rules, acls) = split_rules(self.rules.iter());
        v1::Access { rules, acls, ..self.without_rules() }
    }

    /// Size of that message.
    pub fn bytes(&self) -> usize {
        self.without_rules().encoded_len() + self.rule_bytes
    }

    /// The message without the rules.
    pub fn without_rules(&self) -> v1::Access {
        v1::Access {
            since_index: self.since_index,
            users: self.users.iter().map(|(name, verifier)| verifier.to_wire(name)).collect(),
            rules: Vec::new(),
            acls: Vec::new(),
            logins: self.has_logins().then(|| Box::new(self.logins.clone())),
            decoy_secret: self.decoys.as_ref().map(Decoys::to_wire).unwrap_or_default(),
            audit: self.audit,
        }
    }

    /// Raft index of the entry that changed it last; 0 if there was none.
    pub fn since_index(&self) -> u64 {
        self.since_index
    }

    /// The effect of the rules. Outside the audit mode, they are enforced as soon as there is a user or a rule.
    pub fn enforcement(&self) -> Enforcement {
        if self.audit {
            Enforcement::Audit
        } else if self.users.is_empty() && self.rules.is_empty() {
            Enforcement::Off
        } else {
            Enforcement::On
        }
    }

    /// True if permissions are enforced. Otherwise everyone who is let in may do everything.
    pub fn is_on(&self) -> bool {
        self.enforcement() == Enforcement::On
    }

    /// True if servers note the requests that no rule allows, and serve them.
    pub fn is_audit(&self) -> bool {
        self.audit
    }

    /// True if the cluster makes no use of permissions, or the server has yet to hear of them.
    pub fn is_off(&self) -> bool {
        self.enforcement() == Enforcement::Off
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

    /// True if a client that logged in with this credential is still the user: the user has it.
    pub fn has_credential(&self, name: &str, credential: &Credential) -> bool {
        self.users.get(name).is_some_and(|verifier| verifier.credentials().contains(credential))
    }

    /// All rules.
    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    /// The settings for certificates and tokens.
    pub fn logins(&self) -> &v1::LoginSettings {
        &self.logins
    }

    /// True if these settings differ from the default.
    pub fn has_logins(&self) -> bool {
        self.logins != v1::LoginSettings::default()
    }

    /// True if the caller may do this.
    pub fn allows(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        match caller {
            Caller::Trusted if !self.is_on() => true,
            Caller::User(_) if !self.is_on() => !self.pending,
            _ => self.would_allow(caller, operation, resource),
        }
    }

    /// True if the caller may do this while the rules are enforced.
    pub fn would_allow(&self, caller: &Caller, operation: Operation, resource: Resource<'_>) -> bool {
        match caller {
            Caller::Server(_) => true,
            Caller::Trusted | Caller::Nobody => false,
            Caller::User(user) => Scope::by(&self.rules, user).allows(operation, resource),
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

fn check_count(rules: usize) -> Result<(), Invalid> {
    if rules > RULES_MAX {
        return Err(Invalid::new("the list of permissions", "has more than 50,000 entries"));
    }
    Ok(())
}

/// Size of a rule with its tag and its length.
fn framed_bytes(rule: &v1::Acl) -> usize {
    let bytes = rule.encoded_len();
    bytes + prost::length_delimiter_len(bytes) + if rule.is_plain() { 1 } else { 2 }
}

#[cfg(test)]
mod tests;
