//! Orders and questions of an operator for one volume.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Offset, PartitionId, TopicId, VolumeId};
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::volume::{LogLoss, OpenError, VolumeIdentity, replace_volume};
use plimsoll_tier::Local;
use tokio::sync::oneshot;

use super::NodeHandle;
use crate::runtime::messages::WorkerHandle;
use crate::runtime::messages::work::{BegunDryRun, Order, Reply, Work};
use crate::runtime::meter::survey::GroupLag;
use crate::runtime::refusal;
use crate::runtime::shared::missing::MissingVolume;

/// Longest wait for the creation of a volume, which syncs a few small files.
const REPLACE_MAX: Duration = Duration::from_secs(10);
/// Clients wait 5 s for an answer.
const DRY_RUN_MAX: Duration = Duration::from_secs(4);
/// Most lags in one answer.
const LAGS_MAX: usize = 1000;

/// A node, for operators.
#[derive(Clone, Copy)]
pub struct OrdersHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl<'a> OrdersHandle<'a> {
    /// Returns the records that reclaim would delete to get `target_free_bytes` of free space. With
    /// `execute`, they are deleted soon after. Cancel safe, but an order that was given is carried out.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume.
    pub async fn reclaim(
        self,
        volume_id: &[u8],
        target_free_bytes: u64,
        execute: bool,
    ) -> Result<v1::PlanReclaimResponse, ErrorDetail> {
        self.order(volume_id, |reply| Order::Reclaim { target_free_bytes, execute, reply }).await
    }

    /// Returns the records that a topic would lose on a volume with the settings `config`. Cancel safe.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume; `TIMED_OUT` if the disk or the object store is too slow.
    pub async fn plan_retention(
        self,
        volume_id: &[u8],
        topic: TopicId,
        config: v1::TopicConfig,
        floors: BTreeMap<PartitionId, Offset>,
    ) -> Result<v1::PlanRetentionResponse, ErrorDetail> {
        let late = || ErrorDetail::not_written(Reason::TimedOut, "the dry run takes too long; try again");
        let planned = async {
            let turn = self.node.shared().dry_run.clone().lock_owned().await;
            let config = Box::new(config);
            let BegunDryRun { local, uploaded, evicted } =
                self.order(volume_id, |reply| Order::Retention { topic, config, floors, reply }).await?;
            let (tell, told) = oneshot::channel();
            self.node.host().tasks.spawn_blocking("dry run", move || {
                // Sending fails if the caller no longer waits.
                drop(tell.send(local.finish()));
                drop(turn);
            });
            let losses = told.await.map_err(|_| late())?;
            let logs =
                losses.into_iter().map(|loss| self.with_uploaded(loss, uploaded.get(&loss.partition.index)));
            let mut logs: Vec<_> = join_all(logs).await.into_iter().flatten().collect();
            for log in &mut logs {
                let evicted = evicted.get(&log.partition).copied().unwrap_or_default();
                log.kept_from = log.kept_from.max(evicted.local_start);
                log.deleted_bytes = log.deleted_bytes.max(evicted.evicted_bytes);
            }
            Ok(v1::PlanRetentionResponse { logs })
        };
        self.node.clock().timeout(DRY_RUN_MAX, Box::pin(planned)).await.map_err(|_| late())?
    }

    /// Adds the loss in the object store to that on the disk. `None` if the store can't be read.
    async fn with_uploaded(self, loss: LogLoss, uploaded: Option<&Local>) -> Option<v1::RetentionOfLog> {
        let (kept_from, expired_bytes) = match uploaded.filter(|log| !log.remote.is_empty()) {
            None => (0, 0),
            // All uploaded records are older than the deleted ones.
            Some(log) if loss.deleted_bytes > 0 => (0, log.remote.bytes),
            Some(log) => self.node.remote().tier()?.uploader.expiry_under(&log.remote, log.retention).await?,
        };
        Some(v1::RetentionOfLog {
            partition: loss.partition.index,
            kept_from: loss.kept_from.get().max(kept_from),
            deleted_bytes: loss.deleted_bytes + expired_bytes,
            freed_bytes: loss.freed_bytes,
        })
    }

    /// Returns the sizes of all logs of a volume, or of one topic on it. Begins with the log after `after`,
    /// and returns at most 10,000 logs.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume.
    pub async fn logs(
        self,
        volume_id: &[u8],
        topic: Option<TopicId>,
        after: Option<PartitionId>,
    ) -> Result<v1::ListLogsResponse, ErrorDetail> {
        self.order(volume_id, |reply| Order::Logs { topic, after, reply }).await
    }

    /// Lowers the mark of ReadOnly by `bytes` for the time `ttl`. With 0 bytes, restores it.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if the volume can't lend that many bytes. The error's `limit` is the number that it
    /// can lend.
    pub async fn borrow(
        self,
        volume_id: &[u8],
        bytes: u64,
        ttl: Duration,
        dry_run: bool,
    ) -> Result<v1::BorrowResponse, ErrorDetail> {
        self.order(volume_id, |reply| Order::Borrow { bytes, ttl, dry_run, reply }).await
    }

    /// Makes a volume behave as if it were at `level`, for the time `ttl`. `None` ends that.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if `level` is not one that a lack of space causes, or if the volume really is short
    /// of space.
    pub async fn drill(
        self,
        volume_id: &[u8],
        level: Option<DiskLevel>,
        ttl: Duration,
        dry_run: bool,
    ) -> Result<v1::DrillResponse, ErrorDetail> {
        self.order(volume_id, |reply| Order::Drill { level, ttl, dry_run, reply }).await
    }

    /// Starts a scrub of a volume, unless one is running, and returns its progress and findings. With
    /// `only_tell` starts none.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume; `VOLUME_FAILED` if it has failed or is stuck.
    pub async fn scrub(self, volume_id: &[u8], only_tell: bool) -> Result<v1::ScrubResponse, ErrorDetail> {
        self.order(volume_id, |reply| Order::Scrub { only_tell, reply }).await
    }

    /// Returns the groups that have not read everything in the partitions that the volume leads. Does not
    /// wait for the volume.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume.
    pub fn group_lags(
        self,
        volume_id: &[u8],
        is_seen: impl Fn(&v1::GroupLag) -> bool,
    ) -> Result<v1::ListGroupLagsResponse, ErrorDetail> {
        let survey = self.worker(volume_id)?.view.borrow().survey.clone();
        let behind = survey.groups.iter().filter(|(_, lag)| lag.records > 0);
        let lag = |((group, topic), lag): (&(std::sync::Arc<str>, _), &GroupLag)| v1::GroupLag {
            group: group.to_string(),
            topic_id: plimsoll_proto::ids::TopicId::to_bytes(*topic),
            lag_ms: millis(lag.time),
            unread_records: lag.records,
            next_to_go: lag.next_to_go,
            expires_in_ms: lag.expires_in.map(millis),
        };
        let mut lags: Vec<v1::GroupLag> = behind.map(lag).filter(is_seen).collect();
        lags.sort_by_key(|lag| Reverse((lag.lag_ms, lag.unread_records)));
        lags.truncate(LAGS_MAX);
        let deleted = self.node.shared().meter.commits.unread().into_iter();
        let deleted_unread = deleted.map(|(group, records)| (group.to_string(), records)).collect();
        Ok(v1::ListGroupLagsResponse { lags, deleted_unread })
    }

    /// Returns the free space of a volume during the last hour.
    ///
    /// # Errors
    /// As [`OrdersHandle::group_lags`].
    pub fn free_space(self, volume_id: &[u8]) -> Result<v1::ListFreeSpaceResponse, ErrorDetail> {
        Ok(self.worker(volume_id)?.activity.meter().free_space.list(self.node.clock().now()))
    }

    /// Declares the empty directory of a volume to be its new disk: the directory gets the identity of the
    /// volume. The running node does not use it; the next start does. With `dry_run` only checks.
    ///
    /// Returns when the identity is durable. Cancel safe, but work that has begun continues.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no empty directory for the volume; `VOLUME_FAILED` if the disk
    /// returns an error or does not answer.
    pub async fn replace_volume(
        self,
        volume_id: &[u8],
        dry_run: bool,
    ) -> Result<v1::ReplaceResponse, ErrorDetail> {
        let shared = self.node.shared();
        let missing = shared.missing.iter().find(|missing| missing.id.0 == volume_id).cloned();
        let MissingVolume { id, disk } = missing.ok_or_else(|| {
            refusal::invalid("the data directory of this volume is not empty, or the volume does not exist")
        })?;
        let identity = VolumeIdentity { cluster_id: shared.cluster_id, spu_id: shared.spu, volume_id: id };
        let label = disk.label();
        let (tell, told) = oneshot::channel();
        self.node.host().tasks.spawn_blocking("replace volume", move || {
            let failed = |error| OpenError::Disk { directory: disk.label(), error };
            // This fails if something else is mounted at the path by now.
            let replaced = disk.space().map_err(failed).and_then(|sample| {
                if !dry_run {
                    replace_volume(disk.as_ref(), identity)?;
                }
                Ok(sample)
            });
            // Sending fails if the caller no longer waits.
            drop(tell.send(replaced));
        });
        let refused = |why: String| ErrorDetail::not_written(Reason::VolumeFailed, why);
        match self.node.clock().timeout(REPLACE_MAX, told).await {
            Ok(Ok(Ok(sample))) => {
                if !dry_run {
                    tracing::warn!(volume = label, id = %id, "an operator declared this empty directory to be the new disk of the volume");
                }
                Ok(v1::ReplaceResponse {
                    capacity_bytes: sample.total_bytes,
                    free_bytes: sample.available_bytes,
                })
            }
            Ok(Ok(Err(error @ OpenError::ForeignIdentity { .. }))) => {
                Err(refusal::invalid(error.to_string()))
            }
            Ok(Ok(Err(error))) => Err(refused(error.to_string())),
            Ok(Err(_)) | Err(_) => Err(refused(format!("{label} does not answer"))),
        }
    }

    async fn order<T>(
        self,
        volume_id: &[u8],
        order: impl FnOnce(Reply<T>) -> Order,
    ) -> Result<T, ErrorDetail> {
        let worker = self.worker(volume_id)?;
        let (reply, answer) = oneshot::channel();
        self.node.ask(worker, Work::Order(order(reply)), answer, Duration::ZERO).await?
    }

    fn worker(self, volume_id: &[u8]) -> Result<&'a WorkerHandle, ErrorDetail> {
        let found = VolumeId::from_slice(volume_id).ok().and_then(|id| self.node.workers().get(&id));
        found.ok_or_else(|| refusal::invalid("the volume does not exist on this node"))
    }
}
