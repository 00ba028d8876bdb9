//! Room for the offsets of consumer groups.

use plimsoll_client::VolumeFacts;

use super::codes::Code;
use super::evaluate::{Found, Member};

/// The alert `PlimsollOffsetsNearFull` has the same mark.
const NEAR_FULL_PERCENT: u64 = 80;

/// Adds a volume on which the offsets are near the size to which their store can grow.
pub(super) fn look(spu: u32, facts: &VolumeFacts, found: &mut Found) {
    let percent = facts.offsets_bytes.saturating_mul(100).checked_div(facts.offsets_limit_bytes);
    let Some(percent) = percent.filter(|percent| *percent >= NEAR_FULL_PERCENT) else { return };
    let name = format!("spu {spu} {}", facts.path);
    let detail = format!("the offsets of groups need {percent} % of the room that they can get");
    found.add(Code::OffsetsNearFull, Member { name, detail, since_ms: None }, Vec::new());
}
