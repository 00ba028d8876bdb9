//! Producer ids that differ from those of every other cluster (`docs/design/transactions.md#producer-ids`).
//!
//! ```text
//!   | 0 | number, 42 bits: at least the cluster time in ms | tag, 21 bits: from the id of the cluster |
//! ```

use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;

/// Most ids that one entry allocates.
const BLOCK_MAX: u32 = 1_000_000;
/// Number of tags, and so the distance between two ids of a cluster.
const TAGS: u64 = 1 << 21;
/// The year 2100. A later time does not raise the numbers, so a wrong clock can't use them up.
const TIME_MS_MAX: u64 = 4_102_444_800_000;

/// Producer ids that one entry has allocated. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerIdBlock {
    next: u64,
    left: u32,
}

impl ProducerIdBlock {
    /// True if all ids are taken.
    pub fn is_empty(&self) -> bool {
        self.left == 0
    }

    /// Takes the lowest id that is left.
    pub fn take(&mut self) -> Option<i64> {
        self.left = self.left.checked_sub(1)?;
        let id = self.next;
        self.next += TAGS;
        i64::try_from(id).ok()
    }
}

pub(super) fn allocate(
    applying: &mut Applying<'_>,
    change: &v1::AllocateProducerIds,
) -> Result<Effect, Mismatch> {
    expect((1..=BLOCK_MAX).contains(&change.count), Mismatch::Malformed)?;
    let state = &mut *applying.state;
    let number = (state.next_producer_id / TAGS + 1).max(applying.time_ms.min(TIME_MS_MAX));
    let tag = tag_of(state.cluster_id.ok_or(Mismatch::NotBootstrapped)?);
    let next = number.saturating_mul(TAGS).saturating_add(tag);
    let end = next.saturating_add(TAGS * u64::from(change.count));
    expect(i64::try_from(end).is_ok(), Mismatch::Malformed)?;
    state.next_producer_id = end;
    Ok(Effect::ProducerIds(ProducerIdBlock { next, left: change.count }))
}

/// The id of a cluster is random, so any of its bits will do.
fn tag_of(cluster: ClusterId) -> u64 {
    let [.., high, middle, low] = cluster.0;
    u64::from(u32::from_be_bytes([0, high, middle, low])) % TAGS
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::Cluster;
    use crate::cluster::{Outcome, RULES_VERSION};

    const NOW_MS: u64 = 1_800_000_000_000;

    fn allocation(count: u32) -> Change {
        Change::AllocateProducerIds(v1::AllocateProducerIds { count })
    }

    fn take(cluster: &mut Cluster, count: u32, time_ms: u64) -> Vec<i64> {
        cluster.index += 1;
        let entry = v1::Entry {
            rules: RULES_VERSION,
            time_ms,
            change: Some(allocation(count)),
            ..Default::default()
        };
        match cluster.state.apply(cluster.index, &entry).outcome {
            Outcome::Changed(Effect::ProducerIds(mut block)) => std::iter::from_fn(|| block.take()).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn producer_ids_ascend_across_an_upgrade_and_any_time() {
        let mut cluster = Cluster::of(0);
        cluster.state.next_producer_id = 16;
        let mut ids = Vec::from_iter(1..=15);
        for time_ms in [0, NOW_MS, NOW_MS, 5, u64::MAX, NOW_MS] {
            ids.extend(take(&mut cluster, 1000, time_ms));
        }
        assert!(ids.len() == 6015 && ids.is_sorted_by(|one, next| one < next));
        for count in [0, u32::MAX] {
            assert_eq!(cluster.refused(allocation(count)), Mismatch::Malformed);
        }
    }

    #[test]
    fn two_clusters_share_no_producer_id_even_at_the_same_moment() {
        let mut ids = BTreeSet::new();
        for byte in 1..=3 {
            let mut cluster = Cluster::of(0);
            cluster.state.cluster_id = Some(ClusterId([byte; 16]));
            ids.extend(take(&mut cluster, 1000, NOW_MS));
        }
        assert_eq!(ids.len(), 3000);
        assert!(ids.first() > Some(&(1 << 60)), "far above the ids of Apache Kafka and of earlier levels");
    }

    #[test]
    fn an_old_copy_of_the_controllers_does_not_repeat_producer_ids() {
        let given = take(&mut Cluster::of(0), 1000, NOW_MS);
        let from_the_copy = take(&mut Cluster::of(0), 1000, NOW_MS + 2000);
        assert!(from_the_copy.first() > given.last());
    }
}
