//! Room for the offsets of consumer groups.

use plimsoll_proto::v1::VolumeFacts;

use crate::finding::{Member, Occurrences};
use crate::{Code, Subject};

/// Leaves time to act before new groups are refused.
const NEAR_FULL_PERCENT: u64 = 80;

/// New transactional ids give way from two thirds on. The note comes before that.
const CROWDED_PERCENT: u64 = 50;

/// Adds a volume on which the offsets are near the size to which their store can grow, or on which transactional ids
/// take much of it.
pub(super) fn look(spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    let share = |bytes: u64| bytes.saturating_mul(100).checked_div(facts.offsets_limit_bytes).unwrap_or(0);
    let (all, ids) = (share(facts.offsets_bytes), share(facts.transactional_id_bytes));
    let member = |detail| Member { name: format!("spu {spu} {}", facts.path), detail, since_ms: None };
    if all >= NEAR_FULL_PERCENT {
        let detail = format!("the offsets of groups need {all} % of the room that they can get");
        found.add_at(Subject::of_volume(spu, facts), Code::OffsetsNearFull, member(detail), Vec::new());
    } else if all >= CROWDED_PERCENT && ids > 0 {
        let detail = format!("the offset store is {all} % full, and transactional ids take {ids} %");
        found.add(Code::TransactionalIdsCrowded, member(detail), Vec::new());
    }
}
