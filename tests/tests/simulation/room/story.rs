//! The cluster, the producers and the events of one run. They are drawn from the seed.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_controller::placement::testing::World;
use plimsoll_host::Random;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{OnPressure, TopicConfig};

const GIB: u64 = 1 << 30;
const CAPACITY_MAX: u64 = 16_000_000_000_000;
const DAY: u64 = 24;
/// From this hour on, nobody writes.
pub(super) const QUIET_AT: u64 = 18 * DAY;
pub(super) const END_AT: u64 = 21 * DAY;
pub(super) const OFFSETS_BYTES: u64 = 4 << 20;

#[derive(Clone, Copy, Debug)]
pub(super) enum Event {
    Restart(u32),
    Dies(u32),
    Returns(u32),
    /// Leaves this part of the last room.
    ForeignFile {
        number: u32,
        percent_left: u64,
    },
    ForeignFileGoes(u32),
}

/// One application that writes too much.
struct Flood {
    topics: BTreeSet<TopicId>,
    from_hour: u64,
    /// For each of its partitions.
    bytes_an_hour: u64,
}

pub(super) struct Story {
    capacity: u64,
    last_room: u64,
    pub(super) offsets: TopicId,
    /// Is large, and grows slowly for ever.
    orders: TopicId,
    /// Is as busy as a flood by day, and its retention keeps up.
    sessions: TopicId,
    /// Is written from Monday to Friday, and its reader deletes it every six hours.
    purged: TopicId,
    /// Never stops growing, and is trimmed.
    logs: Option<TopicId>,
    floods: Vec<Flood>,
    events: Vec<(u64, Event)>,
    is_alone: bool,
}

impl Story {
    pub(super) fn draw(seed: u64) -> (Self, World) {
        let random = Random::seeded(seed);
        let pick = |choices: &[u64]| choices[usize::try_from(random.below(choices.len() as u64)).unwrap()];
        let capacity = (GIB << (seed * 7 / 2 % 15)).min(CAPACITY_MAX);
        // Only a lone node with a slow flood has a future that can be told.
        let is_calm = seed % 5 == 1;
        let nodes = if is_calm { 1 } else { u32::try_from(pick(&[1, 3, 4, 6])).unwrap() };
        let mut world = World::of(&vec![capacity; nodes as usize]);
        let last_room = world.disks[&1].throttle_mark() - world.disks[&1].read_only_mark();
        let replicas = nodes.min(3);
        let mut create = |partitions: u64, config| {
            let partitions = u32::try_from(partitions).unwrap();
            world.placed_topic(TopicConfig { partitions, replicas, ..config }).unwrap()
        };
        let plain = TopicConfig::default();
        let offsets = create(2, TopicConfig { offsets_area_bytes: OFFSETS_BYTES, ..plain });
        let orders = create(4, plain);
        let sessions = create(2, plain);
        let purged = create(2, plain);
        let trimmed = TopicConfig { on_pressure: OnPressure::Trim.into(), ..plain };
        let logs = (random.below(2) == 0 && !is_calm).then(|| create(8, trimmed));
        let mut flood = |from_hour: u64| {
            let topics = pick(&[1, 1, if nodes == 1 { 50 } else { 6 }]);
            // The disk would be full in ten minutes, in five hours, or in five days.
            let bytes_an_hour = capacity / topics * 6 / if is_calm { 720 } else { pick(&[1, 30, 720]) };
            Flood { topics: (0..topics).map(|_| create(1, plain)).collect(), from_hour, bytes_an_hour }
        };
        let floods = vec![
            flood((1 + random.below(if is_calm { 3 } else { 6 })) * DAY),
            flood((9 + random.below(6)) * DAY),
        ];

        let node = || 1 + u32::try_from(random.below(nodes.into())).unwrap();
        let mut events: Vec<_> = (0..3).map(|_| (random.below(QUIET_AT), Event::Restart(node()))).collect();
        if random.below(2) == 0 && !is_calm {
            let number = node();
            let hour = random.below(QUIET_AT - 3 * DAY);
            events.push((hour, Event::ForeignFile { number, percent_left: 5 + random.below(200) }));
            events.push((hour + 3 * DAY, Event::ForeignFileGoes(number)));
        }
        if nodes > 3 {
            let hour = (3 + random.below(10)) * DAY;
            events.extend([(hour, Event::Dies(1)), (hour + 3 * DAY, Event::Returns(1))]);
        }
        let orders_bytes = capacity / 400 * pick(&[8, 23]);
        world
            .bytes
            .iter_mut()
            .filter(|(log, _)| log.topic_id == orders)
            .for_each(|(_, bytes)| *bytes = orders_bytes);
        let is_alone = nodes == 1;
        (
            Self { capacity, last_room, offsets, orders, sessions, purged, logs, floods, events, is_alone },
            world,
        )
    }

    pub(super) fn events_at(&self, hour: u64) -> Vec<Event> {
        self.events.iter().filter(|(at, _)| *at == hour).map(|(_, event)| *event).collect()
    }

    /// The node that has died so long before this hour that its replicas must be rebuilt now.
    pub(super) fn long_dead_at(&self, hour: u64) -> Option<u32> {
        let events = self.events_at(hour.checked_sub(2)?);
        events.into_iter().find_map(|event| if let Event::Dies(node) = event { Some(node) } else { None })
    }

    /// True while one steady flood has filled a lone node for half a day, and no second one has begun.
    pub(super) fn is_foreseeable(&self, hour: u64) -> bool {
        let [first, second] = [0, 1].map(|index| self.floods[index].from_hour);
        self.is_alone
            && self.logs.is_none()
            && (first + DAY / 2..second).contains(&hour)
            && first + 5 * DAY < second
    }

    /// The bytes that producers offer to each partition in this hour.
    pub(super) fn offered(&self, world: &World, hour: u64) -> BTreeMap<PartitionId, u64> {
        let is_day = hour % DAY < DAY / 2;
        let pace = if is_day { 3 } else { 1 };
        let hourly = |topic: TopicId| {
            let flood =
                self.floods.iter().find(|flood| flood.topics.contains(&topic) && hour >= flood.from_hour);
            match flood {
                _ if hour >= QUIET_AT => 0,
                Some(flood) => flood.bytes_an_hour,
                // It takes about a third of the last room in a week.
                None if topic == self.orders => self.last_room / 4000 * pace,
                None if topic == self.sessions && is_day => self.last_room / 200,
                None if topic == self.purged && hour / DAY % 7 < 5 => self.last_room / 200,
                None if Some(topic) == self.logs => self.capacity / 500 * pace,
                None => 0,
            }
        };
        world.bytes.keys().map(|log| (*log, hourly(log.topic_id))).filter(|(_, bytes)| *bytes > 0).collect()
    }

    pub(super) fn append(&self, world: &mut World, written: &BTreeMap<PartitionId, u64>) {
        for (log, bytes) in written {
            let size = world.bytes[log] + bytes;
            world.bytes.insert(*log, size);
            if Some(log.topic_id) == self.logs {
                world.freeable.insert(*log, size.saturating_sub(self.capacity / 200));
            }
        }
    }

    /// Each midnight, retention deletes as many sessions as the day has brought.
    pub(super) fn expire(&self, world: &mut World, hour: u64) {
        if hour.is_multiple_of(6) {
            world
                .bytes
                .iter_mut()
                .filter(|(log, _)| log.topic_id == self.purged)
                .for_each(|(_, bytes)| *bytes = 0);
        }
        if hour.is_multiple_of(DAY) {
            let sessions = world.bytes.iter_mut().filter(|(log, _)| log.topic_id == self.sessions);
            sessions.for_each(|(_, bytes)| *bytes = self.capacity / 25);
        }
    }

    pub(super) fn is_trimmed(&self, topic: TopicId) -> bool {
        Some(topic) == self.logs
    }
}
