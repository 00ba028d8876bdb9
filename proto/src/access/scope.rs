//! Permissions of one caller.

use super::{Access, Caller, Resource, concerns, grants, is_public};
use crate::v1::{self, Operation};

/// Permissions of one caller, for many questions. If they are equal before and after a change, the change does not
/// concern the caller.
#[derive(Clone, Debug, PartialEq)]
pub struct Scope {
    breadth: Breadth,
    rules: Vec<v1::AccessRule>,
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
        };
        match caller {
            Caller::Server(_) => all_or_nothing(true),
            Caller::Trusted => all_or_nothing(!self.is_on()),
            Caller::Nobody => all_or_nothing(false),
            Caller::User(_) if !self.is_on() => all_or_nothing(!self.is_pending()),
            Caller::User(name) => Scope {
                breadth: Breadth::ByRules,
                rules: self.rules.iter().filter(|rule| concerns(rule, name)).cloned().collect(),
            },
        }
    }
}

impl Scope {
    /// As [`Access::allows`].
    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        match self.breadth {
            Breadth::Everything => true,
            Breadth::Nothing => false,
            Breadth::ByRules => {
                is_public(operation, resource)
                    || self.rules.iter().any(|rule| grants(rule, operation, resource))
            }
        }
    }

    /// True if the caller may see this topic.
    pub fn sees(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(topic))
    }

    /// True if the caller may create a topic of some name.
    pub fn may_create_topics(&self) -> bool {
        // A pattern matches its own text.
        self.is_everything()
            || self.rules.iter().any(|rule| grants(rule, Operation::Create, Resource::Topic(&rule.topic)))
    }

    /// The rules that concern the caller.
    pub fn rules(&self) -> &[v1::AccessRule] {
        &self.rules
    }

    /// True if no rule limits the caller.
    pub fn is_everything(&self) -> bool {
        self.breadth == Breadth::Everything
    }
}

impl From<Scope> for v1::OwnPermissionsResponse {
    fn from(scope: Scope) -> Self {
        Self { is_everything: scope.is_everything(), rules: scope.rules }
    }
}

impl From<v1::OwnPermissionsResponse> for Scope {
    fn from(own: v1::OwnPermissionsResponse) -> Self {
        Self {
            breadth: if own.is_everything { Breadth::Everything } else { Breadth::ByRules },
            rules: own.rules,
        }
    }
}
