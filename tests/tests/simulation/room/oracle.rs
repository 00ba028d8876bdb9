//! Judges the decisions by the bytes that the model has written. It uses no figure of the rules.

use std::collections::BTreeMap;

use plimsoll_controller::placement::testing::World;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::VolumeForecast;

use super::node::logs;
use super::story::{OFFSETS_BYTES, Story};

/// A topic with less than this part of the growth is never the cause.
const SMALL_PART: f64 = 0.1;

/// A volume at one moment.
#[derive(Clone, Copy, Default)]
struct Entry {
    free_bytes: u64,
    /// All bytes that floods have written to it so far.
    flood_bytes: u64,
    orders_bytes: u64,
}

/// The past of one volume.
#[derive(Default)]
pub(super) struct Ledger {
    entries: Vec<Entry>,
    /// The hour of each forecast, and the hour for which it has told the first refusal.
    forecasts: Vec<(f64, f64)>,
    /// The looks until forecasts count again. A new node knows no rhythm.
    unjudged_looks: u64,
    pub(super) stopped_floods: usize,
    pub(super) judged_forecasts: usize,
}

impl Ledger {
    pub(super) fn note(
        &mut self,
        world: &World,
        story: &Story,
        number: u32,
        written: &BTreeMap<PartitionId, u64>,
    ) {
        let mut entry =
            Entry { free_bytes: world.free(number), ..self.entries.last().copied().unwrap_or_default() };
        for (log, bytes) in world.logs(number).filter_map(|(log, _)| written.get_key_value(&log)) {
            entry.flood_bytes += if story.is_flood(log.topic_id) { *bytes } else { 0 };
            entry.orders_bytes += if story.is_orders(log.topic_id) { *bytes } else { 0 };
        }
        self.entries.push(entry);
    }

    pub(super) fn note_forecast(&mut self, hour: u64, forecast: VolumeForecast) {
        self.unjudged_looks = self.unjudged_looks.saturating_sub(1);
        if self.unjudged_looks == 0 && self.stopped_floods == 0 {
            let in_ms = forecast.stop_in_ms.or(forecast.read_only_in_ms);
            self.forecasts
                .push((hour as f64, hour as f64 + in_ms.map_or(f64::INFINITY, |ms| ms as f64 / 3.6e6)));
        }
    }

    pub(super) fn forget_forecasts(&mut self) {
        self.forecasts.clear();
        self.unjudged_looks = self.unjudged_looks.max(4);
    }

    /// Called after an event that nobody could foresee.
    pub(super) fn end_forecasts(&mut self) {
        self.forecasts.clear();
        self.unjudged_looks = u64::MAX;
    }

    /// The parts that floods and `orders` have in the last `bytes` that the volume has lost.
    fn parts_of_last(&self, bytes: u64) -> [f64; 2] {
        let now = self.entries[self.entries.len() - 1];
        let earlier = self.entries.iter().rev().find(|entry| entry.free_bytes >= now.free_bytes + bytes);
        let earlier = earlier.unwrap_or(&self.entries[0]);
        let lost = earlier.free_bytes.saturating_sub(now.free_bytes).max(bytes) as f64;
        [now.flood_bytes - earlier.flood_bytes, now.orders_bytes - earlier.orders_bytes]
            .map(|bytes| bytes as f64 / lost)
    }

    /// Promise 20, and the forecast.
    pub(super) fn judge(
        &mut self,
        world: &World,
        story: &Story,
        number: u32,
        stopped: &[TopicId],
        hour: f64,
    ) {
        let disk = &world.disks[&number];
        let last_room = disk.throttle_mark() - disk.read_only_mark();
        let room = world.free(number).saturating_sub(disk.read_only_mark());
        let place =
            format!("volume {number} in hour {hour:.1}, with {} % of its last room", room * 100 / last_room);
        if stopped.iter().any(|topic| !story.is_flood(*topic)) {
            assert!(
                stopped.iter().all(|topic| story.is_orders(*topic) || story.is_flood(*topic)),
                "{place} stops an innocent topic: {stopped:?}"
            );
            // Even a slow topic may not take all the room. But it must have taken a good part, and no flood may go on instead.
            let bytes = room.max(last_room / 4);
            let [floods, orders] = self.parts_of_last(bytes);
            let [_, orders_for_long] = self.parts_of_last(2 * bytes);
            let stops_floods = disk.runaways.iter().any(|topic| story.is_flood(*topic));
            assert!(
                orders.max(orders_for_long) >= SMALL_PART && (stops_floods || floods <= 2.0 * orders),
                "{place} stops orders, which has taken {orders:.2} of late, and floods {floods:.2}"
            );
        } else if !stopped.is_empty() {
            self.stopped_floods += 1;
            self.judge_forecasts(hour, &place);
        }
        if room == 0 && logs(world, story, number).any(|(log, _)| !story.is_flood(log.topic_id)) {
            let [floods, _] = self.parts_of_last(last_room / 2);
            assert!(floods < 0.75, "floods have filled {place}");
        }
    }

    fn judge_forecasts(&mut self, stop_hour: f64, place: &str) {
        for (hour, told_hour) in std::mem::take(&mut self.forecasts) {
            let is_right = (told_hour - stop_hour).abs() <= (stop_hour - hour) / 4.0 + 1.0;
            assert!(
                is_right,
                "{place} stops a flood, but in hour {hour} the forecast said hour {told_hour:.1}"
            );
            self.judged_forecasts += 1;
        }
    }
}

/// No replica may stay on a dead node if it fits beside the records that another volume must keep. A stopped flood may wait.
pub(super) fn check_rebuilt(world: &World, story: &Story, dead: u32) {
    for ((log, bytes), places) in world.bytes.iter().zip(world.places()) {
        let fits = |number: &&u32| {
            let disk = &world.disks[number];
            let held = world.used(**number) - world.freeable_on(**number);
            !places.contains(number) && held + (*bytes).max(2 * OFFSETS_BYTES) + disk.floor() < disk.capacity
        };
        let target =
            world.disks.keys().find(fits).filter(|_| places.contains(&dead) && !story.is_flood(log.topic_id));
        assert_eq!(target, None, "{log} is not rebuilt");
    }
}
