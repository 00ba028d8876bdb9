//! Follows records after they were sent: counts the results, reports errors at once, and sums up at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use plimsoll_client::{Delivery, ProduceError, ProduceErrorKind, Producer, ProducerEvent, Record};
use plimsoll_host::Host;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::millis;
use serde::Serialize;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{mpsc, watch};

use super::failures::{Failures, is_final};
use crate::exit::Failure;
use crate::latency::{Latencies, shown};
use crate::output::say;
use crate::waits::{WAIT_SAID, Waits};
use crate::words::counted;

/// Largest number of deliveries that are followed at the same time.
const DELIVERIES_MAX: usize = 100_000;

/// Results of all records that were sent.
#[derive(Serialize)]
pub(crate) struct Summary {
    pub(crate) acked: u64,
    pub(crate) failed: u64,
    refused: u64,
    refused_by_reason: BTreeMap<&'static str, u64>,
    rerouted: u64,
    duplicates: u64,
    acked_bytes: u64,
    elapsed_ms: u64,
    records_per_s: u64,
    /// Time from sending a record to its acknowledgement.
    latency_p50_us: Option<u64>,
    latency_p99_us: Option<u64>,
    latency_max_us: Option<u64>,
    first_error: Option<String>,
    /// Line or number of the first record that failed.
    pub(super) first_failed: Option<u64>,
    /// Always absent: no command can undo it.
    undo: Option<String>,
}

/// Running counts of deliveries.
#[derive(Default)]
struct Tally {
    sent: u64,
    acked: u64,
    failed: u64,
    first_error: Option<ProduceError>,
    /// Number of the first record that failed, in the order of the input.
    first_failed: Option<u64>,
    failures: Failures,
    latencies: Latencies,
}

/// A [`Tally`], with the state that is needed to report errors.
struct Book {
    /// Word for a record in messages, such as "line".
    noun: &'static str,
    tally: Mutex<Tally>,
    /// Reason for which every later record fails too, once there is one.
    over: watch::Sender<Option<ProduceErrorKind>>,
}

impl Book {
    fn failed(&self, number: u64, error: ProduceError, now: Duration) {
        let place = format!("{} {number}", self.noun);
        let told = {
            let mut tally = lock(&self.tally);
            tally.failed += 1;
            tally.first_failed = Some(tally.first_failed.map_or(number, |first| first.min(number)));
            tally.failures.failed(&place, &error.kind, now)
        };
        if let Some(told) = told {
            say(told);
        }
        if is_final(&error.kind) {
            self.over.send_if_modified(|over| over.replace(error.kind.clone()).is_none());
        }
        lock(&self.tally).first_error.get_or_insert(error);
    }
}

/// A record in flight.
struct Sent {
    number: u64,
    delivery: Delivery,
    at: Duration,
}

/// Follows records that were sent. [`Deliveries::end`] waits for the rest.
pub(crate) struct Deliveries {
    sent: mpsc::Sender<Sent>,
    book: Arc<Book>,
    task: plimsoll_host::Task,
    host: Host,
}

impl Deliveries {
    /// Starts to follow. `noun` is the word for a record in messages, such as "line".
    pub(crate) fn start(host: &Host, noun: &'static str) -> Self {
        let (sent, mut deliveries) = mpsc::channel::<Sent>(1024);
        let book = Arc::new(Book { noun, tally: Mutex::default(), over: watch::Sender::new(None) });
        let (kept, clock) = (Arc::clone(&book), host.clock.clone());
        let settle = async move {
            let mut open = FuturesUnordered::new();
            let mut more = true;
            while more || !open.is_empty() {
                tokio::select! {
                    sent = deliveries.recv(), if more && open.len() < DELIVERIES_MAX => match sent {
                        Some(Sent { number, delivery, at }) => {
                            open.push(async move { (delivery.await, number, at) });
                        }
                        None => more = false,
                    },
                    Some((done, number, at)) = open.next(), if !open.is_empty() => match done {
                        Ok(_) => {
                            let mut tally = lock(&kept.tally);
                            tally.acked += 1;
                            tally.latencies.record(clock.now().saturating_sub(at));
                        }
                        Err(error) => kept.failed(number, error, clock.now()),
                    }
                }
            }
        };
        let task = host.tasks.spawn("deliveries", settle);
        Self { sent, book, task, host: host.clone() }
    }

    /// Sends a record; `number` is its number in the input. If the SDK refuses the record, it counts as
    /// failed and is reported.
    ///
    /// Cancel safe: if the future is dropped before it is ready, the record was neither sent nor counted.
    pub(crate) async fn send(&self, producer: &Producer, number: u64, record: Record) {
        self.follow(number, producer.send(record)).await;
    }

    /// As [`Deliveries::send`], with any call that hands a record to a producer.
    pub(crate) async fn follow(
        &self,
        number: u64,
        send: impl Future<Output = Result<Delivery, ProduceError>>,
    ) {
        // Reserve first. Then nothing waits between sending a record and counting it.
        let place = self.sent.reserve().await;
        let at = self.host.clock.now();
        let sent = send.await;
        lock(&self.book.tally).sent += 1;
        match sent {
            Ok(delivery) => {
                // This can't fail: the task ends only after this handle.
                if let Ok(place) = place {
                    place.send(Sent { number, delivery, at });
                }
            }
            Err(error) => self.book.failed(number, error, self.host.clock.now()),
        }
    }

    /// Ends when every later record would fail too, and returns the reason. Cancel safe.
    pub(crate) async fn over(&self) -> ProduceErrorKind {
        let mut over = self.book.over.subscribe();
        match over.wait_for(Option::is_some).await.map(|over| over.clone()) {
            Ok(Some(kind)) => kind,
            // This never happens: the book lives as long as `self`.
            Ok(None) | Err(_) => std::future::pending().await,
        }
    }

    /// The running counts. They stay valid while [`finish`] waits for the rest.
    pub(crate) fn counts(&self) -> Counts {
        Counts(Arc::clone(&self.book))
    }

    async fn end(self) -> Tally {
        let Self { sent, book, mut task, .. } = self;
        drop(sent);
        task.finished().await;
        std::mem::take(&mut *lock(&book.tally))
    }
}

fn lock(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().ignore_poison()
}

/// Reads a [`Tally`] while it grows.
pub(crate) struct Counts(Arc<Book>);

impl Counts {
    /// Number of records that are neither acknowledged nor failed yet.
    fn under_way(&self) -> u64 {
        let (sent, acked, failed) = self.now();
        sent.saturating_sub(acked + failed)
    }

    /// Numbers of records that were sent, acknowledged and failed so far.
    pub(crate) fn now(&self) -> (u64, u64, u64) {
        let tally = lock(&self.0.tally);
        (tally.sent, tally.acked, tally.failed)
    }
}

/// Waits for all records in flight and sums up the results.
pub(crate) async fn finish(
    producer: Producer,
    deliveries: Deliveries,
    refusals: &Refusals,
    host: &Host,
    started: Duration,
) -> (Summary, Option<ProduceError>) {
    let flushed = producer.flush();
    let tally = deliveries.end();
    let (_, tally) = futures::join!(flushed, tally);
    producer.close().await;
    let elapsed = host.clock.now().saturating_sub(started);
    let stats = producer.stats();
    let elapsed_ms = millis(elapsed);
    let summary = Summary {
        acked: tally.acked,
        failed: tally.failed,
        refused: stats.refused_batches,
        refused_by_reason: refusals.lock().ignore_poison().clone(),
        rerouted: stats.reroutes,
        duplicates: stats.duplicate_batches,
        acked_bytes: stats.acked_bytes,
        elapsed_ms,
        records_per_s: tally.acked.saturating_mul(1000) / elapsed_ms.max(1),
        latency_p50_us: tally.latencies.quantile(0.5),
        latency_p99_us: tally.latencies.quantile(0.99),
        latency_max_us: tally.latencies.max_us(),
        first_error: tally.first_error.as_ref().map(ToString::to_string),
        first_failed: tally.first_failed,
        undo: None,
    };
    (summary, tally.first_error)
}

pub(crate) fn summary_text(summary: &Summary) -> String {
    let mut line = format!(
        "{} acknowledged, {} failed; {} refused, {}; {}.{:03} s, {} records/s; latency p50 {}, p99 {}",
        counted(summary.acked, "record"),
        summary.failed,
        if summary.refused == 1 { "1 batch".to_owned() } else { format!("{} batches", summary.refused) },
        counted(summary.rerouted, "reroute"),
        summary.elapsed_ms / 1000,
        summary.elapsed_ms % 1000,
        summary.records_per_s,
        shown(summary.latency_p50_us),
        shown(summary.latency_p99_us)
    );
    // A single reason has had its message already.
    if summary.refused_by_reason.len() > 1 {
        for (reason, count) in &summary.refused_by_reason {
            line.push_str(&format!("\n  refused with {reason}: {count}"));
        }
    }
    line
}

/// The end of a command with failed records. Their error has had its message already, so this only adds the remedy.
pub(crate) fn failure(first_error: &ProduceError) -> Failure {
    Failure::of_produce(first_error, "not all records were acknowledged")
}

pub(crate) type Refusals = Arc<Mutex<BTreeMap<&'static str, u64>>>;

/// Reports the first refusal of each kind at once, and counts them all. Also reports why records wait.
pub(crate) fn watch_refusals(producer: &Producer, deliveries: &Deliveries, host: &Host) -> Refusals {
    let refusals = Refusals::default();
    let mut events = producer.events();
    let (counts, clock) = (deliveries.counts(), host.clock.clone());
    let mut watch = Watch {
        refusals: refusals.clone(),
        untold: Vec::new(),
        waits: Waits::default(),
        lost: BTreeSet::new(),
    };
    let watch = async move {
        loop {
            // A long wait must be reported even if no further event comes.
            let patience = if watch.waits.pending() { WAIT_SAID } else { Duration::MAX };
            match clock.timeout(patience, events.recv()).await {
                Ok(Ok(event)) => watch.told(event, clock.now()).into_iter().for_each(say),
                Ok(Err(RecvError::Lagged(_))) | Err(_) => {}
                Ok(Err(RecvError::Closed)) => return,
            }
            // If a refusal fails its batch, that event follows at once.
            if events.is_empty() {
                watch.untold.drain(..).for_each(|(_, refusal)| say(refusal));
            }
            if counts.under_way() == 0 {
                watch.waits.forget();
            }
            watch.waits.due(clock.now()).into_iter().for_each(say);
        }
    };
    host.tasks.spawn("refusals", watch).detach();
    refusals
}

/// State of a producer, as its events show it.
struct Watch {
    refusals: Refusals,
    /// Messages about refusals, with their partitions. If records fail, the message about them has the refusal.
    untold: Vec<(u32, String)>,
    waits: Waits,
    /// Partitions whose connection broke. Only a partition with records to send connects again at once, and
    /// can break again.
    lost: BTreeSet<u32>,
}

impl Watch {
    /// Message for an event, if it must be reported at once.
    fn told(&mut self, event: ProducerEvent, now: Duration) -> Option<String> {
        match event {
            ProducerEvent::Refused { refusal, partition, .. } => {
                let mut refusals = self.refusals.lock().ignore_poison();
                let count = refusals.entry(refusal.reason_name()).or_default();
                *count += 1;
                if *count == 1 {
                    self.untold.push((partition, format!("partition {partition}: {refusal}")));
                }
                None
            }
            ProducerEvent::Failed { partition, .. } => {
                self.untold.retain(|(refused, _)| *refused != partition);
                None
            }
            ProducerEvent::Rerouted { partition, from, to, .. } => {
                Some(format!("partition {partition}: continues at spu {to} instead of {from}"))
            }
            ProducerEvent::ConnectionLost { partition, spu, why } => {
                if !self.lost.insert(partition) {
                    self.waits.begin(partition, format!("no connection to spu {spu}: {why}"), now);
                }
                None
            }
            ProducerEvent::LeaderChanged { partition, to: None, .. } => {
                self.waits.begin(partition, "it has no leader".to_owned(), now);
                None
            }
            ProducerEvent::Acked { partition, spu, .. } => {
                self.lost.remove(&partition);
                self.waits.end(partition, spu)
            }
            _ => None,
        }
    }
}
