//! Judges the decisions by the bytes that the model has written. It uses no figure of the rules.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_controller::placement::testing::World;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::VolumeForecast;

use super::node::{logs, throttle_exit};
use super::story::{OFFSETS_BYTES, Story};

/// The past of one volume.
#[derive(Default)]
pub(super) struct Ledger {
    sizes: BTreeMap<PartitionId, u64>,
    is_short: bool,
    /// The bytes by which each topic is above its smallest size at the level throttle.
    growth: BTreeMap<TopicId, u64>,
    refused: BTreeSet<TopicId>,
    /// The hour of each forecast, and the hour for which it has told the first refusal.
    forecasts: Vec<(f64, f64)>,
    /// The looks until forecasts count again. A new node knows no rhythm.
    unjudged_looks: u64,
    pub(super) refusals: usize,
    pub(super) judged_forecasts: usize,
}

impl Ledger {
    pub(super) fn note(&mut self, world: &World, story: &Story, number: u32) {
        let before = std::mem::replace(&mut self.sizes, logs(world, story, number).collect());
        // The records of a replica that has just arrived are no growth.
        for (log, bytes_before) in before {
            let growth = self.growth.entry(log.topic_id).or_default();
            *growth = (*growth + self.sizes.get(&log).unwrap_or(&0)).saturating_sub(bytes_before);
        }
        let disk = &world.disks[&number];
        if !self.is_short {
            self.growth.clear();
        }
        self.is_short =
            world.free(number) < if self.is_short { throttle_exit(disk) } else { disk.throttle_mark() };
    }

    /// After a restart, a level and a refusal hold only below their marks.
    pub(super) fn restart(&mut self, world: &World, number: u32) {
        self.is_short &= world.free(number) < world.disks[&number].throttle_mark();
        self.refused.clear();
        self.forecasts.clear();
        self.unjudged_looks = self.unjudged_looks.max(4);
    }

    pub(super) fn note_forecast(&mut self, hour: u64, forecast: VolumeForecast) {
        self.unjudged_looks = self.unjudged_looks.saturating_sub(1);
        if self.unjudged_looks == 0 && self.refusals == 0 {
            let in_ms = forecast.stop_in_ms.or(forecast.read_only_in_ms);
            self.forecasts
                .push((hour as f64, hour as f64 + in_ms.map_or(f64::INFINITY, |ms| ms as f64 / 3.6e6)));
        }
    }

    /// Called after an event that nobody could foresee.
    pub(super) fn end_forecasts(&mut self) {
        self.forecasts.clear();
        self.unjudged_looks = u64::MAX;
    }

    /// Promise 20 in both directions, and the forecast.
    pub(super) fn judge(&mut self, world: &World, number: u32, hour: f64) {
        let disk = &world.disks[&number];
        let margin = i128::from(disk.throttle_mark() - disk.read_only_mark()) / 16;
        let room = i128::from(world.free(number)) - i128::from(disk.read_only_mark());
        let room_max = i128::from(throttle_exit(disk) - disk.read_only_mark());
        let after_reclaim = room + i128::from(world.freeable_on(number));
        let is_refused = |topic: &TopicId| {
            let growth = i128::from(self.growth.get(topic).copied().unwrap_or(0));
            let is_over = match self.refused.contains(topic) {
                true => growth > 3 * (room - margin),
                false => {
                    growth > 3 * room && growth > 3 * (after_reclaim - margin) && after_reclaim < room_max
                }
            };
            self.is_short && is_over && (room >= 0 || growth > 3 * margin)
        };
        let refused: BTreeSet<TopicId> =
            self.sizes.keys().map(|log| log.topic_id).filter(is_refused).collect();
        let place = format!("volume {number} in hour {hour:.1}, with {room} bytes of room");
        assert_eq!(disk.runaways, refused, "{place}, after this growth: {:?}", self.growth);
        if !refused.is_subset(&self.refused) {
            self.refusals += 1;
            self.judge_forecasts(hour, &place);
        }
        self.refused = refused;
    }

    fn judge_forecasts(&mut self, stop_hour: f64, place: &str) {
        for (hour, told_hour) in std::mem::take(&mut self.forecasts) {
            let is_right = (told_hour - stop_hour).abs() <= (stop_hour - hour) / 4.0 + 1.0;
            assert!(
                is_right,
                "{place} refuses a topic, but in hour {hour} the forecast said hour {told_hour:.1}"
            );
            self.judged_forecasts += 1;
        }
    }
}

/// No replica may stay on a dead node if it fits beside the records that another volume must keep.
pub(super) fn check_rebuilt(world: &World, dead: u32) {
    for ((log, bytes), places) in world.bytes.iter().zip(world.places()) {
        let fits = |number: &&u32| {
            let disk = &world.disks[number];
            let held = world.used(**number) - world.freeable_on(**number);
            !places.contains(number) && held + (*bytes).max(2 * OFFSETS_BYTES) + disk.floor() < disk.capacity
        };
        let target = world.disks.keys().find(fits).filter(|_| places.contains(&dead));
        assert_eq!(target, None, "{log} is not rebuilt");
    }
}
