//! Finds the offsets that are no longer needed. If an operator has set the retention time, the rules are those of Apache Kafka:
//!
//! | an offset | goes |
//! |---|---|
//! | of a deleted topic | at once |
//! | of a topic that names the group | never |
//! | of a group without members | after the retention time, from its commit or from the last member, whichever is later |
//! | of a topic to which no member subscribes | after the retention time, from its commit |
//!
//! By default, an offset of an existing topic only becomes *dormant* after that time, because a consumer that returns would
//! otherwise skip its records. Dormant offsets go when their store needs the room, the oldest first.
//!
//! A pending offset counts as a commit, because the group needs its old offset if the transaction aborts. So a transaction that
//! hangs delays the expiry by the retention time at most.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::action::Action;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::{counted, millis};
use plimsoll_proto::v1::Actor;
use plimsoll_storage::offsets::{GroupOffsets, OffsetValue, PendingOffsets};

use super::named::ends_of;
use crate::calls::Peers;
use crate::runtime::NodeHandle;

const DORMANT_AFTER: Duration = Duration::from_secs(7 * 24 * 3600);
/// Number of checks within the retention time.
const LOOKS: u32 = 10;
const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// A client may know a new topic before its coordinator does. So a topic that the coordinator has never seen counts as
/// deleted only this long after a commit.
const UNKNOWN_TOPIC_GRACE: Duration = Duration::from_secs(600);

/// The topics that the members of a group subscribe to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reading {
    /// The group has no members, and waits for none.
    Nothing,
    Topics(BTreeSet<String>),
    /// Members may come back, or they are no consumers. They may read any topic.
    Unknown,
}

impl Reading {
    pub(super) fn may_include(&self, topic: &str) -> bool {
        match self {
            Self::Nothing => false,
            Self::Topics(topics) => topics.contains(topic),
            Self::Unknown => true,
        }
    }
}

/// Schedules the checks, and decides which offsets go.
#[derive(Debug)]
pub(super) struct Expiry {
    keep: Duration,
    /// True if an operator has set `keep`.
    is_set: bool,
    next: Duration,
    /// Topics that this node has lately seen disappear, with the time.
    deleted: BTreeMap<TopicId, Duration>,
}

impl Expiry {
    /// The first check is due some time after `now`.
    pub(super) fn new(retention: Option<Duration>, now: Duration) -> Self {
        let keep = retention.unwrap_or(DORMANT_AFTER);
        Self {
            keep,
            is_set: retention.is_some(),
            next: now.saturating_add(pause(keep)),
            deleted: BTreeMap::new(),
        }
    }

    /// Makes the next check due at this time, or earlier.
    pub(super) fn look_by(&mut self, time: Duration) {
        self.next = self.next.min(time);
    }

    /// Notes the topics that were deleted between two versions of the metadata. A check is then due. So it is after the note
    /// of a shortened log: reading lowers the offsets, which must happen before the next note replaces this one.
    pub(super) fn follow(&mut self, before: &MetadataImage, after: &MetadataImage, now: Duration) {
        self.deleted.retain(|_, at| now.saturating_sub(*at) < 2 * UNKNOWN_TOPIC_GRACE);
        if after.version <= before.version {
            return;
        }
        for (id, was) in &before.topics {
            match after.topics.get(id) {
                Some(is)
                    if was.partitions.iter().zip(&is.partitions).all(|(a, b)| a.shortened == b.shortened) =>
                {
                    continue;
                }
                Some(_) => {}
                None => drop(self.deleted.insert(*id, now)),
            }
            self.look_by(now);
        }
    }

    /// Keeps only those offsets of a group whose time is over. `before_ms` is from [`Self::look`].
    pub(super) fn pick(
        &self,
        kept: &mut GroupOffsets,
        reading: &Reading,
        image: &MetadataImage,
        before_ms: u64,
    ) {
        let is_left_long_ago =
            kept.group.is_none_or(|group| !group.has_members && group.changed_ms < before_ms);
        let may_expire = *reading != Reading::Nothing || is_left_long_ago;
        let pending = kept.pending.latest();
        kept.offsets.retain(|partition, value| match image.topics.get(&partition.topic_id) {
            Some(topic) => {
                let written_ms =
                    pending.get(partition).map_or(0, |it| it.committed_ms).max(value.committed_ms);
                may_expire && written_ms < before_ms && !reading.may_include(&topic.name)
            }
            None => self.is_deleted(partition.topic_id, value, before_ms),
        });
    }

    /// Takes the [`last_commit_ms`] of each group whose offsets are past their time. Those from the returned time on stay.
    /// A store that needs room loses the older half.
    pub(super) fn dormant_from_ms(&self, mut last_commits: Vec<u64>, needs_room: bool) -> u64 {
        if self.is_set {
            return u64::MAX;
        }
        last_commits.sort_unstable();
        let middle = last_commits.get(last_commits.len().saturating_sub(1) / 2);
        middle.filter(|_| needs_room).map_or(0, |ms| ms.saturating_add(1))
    }

    /// The partitions of deleted topics in which a group has pending offsets.
    pub(super) fn orphans(
        &self,
        pending: &PendingOffsets,
        image: &MetadataImage,
        before_ms: u64,
    ) -> Vec<PartitionId> {
        let mut latest = pending.latest();
        latest.retain(|partition, value| {
            !image.topics.contains_key(&partition.topic_id)
                && self.is_deleted(partition.topic_id, value, before_ms)
        });
        latest.into_keys().collect()
    }

    /// True if the topic of an offset is deleted, given that the metadata lacks it.
    fn is_deleted(&self, topic_id: TopicId, value: &OffsetValue, before_ms: u64) -> bool {
        let unknown_before_ms =
            before_ms.saturating_add(millis(self.keep)).saturating_sub(millis(UNKNOWN_TOPIC_GRACE));
        self.deleted.contains_key(&topic_id) || value.committed_ms < unknown_before_ms
    }

    /// If a check is due, returns the time before which unused groups are dead, in milliseconds since 1970.
    /// `None` if no check is due, or if the cluster time is not known.
    pub(super) fn look(&mut self, now: Duration, cluster_ms: Option<u64>) -> Option<u64> {
        if now < self.next {
            return None;
        }
        let before_ms = cluster_ms?.saturating_sub(millis(self.keep));
        self.next = now.saturating_add(pause(self.keep));
        Some(before_ms)
    }
}

fn pause(keep: Duration) -> Duration {
    (keep / LOOKS).min(PAUSE_MAX)
}

/// The time of the last commit of a group in a topic that exists.
pub(super) fn last_commit_ms(kept: &GroupOffsets, image: &MetadataImage) -> Option<u64> {
    let existing =
        kept.offsets.iter().filter(|(partition, _)| image.topics.contains_key(&partition.topic_id));
    existing.map(|(_, value)| value.committed_ms).max()
}

/// Returns whether a group has no members and its log entries show no change since `before_ms`.
pub(super) fn is_dead(kept: &GroupOffsets, before_ms: u64) -> bool {
    let committed =
        kept.offsets.values().chain(kept.pending.latest().into_values()).map(|value| value.committed_ms);
    let changed = kept.group.map(|group| group.changed_ms);
    let newest = committed.chain(changed).max().unwrap_or(0);
    !kept.group.is_some_and(|group| group.has_members) && newest < before_ms
}

/// Makes an event for each of these expired offsets that has held unread records.
pub(super) async fn report_release(
    node: &NodeHandle,
    peers: &Peers,
    group: &str,
    offsets: BTreeMap<PartitionId, OffsetValue>,
) {
    // Controllers of version 0.3 refuse a kind that they do not know.
    let is_known = node.metadata().feature_level.has(Feature::NamedGroups);
    let action = if is_known { Action::OffsetsExpired } else { Action::OffsetsDeleted };
    for (partition, OffsetValue { offset, .. }) in offsets {
        let unread = ends_of(node, peers, partition).await.map(|ends| {
            ends.records_end.unwrap_or(ends.high_watermark).saturating_sub(offset.get().max(ends.log_start))
        });
        let records = match unread {
            Some(0) => continue,
            Some(count) => counted(count, "unread record"),
            None => "the records after it".to_owned(),
        };
        let mut event = action
            .in_partition(partition, format!("offset {offset} has expired, and no longer holds {records}"));
        group.clone_into(&mut event.group);
        node.actions().note(&Actor::default(), event);
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, TopicId};
    use plimsoll_storage::offsets::{GroupValue, OffsetValue};

    use super::*;

    const DAY_MS: u64 = 24 * 3600 * 1000;

    fn days(days: u64) -> Duration {
        Duration::from_secs(days * 24 * 3600)
    }

    fn group(committed: &[u64], changed: Option<(u64, bool)>) -> GroupOffsets {
        let offset = |(index, committed_ms): (u32, &u64)| {
            let partition = PartitionId { topic_id: TopicId([1; 16]), index };
            let (offset, leader_epoch) = (Offset::ZERO, LeaderEpoch(0));
            let (committed_ms, metadata) = (*committed_ms, String::new());
            (partition, OffsetValue { offset, leader_epoch, owner_epoch: 0, committed_ms, metadata })
        };
        let group =
            changed.map(|(changed_ms, has_members)| GroupValue { has_members, changed_ms, session_ms: 0 });
        GroupOffsets { group, offsets: (0..).zip(committed).map(offset).collect(), ..GroupOffsets::default() }
    }

    #[test]
    fn a_group_is_dead_when_all_of_it_is_old_and_it_has_no_members() {
        for (kept, dead) in [
            (group(&[10, 20], None), true),
            (group(&[10, 100], None), false),
            (group(&[10], Some((20, false))), true),
            (group(&[10], Some((100, false))), false),
            (group(&[10], Some((20, true))), false),
            (group(&[], Some((20, false))), true),
        ] {
            assert_eq!(is_dead(&kept, 100), dead, "{kept:?}");
        }
    }

    #[test]
    fn groups_are_looked_at_in_time_and_only_when_the_time_is_known() {
        let start_ms = 20_000 * DAY_MS;
        let mut expiry = Expiry::new(None, Duration::ZERO);
        let hour = Duration::from_secs(3600);
        for (now, cluster_ms, before_ms) in [
            (Duration::ZERO, Some(start_ms), None),
            (hour, None, None),
            (hour, Some(start_ms), Some(start_ms - 7 * DAY_MS)),
            (hour, Some(start_ms), None),
            (2 * hour, Some(start_ms + 3_600_000), Some(start_ms + 3_600_000 - 7 * DAY_MS)),
        ] {
            assert_eq!(expiry.look(now, cluster_ms), before_ms, "at {now:?}");
        }
    }

    fn image(version: u64, has_topic: bool) -> MetadataImage {
        let topic = plimsoll_proto::v1::TopicInfo { name: "t".to_owned(), ..Default::default() };
        let topics = has_topic.then_some((TopicId([1; 16]), topic)).into_iter().collect();
        MetadataImage {
            version: plimsoll_proto::ids::MetadataVersion(version),
            topics,
            ..MetadataImage::empty()
        }
    }

    fn picked(expiry: &Expiry, mut kept: GroupOffsets, reading: &Reading, has_topic: bool) -> Vec<u32> {
        expiry.pick(&mut kept, reading, &image(9, has_topic), 100);
        kept.offsets.keys().map(|partition| partition.index).collect()
    }

    #[test]
    fn an_old_offset_expires_unless_a_member_may_read_its_topic() {
        let expiry = Expiry::new(None, Duration::ZERO);
        let topics = |name: &str| Reading::Topics([name.to_owned()].into());
        for (changed, reading, expected) in [
            (None, Reading::Nothing, &[0][..]),
            (Some((20, false)), Reading::Nothing, &[0]),
            (Some((100, false)), Reading::Nothing, &[]),
            (Some((20, true)), Reading::Nothing, &[]),
            (Some((100, true)), topics("other"), &[0]),
            (Some((20, true)), topics("t"), &[]),
            (Some((20, true)), Reading::Unknown, &[]),
        ] {
            assert_eq!(
                picked(&expiry, group(&[10, 100], changed), &reading, true),
                expected,
                "{changed:?} {reading:?}"
            );
        }
    }

    #[test]
    fn offsets_go_with_their_topic_but_not_because_the_metadata_is_behind() {
        let (mut expiry, now) = (Expiry::new(None, Duration::ZERO), Duration::from_secs(1));
        let kept = || group(&[6 * DAY_MS, 7 * DAY_MS], Some((20, true)));
        expiry.follow(&image(2, true), &image(1, false), now);
        assert_eq!(picked(&expiry, kept(), &Reading::Unknown, false), [0], "the topic may be new");
        assert_eq!(expiry.look(now, Some(DAY_MS)), None);
        expiry.follow(&image(2, true), &image(3, false), now);
        assert_eq!(picked(&expiry, kept(), &Reading::Unknown, false), [0, 1]);
        assert!(expiry.look(now, Some(DAY_MS)).is_some());
    }

    #[test]
    fn the_note_of_a_shortened_log_makes_a_check_due() {
        let noted = |version, leader_epoch| {
            let shortened =
                Some(Box::new(plimsoll_proto::v1::ShortenedLog { leader_epoch, end: 0, at_ms: 0 }));
            let mut image = image(version, true);
            let topic = image.topics.get_mut(&TopicId([1; 16])).expect("one topic");
            topic.partitions.push(plimsoll_proto::v1::PartitionInfo { shortened, ..Default::default() });
            image
        };
        let (mut expiry, now) = (Expiry::new(None, Duration::ZERO), Duration::from_secs(1));
        for (epoch, is_due) in [(1, false), (2, true)] {
            expiry.follow(&noted(1, 1), &noted(2, epoch), now);
            assert_eq!(expiry.look(now, Some(DAY_MS)).is_some(), is_due);
        }
    }

    #[test]
    fn short_times_are_looked_at_often_and_long_ones_every_hour() {
        assert_eq!(pause(Duration::from_secs(10)), Duration::from_secs(1));
        assert_eq!(pause(days(7)), Duration::from_secs(3600));
    }
}
