//! The pure rules of one volume, fed as its worker feeds them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_controller::placement::testing::{Disk, World};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_spu::forecast::{Forecaster, Outlook, TopicLoad, VolumeLoad};
use plimsoll_spu::room::{Exceptions, GrowthAccount, LastRoom, LogSize, VolumeSpace};
use plimsoll_storage::space::marks::Band;

use super::story::Story;

/// A node looks far more often. The looks take most of the time of a run.
pub(super) const LOOK_EVERY_HOURS: u64 = 4;

/// The bytes that pressure may free on a volume.
struct Freeable(u64);

impl Exceptions for Freeable {
    fn is_at_limit(&self, _log: PartitionId) -> bool {
        false
    }

    fn freeable_bytes(&self) -> u64 {
        self.0
    }
}

#[derive(Default)]
pub(super) struct VolumeRules {
    number: u32,
    account: GrowthAccount,
    rule: LastRoom,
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

    /// Forgets all but the smallest sizes.
    pub(super) fn restart(&mut self, world: &World, story: &Story) {
        let rule = LastRoom::with_sizes(self.rule.smallest_sizes(&self.account, usize::MAX));
        *self = Self { rule, ..Self::start(world, story, self.number) };
    }

    pub(super) fn refused(&self) -> &BTreeSet<TopicId> {
        self.rule.refused()
    }

    /// Follows the sizes of the logs.
    pub(super) fn review(&mut self, world: &World, story: &Story) {
        let mut gone = std::mem::take(&mut self.logs);
        for (log, bytes) in logs(world, story, self.number) {
            if !gone.remove(&log) {
                self.account.set_log(log, LogSize { bytes: 0, is_arriving: true });
            }
            self.account.set_log(log, LogSize { bytes, is_arriving: false });
            self.logs.insert(log);
        }
        gone.into_iter().for_each(|log| self.account.remove_log(log));
        let space = self.space(world);
        self.rule.review(&mut self.account, space, &Freeable(world.freeable_on(self.number)));
    }

    fn space(&self, world: &World) -> VolumeSpace {
        let disk = &world.disks[&self.number];
        let free_bytes = world.free(self.number);
        let margin = (disk.throttle_mark() - disk.read_only_mark()) / 16;
        VolumeSpace {
            free_bytes,
            throttle: Band { enter: disk.throttle_mark(), exit: throttle_exit(disk) },
            read_only: Band { enter: disk.read_only_mark(), exit: disk.read_only_mark() + margin },
            is_read_only: free_bytes < disk.read_only_mark(),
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
            .outlook(&load, |expected| self.rule.bytes_until_refusal(&self.account, space, &expected))
    }
}

pub(super) fn throttle_exit(disk: &Disk) -> u64 {
    disk.throttle_mark() + disk.floor() - disk.reclaim_mark()
}

/// The logs of a volume, without the offset stores.
pub(super) fn logs(world: &World, story: &Story, number: u32) -> impl Iterator<Item = (PartitionId, u64)> {
    world.logs(number).filter(|(log, _)| log.topic_id != story.offsets)
}

pub(super) fn growth_of(outlook: &Outlook) -> BTreeMap<TopicId, u64> {
    let growth = outlook.growth.iter();
    growth.map(|growth| (TopicId::from_slice(&growth.topic_id).unwrap(), growth.bytes_in_hour)).collect()
}
