//! Permissions of one caller. Every decision is made here.

use std::net::IpAddr;
use std::sync::Arc;

use super::rule_set::{OwnerRules, RuleSet};
use super::rules::{applies_at, forbids, grants, is_public};
use super::{Access, Caller, Identity, Resource, join_rules, split_rules};
use crate::group::is_internal;
use crate::v1::{self, Acl, Operation};

/// Permissions of one caller, for many questions. If they are equal before and after a change, the change does not
/// concern the caller.
#[derive(Clone, Debug, PartialEq)]
pub struct Scope {
    breadth: Breadth,
    rules: Vec<Arc<OwnerRules>>,
    address: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Breadth {
    Everything,
    ByRules,
    Nothing,
}

impl Access {
    /// The permissions of a caller.
    pub fn scope(&self, caller: &Caller) -> Scope {
        let all_or_nothing = |all| Scope {
            breadth: if all { Breadth::Everything } else { Breadth::Nothing },
            rules: Vec::new(),
            address: None,
        };
        match caller {
            Caller::Server(_) => all_or_nothing(true),
            Caller::Trusted => all_or_nothing(!self.is_on()),
            Caller::Nobody => all_or_nothing(false),
            Caller::User(_) if !self.is_on() => all_or_nothing(!self.is_pending()),
            Caller::User(user) => Scope::by(&self.rules, user),
        }
    }
}

impl Scope {
    pub(super) fn by(rules: &RuleSet, user: &Identity) -> Self {
        Self { breadth: Breadth::ByRules, rules: rules.of(user), address: user.address }
    }

    /// As [`Access::allows`].
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        if self.breadth != Breadth::ByRules {
            return self.is_everything();
        }
        let near = self.rules.iter().flat_map(|rules| rules.near(resource));
        let rules: Vec<&Acl> = near.filter(|rule| applies_at(rule, self.address)).collect();
        // As in Kafka, a user who may create any topic is not asked for the name.
        let creates_any = operation == Operation::Create
            && matches!(resource, Resource::Topic(name) if !is_internal(name))
            && decide(&rules, operation, Resource::Cluster);
        is_public(operation, resource)
            || rules.iter().any(|rule| rule.is_admin())
            || creates_any
            || decide(&rules, operation, resource)
    }

    /// True if a rule denies this, also to an administrator.
    pub fn forbids(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.rules().any(|rule| forbids(rule, operation, resource))
    }

    /// True if the caller may see this topic.
    pub fn sees(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(topic))
    }

    /// True if the caller may create a topic of some name.
    pub fn may_create_topics(&self) -> bool {
        // A pattern matches its own text.
        self.is_everything()
            || self.rules().any(|rule| self.allows(Operation::Create, Resource::Topic(&rule.topic)))
    }

    /// The rules that concern the caller.
    pub fn rules(&self) -> impl Iterator<Item = &Acl> {
        self.rules.iter().flat_map(|rules| rules.iter()).filter(|rule| applies_at(rule, self.address))
    }

    /// True if no rule limits the caller.
    pub fn is_everything(&self) -> bool {
        self.breadth == Breadth::Everything
    }

    /// The answer for the caller whose permissions these are.
    pub fn to_wire(&self, caller: &Caller) -> v1::OwnPermissionsResponse {
        let (rules, acls) = split_rules(self.rules());
        let user = if let Caller::User(user) = caller { Identity::clone(user) } else { Identity::default() };
        v1::OwnPermissionsResponse {
            is_everything: self.is_everything(),
            rules,
            acls,
            user: caller.name().to_owned(),
            user_groups: user.groups,
            address: user.address.map(|address| address.to_string()).unwrap_or_default(),
        }
    }
}

/// A denial beats every permission. A user who sees something also sees its settings.
fn decide(rules: &[&Acl], operation: Operation, resource: Resource<'_>) -> bool {
    !rules.iter().any(|rule| forbids(rule, operation, resource))
        && (rules.iter().any(|rule| grants(rule, operation, resource))
            || (operation == Operation::DescribeConfigs && decide(rules, Operation::Describe, resource)))
}

impl From<v1::OwnPermissionsResponse> for Scope {
    fn from(own: v1::OwnPermissionsResponse) -> Self {
        Self {
            breadth: if own.is_everything { Breadth::Everything } else { Breadth::ByRules },
            rules: RuleSet::from_iter(join_rules(&own.rules, &own.acls)).of_all_owners(),
            address: own.address.parse().ok(),
        }
    }
}
