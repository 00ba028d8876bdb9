//! The producer that writes in transactions.
//!
//! ```text
//!   Idle --send--> Open --commit--> Committing --> Idle
//!                    |                  | timed out at the coordinator
//!                    +-- any failure --> Failed --abort--> Idle
//! ```
//!
//! A fatal error leads to `Stopped` from every state.

use std::collections::BTreeMap;

use futures::future::join_all;
use plimsoll_proto::transaction::Producer as Identity;
use plimsoll_proto::v1::{self, Reason};

use super::TransactionErrorKind::{Abort, Fatal, Repeat};
use super::{TransactionError, TransactionalProducerBuilder, call};
use crate::group::{GroupConsumer, calls};
use crate::producer::{Producer, SharedTransaction};
use crate::record::Record;

/// Writes records to any topics in transactions. Consumers with [`read_committed`](crate::ConsumerBuilder::read_committed) get
/// all records of a transaction or none. Other consumers also get those of open and aborted transactions.
///
/// The first record begins a transaction. If the producer is dropped, its open transaction is aborted at its time-out, or when
/// another producer takes the id.
///
/// ```
/// use plimsoll_client::{Client, Record};
///
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/doc/cluster.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// #     with_cluster(1, |cluster| example(cluster.client))
/// # }
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut producer = client.transactional_producer("bookings-1").build().await?;
/// producer.send("flights", Record::new("EWR-IAH")).await?;
/// producer.send("flights", Record::new("IAH-EWR")).await?;
/// producer.commit().await?; // both flights, or neither
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer {
    settings: TransactionalProducerBuilder,
    shared: SharedTransaction,
    producers: BTreeMap<String, Producer>,
    state: State,
}

#[derive(Debug)]
enum State {
    Idle,
    Open,
    /// The coordinator may have the decision. The transaction has these offsets of a group.
    Committing(calls::Offsets),
    Failed(TransactionError),
    Stopped(TransactionError),
}

impl TransactionalProducer {
    pub(super) fn new(
        settings: TransactionalProducerBuilder,
        producer: Option<v1::TransactionProducer>,
    ) -> Result<Self, TransactionError> {
        let shared = SharedTransaction::new(&settings.id, identity(producer)?);
        Ok(Self { settings, shared, producers: BTreeMap::new(), state: State::Idle })
    }

    /// The transactional id.
    pub fn id(&self) -> &str {
        &self.settings.id
    }

    /// Adds a record to the transaction. Waits only for room in the buffer, which holds 32 MiB for each topic.
    ///
    /// Cancel safe: if the future is dropped before it is ready, the record was not added.
    ///
    /// # Errors
    /// `Abort`: this record or an earlier one failed. `Repeat`: a commit is not finished; repeat that first.
    pub async fn send(&mut self, topic: &str, record: Record) -> Result<(), TransactionError> {
        self.check_open()?;
        if !self.producers.contains_key(topic) {
            let built = self.settings.producer(topic, self.shared.clone()).await;
            let producer = built.map_err(|error| self.fail(error))?;
            self.producers.insert(topic.to_owned(), producer);
        }
        // `shared` learns of a failed delivery.
        let accepted = self.producers[topic].send(record).await.map(drop);
        accepted.map_err(|error| self.fail(TransactionError::of_record(&error)))?;
        self.state = State::Open;
        Ok(())
    }

    /// Waits until all records of the transaction are written. A commit does this, too. Cancel safe.
    ///
    /// # Errors
    /// As [`TransactionalProducer::send`].
    pub async fn flush(&mut self) -> Result<(), TransactionError> {
        self.check_open()?;
        join_all(self.producers.values().map(Producer::flush)).await;
        self.check_open()
    }

    /// Commits the transaction. When the call returns, the decision is on the disk of every in-sync copy. Readers get the records
    /// a moment later. The commit itself needs no free space.
    ///
    /// Cancel safety: a dropped call may take effect. Call it again to find out.
    ///
    /// # Errors
    /// `Abort`: a record failed, or the transaction timed out. `Repeat`: the outcome is not known yet. `Fatal`.
    pub async fn commit(&mut self) -> Result<(), TransactionError> {
        if !matches!(self.state, State::Committing(_)) {
            self.flush().await?;
            if matches!(self.state, State::Idle) {
                return Ok(());
            }
            self.state = State::Committing(calls::Offsets::new());
        }
        self.decide().await.map(drop)
    }

    /// Commits the transaction, and with it all records that a member of a group has returned. So each of them has its outputs
    /// exactly once. The member needs [`read_committed`](crate::GroupBuilder::read_committed), and must not commit by itself.
    ///
    /// Cancel safety: a dropped call may take effect, or leave a transaction that must be aborted. Call it again to find out.
    ///
    /// # Errors
    /// As [`TransactionalProducer::commit`]. Also `Abort` if a partition of these records has gone to another member.
    pub async fn commit_with(&mut self, member: &mut GroupConsumer) -> Result<(), TransactionError> {
        if !matches!(self.state, State::Committing(_)) {
            self.check_open()?;
            let (offsets, requests) = member.offsets_for_transaction().map_err(|error| self.fail(error))?;
            if offsets.is_empty() {
                return self.commit().await;
            }
            // After a dropped call, these offsets could arrive behind later ones and replace them.
            self.state =
                State::Failed(TransactionError::new(Abort, "a commit was cancelled before its decision"));
            let flushing = join_all(self.producers.values().map(Producer::flush));
            let (added, _) = tokio::join!(self.add_offsets(requests), flushing);
            self.state = State::Open;
            added.map_err(|error| self.fail(error.of_kind(Abort)))?;
            self.check_open()?;
            self.state = State::Committing(offsets);
        }
        member.note_committed(&self.decide().await?);
        Ok(())
    }

    /// Aborts the transaction. The next record begins a new one. Needs no free space. If the call is dropped, make it again.
    ///
    /// # Errors
    /// `Repeat`: no coordinator answered; or a commit is not finished, and you must repeat that. `Fatal`.
    pub async fn abort(&mut self) -> Result<(), TransactionError> {
        match &self.state {
            State::Idle => return Ok(()),
            State::Committing(_) | State::Stopped(_) => return self.check_open(),
            State::Open | State::Failed(_) => {}
        }
        self.state =
            State::Failed(TransactionError::new(Abort, "the abort of the transaction is not finished"));
        self.producers.clear();
        let next = match self.end(false).await {
            // The coordinator has forgotten an id that was idle for days.
            Err(error) if error.reason() == Some(Reason::UnknownTransactionalId) => {
                self.settings.take_id(Some(self.shared.identity().to_wire())).await
            }
            ended => ended,
        };
        let next = next.and_then(identity).map_err(|error| self.fail(error))?;
        // The dropped producers may run a moment longer. They must not learn the new epoch.
        self.shared = SharedTransaction::new(&self.settings.id, next);
        self.state = State::Idle;
        Ok(())
    }

    /// Aborts the transaction, and makes a member of a group return its uncommitted records again.
    ///
    /// # Errors
    /// As [`TransactionalProducer::abort`].
    pub async fn abort_with(&mut self, member: &mut GroupConsumer) -> Result<(), TransactionError> {
        self.abort().await?;
        member.rewind();
        Ok(())
    }

    /// Checks that the transaction can take more records.
    fn check_open(&mut self) -> Result<(), TransactionError> {
        match (&self.state, self.shared.failure()) {
            (State::Failed(error) | State::Stopped(error), _) => Err(error.clone()),
            (State::Committing(_), _) => {
                Err(TransactionError::new(Repeat, "the outcome of a commit is not known; repeat the commit"))
            }
            (State::Idle | State::Open, Some(error)) => Err(self.fail(TransactionError::of_record(&error))),
            (State::Idle | State::Open, None) => Ok(()),
        }
    }

    /// Enters the state that an error leads to.
    fn fail(&mut self, error: TransactionError) -> TransactionError {
        match error.kind() {
            Abort => self.state = State::Failed(error.clone()),
            Fatal => {
                self.state = State::Stopped(error.clone());
                self.producers.clear();
            }
            Repeat => {}
        }
        error
    }

    async fn add_offsets(
        &self,
        requests: Vec<v1::CommitTransactionOffsetsRequest>,
    ) -> Result<(), TransactionError> {
        for mut request in requests {
            (request.transactional_id, request.producer) =
                (self.settings.id.clone(), Some(self.shared.identity().to_wire()));
            let group = request.group.clone();
            let added = call(&self.settings.client, &group, request, |mut service, request| async move {
                service.commit_transaction_offsets(request).await
            });
            added.await.map_err(TransactionError::of_call)?;
        }
        Ok(())
    }

    /// Asks the coordinator to commit. Returns the offsets of the transaction.
    async fn decide(&mut self) -> Result<calls::Offsets, TransactionError> {
        match self.end(true).await.and_then(identity) {
            Ok(next) => self.shared.begin_next(next),
            Err(error) if error.reason() == Some(Reason::InvalidTransactionState) => {
                return Err(self.fail(error.of_kind(Abort)));
            }
            Err(error) => return Err(self.fail(error)),
        }
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Committing(offsets) => Ok(offsets),
            other => unreachable!("a commit was decided in the state {other:?}"),
        }
    }

    /// Returns the producer id and epoch of the next transaction.
    async fn end(&self, commit: bool) -> Result<Option<v1::TransactionProducer>, TransactionError> {
        let TransactionalProducerBuilder { client, id, .. } = &self.settings;
        let request = v1::EndTransactionRequest {
            transactional_id: id.clone(),
            producer: Some(self.shared.identity().to_wire()),
            commit,
        };
        let ended = call(client, id, request, |mut service, request| async move {
            service.end_transaction(request).await
        });
        Ok(ended.await.map_err(TransactionError::of_call)?.producer)
    }
}

fn identity(producer: Option<v1::TransactionProducer>) -> Result<Identity, TransactionError> {
    Identity::from_wire(producer)
        .map_err(|why| TransactionError::new(Fatal, format!("the coordinator's answer is wrong: {why}")))
}
