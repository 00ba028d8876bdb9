//! The pure rules of one volume, fed as its worker feeds them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_controller::placement::testing::World;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_spu::forecast::{Forecaster, Outlook, TopicLoad, VolumeLoad};
use plimsoll_spu::room::{GrowthAccount, LogSize, Prospects, Runaways, VolumeSpace};

use super::story::Story;

/// A node looks far more often. The looks take most of the time of a run.
pub(super) const LOOK_EVERY_HOURS: u64 = 4;

/// The bytes that pressure may free on a volume.
struct Freeable(u64);

impl Prospects for Freeable {
    fn needs_room(&self, _topic: TopicId) -> bool {
        true
    }

    fn can_free(&self, bytes: u64, _floods: &BTreeSet<TopicId>) -> bool {
        self.0 >= bytes
    }
}

#[derive(Default)]
pub(super) struct VolumeRules {
    number: u32,
    account: GrowthAccount,
    runaways: Runaways,
    forecaster: Forecaster,
    logs: BTreeSet<PartitionId>,
    /// At the last look.
    foreign_bytes: u64,
}

impl VolumeRules {
    pub(super) fn start(world: &World, story: &Story, number: u32) -> Self {
        let mut rules = Self { number, foreign_bytes: world.disks[&number].foreign, ..Self::default() };
        for (log, bytes) in logs(world, story, number) {
            rules.account.set_log(log, LogSize { bytes, is_arriving: false });
            rules.logs.insert(log);
        }
        rules
    }

    /// Forgets all but the stopped topics.
    pub(super) fn restart(&mut self, world: &World, story: &Story) {
        let runaways = Runaways::with_stopped(self.runaways.stopped().clone());
        *self = Self { runaways, ..Self::start(world, story, self.number) };
    }

    pub(super) fn stops(&self, topic: TopicId) -> bool {
        self.runaways.stopped().contains_key(&topic)
    }

    pub(super) fn stopped(&self) -> impl Iterator<Item = TopicId> {
        self.runaways.stopped().keys().copied()
    }

    /// Follows the sizes of the logs. Returns the topics that it has stopped now.
    pub(super) fn review(&mut self, world: &World, story: &Story) -> Vec<TopicId> {
        let mut gone = std::mem::take(&mut self.logs);
        for (log, bytes) in logs(world, story, self.number) {
            if !gone.remove(&log) {
                self.account.set_log(log, LogSize { bytes: 0, is_arriving: true });
            }
            self.account.set_log(log, LogSize { bytes, is_arriving: false });
            self.account.note_writer(log, story.writer_of(log.topic_id));
            self.logs.insert(log);
        }
        gone.into_iter().for_each(|log| self.account.remove_log(log));
        let disk = &world.disks[&self.number];
        let space = self.space(world);
        self.account.set_usable(disk.capacity - disk.foreign, space);
        let before: BTreeSet<TopicId> = self.stopped().collect();
        let growth = self.account.take_growth();
        self.runaways.review(&self.account, &growth, space, &Freeable(world.freeable_on(self.number)));
        self.stopped().filter(|topic| !before.contains(topic)).collect()
    }

    fn space(&self, world: &World) -> VolumeSpace {
        let disk = &world.disks[&self.number];
        VolumeSpace {
            free_bytes: world.free(self.number),
            slow_below: disk.throttle_mark() + disk.floor() - disk.reclaim_mark(),
            stop_below: disk.throttle_mark(),
            read_only_below: disk.read_only_mark(),
        }
    }

    /// Must be called every [`LOOK_EVERY_HOURS`].
    pub(super) fn look(&mut self, world: &World, story: &Story) -> Outlook {
        let mut topics = BTreeMap::new();
        // A topic that pressure may trim keeps the same bytes all the time.
        let kept = logs(world, story, self.number).filter(|(log, _)| !world.freeable.contains_key(log));
        for (log, _) in kept.filter(|(_, bytes)| *bytes > 0) {
            let id = log.topic_id;
            topics.entry(id).or_insert_with(|| TopicLoad {
                kept: self.account.bytes_of(id) as f64,
                grown: self.account.take_change(id) as f64,
                ..TopicLoad::UNLIMITED
            });
        }
        let disk = &world.disks[&self.number];
        let free_bytes = world.free(self.number) + world.freeable_on(self.number);
        let marks = [disk.reclaim_mark(), disk.throttle_mark(), disk.read_only_mark()];
        let load = VolumeLoad {
            topics,
            others_grown: disk.foreign as f64
                - std::mem::replace(&mut self.foreign_bytes, disk.foreign) as f64,
            room: marks.map(|mark| free_bytes.saturating_sub(mark) as f64),
        };
        self.forecaster.observe(&load, Duration::from_secs(LOOK_EVERY_HOURS * 3600));
        let space = VolumeSpace { free_bytes, ..self.space(world) };
        self.forecaster
            .outlook(&load, |expected| self.runaways.bytes_until_stop(&self.account, space, expected))
    }
}

/// The logs of a volume, without the offset stores.
pub(super) fn logs(world: &World, story: &Story, number: u32) -> impl Iterator<Item = (PartitionId, u64)> {
    world.logs(number).filter(|(log, _)| log.topic_id != story.offsets)
}

pub(super) fn growth_of(outlook: &Outlook) -> BTreeMap<TopicId, u64> {
    let growth = outlook.growth.iter();
    growth.map(|growth| (TopicId::from_slice(&growth.topic_id).unwrap(), growth.bytes_in_hour)).collect()
}
