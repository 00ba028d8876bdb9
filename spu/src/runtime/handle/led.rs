//! A partition that the node leads, for the tasks that upload it or refill it.

use std::time::Duration;

use plimsoll_proto::compaction::is_cleaned;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId};
use plimsoll_proto::v1::RemoteLog;
use plimsoll_tier::{Led, Local, Piece};
use tokio::sync::{Notify, oneshot, watch};

use super::NodeHandle;
use super::cleanings_seen::CleaningsSeen;
use crate::runtime::convert::offset;
use crate::runtime::messages::work::Work;
use crate::runtime::request::{CopyRead, RefillStep};

pub(crate) struct LedPartition {
    pub(crate) node: NodeHandle,
    pub(crate) partition: PartitionId,
    pub(crate) epoch: LeaderEpoch,
    due: Notify,
    /// The back-up should have the records before this offset.
    goal: watch::Sender<u64>,
    cleanings: watch::Sender<CleaningsSeen>,
}

impl LedPartition {
    pub(crate) fn new(node: NodeHandle, partition: PartitionId, epoch: LeaderEpoch) -> Self {
        Self {
            node,
            partition,
            epoch,
            due: Notify::new(),
            goal: watch::Sender::new(0),
            cleanings: watch::Sender::default(),
        }
    }

    /// Wakes the uploader. It takes the records before `end` even if their segment is not sealed.
    pub(crate) fn upload_to(&self, end: u64) {
        self.goal.send_modify(|goal| *goal = end.max(*goal));
        self.due.notify_one();
    }

    /// The end that a copy needs, so that it has the records which had replaced others when its present ones were read.
    pub(crate) fn whole_at(&self, copy_end: u64) -> u64 {
        self.cleanings.borrow().needed_by(copy_end)
    }

    pub(crate) async fn refill(&self, read: Option<CopyRead>) -> RefillStep {
        let Self { partition, epoch, .. } = *self;
        self.ask(|reply| Work::Refill { partition, epoch, read, reply }).await.unwrap_or(RefillStep::Wait)
    }

    async fn ask<T>(&self, work: impl FnOnce(oneshot::Sender<T>) -> Work) -> Option<T> {
        let (worker, (reply, answer)) = (self.node.worker_of(&self.partition).ok()?, oneshot::channel());
        self.node.ask(worker, work(reply), answer, Duration::ZERO).await.ok()
    }
}

impl Led for LedPartition {
    fn committed(&self) -> Option<RemoteLog> {
        Some(self.node.metadata().partition(&self.partition)?.remote.as_deref().cloned().unwrap_or_default())
    }

    async fn woken(&self) {
        self.due.notified().await;
    }

    async fn state(&self) -> Option<Local> {
        let mut local = self.ask(|reply| Work::UploadState { partition: self.partition, reply }).await??;
        let goal = *self.goal.borrow();
        // Cleaning may have made the goal a part of a longer batch, so the upload goes as far as it may.
        if local.remote.covered_to().get() < goal {
            local.due_to = local.settled_to;
        }
        if let Some(copy) = &mut local.copy {
            self.cleanings
                .send_modify(|seen| seen.committed(local.remote.covered_to().get(), copy.replaced_to));
            copy.replaced_when_read = self.cleanings.borrow().needed_by(u64::MAX);
        }
        Some(local)
    }

    async fn read(&self, from: u64, to: u64) -> Piece {
        let (partition, offsets) = (self.partition, offset(from)..offset(to));
        let piece =
            self.ask(|reply| Work::ReadUpload { partition, offsets, reply }).await.unwrap_or(Piece::Later);
        let config = self.node.metadata().topics.get(&partition.topic_id).and_then(|topic| topic.config);
        if config.is_some_and(|config| is_cleaned(&config)) {
            let Some(copy) = self.state().await.and_then(|local| local.copy) else { return Piece::Later };
            self.cleanings.send_modify(|seen| seen.read(from, copy.replaced_to));
        }
        piece
    }

    async fn commit(&self, next: RemoteLog) -> bool {
        self.node.remote().commit((self.partition, self.epoch), next.start, Some(next)).await
    }

    async fn commit_start(&self, start: u64) {
        // If the log is no longer uploaded, none of its objects is needed.
        self.node.remote().commit((self.partition, self.epoch), start, None).await;
    }
}
