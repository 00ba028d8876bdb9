//! Chooses the logs that a heartbeat names, so that the controllers know all sizes and an idle node sends none. Pure.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::ids::{TopicId, VolumeId};
use plimsoll_proto::v1::ReplicaReport;

/// After this time every log is named again. So a heartbeat that the controller has missed is only late.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The state of one stream of heartbeats.
#[derive(Debug, Default)]
pub(super) struct LogSizes {
    /// The lists of the volumes that were compared last.
    seen: Vec<Arc<Vec<ReplicaReport>>>,
    /// Size, freeable bytes and end of each log in these lists.
    told: BTreeMap<(VolumeId, TopicId, u32), [u64; 3]>,
    waiting: VecDeque<ReplicaReport>,
    repeat_at: Duration,
}

impl LogSizes {
    /// Returns the reports for the next heartbeat. `volumes` has the latest list of each volume.
    pub(super) fn next(
        &mut self,
        volumes: Vec<Arc<Vec<ReplicaReport>>>,
        now: Duration,
    ) -> Vec<ReplicaReport> {
        if self.waiting.is_empty() && now >= self.repeat_at {
            *self = Self { repeat_at: now + REPEAT_AFTER, ..Self::default() };
        }
        if self.waiting.is_empty() && volumes != self.seen {
            let before = std::mem::take(&mut self.told);
            for report in volumes.iter().flat_map(|reports| reports.iter()).filter(|it| !it.is_unopened()) {
                let ids = VolumeId::from_slice(&report.volume_id)
                    .ok()
                    .zip(TopicId::from_slice(&report.topic_id).ok());
                let Some((volume, topic)) = ids else { continue };
                let log = (volume, topic, report.partition);
                let size = [report.bytes, report.freeable_bytes, report.log_end];
                self.told.insert(log, size);
                self.waiting.extend((before.get(&log) != Some(&size)).then(|| report.clone()));
            }
            self.seen = volumes;
        }
        self.waiting.drain(..self.waiting.len().min(ReplicaReport::PER_HEARTBEAT_MAX)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_logs_are_named_in_turn_then_only_changed_ones_and_all_again_after_a_minute() {
        let volumes = |first_bytes| {
            let report = |partition| ReplicaReport {
                volume_id: VolumeId([1; 16]).to_bytes(),
                topic_id: TopicId([2; 16]).to_bytes(),
                partition,
                bytes: if partition == 0 { first_bytes } else { 1 },
                ..Default::default()
            };
            vec![Arc::new((0..600).map(report).collect())]
        };
        let mut sizes = LogSizes::default();
        let beats = [(0, 5), (1, 6), (2, 6), (3, 6), (60, 6)];
        let named =
            beats.map(|(second, bytes)| sizes.next(volumes(bytes), Duration::from_secs(second)).len());
        assert_eq!(named, [512, 88, 1, 0, 512]);
    }
}
