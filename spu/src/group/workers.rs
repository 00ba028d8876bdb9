//! The members of share groups, and their partitions. Pure.
//!
//! They are only in memory. Workers may share a partition, so a new coordinator need not wait for them: they join again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::settings::group::SHARE_SESSION;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::GroupOffsets;

use super::coordinator::{GROUPS_MAX, MEMBERS_MAX};
use super::{Assignor, ConsumerGroup, ConsumerGroupMember, ConsumerTold, Refusal, by_topic};

/// Longer than a write to the offset store and a read of it may take together.
const STORE_LAG_MAX: Duration = Duration::from_secs(30);
/// Pause between two looks at all workers.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// A heartbeat of a worker.
#[derive(Clone, Debug, Default)]
pub struct WorkerBeat {
    /// The id that the worker has chosen.
    pub member_id: String,
    /// The epoch from the last answer; 0 to join.
    pub epoch: i32,
    /// `None` if they have not changed.
    pub topics: Option<BTreeSet<String>>,
    /// Rack of the client.
    pub rack: Option<String>,
    /// Name that the client gives itself.
    pub client: String,
    /// Address of the client.
    pub host: String,
}

impl WorkerBeat {
    /// The epoch of a worker that leaves.
    pub const LEAVES: i32 = -1;
}

#[derive(Debug, Default)]
struct Worker {
    epoch: i32,
    topics: BTreeSet<String>,
    assigned: BTreeSet<PartitionId>,
    rack: Option<String>,
    client: String,
    host: String,
    heard_at: Duration,
    session: Duration,
}

/// The share groups of one coordinator, also those without members.
#[derive(Debug, Default)]
pub(super) struct Workers {
    groups: BTreeMap<String, BTreeMap<String, Worker>>,
    /// Groups whose last change a read of the store may still lack, and the time of that change.
    changed_at: BTreeMap<String, Duration>,
    ticked_at: Duration,
}

impl Workers {
    /// Keeps the groups that have members or a stored state. `kept` was read earlier, so it does not count for a group that
    /// has just changed.
    pub(super) fn follow(&mut self, kept: &BTreeMap<String, GroupOffsets>) {
        let has_changed = |name: &String| self.changed_at.contains_key(name);
        self.groups.retain(|name, members| !members.is_empty() || has_changed(name));
        for (name, _) in kept.iter().filter(|(name, kept)| kept.is_queue() && !has_changed(name)) {
            self.groups.entry(name.clone()).or_default();
        }
    }

    /// Notes that the members or the stored state of a group change now. Returns false if there is no such group.
    pub(super) fn note_change(&mut self, group: &str) -> bool {
        if self.has(group) {
            self.changed_at.insert(group.to_owned(), self.ticked_at);
        }
        self.has(group)
    }

    pub(super) fn has(&self, group: &str) -> bool {
        self.groups.contains_key(group)
    }

    /// Checks that consumers may use this name.
    pub(super) fn refuse(&self, group: &str) -> Result<(), ErrorDetail> {
        let why = || format!("group {group} is a share group; choose another group");
        if self.has(group) { Err(ErrorDetail::not_written(Reason::InvalidArgument, why())) } else { Ok(()) }
    }

    pub(super) fn add(&mut self, group: &str) -> Result<(), Refusal> {
        if self.groups.len() >= GROUPS_MAX && !self.has(group) {
            return Err(Refusal::Full);
        }
        self.groups.entry(group.to_owned()).or_default();
        self.note_change(group);
        Ok(())
    }

    pub(super) fn remove(&mut self, group: &str) {
        self.note_change(group);
        self.groups.remove(group);
    }

    pub(super) fn count(&self, group: &str) -> usize {
        self.groups.get(group).map_or(0, BTreeMap::len)
    }

    pub(super) fn counts(&self) -> impl Iterator<Item = (&str, usize)> {
        self.groups.iter().map(|(name, members)| (name.as_str(), members.len()))
    }

    pub(super) fn beat(
        &mut self,
        group: &str,
        beat: WorkerBeat,
        now: Duration,
        image: &MetadataImage,
    ) -> Result<ConsumerTold, Refusal> {
        let members = self.groups.get_mut(group).ok_or(Refusal::UnknownMember)?;
        match members.get(&beat.member_id) {
            None if beat.epoch != 0 => return Err(Refusal::UnknownMember),
            None if members.len() >= MEMBERS_MAX => return Err(Refusal::Full),
            Some(known) if beat.epoch > known.epoch => return Err(Refusal::FencedEpoch),
            Some(_) | None => {}
        }
        let known = members.remove(&beat.member_id).unwrap_or_default();
        if beat.epoch == WorkerBeat::LEAVES {
            self.note_change(group);
            return Ok(ConsumerTold { epoch: beat.epoch, assigned: BTreeSet::new() });
        }
        let topics = beat.topics.unwrap_or(known.topics);
        let found = topics
            .iter()
            .filter_map(|name| image.topic_by_name(name))
            .filter(|it| !plimsoll_proto::group::is_internal(&it.name));
        let assigned: BTreeSet<_> =
            found.flat_map(|topic| share_of(&beat.member_id, members, topic)).collect();
        let epoch = known.epoch.saturating_add((assigned != known.assigned).into()).max(1);
        let session = Duration::from_millis(image.settings.number_of_group(group, SHARE_SESSION).into());
        let (rack, client, host) = (beat.rack.or(known.rack), beat.client, beat.host);
        members.insert(
            beat.member_id,
            Worker { epoch, topics, assigned: assigned.clone(), rack, client, host, heard_at: now, session },
        );
        Ok(ConsumerTold { epoch, assigned })
    }

    /// Removes silent workers. `paused` is the time for which the coordinator itself did not run.
    pub(super) fn tick(&mut self, now: Duration, paused: Duration) {
        if paused.is_zero() && now < self.ticked_at + LOOK_EVERY {
            return;
        }
        self.ticked_at = now;
        self.changed_at.retain(|_, at| {
            *at = now.min(*at + paused);
            now < *at + STORE_LAG_MAX
        });
        for members in self.groups.values_mut() {
            members.retain(|_, worker| {
                worker.heard_at = now.min(worker.heard_at + paused);
                now < worker.heard_at + worker.session
            });
        }
    }

    pub(super) fn describe(&self, group: &str) -> Option<ConsumerGroup> {
        let member = |(id, worker): (&String, &Worker)| ConsumerGroupMember {
            member_id: id.clone(),
            instance_id: None,
            rack: worker.rack.clone(),
            epoch: worker.epoch,
            client: worker.client.clone(),
            host: worker.host.clone(),
            topics: worker.topics.clone(),
            pattern: String::new(),
            assigned: worker.assigned.clone(),
            target: worker.assigned.clone(),
            is_classic: false,
        };
        let members: Vec<_> = self.groups.get(group)?.iter().map(member).collect();
        let epoch = members.iter().map(|member| member.epoch).max().unwrap_or(1);
        Some(ConsumerGroup {
            state: if members.is_empty() { "Empty" } else { "Stable" },
            epoch,
            assignor: Assignor::Uniform,
            members,
        })
    }

    pub(super) fn members(&self, group: &str, now: Duration) -> Option<Vec<v1::GroupMember>> {
        let member = |(id, worker): (&String, &Worker)| v1::GroupMember {
            member_id: id.clone(),
            client: worker.client.clone(),
            topics: worker.topics.iter().cloned().collect(),
            assigned: by_topic(&worker.assigned),
            rebalancing: false,
            heartbeat_age_ms: now.saturating_sub(worker.heard_at).as_millis().try_into().unwrap_or(u64::MAX),
        };
        Some(self.groups.get(group)?.iter().map(member).collect())
    }
}

/// The partitions of a topic for one worker. Each of the n subscribers gets an n-th of the topic, rounded outward.
fn share_of(id: &str, others: &BTreeMap<String, Worker>, topic: &v1::TopicInfo) -> Vec<PartitionId> {
    let Ok(topic_id) = TopicId::from_slice(&topic.topic_id) else { return Vec::new() };
    let rivals = others.iter().filter(|(_, worker)| worker.topics.contains(&topic.name));
    let (place, workers) =
        (rivals.clone().filter(|(other, _)| other.as_str() < id).count(), rivals.count() + 1);
    let all = &topic.partitions;
    let own = &all[all.len() * place / workers..(all.len() * (place + 1)).div_ceil(workers)];
    own.iter().map(|info| PartitionId { topic_id, index: info.index }).collect()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::{LeaderEpoch, Offset};
    use plimsoll_proto::queue::QueueState;
    use plimsoll_storage::offsets::OffsetValue;

    use super::*;

    #[test]
    fn a_late_read_of_the_store_undoes_no_change_of_a_group() {
        let state = OffsetValue {
            offset: Offset::ZERO,
            leader_epoch: LeaderEpoch(1),
            owner_epoch: 0,
            committed_ms: 0,
            metadata: QueueState::new(1).to_string(),
        };
        let offsets = [(PartitionId { topic_id: TopicId([1; 16]), index: 0 }, state)].into();
        let read = [("deleted".to_owned(), GroupOffsets { offsets, ..Default::default() })].into();
        let mut workers = Workers::default();
        workers.follow(&read);
        assert!(workers.has("deleted"));

        workers.add("new").unwrap();
        workers.remove("deleted");
        workers.follow(&read);
        assert!(workers.has("new") && !workers.has("deleted"));

        workers.tick(STORE_LAG_MAX, Duration::ZERO);
        workers.follow(&BTreeMap::new());
        assert!(workers.groups.is_empty() && workers.changed_at.is_empty(), "nothing stays for ever");
    }

    #[test]
    fn each_worker_has_a_partition_and_each_partition_a_worker() {
        for (partitions, count) in [(1, 5), (5, 1), (3, 7), (7, 3), (4, 4)] {
            let (mut image, mut workers) = (MetadataImage::empty(), Workers::default());
            let infos =
                (0..partitions).map(|index| v1::PartitionInfo { index, ..Default::default() }).collect();
            let id = TopicId([1; 16]);
            image.topics.insert(
                id,
                v1::TopicInfo {
                    topic_id: id.to_bytes(),
                    name: "t".to_owned(),
                    partitions: infos,
                    ..Default::default()
                },
            );
            workers.add("g").unwrap();
            let shares = (0..2 * count).map(|turn| {
                let beat = WorkerBeat {
                    member_id: (turn % count).to_string(),
                    topics: Some(["t".to_owned()].into()),
                    ..Default::default()
                };
                workers.beat("g", beat, Duration::ZERO, &image).unwrap().assigned
            });
            let settled = shares.collect::<Vec<_>>().split_off(count);
            assert!(settled.iter().all(|share| (1..=partitions as usize / count + 2).contains(&share.len())));
            assert_eq!(settled.iter().flatten().collect::<BTreeSet<_>>().len(), partitions as usize);

            workers.tick(Duration::from_secs(60), Duration::from_secs(20));
            assert_eq!(workers.count("g"), count, "the pause of the coordinator does not count");
            workers.tick(Duration::from_secs(65), Duration::ZERO);
            assert_eq!(workers.count("g"), 0);
        }
    }
}
