//! Bounds the attempts to guess passwords. Pure.
//!
//! Each name has a budget at each address, so a client with an outdated password delays only its own user. All names at an
//! address share a larger budget, which bounds guesses that go from name to name.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use plimsoll_proto::access::NAME_BYTES_MAX;

use crate::net;

/// Time after which an address may try one more password of a user.
pub(super) const PAUSE: Duration = Duration::from_secs(1);
/// Most entries of each list.
const ENTRIES_MAX: usize = 4096;

/// A name at an address.
type Source = (IpAddr, String);

/// Failed attempts.
#[derive(Debug)]
pub(super) struct Attempts {
    by_name: Budgets<Source>,
    by_address: Budgets<IpAddr>,
    /// Users that have logged in from an address. They do not depend on the budget of the address.
    known: BTreeSet<Source>,
}

impl Default for Attempts {
    fn default() -> Self {
        Self {
            by_name: Budgets::new(10, PAUSE),
            by_address: Budgets::new(100, Duration::from_millis(50)),
            known: BTreeSet::new(),
        }
    }
}

impl Attempts {
    /// Counts an attempt at `now`. Returns false if it has to wait; then the password must not be checked.
    pub(super) fn begin(&mut self, address: Option<IpAddr>, name: &str, now: Duration) -> bool {
        let source = source(address, name);
        let shares = !self.known.contains(&source);
        if self.by_name.is_spent(&source, now) || (shares && self.by_address.is_spent(&source.0, now)) {
            return false;
        }
        if shares {
            self.by_address.take(source.0, now);
        }
        self.by_name.take(source, now);
        true
    }

    /// The last attempt succeeded, so it does not count.
    pub(super) fn succeeded(&mut self, address: Option<IpAddr>, name: &str) {
        let source = source(address, name);
        self.by_name.give_back(&source);
        if !self.known.contains(&source) {
            self.by_address.give_back(&source.0);
            if self.known.len() >= ENTRIES_MAX {
                self.known.pop_first();
            }
            self.known.insert(source);
        }
    }
}

/// Names that are too long for any user count as one.
fn source(address: Option<IpAddr>, name: &str) -> Source {
    (network(address), if name.len() <= NAME_BYTES_MAX { name.to_owned() } else { String::new() })
}

/// The network of an address. Unknown addresses count as one.
pub(super) fn network(address: Option<IpAddr>) -> IpAddr {
    address.map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), net::network)
}

/// A token bucket for each key: `at_once` attempts, and one more after each `pause`.
#[derive(Debug)]
struct Budgets<K> {
    at_once: u32,
    pause: Duration,
    /// Time at which a bucket is full again.
    full_at: BTreeMap<K, Duration>,
}

impl<K: Clone + Ord> Budgets<K> {
    fn new(at_once: u32, pause: Duration) -> Self {
        Self { at_once, pause, full_at: BTreeMap::new() }
    }

    fn is_spent(&self, key: &K, now: Duration) -> bool {
        self.full_at.get(key).is_some_and(|full_at| *full_at + self.pause > now + self.pause * self.at_once)
    }

    fn take(&mut self, key: K, now: Duration) {
        if self.full_at.len() >= ENTRIES_MAX && !self.full_at.contains_key(&key) {
            self.make_room(now);
        }
        let full_at = self.full_at.entry(key).or_insert(now);
        *full_at = now.max(*full_at) + self.pause;
    }

    fn give_back(&mut self, key: &K) {
        if let Some(full_at) = self.full_at.get_mut(key) {
            *full_at = full_at.saturating_sub(self.pause);
        }
    }

    /// Forgets the full buckets, or else the one that is full first.
    fn make_room(&mut self, now: Duration) {
        self.full_at.retain(|_, full_at| *full_at > now);
        let first = self.full_at.iter().min_by_key(|(_, full_at)| **full_at).map(|(key, _)| key.clone());
        if let Some(first) = first.filter(|_| self.full_at.len() >= ENTRIES_MAX) {
            self.full_at.remove(&first);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Option<IpAddr> {
        Some(text.parse().expect("an address"))
    }

    #[test]
    fn a_name_has_ten_attempts_at_an_address_and_then_one_a_second() {
        let mut attempts = Attempts::default();
        let mut now = Duration::from_secs(100);
        assert_eq!((0..1000).filter(|_| attempts.begin(at("10.0.0.1"), "app", now)).count(), 10);
        assert!(!attempts.begin(at("::ffff:10.0.0.1"), "app", now), "the same, written in another way");
        assert!(attempts.begin(at("10.0.0.2"), "app", now), "another address does not wait");
        assert!(attempts.begin(at("10.0.0.1"), "other", now), "another user does not wait");
        assert!(!attempts.begin(at("10.0.0.1"), "app", now + Duration::from_millis(999)));
        now += Duration::from_secs(1);
        assert!(attempts.begin(at("10.0.0.1"), "app", now) && !attempts.begin(at("10.0.0.1"), "app", now));
        now += Duration::from_secs(60);
        assert_eq!((0..100).filter(|_| attempts.begin(at("10.0.0.1"), "app", now)).count(), 10);
    }

    #[test]
    fn guesses_at_many_names_are_bounded_and_spare_the_users_of_that_address() {
        let mut attempts = Attempts::default();
        assert!(attempts.begin(None, "app", Duration::ZERO));
        attempts.succeeded(None, "app");
        for (seconds, taken) in [(0, 100), (1, 20)] {
            let now = Duration::from_secs(seconds);
            assert_eq!((0..1000).filter(|n| attempts.begin(None, &n.to_string(), now)).count(), taken);
        }
        let now = Duration::from_secs(1);
        assert_eq!((0..100).filter(|_| attempts.begin(None, "app", now)).count(), 10);
    }

    #[test]
    fn right_passwords_do_not_count() {
        let mut attempts = Attempts::default();
        for n in 0..10_000 {
            let name = (n / 2).to_string();
            assert!(attempts.begin(None, &name, Duration::ZERO));
            attempts.succeeded(None, &name);
        }
        assert!(attempts.known.len() <= ENTRIES_MAX);
    }

    #[test]
    fn neighbours_count_as_one_and_the_lists_are_bounded() {
        let mut attempts = Attempts::default();
        let now = Duration::from_secs(1);
        let neighbours = (0..20).filter(|n| attempts.begin(at(&format!("2001:db8::{n:x}")), "app", now));
        assert_eq!(neighbours.count(), 10);
        for n in 0..4500_u32 {
            assert!(attempts.begin(Some(IpAddr::from(n.to_be_bytes())), "app", now));
        }
        assert!(attempts.by_name.full_at.len().max(attempts.by_address.full_at.len()) <= ENTRIES_MAX);
        assert!(!attempts.begin(at("2001:db8::1"), "app", now), "a spent budget is remembered for longest");
    }
}
