//! Gives up batches without harm to the batches behind them.

use std::collections::VecDeque;
use std::time::Duration;

use plimsoll_proto::batch::Sequence;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use super::Window;
use super::parts::{BatchNo, Cause, Command, Entry, EntryState, Identity, Phase, Renewal, Route};
use crate::error::{LastCause, ProduceErrorKind};
use crate::producer::event::ProducerEvent;
use crate::refusal::{Outcome, Refusal};

impl Window {
    /// Called when every batch in flight is answered. Only then can the producer switch to a new epoch or id.
    pub(super) fn drained(&mut self, now: Duration, out: &mut Vec<Command>) {
        let Some(renewal) = self.renewal.take() else { return };
        if matches!(self.identity, Identity::OfTransaction { .. }) {
            let why = "the leader can't tell which records of the transaction it has";
            let refusal = Refusal::new(ErrorDetail::not_written(Reason::OutOfOrderSequence, why));
            return self.stop(ProduceErrorKind::Refused(refusal), now, out);
        }
        self.disorder.0 = 0;
        self.identity = self.identity.renewed(renewal);
        self.next_sequence = Sequence::ZERO;
        // Under a new epoch or id, the leader could not recognize a second copy of these batches.
        let (doubtful, rest) =
            std::mem::take(&mut self.queue).into_iter().partition(|e: &Entry| e.maybe_written);
        self.queue = rest;
        for entry in &mut self.queue {
            entry.sequence = None;
        }
        let doubtful: VecDeque<Entry> = doubtful;
        for entry in doubtful {
            let kind = ProduceErrorKind::DeadlineExceeded {
                waited: self.waited(&entry, now),
                outcome: Outcome::Unknown,
                last: self.last_cause(&entry),
            };
            self.give_up(entry.batch, entry.records, kind, out);
        }
    }

    /// Time since the batch's first record was accepted. A batch may be given up long before its deadline.
    fn waited(&self, entry: &Entry, now: Duration) -> Duration {
        self.settings.deadline.saturating_sub(entry.deadline.saturating_sub(now))
    }

    /// The last obstacle of a batch.
    pub(super) fn last_cause(&self, entry: &Entry) -> Option<LastCause> {
        let now = || match (&self.route, entry.state, &self.connected_to) {
            (Route::NoLeader, ..) => Some(LastCause::NoLeader),
            (_, EntryState::Sent { .. }, Some((spu, _))) => Some(LastCause::Unanswered { spu: *spu }),
            _ if self.identity == Identity::Asked => Some(LastCause::NoProducerId),
            _ => None,
        };
        entry.last.clone().or_else(|| self.last.clone()).or_else(now)
    }

    /// Records an obstacle for all queued batches.
    pub(super) fn stands_in_the_way(&mut self, cause: &LastCause) {
        self.queue.iter_mut().for_each(|entry| entry.last = Some(cause.clone()));
        self.last = Some(cause.clone());
    }

    /// Gives up one batch and corrects the sequence numbers of the batches behind it.
    pub(super) fn fail(&mut self, at: usize, kind: ProduceErrorKind, now: Duration, out: &mut Vec<Command>) {
        let Some(entry) = self.queue.remove(at) else { return };
        if let Some(sequence) = entry.sequence {
            if entry.maybe_written || entry.state != EntryState::Ready {
                self.renewal = self.renewal.max(Some(Renewal::Epoch));
            } else {
                // The batch was never written, so no batch behind it was written either: the leader accepts
                // sequences only without a gap.
                self.next_sequence = sequence;
                for behind in self.queue.iter_mut().skip(at) {
                    behind.sequence = None;
                    behind.maybe_written = false;
                }
            }
            self.pause(Duration::ZERO, Cause::Leader, now);
        }
        self.give_up(entry.batch, entry.records, kind, out);
    }

    pub(super) fn give_up(
        &self,
        batch: BatchNo,
        records: u32,
        kind: ProduceErrorKind,
        out: &mut Vec<Command>,
    ) {
        out.push(Command::Tell(ProducerEvent::Failed {
            partition: self.settings.partition,
            records,
            why: kind.to_string(),
        }));
        out.push(Command::Failed { batch, kind });
    }

    /// Fails all queued and all future batches.
    pub(super) fn stop(&mut self, kind: ProduceErrorKind, now: Duration, out: &mut Vec<Command>) {
        for entry in std::mem::take(&mut self.queue) {
            let doubtful = entry.maybe_written || entry.state != EntryState::Ready;
            let kind = if doubtful {
                ProduceErrorKind::DeadlineExceeded {
                    waited: self.waited(&entry, now),
                    outcome: Outcome::Unknown,
                    last: self.last_cause(&entry),
                }
            } else {
                kind.clone()
            };
            self.give_up(entry.batch, entry.records, kind, out);
        }
        self.phase = Phase::Stopped(kind);
    }
}
