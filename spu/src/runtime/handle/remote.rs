//! The records of a node that are in the object store: for consumers, and for the tasks that upload.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_proto::backup::uploaded_log;
use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId, ProducerId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::remote::log_of;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, RemoteLog};
use plimsoll_storage::log::AbortedTransaction;
use plimsoll_tier::{ReadError, Tier, Wanted};
use tokio::sync::{mpsc, oneshot, watch};

use super::NodeHandle;
use crate::runtime::convert::offset;
use crate::runtime::refusal;
use crate::runtime::request::{FetchFrom, FetchJob, Fetched, ListOffsetsJob};
use crate::runtime::shared::Routes;
use crate::runtime::shared::remote::{DueUpload, Links, RecoveryCall};

/// Length of the queues of the tasks.
const QUEUED_MAX: usize = 4096;
/// Clients wait 5 s for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(4);
/// A change is proposed again if the metadata does not show it after this time.
const PROPOSE_AGAIN: Duration = Duration::from_secs(1);
/// An order to delete records waits this long for their upload.
const COPY_WAIT_MAX: Duration = Duration::from_secs(2);
const NO_STORE: &str = "the node has no setting object_store";

/// A node, for the object store.
#[derive(Clone, Copy)]
pub(crate) struct RemoteHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl<'a> RemoteHandle<'a> {
    /// Gives the node its store. Returns its changes for the controllers, and the led partitions that have work. Call it once.
    pub(crate) fn connect(
        self,
        tier: Option<Arc<Tier>>,
        recoveries: mpsc::Sender<RecoveryCall>,
    ) -> (mpsc::Receiver<v1::RemoteChange>, mpsc::Receiver<DueUpload>) {
        let ((changes, proposed), (due, woken)) = (mpsc::channel(QUEUED_MAX), mpsc::channel(QUEUED_MAX));
        self.node.shared().remote.links.get_or_init(|| Links { tier, changes, due, recoveries });
        (proposed, woken)
    }

    pub(crate) fn tier(self) -> Option<&'a Tier> {
        self.node.shared().remote.tier()
    }

    /// The error that has kept the node from using the store for some seconds.
    pub(crate) fn failure(self) -> Option<String> {
        self.node.shared().remote.failure.borrow().clone()
    }

    /// Sets [`Self::failure`]. A node without a store fails as soon as it holds a topic that needs one.
    pub(crate) fn set_failure(self, failure: Option<String>) {
        let holds = |routes: &Routes| {
            let mut tiered =
                routes.image.topics.values().filter(|it| it.config.is_some_and(|it| it.remote_storage));
            let me = self.node.shared().spu.0;
            tiered.any(|topic| topic.partitions.iter().flat_map(|it| &it.replicas).any(|it| it.spu_id == me))
        };
        let lacks_store = self.tier().is_none() && holds(&self.node.shared().routes.borrow());
        self.node.shared().remote.failure.send_replace(failure.or(lacks_store.then(|| NO_STORE.to_owned())));
    }

    /// Heartbeats name these back-ups.
    pub(crate) fn set_other_backups(self, folders: Vec<String>) {
        self.node.shared().remote.other_backups.send_replace(folders);
    }

    /// The reason why the node can't go on with a recovery. Heartbeats tell it.
    pub(crate) fn recovery_obstacle(self) -> &'a watch::Sender<Option<ErrorDetail>> {
        &self.node.shared().remote.recovery_obstacle
    }

    /// Tests the store, for `plimsoll doctor`.
    pub(crate) async fn check(self) -> v1::CheckObjectStoreResponse {
        let Some(tier) = self.tier() else { return v1::CheckObjectStoreResponse::default() };
        let (clock, began) = (self.node.clock(), self.node.clock().now());
        let checked = clock.timeout(ANSWER_MAX, tier.store.check(self.node.cluster_id())).await;
        let silent = |_| Err(format!("no answer in {} s", ANSWER_MAX.as_secs()));
        v1::CheckObjectStoreResponse {
            url: tier.store.url().to_owned(),
            failure: checked.unwrap_or_else(silent).err().unwrap_or_default(),
            took_ms: millis(clock.now().saturating_sub(began)),
        }
    }

    /// Begins a recovery, or asks for its result.
    pub(crate) async fn recover(
        self,
        request: v1::RecoverRequest,
    ) -> Result<v1::RecoverResponse, ErrorDetail> {
        let links = self.node.shared().remote.links.get().ok_or_else(refusal::shutting_down)?;
        let (reply, answer) = oneshot::channel();
        links.recoveries.try_send((request, reply)).map_err(|_| refusal::busy("recoveries"))?;
        answer.await.map_err(|_| refusal::shutting_down())?
    }

    /// Adds the records to an answer that [awaits them](Fetched::awaits_download), if they come by the deadline.
    pub(super) async fn complete(
        self,
        job: FetchJob,
        fetched: Fetched,
        deadline: Duration,
    ) -> Result<Fetched, ErrorDetail> {
        let (image, from, log_end) = (self.node.metadata(), fetched.next_offset, fetched.high_watermark);
        let Some(log) = log_of(&image, &job.partition).filter(|log| from.get() < log.end) else {
            return Ok(fetched);
        };
        if from < log.start_offset() {
            return Err(match job.from {
                FetchFrom::Offset(_) => refusal::trimmed(from, log.start_offset(), log_end),
                FetchFrom::Earliest | FetchFrom::Latest => {
                    refusal::remote("the oldest ones have just expired")
                }
            });
        }
        let limit = if job.read_committed { fetched.last_stable_offset } else { fetched.high_watermark };
        let wanted = Wanted { from: from.get(), limit: limit.get(), bytes_max: job.bytes_max };
        let reading =
            self.tier().ok_or_else(|| refusal::remote(NO_STORE))?.reader.read(job.partition, log, wanted);
        let read = match deadline.saturating_sub(self.node.clock().now()) {
            Duration::ZERO => reading.now_or_never(),
            left => self.node.clock().timeout(left, reading).await.ok(),
        };
        let records = match read {
            None => return Ok(fetched),
            Some(Ok(records)) => records,
            Some(Err(ReadError::Gap { to })) => return Err(refusal::gap(from, offset(to), log_end)),
            Some(Err(ReadError::Store(error))) => return Err(refusal::remote(error)),
        };
        let aborted = records.aborted.iter().filter(|_| job.read_committed).map(|it| AbortedTransaction {
            producer: ProducerId(it.producer_id),
            first_offset: offset(it.first_offset),
            marker_offset: offset(it.marker_offset),
        });
        let (aborted, next_offset) = (aborted.collect(), offset(records.next_offset));
        Ok(Fetched { batches: records.batches, aborted, next_offset, ..fetched })
    }

    /// Corrects the result of a local search by time, if an evicted record is the first.
    pub(super) async fn search(
        self,
        partition: PartitionId,
        timestamp_ms: i64,
        mut ends: v1::ListOffsetsResponse,
    ) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
        let (image, local_start) = (self.node.metadata(), ends.remote.map_or(0, |remote| remote.local_start));
        let evicted = log_of(&image, &partition).filter(|log| log.start < local_start.min(log.end));
        let Some(log) = evicted else { return Ok(ends) };
        let reader = &self.tier().ok_or_else(|| refusal::remote(NO_STORE))?.reader;
        let found =
            self.node.clock().timeout(ANSWER_MAX, reader.search(partition, log, (timestamp_ms, local_start)));
        let found = found.await.map_err(refusal::remote)?.map_err(refusal::remote)?;
        ends.offset_at_timestamp = found.or(ends.offset_at_timestamp);
        Ok(ends)
    }

    /// Gives the back-up a moment to take the records before `to`, which are about to be deleted. Its commits may still need them.
    pub(super) async fn copy_first(self, partition: PartitionId, to: Option<Offset>) -> Option<()> {
        let image = self.node.metadata();
        image.object_store.as_ref().filter(|_| self.failure().is_none())?.backs_up_within()?;
        let job = ListOffsetsJob { partition, any_replica: false, timestamp_ms: None };
        let ends = self.node.list_offsets(job).await.ok()?;
        let end = Some(to.map_or(u64::MAX, Offset::get).min(ends.high_watermark))
            .filter(|end| *end > ends.log_start)?;
        self.node.shared().remote.wake((partition, end));
        let has_them =
            |routes: &Arc<Routes>| uploaded_log(&routes.image, &partition).is_none_or(|log| log.end >= end);
        let mut routes = self.node.shared().routes.subscribe();
        let copied = async { drop(routes.wait_for(has_them).await) };
        self.node.clock().timeout(COPY_WAIT_MAX, copied).await.ok()
    }

    /// Ends an order to delete the records before `to`, after the local log has moved its start. Returns the new start.
    pub(super) async fn delete(
        self,
        partition: PartitionId,
        (to, local_start): (Option<Offset>, Offset),
        deadline: Duration,
    ) -> Result<Offset, ErrorDetail> {
        let image = self.node.metadata();
        let Some(info) = image.partition(&partition).filter(|_| log_of(&image, &partition).is_some()) else {
            return Ok(local_start);
        };
        let (led, to) = ((partition, LeaderEpoch(info.leader_epoch)), to.unwrap_or(local_start));
        let left = deadline.saturating_sub(self.node.clock().now()).max(PROPOSE_AGAIN);
        let committed = self.node.clock().timeout(left, self.commit(led, to.get(), None)).await;
        let why = "the controllers have not committed the new start of the log yet; try again";
        committed.map_err(|_| ErrorDetail::unknown(Reason::TimedOut, why))?;
        Ok(log_of(&self.node.metadata(), &partition).map_or(local_start, RemoteLog::start_offset))
    }

    /// Proposes a change until the metadata shows it, or that it can't be made any more. Returns false in that case.
    pub(super) async fn commit(
        self,
        led: (PartitionId, LeaderEpoch),
        start: u64,
        next: Option<RemoteLog>,
    ) -> bool {
        let outcome = |routes: &Arc<Routes>| match (uploaded_log(&routes.image, &led.0), &next) {
            (None, _) => Some(false),
            (Some(log), None) => (log.start >= start).then_some(true),
            (Some(log), Some(next)) => (log.version >= next.version).then(|| {
                (log.version, &log.manifest) == (next.version, &next.manifest) && log.start >= start
            }),
        };
        let mut routes = self.node.shared().routes.subscribe();
        loop {
            if let Some(is_made) = outcome(&routes.borrow_and_update()) {
                return is_made;
            }
            self.node.shared().remote.propose(led, start, next.clone());
            let shown = async { drop(routes.wait_for(|routes| outcome(routes).is_some()).await) };
            let _ = self.node.clock().timeout(PROPOSE_AGAIN, shown).await;
        }
    }
}
