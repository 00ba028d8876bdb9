//! The task that reads one partition, from its leader or from a given copy.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use plimsoll_proto::ids::Offset;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{
    self, ErrorDetail, FetchBatches, FetchOpen, FetchRequest, Reason, fetch_request, fetch_response,
};
use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;

use super::aborted::Aborted;
use super::beyond::BeyondEnd;
use super::chunk::{Chunk, Decoder, Item, News};
use super::end::ReadEnd;
use super::gap::Gap;
use super::owed::Owed;
use super::retry::Retry;
use super::settings::{ConsumerEvent, OnTrimmed, StartAt};
use super::source::{Place, Source};
use crate::error::{ConsumeError, LastCause};
use crate::metadata::why_at;
use crate::refusal::Refusal;

/// Servers of version 0.3 send cleaned batches only to a client that names a format of 4 or more.
const FORMAT_LEVEL: u32 = 5;
/// After this long without a message, the stream is opened again. Servers send heartbeats more often.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// Number of damaged batches in a row after which the consumer ends.
const DAMAGED_MAX: u32 = 5;
/// Number of credit messages that may wait for the stream.
const CREDITS_MAX: usize = 256;

/// The position at which reading continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Start(StartAt),
    At(Offset),
}

pub(crate) struct Reader {
    source: Arc<Source>,
    /// Separates the items of this reader from those of a reader that it replaced.
    generation: u64,
    credit_bytes: usize,
    end: Option<ReadEnd>,
    waiting: Arc<Semaphore>,
    decoding: Arc<Semaphore>,
    items: mpsc::Sender<Item>,
    position: Position,
    newer: Option<NewerLeader>,
    retry: Retry,
    beyond: BeyondEnd,
    damaged: u32,
}

/// A leader that a node has named and that is not in the metadata yet.
struct NewerLeader {
    place: Place,
    /// True if this leader is tried next. The reader alternates between it and the leader in the metadata.
    next: bool,
}

/// The channel to the consumer, and the limits for reading ahead.
#[derive(Clone, Debug)]
pub(crate) struct Outlet {
    pub(crate) items: mpsc::Sender<Item>,
    /// Bytes of decoded records that wait for the application, for all readers together.
    pub(crate) waiting: Arc<Semaphore>,
    /// Only one reader at a time decodes, because records that are being decoded do not count as waiting yet.
    pub(crate) decoding: Arc<Semaphore>,
    /// Bytes that this reader may have in flight.
    pub(crate) credit_bytes: usize,
}

/// The reason why a stream ended.
enum Stop {
    /// Open the stream again. `pause` is set if the server or the network is the reason.
    Again {
        why: String,
        pause: bool,
    },
    /// Everything was read, or the consumer is gone.
    Done,
    Failed(ConsumeError),
}

impl Reader {
    pub(crate) fn new(
        source: Arc<Source>,
        generation: u64,
        start: StartAt,
        end: Option<ReadEnd>,
        outlet: Outlet,
    ) -> Self {
        let position = match start {
            StartAt::Offset(offset) => Position::At(offset),
            start => Position::Start(start),
        };
        let retry = Retry::new(&source.client.shared.host, source.client.watch_metadata());
        let Outlet { items, waiting, decoding, credit_bytes } = outlet;
        Self {
            source,
            generation,
            credit_bytes,
            end,
            waiting,
            decoding,
            items,
            position,
            newer: None,
            retry,
            beyond: BeyondEnd::default(),
            damaged: 0,
        }
    }

    /// Sends news to the consumer. Returns false if the consumer is gone.
    async fn hand_over(&self, news: News) -> bool {
        let partition = self.source.partition.index;
        self.items.send(Item::Of { partition, generation: self.generation, news }).await.is_ok()
    }

    pub(crate) async fn run(mut self) {
        let news = loop {
            if self.finished() {
                break self.ending().await;
            }
            if self.source.gone() {
                break News::Failed(ConsumeError::UnknownTopic(self.source.topic.clone()));
            }
            let stop = match self.place() {
                Some(place) => {
                    self.retry.tries(place.leader_epoch);
                    self.read_from(&place).await
                }
                None => {
                    self.source.tell(ConsumerEvent::NoLeader { partition: self.source.partition.index });
                    Stop::Again { why: "no leader".to_owned(), pause: true }
                }
            };
            match stop {
                Stop::Done => break self.ending().await,
                Stop::Failed(error) => break News::Failed(error),
                Stop::Again { why, pause } => {
                    if let Some(refusal) = self.source.without_copy() {
                        let partition = self.source.partition.index;
                        break News::Failed(ConsumeError::Refused { partition, refusal });
                    }
                    tracing::debug!(partition = %self.source.partition, %why, "reconnecting");
                    if pause {
                        self.retry.pause().await;
                    }
                }
            }
        };
        // The result does not matter: this task ends in any case.
        self.hand_over(news).await;
    }

    /// The last news of a reader that has reached its end.
    async fn ending(&self) -> News {
        let Some(end) = &self.end else { return News::End };
        end.confirm(&self.source).await.map_or_else(News::Failed, |()| News::End)
    }

    fn end(&self) -> Option<Offset> {
        self.end.as_ref().map(ReadEnd::offset)
    }

    /// Returns the node to read from now.
    fn place(&mut self) -> Option<Place> {
        let known = self.source.place();
        let epoch = known.as_ref().map_or(0, |known| known.leader_epoch);
        self.newer.take_if(|newer| newer.place.leader_epoch <= epoch);
        let Some(newer) = &mut self.newer else { return known };
        let now = newer.next || known.is_none();
        newer.next = !now;
        if now { Some(newer.place.clone()) } else { known }
    }

    fn finished(&self) -> bool {
        let Some(end) = self.end() else { return false };
        match self.position {
            Position::At(next) => next >= end,
            // After the newest record, there is nothing to read before the end. The same holds for an empty
            // log.
            Position::Start(StartAt::Latest) => true,
            Position::Start(_) => end == Offset::ZERO,
        }
    }

    fn open_request(&self, place: &Place, credit_bytes: u64) -> FetchRequest {
        let (start_at, offset) = match self.position {
            Position::At(offset) => (v1::StartAt::Offset, offset),
            Position::Start(StartAt::Latest) => (v1::StartAt::Latest, Offset::ZERO),
            // `find_start` has already replaced times and counts by offsets.
            Position::Start(_) => (v1::StartAt::Earliest, Offset::ZERO),
        };
        let open = FetchOpen {
            topic_id: self.source.partition.topic_id.to_bytes(),
            partition: self.source.partition.index,
            leader_epoch: place.leader_epoch,
            start_at: start_at.into(),
            offset: offset.get(),
            credit_bytes,
            any_replica: self.source.settings.replica.is_some(),
            client_id: self.source.client.shared.client_id.clone(),
            format_level: FORMAT_LEVEL,
            read_committed: self.source.settings.read_committed,
        };
        FetchRequest { request: Some(fetch_request::Request::Open(open)) }
    }

    async fn read_from(&mut self, place: &Place) -> Stop {
        let partition = self.source.partition.index;
        if let Some(end) = &self.end {
            end.prepare(&self.source, place.spu).await;
        }
        let stop = self.stream_from(place).await;
        if let Stop::Again { why, .. } = &stop {
            let event = ConsumerEvent::Disconnected { partition, spu: place.spu, why: why.clone() };
            self.source.tell(event);
        }
        stop
    }

    async fn stream_from(&mut self, place: &Place) -> Stop {
        let again = |why| Stop::Again { why, pause: true };
        let source = Arc::clone(&self.source);
        let clock = &source.client.shared.host.clock;
        if let Err(stop) = self.find_start(place).await {
            return stop;
        }
        let (requests, outgoing) = mpsc::channel(CREDITS_MAX);
        let credit = saturate::<u64>(self.credit_bytes);
        if requests.try_send(self.open_request(place, credit)).is_err() {
            return again("the stream accepts no request".to_owned());
        }
        let mut node = match source.client.shared.connections.spu_stream(&place.address) {
            Ok(node) => node,
            Err(invalid) => return again(invalid.to_string()),
        };
        let opening = node.fetch(&source.client.shared.host, ReceiverStream::new(outgoing));
        let opened = clock.timeout(SILENCE_MAX, opening).await;
        let mut answers = match opened {
            Err(_) => return again(format!("{}: no answer", place.address)),
            Ok(Err(status)) => return self.status(place, &status).await,
            Ok(Ok(answers)) => answers,
        };
        source.tell(ConsumerEvent::Connected { partition: source.partition.index, spu: place.spu });
        let mut images = source.client.watch_metadata();
        let mut owed = Owed::new(credit);
        loop {
            if let Some(bytes) = owed.take(clock.now()) {
                let credit = FetchRequest { request: Some(fetch_request::Request::CreditBytes(bytes)) };
                if requests.send(credit).await.is_err() {
                    return again("the stream accepts no credit".to_owned());
                }
            }
            let answer = tokio::select! {
                answer = clock.timeout(SILENCE_MAX, answers.try_next()) => answer,
                () = clock.sleep_until(owed.due().unwrap_or_default()), if owed.due().is_some() => continue,
                _ = images.changed() => {
                    if self.moved(place) {
                        return Stop::Again { why: "the leader changed".to_owned(), pause: false };
                    }
                    continue;
                }
            };
            let answer = match answer {
                Err(_) => return again("the node stopped answering".to_owned()),
                Ok(Err(status)) => return self.status(place, &status).await,
                Ok(Ok(None)) => return again("the node closed the stream".to_owned()),
                Ok(Ok(Some(answer))) => answer,
            };
            match answer.result {
                None => return again("the answer has no result".to_owned()),
                Some(fetch_response::Result::Error(detail)) => {
                    return self.refused(Refusal::new(detail)).await;
                }
                Some(fetch_response::Result::Batches(batches)) => {
                    let bytes = saturate::<u64>(batches.batches.len());
                    if let ControlFlow::Break(stop) = self.take(batches).await {
                        return stop;
                    }
                    owed.add(bytes, clock.now());
                }
            }
        }
    }

    /// Replaces a time or a count by an offset. The stream itself supports neither.
    async fn find_start(&mut self, place: &Place) -> Result<(), Stop> {
        let Position::Start(start) = self.position else { return Ok(()) };
        let timestamp_ms = match start {
            StartAt::TimestampMs(ms) => Some(ms),
            StartAt::Last(_) => None,
            StartAt::Earliest | StartAt::Latest | StartAt::Offset(_) => return Ok(()),
        };
        let any_replica = self.source.settings.replica.is_some();
        let ends = match self.source.offsets(place, any_replica, timestamp_ms).await {
            Ok(ends) => ends,
            Err(LastCause::Refused(refusal)) => return Err(self.refused(refusal).await),
            Err(LastCause::ConnectionLost { why, .. }) => return Err(Stop::Again { why, pause: true }),
            Err(_) => return Err(Stop::Again { why: "no answer".to_owned(), pause: true }),
        };
        let end = self.source.settings.end(&ends);
        let offset = match start {
            StartAt::Last(count) => {
                end.min(ends.records_end.unwrap_or(end)).saturating_sub(count).max(ends.log_start)
            }
            _ => ends.offset_at_timestamp.unwrap_or(end),
        };
        match Offset::new(offset) {
            Ok(offset) => self.starts(offset).await,
            Err(_) => Err(Stop::Again { why: "the answer has an invalid offset".to_owned(), pause: true }),
        }
    }

    async fn starts(&mut self, offset: Offset) -> Result<(), Stop> {
        self.position = Position::At(offset);
        let wanted = self.hand_over(News::Starts(offset)).await;
        if wanted && !self.finished() { Ok(()) } else { Err(Stop::Done) }
    }

    /// True if the metadata names another node to read from, or if the topic is gone. Metadata that is older
    /// than `place` does not count.
    fn moved(&self, place: &Place) -> bool {
        match self.source.place() {
            Some(now) if now.leader_epoch < place.leader_epoch => false,
            Some(now) => now.spu != place.spu || now.address != place.address,
            None => self.source.gone(),
        }
    }

    async fn take(&mut self, answer: FetchBatches) -> ControlFlow<Stop> {
        let malformed = || Stop::Again { why: "the answer has an invalid offset".to_owned(), pause: true };
        self.beyond.over();
        if let Position::Start(_) = self.position {
            let first = if answer.batches.is_empty() {
                // A heartbeat also tells the offset that "earliest" or "latest" stands for.
                Offset::new(answer.next_offset).map_err(|_| malformed())
            } else {
                let missing = || self.damage(Offset::ZERO, "no batch header".to_owned());
                // The first batch may begin with deleted records.
                let start = Offset::new(answer.log_start).unwrap_or(Offset::ZERO);
                first_offset(&answer.batches).map(|first| first.max(start)).ok_or_else(missing)
            };
            let started = match first {
                Ok(first) => self.starts(first).await,
                Err(stop) => Err(stop),
            };
            if let Err(stop) = started {
                return ControlFlow::Break(stop);
            }
        }
        let Position::At(next) = self.position else { return ControlFlow::Break(malformed()) };
        if let Some(end) = &self.end
            && let Err(error) = end.follow(&self.source, &answer, next)
        {
            return ControlFlow::Break(Stop::Failed(error));
        }
        let decoder = Decoder::new(&answer.batches, self.source.partition.index, next, self.end());
        let mut decoder = decoder.without(Aborted::new(&answer.aborted));
        loop {
            let Ok(turn) = Arc::clone(&self.decoding).acquire_owned().await else {
                return ControlFlow::Break(Stop::Done);
            };
            // A small part of the credit, so that decoding needs little extra memory.
            let decoded = match decoder.decode(self.credit_bytes / 4) {
                Ok(Some(decoded)) => decoded,
                Ok(None) => break,
                Err(error) => {
                    let Position::At(next) = self.position else { return ControlFlow::Break(malformed()) };
                    return ControlFlow::Break(self.damage(next, error.to_string()));
                }
            };
            self.damaged = 0;
            self.retry.succeeded();
            let next = decoded.next;
            // Batches without records move the position of the application, too.
            if Position::At(next) != self.position {
                let wanted = decoded.bytes.min(self.source.settings.waiting_bytes());
                let permits = saturate::<u32>(wanted);
                let Ok(permit) = Arc::clone(&self.waiting).acquire_many_owned(permits).await else {
                    return ControlFlow::Break(Stop::Done);
                };
                drop(turn);
                if !self.hand_over(News::Chunk(Chunk::new(decoded, permit))).await {
                    return ControlFlow::Break(Stop::Done);
                }
            }
            self.position = Position::At(next);
        }
        if self.finished() { ControlFlow::Break(Stop::Done) } else { ControlFlow::Continue(()) }
    }

    /// Asks for a damaged batch again: the network may have damaged it, or another node may have a good copy.
    fn damage(&mut self, offset: Offset, why: String) -> Stop {
        self.damaged += 1;
        if self.damaged >= DAMAGED_MAX {
            let partition = self.source.partition.index;
            return Stop::Failed(ConsumeError::Corrupt { partition, offset, why });
        }
        Stop::Again { why: format!("damaged batch at offset {offset}: {why}"), pause: true }
    }

    async fn status(&mut self, place: &Place, status: &tonic::Status) -> Stop {
        match ErrorDetail::from_status(status) {
            Some(detail) => self.refused(Refusal::new(detail)).await,
            None => Stop::Again { why: why_at(&place.address, status), pause: true },
        }
    }

    async fn refused(&mut self, refusal: Refusal) -> Stop {
        let again = |why| Stop::Again { why, pause: true };
        if self.source.settings.replica.is_none()
            && let Some(place) = self.source.newer_leader(&refusal)
        {
            let known = self.newer.as_ref().map_or(0, |newer| newer.place.leader_epoch);
            let news = place.leader_epoch > known;
            self.newer = Some(NewerLeader { place, next: news });
            return Stop::Again { why: refusal.to_string(), pause: !news };
        }
        match refusal.reason() {
            Reason::OffsetTrimmed => self.missing(refusal).await,
            Reason::OffsetNotAvailable => {
                let now = self.source.client.shared.host.clock.now();
                let beyond =
                    matches!(self.position, Position::At(next) if next.get() > refusal.detail().log_end);
                if self.beyond.refused(beyond, now) {
                    self.missing(refusal).await
                } else {
                    again(refusal.to_string())
                }
            }
            // The node may not know a new topic yet. The metadata tells when the topic is really deleted.
            Reason::UnknownTopic | Reason::UnknownPartition => again(refusal.to_string()),
            _ if refusal.is_retryable() => again(refusal.to_string()),
            _ => Stop::Failed(ConsumeError::Refused { partition: self.source.partition.index, refusal }),
        }
    }

    /// Handles a next offset that does not exist any more. The settings tell where to continue.
    async fn missing(&mut self, refusal: Refusal) -> Stop {
        let partition = self.source.partition.index;
        let (lost, detail) = (refusal.detail().lost, refusal.detail());
        let requested = match self.position {
            Position::At(next) => next,
            // The log begins with lost records. The refusal names the first of them.
            Position::Start(_) if lost => Offset::new(detail.requested_offset).unwrap_or(Offset::ZERO),
            Position::Start(_) => Offset::ZERO,
        };
        let Ok(log_start) = Offset::new(detail.log_start) else {
            return Stop::Again { why: "the answer has an invalid log start".to_owned(), pause: true };
        };
        let (to, position) = match self.source.settings.on_trimmed {
            OnTrimmed::Fail if lost => return Stop::Failed(ConsumeError::Refused { partition, refusal }),
            OnTrimmed::Fail => {
                return Stop::Failed(ConsumeError::Trimmed { partition, requested, log_start });
            }
            OnTrimmed::Earliest => (log_start, Position::At(log_start)),
            OnTrimmed::Latest => {
                let end = Offset::new(detail.log_end).unwrap_or(log_start).max(log_start);
                (end, Position::Start(StartAt::Latest))
            }
        };
        let wanted_end = self.end().map_or(log_start, |end| end.min(log_start));
        let lost_records = if lost { wanted_end.distance_from(requested) } else { 0 };
        let why = if lost { "records are lost: no copy has them" } else { "records were trimmed" };
        tracing::warn!(topic = %self.source.topic, partition, from = %requested, to = %to, lost_records, "{why}");
        self.source.tell(ConsumerEvent::Trimmed { partition, from: requested, to });
        let topic = self.source.topic.as_str().into();
        let gap = Gap { topic, partition, from: requested, to, lost_records };
        let next = match position {
            Position::At(next) => Some(next),
            Position::Start(_) => None,
        };
        if !self.hand_over(News::Gap { gap, next }).await {
            return Stop::Done;
        }
        // Without a pause, repeated equal answers would cause a tight loop.
        let pause = position == self.position;
        self.position = position;
        self.beyond.over();
        Stop::Again { why: why.to_owned(), pause }
    }
}

fn first_offset(batches: &bytes::Bytes) -> Option<Offset> {
    plimsoll_proto::batch::first_batch(batches).ok().map(|header| header.base_offset)
}
