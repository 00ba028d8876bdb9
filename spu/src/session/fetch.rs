//! A fetch stream: whole batches as far as the credit goes, and heartbeats if there are no new records.
//!
//! Nothing here writes to disk. So a consumer can be served from a disk without a free byte.

use std::pin::pin;
use std::time::Duration;

use futures::stream::{self, Stream, TryStreamExt as _};
use plimsoll_host::net::framed::Messages;
use plimsoll_host::{Host, TaskGroup};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::quota::Direction;
use plimsoll_proto::v1::fetch_request::Request;
use plimsoll_proto::v1::fetch_response::Result as Answer;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tokio::sync::watch;
use tonic::Status;

use super::credit::Credit;
use super::request::{self, Opening};
use crate::migration;
use crate::runtime::{Allowance, AllowedTopics, FetchFrom, FetchJob, Fetched, NodeHandle, aborted_to_wire};

/// Timeout for the message with which a client opens its stream.
const OPEN_WAIT_MAX: Duration = Duration::from_secs(10);

/// Opens a fetch stream. The stream does work only when the transport asks for the next message. So a client
/// that does not read costs nothing.
pub(super) fn open(
    host: Host,
    task_group: TaskGroup,
    node: NodeHandle,
    allowed: AllowedTopics,
    bytes_max: usize,
    heartbeat: Duration,
    stopping: watch::Receiver<bool>,
    inbound: Messages<v1::FetchRequest>,
) -> impl Stream<Item = Result<v1::FetchResponse, Status>> {
    let input = Input::Open;
    let session = Session {
        host,
        task_group,
        node,
        allowed,
        bytes_max,
        heartbeat,
        stopping,
        inbound,
        input,
        client_id: String::new(),
    };
    stream::unfold(State::Opening(Box::new(session)), |state| async move {
        match state {
            State::Opening(session) => session.first().await,
            State::Serving(session, position) => session.next(position).await,
            State::Ended => None,
        }
    })
}

enum State {
    Opening(Box<Session>),
    Serving(Box<Session>, Position),
    /// The last message was sent.
    Ended,
}

type Step = Option<(Result<v1::FetchResponse, Status>, State)>;

#[derive(Clone, Copy)]
struct Position {
    opening: Opening,
    from: FetchFrom,
    credit: Credit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Input {
    Open,
    /// The client sends no more messages. The stream still uses up the credit that it gave.
    Closed,
}

struct Session {
    host: Host,
    task_group: TaskGroup,
    node: NodeHandle,
    allowed: AllowedTopics,
    bytes_max: usize,
    heartbeat: Duration,
    stopping: watch::Receiver<bool>,
    inbound: Messages<v1::FetchRequest>,
    input: Input,
    client_id: String,
}

/// The event that came first.
enum Event {
    Fetched(Result<Fetched, Box<ErrorDetail>>),
    Message(Result<Option<v1::FetchRequest>, Status>),
    Stopping,
}

impl Session {
    async fn first(mut self: Box<Self>) -> Step {
        let message = self.host.clock.timeout(OPEN_WAIT_MAX, self.inbound.try_next()).await;
        let opening = match message {
            Ok(Ok(Some(mut message))) => {
                if let Some(Request::Open(open)) = &mut message.request {
                    self.client_id = std::mem::take(&mut open.client_id);
                }
                request::opening(message)
            }
            Ok(Ok(None)) => return None,
            Ok(Err(status)) => return Some((Err(status), State::Ended)),
            Err(_) => {
                Err(request::invalid("the client did not send the first message of the stream in time"))
            }
        };
        match opening {
            Ok(opening) => {
                if let Err(detail) = self.allowed.check(opening.partition.topic_id) {
                    return self.refuse(detail, None);
                }
                let credit = Credit::new(opening.credit_bytes);
                self.next(Position { opening, from: opening.from, credit }).await
            }
            Err(detail) => self.refuse(detail, None),
        }
    }

    async fn next(mut self: Box<Self>, mut position: Position) -> Step {
        loop {
            if position.credit.to_read().is_none() && self.input == Input::Closed {
                return None;
            }
            let event = self.event(&mut position).await;
            match &event {
                Event::Fetched(Ok(fetched)) if migration::is_small(fetched.batches.len()) => {
                    migration::step(&self.task_group, &self.node, &position.opening.partition);
                }
                Event::Fetched(_) => self.task_group.migrate_back().await,
                Event::Message(_) | Event::Stopping => {}
            }
            // Permissions may have changed since the last message. Nothing is sent without one.
            if let Err(detail) = self.allowed.check(position.opening.partition.topic_id) {
                return self.refuse(detail, None);
            }
            match event {
                Event::Fetched(Ok(fetched)) => {
                    let bytes = size_of_batches(&fetched);
                    // A heartbeat needs no credit.
                    if bytes == 0 || position.credit.admits(bytes) {
                        return self.serve(position, fetched);
                    }
                }
                Event::Fetched(Err(detail)) => return self.refuse(*detail, Some(&position)),
                Event::Stopping => {
                    let detail = ErrorDetail::not_written(Reason::ShuttingDown, "the node is stopping");
                    return self.refuse(detail, Some(&position));
                }
                Event::Message(Ok(Some(message))) => match message.request {
                    Some(Request::CreditBytes(more)) => {
                        position.credit.granted(more);
                    }
                    Some(Request::Open(_)) | None => {
                        let detail =
                            request::invalid("after the first message, a client may only send credit");
                        return self.refuse(detail, Some(&position));
                    }
                },
                Event::Message(Ok(None)) => self.input = Input::Closed,
                Event::Message(Err(status)) => return Some((Err(status), State::Ended)),
            }
        }
    }

    /// Waits for records, for a message of the client or for the stop. Without credit, or over the quota, it asks only for the
    /// ends of the partition, once per heartbeat. More credit does not interrupt a fetch, because the volume would
    /// read the same records twice. After any other message the fetch is repeated; it has no side effect.
    async fn event(&mut self, position: &mut Position) -> Event {
        let allowance = self.allowance();
        let Self { host, node, inbound, stopping, input, .. } = self;
        let heartbeat = self.heartbeat;
        let to_read = position.credit.to_read();
        let bytes_max =
            allowance.as_ref().map_or(usize::MAX, |limit| limit.bytes_per_s()).min(self.bytes_max);
        let debt = allowance.map_or(Duration::ZERO, |limit| limit.debt());
        let job = FetchJob {
            partition: position.opening.partition,
            from: position.from,
            bytes_max: saturate::<usize>(to_read.unwrap_or(0)).min(bytes_max),
            any_replica: position.opening.any_replica,
            leader_epoch: position.opening.leader_epoch,
            read_committed: position.opening.read_committed,
            wait_max: heartbeat,
        };
        let asked = *position;
        let mut fetched = pin!(async {
            if to_read.is_some() && debt <= heartbeat {
                if !debt.is_zero() {
                    host.clock.sleep(debt).await;
                }
                return node.fetch(job).await;
            }
            host.clock.sleep(heartbeat).await;
            ends(node, &asked).await
        });
        loop {
            let message = tokio::select! {
                biased;
                _ = stopping.wait_for(|stopping| *stopping) => return Event::Stopping,
                message = inbound.try_next(), if *input == Input::Open => message,
                fetched = &mut fetched => return Event::Fetched(fetched.map_err(Box::new)),
            };
            match message {
                Ok(Some(v1::FetchRequest { request: Some(Request::CreditBytes(more)) }))
                    if to_read.is_some() =>
                {
                    position.credit.granted(more);
                }
                other => return Event::Message(other),
            }
        }
    }

    fn allowance(&self) -> Option<Allowance> {
        Allowance::of(&self.node, Direction::Fetch, self.allowed.caller(), &self.client_id)
    }

    fn serve(self: Box<Self>, mut position: Position, fetched: Fetched) -> Step {
        if let Some(allowance) = self.allowance().filter(|_| !fetched.batches.is_empty()) {
            allowance.charge(fetched.batches.len());
        }
        position.credit.sent(size_of_batches(&fetched));
        position.from = FetchFrom::Offset(fetched.next_offset);
        let batches = v1::FetchBatches {
            batches: fetched.batches,
            high_watermark: fetched.high_watermark.get(),
            log_start: fetched.log_start.get(),
            next_offset: fetched.next_offset.get(),
            last_stable_offset: position.opening.read_committed.then_some(fetched.last_stable_offset.get()),
            aborted: fetched.aborted.iter().map(aborted_to_wire).collect(),
        };
        let response = self.response(Answer::Batches(batches), fetched.leader_epoch.0);
        Some((Ok(response), State::Serving(self, position)))
    }

    /// Builds the last message of the stream: an error.
    fn refuse(self: Box<Self>, detail: ErrorDetail, position: Option<&Position>) -> Step {
        let image = self.node.metadata();
        let partition = position.and_then(|position| image.partition(&position.opening.partition));
        let leader_epoch = partition.map_or(0, |partition| partition.leader_epoch);
        Some((Ok(self.response(Answer::Error(detail), leader_epoch)), State::Ended))
    }

    fn response(&self, result: Answer, leader_epoch: u32) -> v1::FetchResponse {
        let (spu_id, incarnation) = self.node.identity();
        v1::FetchResponse { result: Some(result), spu_id: spu_id.0, incarnation: incarnation.0, leader_epoch }
    }
}

fn size_of_batches(fetched: &Fetched) -> u64 {
    saturate::<u64>(fetched.batches.len())
}

/// Returns the ends of a partition as a fetch without records, for a client that has no credit left.
async fn ends(node: &NodeHandle, position: &Position) -> Result<Fetched, ErrorDetail> {
    let job = crate::runtime::ListOffsetsJob {
        partition: position.opening.partition,
        any_replica: position.opening.any_replica,
        timestamp_ms: None,
    };
    let (ends, latest) = if position.opening.read_committed {
        node.transactions().stable_offsets(job).await?
    } else {
        node.list_offsets(job).await.map(|ends| (ends, ends.high_watermark))?
    };
    let offset = |value| {
        plimsoll_proto::ids::Offset::new(value).expect("the ends of a log never exceed the greatest offset")
    };
    let (log_start, high_watermark) = (offset(ends.log_start), offset(ends.high_watermark));
    Ok(Fetched {
        batches: bytes::Bytes::new(),
        high_watermark,
        last_stable_offset: ends.last_stable_offset.map_or(log_start, offset),
        aborted: Vec::new(),
        log_start,
        next_offset: match position.from {
            FetchFrom::Offset(offset) => offset,
            FetchFrom::Earliest => log_start,
            FetchFrom::Latest => offset(latest),
        },
        leader_epoch: plimsoll_proto::ids::LeaderEpoch(ends.leader_epoch),
        lacking_bytes: 0,
    })
}
