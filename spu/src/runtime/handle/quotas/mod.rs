//! The use of quotas on this node (`docs/design/memory.md#quotas`).
//!
//! Sessions of both protocols count their bytes here and slow their clients down. Replication never comes here.

mod buckets;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use plimsoll_host::metrics::{Family, Sheet, counter};
use plimsoll_proto::access::Caller;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::quota::{ANONYMOUS, Direction};

use self::buckets::{Account, Buckets};
use super::NodeHandle;

const THROTTLED: Family = counter(
    "plimsoll_quota_throttled",
    &["request", "user", "client_id"],
    "Requests after which a client was over its quota, by the names in that quota.",
);
/// Most limits with a sample of their own. The rest is one sample for each direction.
const NAMED_MAX: usize = 50;
const REST: &str = "(rest)";

/// The bytes that the clients of this node have used.
#[derive(Debug, Default)]
pub(crate) struct QuotaUse(Mutex<Counts>);

#[derive(Debug, Default)]
struct Counts {
    buckets: Buckets,
    throttled: BTreeMap<Labels, u64>,
}

/// The direction, and the user and client id of a quota.
type Labels = (Direction, String, String);

impl QuotaUse {
    fn lock(&self) -> MutexGuard<'_, Counts> {
        self.0.lock().ignore_poison()
    }

    pub(crate) fn write(&self, sheet: &mut Sheet<'_>) {
        let throttled = self.lock().throttled.clone();
        sheet.family(&THROTTLED, |rows| {
            for ((direction, user, client_id), count) in &throttled {
                let request = match direction {
                    Direction::Produce => "produce",
                    Direction::Fetch => "fetch",
                };
                rows.add(&[request, user, client_id], *count);
            }
        });
    }
}

/// The limit that applies to a client now. Look it up again for each request, because quotas change.
pub struct Allowance {
    node: NodeHandle,
    account: Account,
    labels: Labels,
}

impl Allowance {
    /// Finds the limit of a client. `None` if no quota limits it.
    pub fn of(node: &NodeHandle, direction: Direction, caller: &Caller, client_id: &str) -> Option<Self> {
        let user = match caller {
            Caller::User(_) | Caller::Server(_) => caller.name(),
            Caller::Trusted | Caller::Nobody => ANONYMOUS,
        };
        let routes = node.shared().routes.borrow();
        let (quota, bytes_per_s) = routes.image.quotas.find(direction, user, client_id)?;
        // Clients share a limit if they agree in the names that the quota has.
        let own = (quota.user.as_ref().map(|_| user), quota.client_id.as_ref().map(|_| client_id));
        let (key, shared_key) = (hash((direction, own)), hash((direction, &quota.user, &quota.client_id)));
        let label = |name: &Option<String>| name.clone().unwrap_or_default();
        let labels = (direction, label(&quota.user), label(&quota.client_id));
        Some(Self { node: node.clone(), account: Account { key, shared_key, bytes_per_s }, labels })
    }

    /// The limit.
    pub fn bytes_per_s(&self) -> usize {
        saturate::<usize>(self.account.bytes_per_s.get())
    }

    /// Time until the client is within its limit again.
    pub fn debt(&self) -> Duration {
        self.node.quotas().lock().buckets.debt(self.account, self.node.clock().now())
    }

    /// Counts bytes of the client, and returns its new debt.
    pub fn charge(&self, bytes: usize) -> Duration {
        let (bytes, now) = (saturate::<u64>(bytes), self.node.clock().now());
        let Counts { buckets, throttled } = &mut *self.node.quotas().lock();
        let debt = buckets.charge(self.account, bytes, now);
        if !debt.is_zero() {
            let is_named = throttled.len() < NAMED_MAX || throttled.contains_key(&self.labels);
            let rest = || (self.labels.0, REST.to_owned(), REST.to_owned());
            *throttled.entry(if is_named { self.labels.clone() } else { rest() }).or_default() += 1;
        }
        debt
    }
}

/// Clients choose the length of their ids, so buckets keep only a hash.
fn hash(names: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(names)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use plimsoll_proto::quota::{DEFAULT, Quotas};
    use plimsoll_proto::v1::Quota;

    use super::*;
    use crate::runtime::testing::{TestCluster, config};

    #[tokio::test]
    async fn a_default_gives_each_name_its_own_limit() {
        let mut cluster = TestCluster::new(1, 64 << 20, config(1, 1)).await;
        let node = cluster.node(1).handle.clone();
        let of = |direction, user: &str, client_id| {
            Allowance::of(&node, direction, &Caller::user(user), client_id)
        };
        assert!(of(Direction::Produce, "a", "x").is_none());
        let default = Some(DEFAULT.to_owned());
        let quotas = [
            Quota { user: default.clone(), produce_bytes_per_s: Some(1), ..Quota::default() },
            Quota { client_id: default, fetch_bytes_per_s: Some(1), ..Quota::default() },
        ];
        cluster.image.quotas = Arc::new(Quotas::default().changed(&quotas).expect("good"));
        cluster.publish();
        for (direction, shares, does_not) in
            [(Direction::Produce, ("a", "y"), ("b", "x")), (Direction::Fetch, ("b", "x"), ("a", "y"))]
        {
            let limit = |(user, client_id)| of(direction, user, client_id).expect("a default applies");
            limit(("a", "x")).charge(500);
            assert!(!limit(shares).debt().is_zero() && limit(does_not).debt().is_zero(), "{direction:?}");
        }
        let counted = node.quotas().lock().throttled.clone();
        assert_eq!(counted.get(&(Direction::Produce, DEFAULT.to_owned(), String::new())), Some(&1));
    }
}
