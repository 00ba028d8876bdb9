//! One request of a worker.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::{ErrorDetail, JobCounts, LockedRecords, Reason, SettledRange, Settlement};

use super::queues::Queues;
use super::reading;
use super::state::{Queue, rules_of};
use super::window::{Grant, Rules, WorkerId};

/// Longest wait for the coordinator.
const SAVE_MAX: Duration = Duration::from_secs(10);
/// Only the last batch of an answer may exceed this.
const BYTES_MAX: usize = 4 << 20;

/// The records that a worker asks for.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// With 0, the request only waits until there may be records.
    pub records_max: u32,
    /// Otherwise the last batch comes whole.
    pub is_strict: bool,
    /// The last batch may exceed it.
    pub bytes_max: usize,
    /// Longest wait for the first record.
    pub wait_max: Duration,
}

/// One request of a worker of a share group. It tells the worker nothing before a save that began after the request. So a leader that was replaced
/// delivers no record that was accepted at its successor.
pub struct ShareRequest<'a> {
    queues: &'a Queues,
    group: &'a str,
    worker: WorkerId,
    rules: Rules,
    /// The save that follows the acknowledgements in each partition.
    saves: BTreeMap<PartitionId, (Arc<Queue>, u64)>,
}

impl<'a> ShareRequest<'a> {
    /// The request of this member has just arrived.
    pub fn new(queues: &'a Queues, group: &'a str, member_id: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        hasher.write(member_id.as_bytes());
        let rules = rules_of(&queues.node.metadata().settings, group);
        Self { queues, group, worker: WorkerId(hasher.finish()), rules, saves: BTreeMap::new() }
    }

    /// Time that the worker has for a record, in milliseconds.
    pub fn lock_ms(&self) -> u32 {
        self.rules.lock.as_millis().try_into().unwrap_or(u32::MAX)
    }

    /// Checks that this node serves the queue in a partition.
    ///
    /// # Errors
    /// The partition does not exist, or has another leader.
    pub fn check(&self, partition: PartitionId) -> Result<(), ErrorDetail> {
        self.queues.open(self.group, partition).map(drop)
    }

    /// Takes acknowledgements, all or none. They count only after [`ShareRequest::confirm`].
    ///
    /// # Errors
    /// As [`ShareRequest::check`]. `INVALID_ARGUMENT`; `NOT_PARTITION_OWNER` if the worker does not hold one of the records.
    pub fn settle(&mut self, partition: PartitionId, ranges: &[SettledRange]) -> Result<(), ErrorDetail> {
        let is_valid =
            |range: &SettledRange| range.from < range.to && range.settlement() != Settlement::Unspecified;
        if !ranges.iter().all(is_valid) || !ranges.is_sorted_by(|one, next| one.to <= next.from) {
            return Err(ErrorDetail::not_written(
                Reason::InvalidArgument,
                "the ranges must ascend, and each needs an answer",
            ));
        }
        let (queue, now) = (self.queues.open(self.group, partition)?, self.queues.node.clock().now());
        let save = queue.change(|state| {
            state.set_rules(self.rules);
            state.window.settle(self.worker, ranges, now).map(|()| state.want_save())
        });
        let why = "the worker does not hold one of these records, or may not renew its lock";
        self.saves.insert(
            partition,
            (queue, save.map_err(|_| ErrorDetail::not_written(Reason::NotPartitionOwner, why))?),
        );
        Ok(())
    }

    /// Waits until the acknowledgements of a partition are durable.
    ///
    /// # Errors
    /// They may or may not count.
    pub async fn confirm(&self, partition: PartitionId) -> Result<(), ErrorDetail> {
        let Some((queue, save)) = self.saves.get(&partition) else { return Ok(()) };
        self.saved(queue, *save).await
    }

    async fn saved(&self, queue: &Queue, save: u64) -> Result<(), ErrorDetail> {
        match self
            .queues
            .node
            .clock()
            .timeout(SAVE_MAX, queue.until(|it| it.saved >= save || it.has_ended))
            .await
        {
            Ok(signals) if signals.saved >= save => Ok(()),
            Ok(_) => Err(ErrorDetail::unknown(
                Reason::NotLeader,
                "the partition has another leader, or the group was reset",
            )),
            Err(_) => Err(ErrorDetail::unknown(
                Reason::TimedOut,
                "the coordinator of the group has not stored the result",
            )),
        }
    }

    /// Ends all locks of the worker on this node. Each costs a delivery.
    pub fn release_all(&self) {
        for queue in self.queues.of_group(self.group) {
            queue.change(|state| state.release_all(self.worker));
        }
    }

    /// Locks records. Leaves out the partitions that fail [`ShareRequest::check`]. If the call is cancelled, its locks expire.
    pub async fn take(&self, partitions: &[PartitionId], demand: Demand) -> Vec<LockedRecords> {
        let host = self.queues.node.host();
        let deadline = host.clock.now() + demand.wait_max;
        loop {
            let mut queues: Vec<_> =
                partitions.iter().filter_map(|it| self.queues.open(self.group, *it).ok()).collect();
            // No partition must always come last.
            let first = usize::try_from(host.random.below(queues.len().max(1) as u64)).unwrap_or(0);
            queues.rotate_left(first);
            let locked = self.lock(&queues, demand).await;
            if !locked.is_empty() || host.clock.now() >= deadline {
                return locked;
            }
            let mut waits: FuturesUnordered<_> =
                queues.iter().map(|queue| queue.until(|it| it.has_records || it.has_ended)).collect();
            tokio::select! {
                biased;
                Some(_) = waits.next() => if demand.records_max == 0 { return locked },
                () = host.clock.sleep_until(deadline) => return locked,
            }
        }
    }

    async fn lock(&self, queues: &[Arc<Queue>], demand: Demand) -> Vec<LockedRecords> {
        let (node, mut grant) =
            (&self.queues.node, Grant::new(self.worker, demand.records_max, demand.is_strict));
        let mut bytes_left = demand.bytes_max.clamp(1, BYTES_MAX);
        let mut deliveries = Vec::new();
        for queue in queues {
            queue.change(|state| {
                state.set_rules(self.rules);
                state.visit(self.worker, node.clock().now());
            });
            if let Some(locked) =
                reading::lock(node, queue, &mut grant, bytes_left, !deliveries.is_empty()).await
            {
                bytes_left = bytes_left.saturating_sub(locked.batches.len());
                deliveries.push(self.deliver(queue, locked));
            }
        }
        join_all(deliveries).await.into_iter().flatten().collect()
    }

    async fn deliver(&self, queue: &Arc<Queue>, locked: LockedRecords) -> Option<LockedRecords> {
        let save = match self.saves.get(&queue.partition) {
            Some((settled, save)) if Arc::ptr_eq(settled, queue) => *save,
            Some(_) | None => queue.change(|state| state.want_save()),
        };
        if self.saved(queue, save).await.is_err() {
            queue.change(|state| state.window.unlock(self.worker, &locked.ranges));
            return None;
        }
        let records = locked.ranges.iter().map(|range| range.to - range.from).sum();
        let node = &self.queues.node;
        node.count_sent(queue.partition, locked.batches.len(), records);
        let retries = locked.ranges.iter().filter(|range| range.deliveries > 1);
        let redelivered = retries.map(|range| range.to - range.from).sum();
        node.count_jobs(self.group, queue.partition, &JobCounts { redelivered, ..JobCounts::default() });
        Some(locked)
    }
}
