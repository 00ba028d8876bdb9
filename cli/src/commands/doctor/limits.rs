//! Checks that the limits of the topics keep the volumes from filling.

use plimsoll_client::{ClusterStatusResponse, TopicInfo};

use super::Check;
use crate::limits;

const SUMS: &str = "size limits";

pub(super) fn checks(topics: &[TopicInfo], status: &ClusterStatusResponse) -> Vec<Check> {
    let overbooked = limits::overbooked(topics, status);
    let mut checks: Vec<Check> =
        overbooked.iter().map(|volume| Check::warn(SUMS, volume.to_string(), limits::LOWER_LIMITS)).collect();
    if checks.is_empty() {
        let uncounted = limits::only_by_age(topics)
            .map(|names| format!("; limited only by age, and not counted: {names}"));
        checks.push(Check::pass(
            SUMS,
            format!("they fit every volume of known size{}", uncounted.unwrap_or_default()),
        ));
    }
    checks.extend(limits::unlimited(topics).map(|found| Check::warn("no limit", found, limits::SET_LIMIT)));
    checks
}
