//! The leaders of one volume whose logs may have come back shorter. Heartbeats name them until the metadata does.
//!
//! Nobody can tell whether a log that was found on the disk is an older copy. So each one counts, unless it has since caught up
//! with another leader.

use std::collections::BTreeMap;

use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1;

use super::logs::LocalLogs;
use super::logs::replica::Role;

#[derive(Debug, Default)]
pub(crate) struct ShortenedLogs {
    /// A follower with more records may still take these over.
    doubted: BTreeMap<PartitionId, v1::ShortenedLog>,
}

impl ShortenedLogs {
    pub(crate) fn reports(logs: &LocalLogs) -> Vec<v1::ShortenedReport> {
        let report = |(partition, log): (&PartitionId, &v1::ShortenedLog)| v1::ShortenedReport {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            log: Some(*log),
        };
        logs.context()
            .shared
            .shortened
            .lock()
            .ignore_poison()
            .iter()
            .take(v1::VolumeFacts::SHORTENED_MAX)
            .map(report)
            .collect()
    }

    /// A replica begins to lead. Call it before its doubts end.
    pub(crate) fn on_lead(&mut self, logs: &LocalLogs, partition: PartitionId, info: &v1::PartitionInfo) {
        let is_noted = !logs.volume().is_offset_store(&partition);
        let Some(log) = logs.volume().log(&partition).filter(|_| is_noted) else { return };
        let noted_epoch = info.shortened.as_ref().map_or(0, |noted| noted.leader_epoch);
        // The leader of the lossy epoch may have ended before its report.
        let is_first_since_loss =
            info.lossy_epoch == info.leader_epoch || log.last_epoch < Some(LeaderEpoch(info.lossy_epoch));
        let doubts = logs.doubts().of(&partition);
        let shortened = v1::ShortenedLog {
            leader_epoch: info.leader_epoch,
            end: log.log_end.get(),
            at_ms: logs.context().cluster_ms(),
        };
        let is_doubted = doubts.is_unproven() || doubts.yields_lead();
        let mut certain = logs.context().shared.shortened.lock().ignore_poison();
        if info.lossy_epoch > noted_epoch && is_first_since_loss {
            certain.insert(partition, shortened);
        } else if is_doubted && info.replicas.len() == 1 {
            certain.entry(partition).or_insert(shortened);
        } else if is_doubted {
            self.doubted.insert(partition, shortened);
        }
    }

    /// A doubt ends when the leader has committed a record, or when all replicas have followed it.
    pub(crate) fn tick(&mut self, logs: &LocalLogs) {
        let mut certain = logs.context().shared.shortened.lock().ignore_poison();
        if self.doubted.is_empty() && certain.is_empty() {
            return;
        }
        let image = logs.context().image();
        self.doubted.retain(|partition, log| {
            let replica =
                logs.replicas().get(partition).filter(|replica| replica.epoch.0 == log.leader_epoch);
            let Some(Role::Leads(leader)) = replica.map(|replica| &replica.role) else { return false };
            let is_whole =
                image.partition(partition).is_some_and(|info| info.in_sync.len() == info.replicas.len());
            let is_certain =
                leader.high_watermark().get() > log.end || (is_whole && !leader.may_lack_records());
            if is_certain {
                certain.entry(*partition).or_insert(*log);
            }
            !is_certain
        });
        certain.retain(|partition, log| {
            let noted_epoch =
                |info: &v1::PartitionInfo| info.shortened.as_ref().map_or(0, |noted| noted.leader_epoch);
            image.partition(partition).is_some_and(|info| noted_epoch(info) < log.leader_epoch)
        });
    }
}
