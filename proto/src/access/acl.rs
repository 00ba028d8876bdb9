//! The two messages for a rule. [`Acl`] can express every rule. [`AccessRule`] has the plain ones.

use std::fmt;

use super::{Resource, operation_name};
use crate::v1::{AccessRule, Acl, ChangeAccessResponse, Operation};

impl From<AccessRule> for Acl {
    fn from(AccessRule { user, topic, group, allow }: AccessRule) -> Self {
        Self { user, topic, group, operations: allow, ..Self::default() }
    }
}

impl Acl {
    /// Makes the rule forbid its operations.
    #[must_use]
    pub fn denying(self) -> Self {
        Self { denies: true, ..self }
    }

    /// Limits the rule to clients at an IP address, or in a network such as `10.0.0.0/8`.
    #[must_use]
    pub fn at_host(self, host: impl Into<String>) -> Self {
        Self { host: host.into(), ..self }
    }

    /// Makes the name that of a group of users.
    #[must_use]
    pub fn for_user_group(self) -> Self {
        Self { is_for_user_group: true, ..self }
    }

    /// True if an [`AccessRule`] can express it.
    pub fn is_plain(&self) -> bool {
        !self.denies && self.host.is_empty() && !self.is_for_user_group
    }

    /// True if it makes administrators.
    pub fn is_admin(&self) -> bool {
        self.operations.contains(&Operation::Admin.into())
    }

    /// The pattern of its names.
    pub fn resource(&self) -> Resource<'_> {
        Resource::from_fields(&self.topic, &self.group)
    }

    /// All fields but the operations. A cluster has one rule for each key.
    pub fn key(&self) -> (bool, &str, &str, &str, &str, bool) {
        (self.is_for_user_group, &self.user, &self.topic, &self.group, &self.host, self.denies)
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.denies { "deny" } else { "allow" };
        let whom = if self.is_for_user_group { "user group" } else { "user" };
        let operations: Vec<&str> = self.operations().map(operation_name).collect();
        write!(f, "{verb} {whom} '{}' {} on {}", self.user, operations.join(", "), self.resource())?;
        if self.host.is_empty() { Ok(()) } else { write!(f, " from {}", self.host) }
    }
}

/// Sorts rules into the two lists of a message.
pub fn split_rules<'a>(all: impl IntoIterator<Item = &'a Acl>) -> (Vec<AccessRule>, Vec<Acl>) {
    let (plain, others): (Vec<Acl>, _) = all.into_iter().cloned().partition(Acl::is_plain);
    let rule =
        |acl: Acl| AccessRule { user: acl.user, topic: acl.topic, group: acl.group, allow: acl.operations };
    (plain.into_iter().map(rule).collect(), others)
}

/// Joins the two lists of a message.
pub fn join_rules(plain: &[AccessRule], others: &[Acl]) -> Vec<Acl> {
    plain.iter().cloned().map(Acl::from).chain(others.iter().cloned()).collect()
}

impl ChangeAccessResponse {
    /// The rules of both lists.
    pub fn all_rules(&self) -> Vec<Acl> {
        join_rules(&self.rules, &self.acls)
    }
}
