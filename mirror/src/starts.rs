//! Moves the start of a copy. A copy starts where its source started when the stored commits were taken.
//!
//! ```text
//!   source, now          [ 70 ........ 100 ]     the group is at 80, and the records before 70 are deleted
//!   copy       [ 40 ................... 100 ]    the last round has stored the commit 50
//! ```
//!
//! If the copy started at 70, the group would stand before the log after a fail-over, and a consumer would skip to the end.

use std::collections::BTreeMap;

use plimsoll_proto::ids::PartitionId;

use crate::lane::Lanes;
use crate::source::locked;
use crate::target;
use crate::topics::Pair;

/// Deletes the records before these offsets. After a failure, the next call tries again.
pub(crate) async fn follow(shared: &Lanes, pairs: &[Pair], starts: &BTreeMap<PartitionId, u64>) {
    let next = |pair: &Pair| locked(&shared.ledger).of(pair.id).next_start(*starts.get(&pair.id)?);
    let due: Vec<_> = pairs.iter().filter_map(|pair| Some((pair, next(pair)?))).collect();
    for (id, result) in target::raise_starts(&shared.mirror.client, &due).await {
        if let Ok(ours) = result {
            locked(&shared.ledger).of(id).our_start = ours.start;
        }
    }
}

/// The starts for a copy whose rounds do not end. Retention by age does not wait for them, and neither does a full disk.
pub(crate) async fn without_commits(
    shared: &Lanes,
    pairs: &[Pair],
    now_ms: u64,
) -> BTreeMap<PartitionId, u64> {
    let lacks_room = pairs.iter().any(|pair| locked(&shared.ledger).of(pair.id).lacks_room());
    let mut starts = BTreeMap::new();
    for pair in pairs {
        let their_start = locked(&shared.ledger).of(pair.id).theirs.start;
        let Some(start) = locked(&shared.ledger).of(pair.id).next_start(their_start) else { continue };
        if lacks_room {
            starts.insert(pair.id, start);
        } else if let Some(kept_ms) = pair.keeps.records_ms {
            let oldest_ms = now_ms.saturating_sub(kept_ms).cast_signed();
            let ours = Box::pin(shared.mirror.client.partition_ends(pair.id, Some(oldest_ms))).await;
            let expired_to = ours.map_or(0, |ours| ours.offset_at_timestamp.unwrap_or(ours.high_watermark));
            starts.insert(pair.id, start.min(expired_to));
        }
    }
    starts
}
