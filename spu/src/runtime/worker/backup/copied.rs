//! The logs of which the object store has a copy. A replica leads only when it has every record of that copy.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::backup::is_copied;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::log::{Cleaned, OpenTransaction};
use plimsoll_storage::volume::LogChange;

use crate::replica::must_start_afresh;
use crate::runtime::convert::offset;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::remote::may_differ;

/// Pause between two looks at all copies.
const PAUSE: Duration = Duration::from_secs(1);

/// The copied logs of one volume.
#[derive(Debug, Default)]
pub(crate) struct CopiedLogs {
    logs: BTreeMap<PartitionId, Option<Refill>>,
    next_look_at: Duration,
}

/// A replica waits for the records of its copy, and then leads in this epoch.
#[derive(Clone, Copy, Debug)]
struct Refill {
    epoch: LeaderEpoch,
    /// The log is known to be a beginning of the copy.
    agrees: bool,
}

/// The next step of a refill.
pub(crate) enum Lack {
    Change(LogChange),
    /// The records from this offset on.
    Records(Offset),
    /// The copy knows the outcome of this transaction, but ends before its marker.
    Marker(OpenTransaction),
    /// The first batch has deleted records before this offset.
    Deletion(Offset),
}

impl CopiedLogs {
    /// Takes the replicas of the volume from new metadata.
    pub(crate) fn assign<'a>(
        &mut self,
        image: &MetadataImage,
        replicas: impl Iterator<Item = (PartitionId, &'a v1::TopicConfig)>,
    ) {
        let copied = replicas.filter(|(_, config)| is_copied(image.object_store.as_ref(), config));
        self.logs = copied.map(|(id, _)| (id, self.logs.get(&id).copied().flatten())).collect();
    }

    /// All logs, if a look at them is due.
    pub(crate) fn due(&mut self, now: Duration) -> Vec<PartitionId> {
        if now < self.next_look_at {
            return Vec::new();
        }
        self.next_look_at = now + PAUSE;
        self.logs.keys().copied().collect()
    }

    /// Notes that only a refill keeps the replica from leading.
    pub(crate) fn await_refill(&mut self, partition: PartitionId, epoch: LeaderEpoch) {
        if !self.is_refilled(&partition, epoch) {
            self.logs.insert(partition, Some(Refill { epoch, agrees: false }));
        }
    }

    pub(crate) fn is_refilled(&self, partition: &PartitionId, epoch: LeaderEpoch) -> bool {
        self.logs.get(partition).copied().flatten().is_some_and(|refill| refill.epoch == epoch)
    }

    pub(crate) fn note_agreement(&mut self, partition: PartitionId, epoch: LeaderEpoch) {
        self.logs.insert(partition, Some(Refill { epoch, agrees: true }));
    }

    /// `None` if the replica has all that its copy has.
    pub(crate) fn lack(
        &self,
        logs: &LocalLogs,
        partition: &PartitionId,
        info: &v1::PartitionInfo,
    ) -> Option<Lack> {
        let agrees = self.logs.get(partition)?.is_some_and(|it| it.epoch.0 == info.leader_epoch && it.agrees);
        let (copy, log) = (info.remote.as_deref()?, logs.volume().log(partition)?);
        let (start, end, dropped_to) = (copy.start_offset(), copy.covered_to(), offset(copy.dropped_to));
        let is_short = log.log_end < end;
        if copy.is_empty() {
            return is_short.then_some(Lack::Change(LogChange::Trim(end)));
        }
        // Behind lost records, a refilled log does not have the last epoch of the copy.
        let differs = (is_short || copy.lost_records == 0) && may_differ(logs, partition, info, &log);
        let of_copy = Cleaned { dropped_to, ..Cleaned::default() };
        let revives = is_short
            && must_start_afresh(logs.volume().cleaned(partition), (log.log_end, log.log_end), of_copy);
        if !agrees && (differs || revives) {
            return Some(Lack::Change(LogChange::Afresh { at: log.log_start, dropped_to }));
        }
        if is_short {
            return Some(Lack::Records(log.log_end.max(start)));
        }
        let transactions = logs.volume().transactions(partition).filter(|it| it.is_certain())?;
        let mut open = transactions.open().filter_map(|open| transactions.certainly_open(open.producer));
        let unended = open.find(|open| open.first_offset.max(log.log_start) < end && open.end_offset > start);
        unended.map(Lack::Marker).or((agrees && log.log_start < start).then_some(Lack::Deletion(start)))
    }
}
