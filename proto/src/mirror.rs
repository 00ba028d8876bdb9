//! Rules for mirrored topics that servers and tools share (`docs/rfcs/0061-mirror.md`).

use crate::ids::TopicId;
use crate::image::MetadataImage;
use crate::v1::{MirrorProgress, TopicInfo};

/// Longest text of a problem in a report, in bytes.
pub const PROBLEM_BYTES_MAX: usize = 400;
/// Longest id of a source, in bytes.
pub const CLUSTER_BYTES_MAX: usize = 200;
/// Most parts of one request to append copies.
pub const PARTS_MAX: usize = 1024;
/// A mirror that has not reported for this long counts as dead.
const SILENCE_MS_MAX: u64 = 300_000;

impl TopicInfo {
    /// True while only a mirror may append.
    pub fn is_mirrored(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.promoted_ms == 0)
    }
}

/// As [`TopicInfo::is_mirrored`]; false for an unknown topic.
pub fn is_mirrored(image: &MetadataImage, topic: TopicId) -> bool {
    image.topics.get(&topic).is_some_and(TopicInfo::is_mirrored)
}

impl MirrorProgress {
    /// The reason why somebody must look after the mirror of a topic that was created at `since_ms`.
    pub fn danger(&self, since_ms: u64, now_ms: u64) -> Option<&'static str> {
        let age = |ms: u64| now_ms.saturating_sub(ms.max(since_ms));
        if self.stopped_partitions > 0 {
            Some("stopped")
        } else if age(self.reported_ms) > SILENCE_MS_MAX {
            Some("silent")
        } else {
            (self.is_at_risk || (self.kept_ms > 0 && age(self.caught_up_ms) > self.kept_ms / 2))
                .then_some("at risk")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_danger_shows_without_a_running_mirror() {
        let last =
            MirrorProgress { reported_ms: 9000, caught_up_ms: 8000, kept_ms: 60_000, ..Default::default() };
        let dangers = [38_000, 38_001, 309_001].map(|now_ms| last.danger(1000, now_ms));
        assert_eq!(dangers, [None, Some("at risk"), Some("silent")]);
    }
}
