//! The sources of a worker's work, and the wait for them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::{Clock, MigrationTarget};
use plimsoll_storage::volume::JobKind;
use tokio::sync::{mpsc, watch};

use super::busy_poll::BusyPoll;
use super::disk::samples::SampleSeen;
use super::records::transactions::{Answer, Verifier};
use super::replication::leaders::{Leaders, ProposalAnswer};
use crate::runtime::messages::work::{QueuedProduce, Work};
use crate::runtime::shared::Routes;

/// The receiving ends of a worker.
pub(crate) struct Inbox {
    pub(crate) produce: ProduceQueue,
    pub(crate) work: mpsc::Receiver<Work>,
    pub(crate) routes: watch::Receiver<Arc<Routes>>,
    pub(crate) samples: watch::Receiver<Option<SampleSeen>>,
    pub(crate) migration_target: MigrationTarget,
    /// `None` if the settings forbid it.
    pub(crate) busy_poll: Option<BusyPoll>,
}

/// The batches of producers. Each message has those of one request.
pub(crate) struct ProduceQueue {
    messages: mpsc::Receiver<Vec<QueuedProduce>>,
    /// The batches of the messages that are opened.
    opened: VecDeque<QueuedProduce>,
}

impl ProduceQueue {
    pub(crate) fn new(messages: mpsc::Receiver<Vec<QueuedProduce>>) -> Self {
        Self { messages, opened: VecDeque::new() }
    }

    /// Opens messages until they hold this many batches.
    pub(crate) fn open(&mut self, batches: usize) {
        while self.opened.len() < batches
            && let Ok(message) = self.messages.try_recv()
        {
            self.opened.extend(message);
        }
    }

    /// The next batch of the opened messages.
    pub(crate) fn pop(&mut self) -> Option<QueuedProduce> {
        self.opened.pop_front()
    }

    /// Takes no more messages, and returns all batches.
    pub(crate) fn close(&mut self) -> VecDeque<QueuedProduce> {
        self.messages.close();
        self.open(usize::MAX);
        std::mem::take(&mut self.opened)
    }

    /// Waits for a batch. `None` if no more can come. Cancel safe.
    async fn ready(&mut self) -> Option<()> {
        if self.opened.is_empty() {
            self.opened.extend(self.messages.recv().await?);
        }
        Some(())
    }

    fn is_empty(&self) -> bool {
        self.opened.is_empty() && self.messages.is_empty()
    }
}

/// Event that woke the worker.
pub(crate) enum Wake {
    Produce,
    Work(Work),
    Routes,
    Sample,
    Proposal(ProposalAnswer),
    Verified(Box<Answer>),
    Time,
    /// All handles are gone, so no more requests can come.
    Abandoned,
}

impl Inbox {
    /// Waits for the next event, at most until `deadline`. Without `takes_produce`, batches stay in their queue.
    pub(crate) async fn wait(
        &mut self,
        clock: &Clock,
        (leaders, verifier): (&mut Leaders, &mut Verifier),
        deadline: Duration,
        takes_produce: bool,
    ) -> Wake {
        let began = clock.now();
        let sleeping = async {
            if let Some(poll) = self.busy_poll.as_mut().filter(|_| self.migration_target.groups() > 0) {
                poll.stay_awake(clock).await;
            }
            clock.sleep_until(deadline).await;
        };
        let wake = tokio::select! {
            work = self.work.recv() => work.map_or(Wake::Abandoned, Wake::Work),
            Some(()) = self.produce.ready(), if takes_produce => Wake::Produce,
            Ok(()) = self.routes.changed() => Wake::Routes,
            Ok(()) = self.samples.changed() => Wake::Sample,
            Some(answer) = leaders.next_answer() => Wake::Proposal(answer),
            Some(answer) = verifier.next_answer() => Wake::Verified(Box::new(answer)),
            () = sleeping => Wake::Time,
        };
        if let Some(poll) = &mut self.busy_poll {
            let is_flush = |work: &Work| matches!(work, Work::JobDone(done) if done.kind() == JobKind::Flush);
            let earns = matches!(&wake, Wake::Produce) || matches!(&wake, Wake::Work(work) if is_flush(work));
            poll.waited(clock.now().saturating_sub(began), earns);
        }
        wake
    }

    /// Lets the other tasks of the thread run. Without more work the worker waits, and they run anyway.
    pub(crate) async fn yield_to_migrated(&self) {
        if !(self.produce.is_empty() && self.work.is_empty()) {
            self.migration_target.yield_to_migrated().await;
        }
    }
}
