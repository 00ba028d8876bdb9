//! Keeps the producers of all logs within the memory that the volume has for them.
//!
//! ```text
//!   in use  0                      1/2          3/4          1
//!           |-----------------------|------------|-----------|
//!                                   |            |           logs that are not led forget their oldest producers
//!                                   |            new producers wait
//!                                   idle producers shrink, and then the longest idle are forgotten
//! ```
//!
//! Each log may have an equal share of one eighth in any case. So a crowd on some logs locks nobody out of the others.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::PartitionId;

use super::{Entry, Logs};
use crate::log::{AppendError, PRODUCER_MEMORY_BYTES, PartitionLog, Producers};
use crate::volume::VolumeSettings;
use crate::volume::context::Context;

/// Pause between two looks at all producers.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// A refusal is told for this long.
const REFUSAL_TOLD: Duration = Duration::from_secs(10);
/// Producers whose last batches lie in the same second are forgotten together.
const SECOND_MS: u64 = 1000;

/// The memory of the producers of one volume.
#[derive(Default)]
pub(super) struct ProducerMemory {
    pub(super) used_bytes: usize,
    look_at: Duration,
    refuses_until: Duration,
}

pub(crate) fn bytes_max(settings: &VolumeSettings) -> usize {
    settings.producers_max * PRODUCER_MEMORY_BYTES
}

fn share_of_a_log(settings: &VolumeSettings, logs: usize) -> usize {
    bytes_max(settings) / 8 / logs.max(1)
}

impl Logs {
    pub(crate) fn producer_bytes(&self) -> usize {
        self.producers.used_bytes
    }

    pub(crate) fn refuses_producers(&self, now: Duration) -> bool {
        now < self.producers.refuses_until
    }

    pub(crate) fn note_role(&mut self, partition: &PartitionId, is_led: bool) {
        self.entries.entry(*partition).and_modify(|entry| entry.is_led = is_led);
    }

    /// Checks that the leader of a log can remember the producer of this batch.
    pub(crate) fn admit_producer(
        &mut self,
        partition: &PartitionId,
        header: &BatchHeader,
        cx: &Context,
    ) -> Result<(), AppendError> {
        let Some(batch) =
            header.producer.filter(|_| self.producers.used_bytes >= bytes_max(&cx.settings) / 4 * 3)
        else {
            return Ok(());
        };
        let share = share_of_a_log(&cx.settings, self.count());
        let producers = self.get(partition).ok_or(AppendError::NotFound)?.log().producers();
        if producers.get(batch.id).is_some() || producers.memory_bytes() < share {
            return Ok(());
        }
        self.producers.refuses_until = cx.time.now() + REFUSAL_TOLD;
        Err(AppendError::TooManyProducers)
    }

    /// Lets idle producers give way, if a look is due.
    pub(crate) fn look_at_producers(&mut self, cx: &Context) {
        if cx.time.now() >= self.producers.look_at {
            self.producers.look_at = cx.time.now() + LOOK_EVERY;
            self.relieve_producers(cx);
        }
    }

    fn relieve_producers(&mut self, cx: &Context) {
        if !cx.time.knows_cluster_time() {
            return;
        }
        let now_ms = cx.time.ms();
        let wanted = bytes_max(&cx.settings) / 2;
        let used = &mut self.producers.used_bytes;
        let mut logs: Vec<_> = self.entries.values_mut().filter_map(Entry::log_mut).collect();
        logs.iter_mut().for_each(|log| log.bound_producer_times(now_ms));
        if *used <= wanted {
            return;
        }
        let mut idle_bytes = BTreeMap::<u64, usize>::new();
        for log in &mut logs {
            *used -= log.reduce_producers(|producers| producers.shrink_idle(now_ms));
            for (used_ms, bytes) in log.producers().idle(now_ms) {
                *idle_bytes.entry(used_ms / SECOND_MS).or_default() += bytes;
            }
        }
        let mut left = *used;
        let going = idle_bytes.into_iter().take_while(|(_, bytes)| {
            let is_needed = left > wanted;
            left -= bytes;
            is_needed
        });
        let Some((second, _)) = going.last() else { return };
        let forget = |producers: &mut Producers| producers.forget_idle((second + 1) * SECOND_MS, now_ms);
        *used -= logs.iter_mut().map(|log| log.reduce_producers(forget)).sum::<usize>();
    }

    /// Counts a change of the producers of one log. Replication can't wait, so it may need room at once.
    pub(super) fn count_producers(&mut self, before: usize, after: usize, cx: &Context) {
        self.producers.used_bytes = self.producers.used_bytes + after - before;
        if after > before && self.producers.used_bytes > bytes_max(&cx.settings) {
            self.relieve_producers(cx);
            let count = self.count();
            let followed = self.entries.values_mut().filter(|entry| !entry.is_led).filter_map(Entry::log_mut);
            cut_back(followed.collect(), count, &mut self.producers.used_bytes, &cx.settings);
        }
    }
}

/// Lets those of these logs with the most producers forget their oldest ones, until a sixteenth of the memory is free. The
/// volume has `count` logs.
pub(crate) fn cut_back(
    mut logs: Vec<&mut PartitionLog>,
    count: usize,
    used_bytes: &mut usize,
    settings: &VolumeSettings,
) {
    let share = share_of_a_log(settings, count);
    let mut most = logs.iter().map(|log| log.producers().memory_bytes()).max().unwrap_or(0);
    while *used_bytes > bytes_max(settings) / 16 * 15 && most > share {
        most = share.max(most / 8 * 7);
        for log in logs.iter_mut().filter(|log| log.producers().memory_bytes() > most) {
            *used_bytes -= log.reduce_producers(|producers| producers.keep_latest(most));
        }
    }
}
