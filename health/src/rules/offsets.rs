//! Room for the offsets of consumer groups.

use plimsoll_proto::v1::VolumeFacts;

use crate::finding::{Member, Occurrences};
use crate::{Code, Subject};

/// Leaves time to act before new groups are refused.
const NEAR_FULL_PERCENT: u64 = 80;

/// Adds a volume on which the offsets are near the size to which their store can grow.
pub(super) fn look(spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    let percent = facts.offsets_bytes.saturating_mul(100).checked_div(facts.offsets_limit_bytes).unwrap_or(0);
    if percent >= NEAR_FULL_PERCENT {
        let detail = format!("They need {percent} % of the room that they can get on {}.", facts.path);
        let member = Member { name: format!("spu {spu} {}", facts.path), detail, since_ms: None };
        found.add_at(Subject::of_volume(spu, facts), Code::OffsetsNearFull, member, Vec::new());
    }
}
