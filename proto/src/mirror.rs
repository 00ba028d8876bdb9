//! Rules for mirrored topics that servers and tools share (`docs/design/mirror.md`).

use crate::ids::TopicId;
use crate::image::MetadataImage;
use crate::v1::{
    ErrorDetail, FlawKind, MirrorNotes, MirrorProgress, OnPressure, Reason, TopicConfig, TopicInfo,
};

/// Longest text of a problem in a report, in bytes.
pub const PROBLEM_BYTES_MAX: usize = 400;
/// Longest id of a source, in bytes.
pub const CLUSTER_BYTES_MAX: usize = 200;
/// Most parts of one request to append copies.
pub const PARTS_MAX: usize = 1024;
/// A mirror that has not reported for this long counts as dead.
const SILENCE_MS_MAX: u64 = 300_000;
/// A copy that has made no progress for this long stands still. Ordinary transactions end sooner.
const STILL_MS_MAX: u64 = 300_000;
/// Most shortfalls of a stored account.
pub const SHORTFALLS_MAX: usize = 50;
/// A setting of a promoted topic that Kafka clients get only if they ask for it by name. Its value has the id of the source, the id
/// of the topic there, and [`MirrorNotes::parting_offsets`], with a space between two of them.
pub const PARTED_AT: &str = "plimsoll.parted.at";

impl TopicInfo {
    /// True while only a mirror may append.
    pub fn is_mirrored(&self) -> bool {
        self.mirror.as_ref().is_some_and(|mirror| mirror.promoted_ms == 0)
    }

    /// The configuration by which the nodes delete records. A mirrored topic has no limits until its promotion.
    pub fn acting_config(&self) -> Option<TopicConfig> {
        self.config.map(|config| if self.is_mirrored() { without_limits(config) } else { config })
    }

    /// Checks that a client may change the logs of this topic. `what` names the change.
    ///
    /// # Errors
    /// `INVALID_TOPIC` until the promotion.
    pub fn require_own(&self, what: &str) -> Result<(), Box<ErrorDetail>> {
        if !self.is_mirrored() {
            return Ok(());
        }
        let why = format!("topic '{}' is mirrored; {what} in the source, or promote it first", self.name);
        Err(Box::new(ErrorDetail::not_written(Reason::InvalidTopic, why)))
    }
}

/// The configuration of a copy that deletes only the records that its source has deleted. Its segments are as short as
/// its limits would make them, so that these delete exactly after the promotion.
pub fn without_limits(config: TopicConfig) -> TopicConfig {
    const SEGMENTS_A_RETENTION: u64 = 12;
    const SEGMENTS_A_LIMIT: u64 = 16;
    const SEGMENT_BYTES_MIN: u64 = 256 << 10;
    let part = |limit: u64, parts: u64, least: u64| if limit == 0 { 0 } else { (limit / parts).max(least) };
    let lowest = |values: &[u64]| values.iter().copied().filter(|value| *value > 0).min().unwrap_or(0);
    let limit_bytes = lowest(&[config.retention_bytes, config.retention_topic_bytes]);
    TopicConfig {
        segment_ms: lowest(&[config.segment_ms, part(config.retention_ms, SEGMENTS_A_RETENTION, 1)]),
        segment_bytes: lowest(&[
            config.segment_bytes,
            part(limit_bytes, SEGMENTS_A_LIMIT, SEGMENT_BYTES_MIN),
        ]),
        retention_ms: 0,
        retention_bytes: 0,
        retention_topic_bytes: 0,
        keeps_unread: false,
        on_pressure: OnPressure::Refuse.into(),
        ..config
    }
}

/// Cuts a text to [`PROBLEM_BYTES_MAX`].
pub fn shortened(text: &str) -> String {
    let letters = text.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= PROBLEM_BYTES_MAX);
    letters.map(|(_, letter)| letter).collect()
}

/// As [`TopicInfo::is_mirrored`]; false for an unknown topic.
pub fn is_mirrored(image: &MetadataImage, topic: TopicId) -> bool {
    image.topics.get(&topic).is_some_and(TopicInfo::is_mirrored)
}

impl MirrorNotes {
    /// For each partition of a promoted topic, the offset before which its records came from the source. It is 0 if the source
    /// had replaced some of them. Empty if the promotion has stored no ends.
    pub fn parting_offsets(&self) -> Vec<u64> {
        let mut offsets = self.promoted_ends.clone();
        for flaw in self.flaws.iter().filter(|flaw| flaw.kind() == FlawKind::Diverged) {
            if let Some(offset) = offsets.get_mut(flaw.partition as usize) {
                *offset = 0;
            }
        }
        offsets
    }
}

impl MirrorProgress {
    /// The reason why somebody must look after the mirror of a topic that was created at `since_ms`.
    pub fn danger(&self, since_ms: u64, now_ms: u64) -> Option<&'static str> {
        let age = |ms: u64| now_ms.saturating_sub(ms.max(since_ms));
        if self.stopped_partitions > 0 {
            Some("stopped")
        } else if age(self.reported_ms) > SILENCE_MS_MAX {
            Some("silent")
        } else if self.stands_still(since_ms) {
            Some("stands still")
        } else {
            (self.is_at_risk || (self.kept_ms > 0 && age(self.caught_up_ms) > self.kept_ms / 2))
                .then_some("at risk")
        }
    }

    /// True if the last report told of records or commits that had waited for long. Earlier mirrors report only whole rounds.
    pub fn stands_still(&self, since_ms: u64) -> bool {
        let moved_ms = self.moved_ms.or(Some(self.complete_ms).filter(|ms| *ms > 0));
        // A round takes some seconds, however briefly the source keeps its tombstones.
        const STILL_MS_MIN: u64 = 30_000;
        let limit_ms = match self.kept_ms {
            0 => STILL_MS_MAX,
            kept_ms => (kept_ms / 2).clamp(STILL_MS_MIN, STILL_MS_MAX),
        };
        moved_ms.is_some_and(|ms| self.reported_ms.saturating_sub(ms.max(since_ms)) > limit_ms)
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

    #[test]
    fn a_copy_stands_still_after_five_minutes_or_half_of_the_retention() {
        for (moved_ms, complete_ms, kept_ms, expected) in [
            (Some(700_000), 1, 0, false),
            (Some(699_999), 999_999, 0, true),
            (Some(959_999), 0, 80_000, true),
            (Some(980_000), 0, 1000, false),
            (Some(0), 0, 0, true),
            (None, 699_999, 0, true),
            (None, 0, 0, false),
        ] {
            let report = MirrorProgress {
                reported_ms: 1_000_000,
                moved_ms,
                complete_ms,
                kept_ms,
                ..Default::default()
            };
            assert_eq!(report.stands_still(5), expected, "{report:?}");
        }
    }
}
