//! When a member commits automatically, and what the application wants to commit before partitions move.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::calls::Offsets;

/// The settings for automatic commits.
#[derive(Debug)]
pub(super) struct CommitPolicy {
    pub(super) interval: Option<Duration>,
    pub(super) on_revoke: Option<OnRevoke>,
    /// True if the member reads committed records only. Only then may a transaction commit for it.
    pub(super) read_committed: bool,
}

/// The next offset to read, by partition.
pub(super) type Positions = BTreeMap<PartitionId, Offset>;

/// The application's function for [`GroupBuilder::on_revoke`](super::GroupBuilder::on_revoke).
#[derive(Clone)]
pub(super) struct OnRevoke(Arc<dyn Fn(Positions) -> BoxFuture<'static, Positions> + Send + Sync>);

impl OnRevoke {
    pub(super) fn new<F, A>(listener: F) -> Self
    where
        F: Fn(Positions) -> A + Send + Sync + 'static,
        A: Future<Output = Positions> + Send + 'static,
    {
        Self(Arc::new(move |going| listener(going).boxed()))
    }

    /// Asks the application how far it has processed these partitions. Returns the offsets to commit.
    pub(super) fn ask(&self, delivered: Offsets) -> BoxFuture<'static, Offsets> {
        let positions = delivered
            .iter()
            .filter_map(|(partition, (offset, _))| Some((*partition, Offset::new(*offset).ok()?)))
            .collect();
        self.0(positions).map(move |dealt_with| within(&delivered, &dealt_with)).boxed()
    }
}

impl fmt::Debug for OnRevoke {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnRevoke")
    }
}

/// Limits the application's answer to the delivered records: drops other partitions and lowers offsets that
/// are too high.
fn within(delivered: &Offsets, said: &Positions) -> Offsets {
    let bounded = |(partition, (end, epoch)): (&PartitionId, &(u64, u32))| {
        let offset = said.get(partition)?.get().min(*end);
        // Only the leader epoch of the last delivered record is known.
        Some((*partition, (offset, if offset == *end { *epoch } else { 0 })))
    };
    delivered.iter().filter_map(bounded).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    #[test]
    fn nothing_is_committed_that_was_not_delivered() {
        let partition = |index| PartitionId { topic_id: TopicId([7; 16]), index };
        let at = |offset| Offset::new(offset).expect("small");
        let delivered: Offsets =
            [(partition(0), (10, 3)), (partition(1), (20, 4)), (partition(2), (30, 5))].into();
        let said: Positions =
            [(partition(0), at(10)), (partition(1), at(99)), (partition(2), at(12)), (partition(9), at(1))]
                .into();
        let expected: Offsets =
            [(partition(0), (10, 3)), (partition(1), (20, 4)), (partition(2), (12, 0))].into();
        assert_eq!(within(&delivered, &said), expected);
        assert_eq!(within(&delivered, &Positions::new()), Offsets::new());
    }
}
