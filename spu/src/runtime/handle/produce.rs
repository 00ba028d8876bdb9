//! The way of a batch into the queue of its worker.

use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use tokio::sync::{mpsc, oneshot};

use super::{NodeHandle, STUCK};
use crate::runtime::messages::WorkerHandle;
use crate::runtime::messages::view::Gate;
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::refusal;
use crate::runtime::request::{ProduceJob, ProduceResult};
use crate::runtime::shared::{Routes, Shared};

/// Longest time for which [`NodeHandle::produce`] waits because the volume slows producers down.
const HOLD_MAX: Duration = Duration::from_millis(1500);

/// Queues batches, or refuses them at once.
#[derive(Clone, Copy)]
pub(crate) struct Intake<'a> {
    pub(super) node: &'a NodeHandle,
}

impl Intake<'_> {
    /// See [`NodeHandle::begin_produce`].
    pub(crate) async fn begin_produce(
        self,
        job: ProduceJob,
    ) -> (oneshot::Receiver<ProduceResult>, Option<impl Future<Output = ()> + use<>>) {
        let (reply, answer) = oneshot::channel();
        let mut let_in = None;
        let routes = self.node.inner.shared.routes.borrow().clone();
        let opened = self
            .node
            .route(&routes, &job.partition)
            .map(|worker| (worker, self.enter(&routes, worker, &job)));
        match opened {
            Ok((worker, Ok(()))) => let_in = self.queue(worker, job, None, reply).await,
            Ok((worker, Err(refused))) if self.may_be_repeated(worker, &job) => {
                self.queue(worker, job, Some(refused), reply).await;
            }
            Ok((worker, Err(refused))) => {
                worker.activity.meter().refused.count(&refused);
                // Sending fails if the session has ended. The same applies below.
                drop(reply.send(ProduceResult::Error(*refused)));
            }
            Err(refused) => {
                self.node.refused_produce(&refused);
                drop(reply.send(ProduceResult::Error(*refused)));
            }
        }
        let delay = let_in.map(|let_in| {
            let clock = self.node.clock().clone();
            // The batch has its place in the queue, even if this wait times out.
            async move { drop(clock.timeout(HOLD_MAX, let_in).await) }
        });
        (answer, delay)
    }

    /// Returns whether a refused batch must still be queued, because it may be in the log already.
    /// NOT_WRITTEN would then be wrong, and only the volume can tell. A stuck volume is not asked.
    fn may_be_repeated(self, worker: &WorkerHandle, job: &ProduceJob) -> bool {
        job.batch.header().producer.is_some() && worker.activity.age(self.node.clock().now()) < STUCK
    }

    /// Refuses a batch without queueing it, if that is possible. So a client that retries without backoff
    /// costs only a lookup.
    fn enter(self, routes: &Routes, worker: &WorkerHandle, job: &ProduceJob) -> Result<(), Box<ErrorDetail>> {
        if job.batch.mirrored().is_none() && is_mirrored(&routes.image, job.partition.topic_id) {
            let why =
                "only its mirror writes to this topic; `plimsoll mirror promote` opens it for producers";
            return Err(Box::new(ErrorDetail::not_written(Reason::InvalidTopic, why)));
        }
        let hint = Shared::hint(&routes.image, &job.partition);
        let elsewhere = hint.clone().filter(|leader| leader.spu_id != self.node.inner.shared.spu.0);
        // Check the disk level before the leadership. So even a client that ignores metadata learns which
        // disk is full.
        if let Gate::Shut { detail, hold_until } = &worker.view.borrow().gate {
            let mut detail = detail.clone();
            if let Some(disk) = &mut detail.disk {
                disk.needed_bytes = job.batch.size();
            }
            if let Some(until) = hold_until {
                let left = until.saturating_sub(self.node.clock().now()).max(Duration::from_millis(1));
                detail.retry_after_ms = detail.retry_after_ms.max(millis(left));
            }
            detail.leader = elsewhere;
            return Err(detail);
        }
        if elsewhere.is_some() {
            return Err(Box::new(refusal::not_leader(&job.partition, hint, self.node.inner.shared.spu)));
        }
        let memory = self.node.inner.shared.memory.borrow();
        if memory.level == MemoryLevel::Critical {
            return Err(Box::new(refusal::out_of_memory(&memory)));
        }
        Ok(())
    }

    /// If the volume slows producers down, the result tells when it has let the batch in.
    async fn queue(
        self,
        worker: &WorkerHandle,
        job: ProduceJob,
        refused: Option<Box<ErrorDetail>>,
        reply: oneshot::Sender<ProduceResult>,
    ) -> Option<oneshot::Receiver<()>> {
        let now = self.node.clock().now();
        let slow = refused.is_none() && (worker.view.borrow().gate == Gate::Slow || self.may_wait(&job));
        let (admitted, let_in) = slow.then(oneshot::channel).unzip();
        // Sessions count a batch as it was sent. A topic without compression can make it a thousand times as large.
        let added = job.batch.added_bytes();
        let _expansion = if added > 0 { self.node.memory().requests.try_take(added) } else { None };
        if added > 0 && _expansion.is_none() {
            let detail = refusal::busy("bytes of decompressed batches wait for their append");
            worker.activity.meter().refused.count(&detail);
            drop(reply.send(ProduceResult::Error(detail)));
            return None;
        }
        let queued = QueuedProduce {
            deadline: now + job.timeout,
            asked_at: now,
            admitted,
            refused,
            job,
            reply,
            _expansion,
        };
        let queued = match worker.produce.try_send(queued) {
            Ok(()) => None,
            Err(mpsc::error::TrySendError::Full(queued) | mpsc::error::TrySendError::Closed(queued)) => {
                Some(queued)
            }
        };
        if let Some(queued) = queued {
            self.queue_later(worker, queued).await;
        }
        let_in
    }

    /// True if the session should send the batches of this partition one by one. Then few of them wait in the worker, and
    /// flow control holds the others back.
    fn may_wait(self, job: &ProduceJob) -> bool {
        self.node.shared().waiting_room.has(job.partition.topic_id)
    }

    /// Waits for a place in the full queue, unless the volume is stuck.
    async fn queue_later(self, worker: &WorkerHandle, mut queued: QueuedProduce) {
        loop {
            let age = worker.activity.age(self.node.clock().now());
            if age >= STUCK {
                return drop(queued.reply.send(ProduceResult::Error(worker.place.stuck(age))));
            }
            match self.node.clock().timeout(STUCK, worker.produce.reserve()).await {
                Ok(Ok(permit)) => return permit.send(queued),
                Ok(Err(_)) => {
                    return drop(queued.reply.send(ProduceResult::Error(refusal::shutting_down())));
                }
                Err(_) => {}
            }
            let now = self.node.clock().now();
            if queued.deadline <= now {
                let detail = ErrorDetail::not_written(
                    Reason::TimedOut,
                    "the queue of the volume was full until the timeout",
                );
                return drop(queued.reply.send(ProduceResult::Error(detail)));
            }
            // The batch was not in the queue yet, so the delay by the volume begins only now.
            queued.asked_at = now;
        }
    }
}
