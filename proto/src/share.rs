//! Divides the size limit of a topic among its partitions (`docs/design/retention.md#one-limit-for-a-whole-topic`). Pure.
//!
//! All partitions get the same *share*. A smaller partition keeps all its records, and a larger one keeps the share.
//!
//! ```text
//!   limit 100         ....                 . deleted
//!                     ....   ....          # kept
//!   share 45  - - - - #### - #### - - - -
//!                     ####   ####   ####
//!   sizes              80     60     10    45 + 45 + 10 = 100
//! ```

use crate::numbers::saturate;

/// Most topics in one heartbeat, and in its answer.
pub const HEARTBEAT_TOPICS_MAX: usize = 1024;
/// Most sizes of partitions in one heartbeat. The largest topic fits.
pub const HEARTBEAT_SIZES_MAX: usize = 16_384;

/// Returns the bytes that each partition may keep, if the topic may keep `limit` and its partitions have `sizes`.
///
/// The result stays safe with incomplete knowledge. If sizes are missing or have grown since, a partition that reaches the
/// share still means that the topic keeps `limit`. Trimming a partition to the share does not change the share.
pub fn share(limit: u64, sizes: impl IntoIterator<Item = u64>) -> u64 {
    let mut sizes: Vec<u64> = sizes.into_iter().collect();
    sizes.sort_unstable();
    let mut left = limit;
    let mut sharing = saturate::<u64>(sizes.len());
    for size in sizes {
        let equal_part = left.div_ceil(sharing);
        // The largest partition may take all that the others leave.
        if size >= equal_part || sharing == 1 {
            return equal_part;
        }
        left -= size;
        sharing -= 1;
    }
    limit
}

/// The size of a partition whose unread records stay, whatever its share is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldSize {
    /// All records.
    pub bytes: u64,
    /// The records that stay. 0 in a topic that does not keep unread records.
    pub unread_bytes: u64,
}

/// As [`share`]. Unread records beyond the share lower it, so that other partitions delete their read records instead.
///
/// The result is safe only together with these sizes: a partition must keep its `unread_bytes` even after they are read.
pub fn share_beside_unread(limit: u64, sizes: &[HeldSize]) -> u64 {
    let plain = share(limit, sizes.iter().map(|size| size.bytes));
    if sizes.iter().all(|size| size.unread_bytes <= plain) {
        return plain;
    }
    let kept = |share: u64| -> u128 {
        sizes.iter().map(|size| u128::from(size.bytes.min(share).max(size.unread_bytes))).sum()
    };
    // Finds the least share with which the topic keeps its limit.
    let mut range = 1..plain;
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        range = if kept(middle) >= limit.into() { range.start..middle } else { middle + 1..range.end };
    }
    range.start
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn kept(sizes: &[u64], share: u64) -> u64 {
        sizes.iter().map(|size| share.min(*size)).sum()
    }

    #[test]
    fn large_partitions_divide_what_the_small_ones_leave() {
        for (limit, sizes, expected) in [
            (100, &[80, 60, 10][..], 45),
            (100, &[500, 0, 0, 0], 100),
            (100, &[50, 50, 50, 50], 25),
            (100, &[10, 20, 30], 70),
            (100, &[], 100),
            (1, &[9, 9, 9], 1),
            (u64::MAX, &[u64::MAX, u64::MAX], 1 << 63),
        ] {
            assert_eq!(share(limit, sizes.iter().copied()), expected, "{limit} for {sizes:?}");
        }
    }

    #[test]
    fn read_records_give_way_to_the_unread_ones_of_other_partitions() {
        for (sizes, expected) in [
            (&[(50, 0), (50, 50)][..], 50),
            (&[(50, 0), (70, 70)], 30),
            (&[(50, 0), (50, 10), (70, 70)], 15),
            (&[(50, 0), (120, 120)], 1),
            (&[(10, 0), (70, 70)], 90),
        ] {
            let held: Vec<_> =
                sizes.iter().map(|&(bytes, unread_bytes)| HeldSize { bytes, unread_bytes }).collect();
            assert_eq!(share_beside_unread(100, &held), expected, "{sizes:?}");
        }
    }

    proptest! {
        #[test]
        fn a_topic_keeps_its_limit_and_no_more(limit in 1..20_000_u64, sizes in prop::collection::vec(0..2000_u64, 1..40)) {
            let found = share(limit, sizes.iter().copied());
            prop_assert!(kept(&sizes, found) >= limit.min(sizes.iter().sum()));
            prop_assert!(kept(&sizes, found - 1) < limit);
            prop_assert_eq!(share(limit, sizes.iter().map(|size| found.min(*size))), found);
        }

        #[test]
        fn missing_and_outgrown_sizes_delete_nothing_within_the_limit(
            limit in 1..20_000_u64,
            partitions in prop::collection::vec((0..2000_u64, 0..2000_u64, any::<bool>()), 1..40),
        ) {
            let known = partitions.iter().filter(|(_, _, is_known)| *is_known).map(|(size, _, _)| *size);
            let now: Vec<u64> = partitions.iter().map(|(size, grown, _)| size + grown).collect();
            prop_assert!(kept(&now, share(limit, known)) >= limit.min(now.iter().sum()));
        }
    }
}
