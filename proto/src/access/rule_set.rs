//! All rules of a cluster, sorted so that a decision reads only those that may concern it.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use super::{Identity, Resource};
use crate::v1::Acl;

/// Rules by their owner. A copy shares the rules of all owners that it does not change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleSet {
    /// Those of users, and those of groups of users.
    by_owner: [BTreeMap<String, Arc<OwnerRules>>; 2],
}

/// The rules of one user or one group of users, by [`path`]. The path of a rule is a beginning of the path of each name that
/// it covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OwnerRules(BTreeMap<Vec<u8>, Vec<Acl>>);

fn path(resource: Resource<'_>) -> Vec<u8> {
    let (kind, name) = match resource {
        Resource::Cluster => ("", ""),
        Resource::Topic(name) => ("a", name),
        Resource::Group(name) => ("b", name),
        Resource::TransactionalId(name) => ("c", name),
    };
    [kind, name.trim_end_matches('*')].concat().into_bytes()
}

impl OwnerRules {
    pub(super) fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flatten()
    }

    /// The rules that may cover this name, and those on the cluster.
    pub(super) fn near(&self, resource: Resource<'_>) -> Vec<&Acl> {
        let (mut rest, mut found) = (path(resource), Vec::new());
        while let Some((key, rules)) = self.0.range::<[u8], _>((Unbounded, Included(&rest[..]))).next_back() {
            rest.truncate(key.iter().zip(&rest).take_while(|(a, b)| a == b).count());
            if rest == *key {
                found.extend(rules);
                if rest.pop().is_none() {
                    break;
                }
            }
        }
        found
    }
}

impl RuleSet {
    /// All rules, by owner and name.
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.by_owner.iter().flat_map(BTreeMap::values).flat_map(|rules| rules.iter())
    }

    /// True without any rule.
    pub fn is_empty(&self) -> bool {
        self.by_owner.iter().all(BTreeMap::is_empty)
    }

    /// The rule with the same [key](Acl::key).
    pub fn get(&self, like: &Acl) -> Option<&Acl> {
        let rules = self.by_owner[usize::from(like.is_for_user_group)].get(&like.user)?;
        let rules = rules.0.get(&path(like.resource()))?;
        rules.binary_search_by_key(&like.key(), Acl::key).ok().map(|at| &rules[at])
    }

    /// Replaces the rule with the same key. Without operations, it goes.
    pub fn set(&mut self, rule: Acl) {
        let (owner, path) = (rule.user.clone(), path(rule.resource()));
        let owners = &mut self.by_owner[usize::from(rule.is_for_user_group)];
        let by_path = &mut Arc::make_mut(owners.entry(owner.clone()).or_default()).0;
        let rules = by_path.entry(path.clone()).or_insert_with(|| Vec::with_capacity(1));
        match (rules.binary_search_by_key(&rule.key(), Acl::key), rule.operations.is_empty()) {
            (Ok(at), true) => drop(rules.remove(at)),
            (Ok(at), false) => rules[at] = rule,
            (Err(at), false) => rules.insert(at, rule),
            (Err(_), true) => {}
        }
        if rules.is_empty() {
            by_path.remove(&path);
        }
        if by_path.is_empty() {
            owners.remove(&owner);
        }
    }

    /// Adds the operations to those of the rule with the same key.
    pub fn add(&mut self, mut rule: Acl) {
        let known = self.get(&rule).map(|known| known.operations.clone());
        rule.operations.extend(known.unwrap_or_default());
        rule.operations.sort_unstable();
        rule.operations.dedup();
        self.set(rule);
    }

    /// Removes the rules that name this user. Returns false if there are none.
    pub fn remove_user(&mut self, name: &str) -> bool {
        self.by_owner[0].remove(name).is_some()
    }

    /// The rules with which [`Self::set`] makes this set out of an earlier one.
    pub fn changes_since(&self, before: &Self) -> Vec<Acl> {
        let gone = before.unshared_with(self).filter(|rule| self.get(rule).is_none());
        let gone = gone.map(|rule| Acl { operations: Vec::new(), ..rule.clone() });
        gone.chain(self.unshared_with(before).filter(|rule| before.get(rule) != Some(rule)).cloned())
            .collect()
    }

    fn unshared_with<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a Acl> {
        let changed = self.by_owner.iter().zip(&other.by_owner).flat_map(|(ours, theirs)| {
            ours.iter().filter(|(owner, rules)| theirs.get(*owner) != Some(rules))
        });
        changed.flat_map(|(_, rules)| rules.iter())
    }

    /// The rules for everyone, for this user and for its groups.
    pub(super) fn of(&self, user: &Identity) -> Vec<Arc<OwnerRules>> {
        let [users, groups] = &self.by_owner;
        let of_groups = user.groups.iter().map(|name| groups.get(name));
        [users.get("*"), users.get(&user.name)].into_iter().chain(of_groups).flatten().cloned().collect()
    }

    pub(super) fn of_all_owners(self) -> Vec<Arc<OwnerRules>> {
        self.by_owner.into_iter().flat_map(BTreeMap::into_values).collect()
    }
}

impl FromIterator<Acl> for RuleSet {
    fn from_iter<T: IntoIterator<Item = Acl>>(rules: T) -> Self {
        let mut set = Self::default();
        rules.into_iter().for_each(|rule| set.add(rule));
        set
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;
    use crate::v1::{AccessRule, Operation};

    fn rules() -> impl Strategy<Value = Vec<Acl>> {
        let rule = ("[uv]", "[ab]{0,3}\\*?", any::<bool>()).prop_map(|(user, topic, denies)| Acl {
            denies,
            ..AccessRule::allowing(user, [Operation::All]).on_topic(topic).into()
        });
        proptest::collection::vec(rule, 0..30)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(77), cases: 64, ..Default::default() })]

        #[test]
        fn the_search_finds_exactly_the_beginnings_of_a_name(rules in rules(), name in "[ab]{1,4}") {
            for own in RuleSet::from_iter(rules).of_all_owners() {
                let mut found = own.near(Resource::Topic(&name));
                let mut all: Vec<_> = own.iter().filter(|it| name.starts_with(it.topic.trim_end_matches('*'))).collect();
                found.sort_by_key(|rule| rule.key());
                all.sort_by_key(|rule| rule.key());
                prop_assert_eq!(found, all);
            }
        }

        #[test]
        fn the_changes_lead_from_any_set_to_any_other(before in rules(), after in rules()) {
            let (mut set, after) = (RuleSet::from_iter(before), RuleSet::from_iter(after));
            after.changes_since(&set).into_iter().for_each(|rule| set.set(rule));
            prop_assert!(after.changes_since(&set).is_empty());
            prop_assert_eq!(set, after);
        }
    }
}
