//! Transactions in a compacted topic with the default `flush`.
//!
//! Each transaction replaces the *balance* of its writer. Half of them also write an *entry*, whose key is new. So cleaning
//! drops the markers of some transactions, and must keep the others. After an abort a writer takes a new transactional id,
//! so that this marker stays as the last one of its producer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_client::{ConsumedRecord, Record, TopicConfig, TransactionErrorKind, TransactionalProducer};
use plimsoll_proto::batch::Decision;
use plimsoll_proto::v1::FlushPolicy;

use super::features::Feature;
use super::observer::{Observer, Problem};
use super::told::Phase;
use super::{compacted, copies};

pub(super) const TOPIC: &str = "ledger";
const WRITERS: u64 = 2;
/// A few entries fill a segment. So many transactions have their marker in a later segment than their records.
const ENTRY_BYTES: usize = 12 << 10;
const SEGMENT_BYTES: u64 = 64 << 10;
/// Longest time between the records of a transaction and its end.
const OPEN_MAX: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(4);
const AGAIN: Duration = Duration::from_millis(200);
/// Longest time after the faults until the writers have ended.
const END_MAX: Duration = Duration::from_secs(45);

pub(super) fn config(plain: &TopicConfig) -> TopicConfig {
    let flush = FlushPolicy::Os.into();
    TopicConfig { flush, flush_interval_ms: 0, segment_bytes: SEGMENT_BYTES, ..compacted::config(plain) }
}

struct Transaction {
    balance: String,
    entry: Option<String>,
    /// `None` if a commit got no answer. A transaction whose writer has not asked for a commit must abort.
    decision: Option<Decision>,
}

/// The workload on the topic, and the answers that it got.
pub(super) struct Ledger<'a> {
    observer: &'a Observer,
    /// Each value begins with the index of its transaction.
    transactions: RefCell<Vec<Transaction>>,
    has_ended: Cell<bool>,
}

impl<'a> Ledger<'a> {
    /// `None` if the run has no such topic.
    pub(super) fn of(observer: &'a Observer) -> Option<Self> {
        let ledger = Self { observer, transactions: RefCell::default(), has_ended: Cell::default() };
        observer.has(Feature::Ledger).then_some(ledger)
    }

    /// Writes until the faults are over, and each writer has committed once more. Never returns.
    pub(super) async fn work(&self) {
        let restarting = |writer| async move {
            let mut generation = 0;
            loop {
                match self.write(writer, generation).await {
                    Ok(Decision::Commit) => return,
                    Ok(Decision::Abort) => generation += 1,
                    Err(why) => {
                        self.observer.line(format!("ledger writer {writer} ends: {why}"));
                        self.observer.host.clock.sleep(AGAIN).await;
                    }
                }
            }
        };
        futures::future::join_all((0..WRITERS).map(restarting)).await;
        self.has_ended.set(true);
        std::future::pending().await
    }

    /// Uses one transactional id until an abort, or until the end of the run. Returns the last decision.
    async fn write(&self, writer: u64, generation: u64) -> Result<Decision, Problem> {
        let Observer { client, host, told, .. } = self.observer;
        let id = format!("ledger-{writer}-{generation}");
        let mut producer = client.transactional_producer(id).timeout(TIMEOUT).build().await?;
        loop {
            let is_last = told.borrow().phase >= Phase::Drain;
            let decision = if host.random.below(3) == 0 { Decision::Abort } else { Decision::Commit };
            self.transact(&mut producer, writer, decision).await?;
            if is_last || decision == Decision::Abort {
                return Ok(decision);
            }
        }
    }

    async fn transact(
        &self,
        producer: &mut TransactionalProducer,
        writer: u64,
        decision: Decision,
    ) -> Result<(), Problem> {
        let (host, number) = (&self.observer.host, self.transactions.borrow().len());
        let balance = format!("balance {writer}");
        let entry = (host.random.below(2) == 0).then(|| format!("entry {number}"));
        let begun =
            Transaction { balance: balance.clone(), entry: entry.clone(), decision: Some(Decision::Abort) };
        self.transactions.borrow_mut().push(begun);
        if let Some(key) = entry {
            producer
                .send(TOPIC, Record::new(format!("{number} {}", ".".repeat(ENTRY_BYTES))).key(key))
                .await?;
        }
        producer.send(TOPIC, Record::new(number.to_string()).key(balance)).await?;
        producer.flush().await?;
        host.clock.sleep(host.random.jitter(OPEN_MAX)).await;
        self.observer.line(format!("ledger transaction {number} of {}: {decision:?}", producer.id()));
        if decision == Decision::Abort {
            return Ok(producer.abort().await?);
        }
        let result = producer.commit().await;
        self.transactions.borrow_mut()[number].decision = match &result {
            Ok(()) => Some(Decision::Commit),
            Err(error) => (error.kind() == TransactionErrorKind::Abort).then_some(Decision::Abort),
        };
        Ok(result?)
    }

    /// Compares each replica with the answers.
    pub(super) async fn judge(&self) -> Result<(), Problem> {
        self.observer.wait_for("the writers of the ledger end", END_MAX, || self.has_ended.get()).await?;
        for copy in copies::read_all(self.observer, TOPIC, 0).await? {
            self.check(&copy.records).map_err(|why| format!("the ledger on s{}: {why}", copy.spu))?;
        }
        self.observer.line(format!("{} transactions of the ledger hold", self.transactions.borrow().len()));
        Ok(())
    }

    fn check(&self, records: &[ConsumedRecord]) -> Result<(), Problem> {
        let (transactions, mut last) = (self.transactions.borrow(), BTreeMap::new());
        for record in records {
            let value = std::str::from_utf8(record.value.as_deref().unwrap_or_default())?;
            let number: usize = value.split(' ').next().unwrap_or_default().parse()?;
            if transactions.get(number).is_none_or(|it| it.decision == Some(Decision::Abort)) {
                return Err(
                    format!("aborted read: offset {} is of transaction {number}", record.offset).into()
                );
            }
            last.insert(record.key.as_deref().unwrap_or_default(), number);
        }
        for (number, Transaction { balance, entry, decision }) in transactions.iter().enumerate() {
            let is_lost = |key: &&String| last.get(key.as_bytes()) < Some(&number);
            if *decision == Some(Decision::Commit)
                && let Some(key) = entry.iter().chain([balance]).find(is_lost)
            {
                return Err(format!("lost commit: {key} of transaction {number}").into());
            }
        }
        Ok(())
    }
}
