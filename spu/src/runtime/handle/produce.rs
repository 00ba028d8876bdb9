//! The way of a batch into the queue of its worker.

use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_proto::mirror::is_mirrored;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use smallvec::SmallVec;
use tokio::sync::oneshot;

use super::{NodeHandle, STUCK};
use crate::runtime::messages::WorkerHandle;
use crate::runtime::messages::view::Gate;
use crate::runtime::messages::work::QueuedProduce;
use crate::runtime::refusal;
use crate::runtime::request::{ProduceJob, ProduceResult};
use crate::runtime::shared::{Routes, Shared};

/// Longest time for which [`NodeHandle::produce`] waits because the volume slows producers down.
const HOLD_MAX: Duration = Duration::from_millis(1500);
/// A request with more bytes goes to the workers in several messages, so that they need not wait for all its checks.
const MESSAGE_BYTES_MAX: u64 = 1 << 20;

/// Takes the batches of one request to their workers, in one message for each. Batches that are not [sent](Self::send) are dropped.
pub struct Intake<'a> {
    node: &'a NodeHandle,
    messages: SmallVec<[(&'a WorkerHandle, Vec<QueuedProduce>); 1]>,
    bytes: u64,
}

impl<'a> Intake<'a> {
    pub(super) fn new(node: &'a NodeHandle) -> Self {
        Self { node, messages: SmallVec::new(), bytes: 0 }
    }

    /// As [`NodeHandle::produce`], but the batch may stay here until [`Self::send`].
    pub async fn add(&mut self, job: ProduceJob) -> oneshot::Receiver<ProduceResult> {
        let (answer, delay) = self.put(job);
        if delay.is_some() || self.bytes >= MESSAGE_BYTES_MAX {
            self.send().await;
        }
        if let Some(delay) = delay {
            delay.await;
        }
        answer
    }

    /// Returns when each batch has its place in the order of appends.
    pub async fn send(&mut self) {
        self.bytes = 0;
        while let Some((worker, message)) = self.messages.pop() {
            if let Err(refused) = worker.produce.try_send(message) {
                Box::pin(self.send_later(worker, refused.into_inner())).await;
            }
        }
    }

    /// Returns the answer, and the delay if the volume slows producers down.
    pub(super) fn put(
        &mut self,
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
            Ok((worker, Ok(()))) => let_in = self.queue(worker, job, None, reply),
            Ok((worker, Err(refused))) if self.may_be_repeated(worker, &job) => {
                self.queue(worker, job, Some(refused), reply);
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
    fn may_be_repeated(&self, worker: &WorkerHandle, job: &ProduceJob) -> bool {
        job.batch.header().producer.is_some() && worker.activity.age(self.node.clock().now()) < STUCK
    }

    /// Refuses a batch without queueing it, if that is possible. So a client that retries without backoff
    /// costs only a lookup.
    fn enter(
        &self,
        routes: &Routes,
        worker: &WorkerHandle,
        job: &ProduceJob,
    ) -> Result<(), Box<ErrorDetail>> {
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
    fn queue(
        &mut self,
        worker: &'a WorkerHandle,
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
        self.bytes += job.batch.size();
        let queued = QueuedProduce {
            deadline: now + job.timeout,
            asked_at: now,
            admitted,
            refused,
            job,
            reply,
            _expansion,
        };
        match self.messages.iter_mut().find(|(known, _)| std::ptr::eq(*known, worker)) {
            Some((_, message)) => message.push(queued),
            None => self.messages.push((worker, vec![queued])),
        }
        let_in
    }

    /// True if the session should send the batches of this partition one by one. Then few of them wait in the worker, and
    /// flow control holds the others back.
    fn may_wait(&self, job: &ProduceJob) -> bool {
        self.node.shared().waiting_room.has(job.partition.topic_id)
    }

    /// Waits for a place in the full queue, unless the volume is stuck.
    async fn send_later(&self, worker: &WorkerHandle, mut message: Vec<QueuedProduce>) {
        let detail = loop {
            let age = worker.activity.age(self.node.clock().now());
            if age >= STUCK {
                break worker.place.stuck(age);
            }
            match self.node.clock().timeout(STUCK, worker.produce.reserve()).await {
                Ok(Ok(permit)) => return permit.send(message),
                Ok(Err(_)) => break refusal::shutting_down(),
                Err(_) => {}
            }
            let now = self.node.clock().now();
            if message.iter().any(|queued| queued.deadline <= now) {
                let why = "the queue of the volume was full until the timeout";
                break ErrorDetail::not_written(Reason::TimedOut, why);
            }
            // The batches were not in the queue yet, so the delay by the volume begins only now.
            message.iter_mut().for_each(|queued| queued.asked_at = now);
        };
        for queued in message {
            drop(queued.reply.send(ProduceResult::Error(detail.clone())));
        }
    }
}
