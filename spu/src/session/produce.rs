//! A produce stream: takes requests in order, and sends each answer as soon as it is ready.
//!
//! ```text
//!  inbound --> reader --(check, budget)--> node.produce, in order --> Waiting --> Answers --> outbound
//! ```
//! The reader is one task. The transport itself polls the answers. If the client disconnects, the answers and
//! the reader are dropped. Requests that the node had taken by then are appended all the same.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use futures::StreamExt as _;
use futures::stream::{FuturesUnordered, Stream};
use plimsoll_host::memory::{MemoryPart, SMALL_BYTES, Share};
use plimsoll_host::net::framed::Messages;
use plimsoll_host::{Clock, Host, Task, TaskGroup};
use plimsoll_proto::access::Resource;
use plimsoll_proto::batch::TopicRules;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::quota::Direction;
use plimsoll_proto::v1::produce_response::Result as Answer;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::Status;

use super::request;
use super::slowed::{Slowed, named};
use super::throttle::{PAUSE_MAX, Throttle};
use crate::migration;
use crate::room::ClientNames;
use crate::runtime::{Allowance, AllowedTopics, NodeHandle, ProduceJob, ProduceResult};

/// Most requests in flight on one stream.
const REQUESTS_MAX: usize = 1024;
/// Memory of a request in flight, beside its batch.
const REQUEST_BYTES: usize = 1024;

/// Opens a produce stream.
pub(super) fn open(
    host: &Host,
    task_group: TaskGroup,
    node: NodeHandle,
    allowed: AllowedTopics,
    bytes_max: usize,
    stopping: watch::Receiver<bool>,
    inbound: Messages<v1::ProduceRequest>,
) -> Answers {
    let (out, read) = mpsc::channel(REQUESTS_MAX);
    let slowed = Slowed::new(bytes_max);
    let permit = allowed.permit().clone();
    let reader = Reader {
        task_group: task_group.clone(),
        clock: host.clock.clone(),
        node: node.clone(),
        allowed,
        in_flight: MemoryPart::new(bytes_max),
        slowed,
        throttle: Throttle::default(),
        names: ClientNames::default(),
        out,
    };
    let task = host.tasks.spawn("produce reader", task_group.run(reader.run(inbound, stopping)));
    Answers { node, permit, read, waiting: FuturesUnordered::new(), end: None, closed: false, _reader: task }
}

enum Read {
    Request(Waiting),
    /// The inbound half broke. The stream sends the remaining answers, and then ends with this status.
    Broken(Status),
}

struct Reader {
    clock: Clock,
    task_group: TaskGroup,
    node: NodeHandle,
    allowed: AllowedTopics,
    /// At this limit the node reads no further from the stream, so that one stalled partition does not stop all others.
    in_flight: MemoryPart,
    slowed: Slowed,
    throttle: Throttle,
    names: ClientNames,
    out: mpsc::Sender<Read>,
}

impl Reader {
    async fn run(mut self, mut inbound: Messages<v1::ProduceRequest>, mut stopping: watch::Receiver<bool>) {
        let mut stopped = pin!(async move { drop(stopping.wait_for(|stopping| *stopping).await) });
        let mut is_open = true;
        while is_open || !self.slowed.is_empty() {
            let reads = is_open && !self.slowed.is_full();
            tokio::select! {
                message = inbound.next(), if reads => match message {
                    Some(Ok(request)) => self.offer(request).await,
                    None => is_open = false,
                    // Sending fails if the answers were dropped, which ends this task. The same applies below.
                    Some(Err(status)) => return drop(self.out.send(Read::Broken(status)).await),
                },
                Some(requests) = self.slowed.next() => {
                    for request in requests {
                        self.offer(request).await;
                    }
                }
                () = &mut stopped => return,
            }
        }
    }

    /// Takes a request now, unless it has to wait for an earlier one.
    async fn offer(&mut self, mut request: v1::ProduceRequest) {
        if !self.slowed.is_empty() {
            request.batch = self.node.memory().requests.hold(request.batch);
        }
        if let Some(request) = self.slowed.pass(request) {
            let waiting = self.take(request).await;
            drop(self.out.send(Read::Request(waiting)).await);
        }
    }

    /// Checks one request and queues it. Returns once the request has its place in the order.
    async fn take(&mut self, request: v1::ProduceRequest) -> Waiting {
        let mut rules = self.rules(&request);
        let is_alone = self.in_flight.used() == 0;
        let checked = is_alone.then(|| migration::check_if_quick(&request.batch, rules)).flatten();
        let is_light = checked.is_some();
        if !is_light {
            self.task_group.migrate_back().await;
        }
        let bytes = request.batch.len();
        let stream_share = self.in_flight.take(bytes.max(self.in_flight.size() / REQUESTS_MAX)).await;
        let requests = &self.node.memory().requests;
        // A large request has waited for its memory while it arrived.
        let node_share = if bytes + REQUEST_BYTES > SMALL_BYTES {
            requests.count(bytes)
        } else {
            requests.take(bytes + REQUEST_BYTES).await
        };
        if !is_light {
            // The wait for the budget may have been long.
            rules = self.rules(&request);
        }
        let mut waiting = Waiting {
            request_id: request.request_id,
            leader_epoch: request.leader_epoch,
            partition: None,
            pause: Duration::ZERO,
            answer: Due::Now(None),
            _stream_share: stream_share,
            _node_share: node_share,
        };
        let allowed = match TopicId::from_slice(&request.topic_id) {
            Ok(topic_id) => self.allowed.check(topic_id),
            // The next check refuses it.
            Err(_) => Ok(()),
        };
        let allowed = allowed.and_then(|()| self.allowed.check_transaction(&request.transactional_id));
        let partition = named(&request);
        let allowed = allowed.and_then(|()| self.charge(&request, &mut waiting.pause));
        let client = self.names.of(self.allowed.caller().name(), &request.client_id, self.allowed.address());
        let checked = match (allowed, checked) {
            (Err(detail), _) => Err(detail),
            (Ok(()), Some(checked)) => Ok(checked),
            (Ok(()), None) => Ok(self.node.check(&request.batch, rules).await),
        };
        match checked.and_then(|checked| request::produce(request, checked)) {
            Ok(job) => {
                waiting.partition = Some(job.partition);
                if is_light {
                    migration::step(&self.task_group, &self.node, &job.partition);
                }
                let (answer, delay) =
                    self.node.begin_produce(ProduceJob { client: Some(client), ..job }).await;
                waiting.answer = Due::Later(answer);
                if let Some(delay) = delay {
                    self.slowed.begin(partition, delay);
                }
            }
            Err(detail) => {
                self.node.refused_produce(&detail);
                waiting.answer = Due::Now(Some(Box::new(detail)));
            }
        }
        waiting
    }

    fn rules(&self, request: &v1::ProduceRequest) -> TopicRules {
        request::rules(&self.node.metadata(), &request.topic_id, |config| self.node.topic_rules(config))
    }

    /// Counts a batch against the quota of its client, or refuses it. Either way, sets the pause for the client.
    fn charge(&mut self, request: &v1::ProduceRequest, pause: &mut Duration) -> Result<(), ErrorDetail> {
        let allowance =
            Allowance::of(&self.node, Direction::Produce, self.allowed.caller(), &request.client_id);
        let Some(allowance) = allowance else { return Ok(()) };
        if self.throttle.admits(allowance.debt(), self.clock.now()) {
            *pause = allowance.charge(request.batch.len()).min(PAUSE_MAX);
            return Ok(());
        }
        *pause = PAUSE_MAX;
        let why = format!("the client is over its quota of {} bytes per second", allowance.bytes_per_s());
        Err(ErrorDetail::not_written(Reason::Throttled, why).retry_after(PAUSE_MAX))
    }
}

/// A request that waits for its answer, with its share of the budgets.
struct Waiting {
    request_id: u64,
    leader_epoch: u32,
    partition: Option<PartitionId>,
    /// Time for which the quota pauses the client.
    pause: Duration,
    answer: Due,
    _stream_share: Share,
    _node_share: Share,
}

enum Due {
    Now(Option<Box<ErrorDetail>>),
    Later(oneshot::Receiver<ProduceResult>),
}

struct Answered {
    request_id: u64,
    leader_epoch: u32,
    partition: Option<PartitionId>,
    pause: Duration,
    answer: ProduceResult,
}

impl Future for Waiting {
    type Output = Answered;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answered> {
        let answer = match &mut self.answer {
            Due::Now(refusal) => refusal.take().map(|detail| Answer::Error(*detail)),
            Due::Later(answer) => std::task::ready!(Pin::new(answer).poll(cx)).ok(),
        };
        // The node dropped the request and its answer. The batch may have been appended before.
        let gone = || {
            Answer::Error(ErrorDetail::unknown(Reason::ShuttingDown, "the node stopped before it answered"))
        };
        Poll::Ready(Answered {
            request_id: self.request_id,
            leader_epoch: self.leader_epoch,
            partition: self.partition,
            pause: self.pause,
            answer: answer.unwrap_or_else(gone),
        })
    }
}

/// The outbound half of a produce stream.
pub struct Answers {
    node: NodeHandle,
    permit: plimsoll_host::Permit,
    read: mpsc::Receiver<Read>,
    waiting: FuturesUnordered<Waiting>,
    end: Option<Status>,
    closed: bool,
    _reader: Task,
}

impl Answers {
    fn take_read(&mut self, cx: &mut Context<'_>) {
        while !self.closed {
            match self.read.poll_recv(cx) {
                Poll::Ready(Some(Read::Request(waiting))) => self.waiting.push(waiting),
                Poll::Ready(Some(Read::Broken(status))) => self.end = Some(status),
                Poll::Ready(None) => self.closed = true,
                Poll::Pending => return,
            }
        }
    }

    /// Names the group for which a topic refuses, if the producer may see it.
    fn with_holder(&self, mut detail: ErrorDetail) -> ErrorDetail {
        if detail.group.is_empty() {
            return detail;
        }
        let group = if self.permit.scope().allows(v1::Operation::Describe, Resource::Group(&detail.group)) {
            format!("group '{}'", detail.group.escape_debug())
        } else {
            detail.group.clear();
            "a group that you may not see".to_owned()
        };
        detail.message += &format!("; {}", v1::TopicHolder::Group.in_words(&group));
        detail
    }

    fn response(&self, answered: Answered) -> v1::ProduceResponse {
        let (spu_id, incarnation) = self.node.identity();
        let level = answered.partition.and_then(|partition| self.node.level_of(&partition));
        let leader_epoch = match (&answered.answer, answered.partition) {
            // An error carries the current leader epoch, because the producer may not know it yet.
            (Answer::Error(_), Some(partition)) => self
                .node
                .metadata()
                .partition(&partition)
                .map_or(answered.leader_epoch, |known| known.leader_epoch),
            (Answer::Error(_), None) | (Answer::Ack(_), _) => answered.leader_epoch,
        };
        // Another refusal tells by itself when to try again.
        let pause = match &answered.answer {
            Answer::Error(detail) if detail.reason() != Reason::Throttled => Duration::ZERO,
            Answer::Error(_) | Answer::Ack(_) => answered.pause,
        };
        let answer = match answered.answer {
            Answer::Error(detail) => Answer::Error(self.with_holder(detail).for_any_producer()),
            ack @ Answer::Ack(_) => ack,
        };
        v1::ProduceResponse {
            request_id: answered.request_id,
            result: Some(answer),
            spu_id: spu_id.0,
            incarnation: incarnation.0,
            leader_epoch,
            level: level.map_or(v1::DiskLevel::Unspecified, v1::DiskLevel::from).into(),
            throttle_ms: saturate::<u32>(pause.as_millis()),
        }
    }
}

impl Stream for Answers {
    type Item = Result<v1::ProduceResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.take_read(cx);
        match self.waiting.poll_next_unpin(cx) {
            Poll::Ready(Some(answered)) => Poll::Ready(Some(Ok(self.response(answered)))),
            Poll::Ready(None) if self.closed => Poll::Ready(self.end.take().map(Err)),
            Poll::Ready(None) | Poll::Pending => Poll::Pending,
        }
    }
}
