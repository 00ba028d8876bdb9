//! Copies records from one leader to the follower replicas on one local volume.

use std::collections::VecDeque;
use std::time::Duration;

use futures::TryStreamExt as _;
use plimsoll_host::log_budget::{Key, LogBudget};
use plimsoll_host::net::framed::Messages;
use plimsoll_host::retry::Backoff;
use plimsoll_host::{ChannelOptions, Host, TaskGroup};
use plimsoll_proto::methods;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::status::reason_name;
use plimsoll_proto::topic::MESSAGE_BYTES_MAX;
use plimsoll_proto::v1;
use plimsoll_proto::v1::peer_client::PeerClient;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

use crate::migration;
use crate::runtime::{Following, NodeHandle, POSITIONS_MAX, Side, Transfer};

/// Longest time that a leader may hold a fetch without new records.
const WAIT_MAX: Duration = Duration::from_millis(500);
/// Wanted size of one answer in bytes. A larger batch comes whole.
const BYTES_MAX: u32 = 4 << 20;
/// Extra time for an answer, on top of its wait. After that the fetcher opens a new stream.
const ANSWER_GRACE: Duration = Duration::from_secs(3);
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// Shorter interruptions are not logged: a leader was moved or restarted.
const LASTING: Duration = Duration::from_secs(3);
/// Pause before the fetcher reads the positions again, if there was nothing to ask for.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// Task that follows one leader; see the module.
pub(super) struct Fetcher {
    host: Host,
    node: NodeHandle,
    following: Following,
    task_group: TaskGroup,
    log_budget: LogBudget,
    synced: watch::Receiver<()>,
    next_fetch: u64,
    /// Index of the first position in the next fetch, if there are more positions than fit in one fetch.
    next_position: usize,
    /// Time of the first failure since the last answer.
    interrupted_at: Option<Duration>,
    /// False while the heartbeats say that the leader can't be reached.
    reaches: bool,
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.set_reaches(true);
    }
}

/// Reason for which a stream ended.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("{0}")]
    Status(#[from] tonic::Status),
    #[error("the leader closed the stream")]
    Closed,
    #[error("the leader did not answer in time")]
    Silent,
    #[error("{}: {}", reason_name(.0.reason()), .0.message)]
    Refused(Box<v1::ErrorDetail>),
    #[error("{0}")]
    Address(#[from] plimsoll_proto::invalid::Invalid),
}

/// An open stream to the leader.
struct Stream {
    requests: mpsc::Sender<v1::ReplicateRequest>,
    answers: Messages<v1::ReplicateResponse>,
    /// Positions of the fetches in flight; at most two fetches.
    under_way: VecDeque<Vec<v1::ReplicaPosition>>,
    /// True once the leader has kept a position. From then on a fetch without positions may bring records.
    has_kept: bool,
    /// True if the last answer has refused a partition. It pauses, and must not miss a whole wait afterwards.
    was_refused: bool,
}

impl Fetcher {
    pub(super) fn new(host: Host, node: NodeHandle, following: Following, log_budget: LogBudget) -> Self {
        let synced = node.replication().followers_synced();
        Self {
            task_group: TaskGroup::new(host.clock.clone()),
            host,
            node,
            following,
            log_budget,
            synced,
            next_fetch: 1,
            next_position: 0,
            interrupted_at: None,
            reaches: true,
        }
    }

    /// Fetches until the task is dropped.
    pub(super) async fn run(self) {
        self.task_group.clone().run(self.follow()).await;
    }

    async fn follow(mut self) {
        let mut backoff = Backoff::new(PAUSE_FIRST, PAUSE_MAX, &self.host.random);
        loop {
            let Err(ended) = self.stream(&mut backoff).await;
            self.set_reaches(matches!(ended, Ended::Refused(_) | Ended::Closed));
            let now = self.host.clock.now();
            let since = *self.interrupted_at.get_or_insert(now);
            if now.saturating_sub(since) >= LASTING
                && let Some(suppressed) = self.log_budget.report(self.key(), now)
            {
                tracing::info!(
                    leader = %self.following.leader, address = self.following.address, suppressed,
                    "replication from the leader is interrupted; the node tries again: {ended}"
                );
            }
            self.host.clock.sleep(backoff.next_pause()).await;
        }
    }

    fn key(&self) -> Key {
        Key::new("fetcher", format!("spu {}", self.following.leader), "fetch")
    }

    fn set_reaches(&mut self, reaches: bool) {
        if std::mem::replace(&mut self.reaches, reaches) != reaches {
            self.node.replication().set_reaches(&self.following, reaches);
        }
    }

    fn works(&mut self) {
        self.set_reaches(true);
        if self.interrupted_at.take().is_some()
            && let Some(total) = self.log_budget.recovered(&self.key())
        {
            tracing::info!(leader = %self.following.leader, total, "replication from the leader works again");
        }
    }

    async fn stream(&mut self, backoff: &mut Backoff) -> Result<std::convert::Infallible, Ended> {
        let mut changes = self.node.following_changes();
        let mut stream: Option<Stream> = None;
        loop {
            changes.mark_unchanged();
            self.synced.mark_unchanged();
            let positions = match stream {
                Some(_) => self.node.replication().next_positions(&self.following).await,
                None => self.node.replication().positions(&self.following).await,
            };
            let positions = positions.map_err(|detail| Ended::Refused(Box::new(detail)))?;
            let has_kept = stream.as_ref().is_some_and(|stream| stream.has_kept);
            if positions.is_empty() && !has_kept {
                // Either nothing may be fetched now, or nothing is followed. The stream stays open meanwhile.
                self.set_reaches(true);
                self.pause(&mut changes).await;
                continue;
            }
            let only_paused = !has_kept && positions.iter().all(|position| position.paused);
            let open = match &mut stream {
                Some(open) => open,
                closed => closed.insert(self.open().await?),
            };
            self.send(open, positions).await?;
            self.take_answers(open, &mut changes).await?;
            backoff.reset();
            self.works();
            if only_paused {
                self.pause(&mut changes).await;
            }
        }
    }

    async fn pause(&self, changes: &mut watch::Receiver<u64>) {
        tokio::select! {
            () = self.host.clock.sleep(LOOK_AGAIN) => {}
            Ok(()) = changes.changed() => {}
        }
    }

    async fn open(&self) -> Result<Stream, Ended> {
        let (requests, outbound) = mpsc::channel(2);
        let opening = self.call(ReceiverStream::new(outbound));
        let answers = self.host.clock.timeout(ANSWER_GRACE, opening).await.map_err(|_| Ended::Silent)??;
        Ok(Stream { requests, answers, under_way: VecDeque::new(), has_kept: false, was_refused: false })
    }

    /// Calls the leader on a framed connection if possible, otherwise over gRPC.
    async fn call(
        &self,
        requests: ReceiverStream<v1::ReplicateRequest>,
    ) -> Result<Messages<v1::ReplicateResponse>, Ended> {
        let (network, address) = (&self.host.network, &self.following.address);
        if let Some(call) = network.open_framed(address, methods::REPLICATE, &[]).await? {
            return Ok(Box::pin(
                call.start_in(self.task_group.clone(), &self.host.tasks, requests, MESSAGE_BYTES_MAX).0,
            ));
        }
        let channel = network.channel(address, &ChannelOptions::default())?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        Ok(Box::pin(client.replicate(requests).await?.into_inner()))
    }

    async fn send(
        &mut self,
        stream: &mut Stream,
        mut positions: Vec<v1::ReplicaPosition>,
    ) -> Result<(), Ended> {
        let fetches = saturate::<u32>(positions.len().div_ceil(POSITIONS_MAX)).max(1);
        self.next_position = take_turn(&mut positions, self.next_position, POSITIONS_MAX);
        let wait = if stream.was_refused { LOOK_AGAIN } else { WAIT_MAX };
        // If the positions need several fetches, all of them are sent within one wait.
        self.ask(stream, positions, wait / fetches).await
    }

    async fn ask(
        &mut self,
        stream: &mut Stream,
        mut positions: Vec<v1::ReplicaPosition>,
        wait: Duration,
    ) -> Result<(), Ended> {
        let (spu, incarnation) = self.node.identity();
        self.node.replication_throttle(Side::Follower).pause(&Transfer::now(&self.node, spu), &mut positions);
        self.node.replication().move_rate().pause(
            &self.node.metadata(),
            &mut positions,
            self.host.clock.now(),
        );
        stream.under_way.push_back(positions.clone());
        let request = v1::ReplicateRequest {
            cluster_id: self.node.cluster_id().to_bytes(),
            fetch_id: self.next_fetch,
            spu_id: spu.0,
            incarnation: incarnation.0,
            wait_ms_max: saturate::<u32>(wait.as_millis()),
            bytes_max: BYTES_MAX,
            positions,
            may_keep: true,
        };
        self.next_fetch += 1;
        stream.requests.send(request).await.map_err(|_| Ended::Closed)
    }

    /// Takes the answers to all fetches in flight. If the assignment of followers to leaders changes
    /// meanwhile, or if a follower was synced, a second fetch ends the wait of the first.
    async fn take_answers(
        &mut self,
        stream: &mut Stream,
        changes: &mut watch::Receiver<u64>,
    ) -> Result<(), Ended> {
        while !stream.under_way.is_empty() {
            let unsynced = |position: &v1::ReplicaPosition| position.durable_end < position.log_end;
            let awaits_sync = stream.under_way.len() == 1 && stream.under_way[0].iter().any(unsynced);
            let answer = tokio::select! {
                answer = super::await_records(&self.node, WAIT_MAX + ANSWER_GRACE, stream.answers.try_next()) => {
                    answer.map_err(|_| Ended::Silent)??.ok_or(Ended::Closed)?
                }
                Ok(()) = self.synced.changed(), if awaits_sync => {
                    // It only ends the wait. With positions, the leader could send the same records twice.
                    self.ask(stream, Vec::new(), Duration::ZERO).await?;
                    continue;
                }
                Ok(()) = changes.changed(), if stream.under_way.len() == 1 => {
                    let positions = self.node.replication().next_positions(&self.following).await.unwrap_or_default();
                    self.send(stream, positions).await?;
                    continue;
                }
            };
            let _memory = self.node.memory().replication.count(prost::Message::encoded_len(&answer));
            migration::replicated(&self.task_group, &self.node, &answer).await;
            let asked = stream.under_way.pop_front().unwrap_or_default();
            if let Some(detail) = answer.error {
                return Err(Ended::Refused(Box::new(detail)));
            }
            stream.has_kept |= answer.partitions.iter().any(|partition| partition.kept);
            let is_error =
                |it: &v1::ReplicaBatches| matches!(it.result, Some(v1::replica_batches::Result::Error(_)));
            stream.was_refused = answer.partitions.iter().any(is_error);
            let me = self.node.identity().0;
            self.node
                .replication_throttle(Side::Follower)
                .count(&Transfer::now(&self.node, me), &answer.partitions);
            let (rate, now) = (self.node.replication().move_rate(), self.host.clock.now());
            rate.count(&self.node.metadata(), &asked, &answer.partitions, now);
            self.node.replication().replicated(&self.following, asked, answer.partitions).await;
        }
        Ok(())
    }
}

/// Reduces `positions` to those of one fetch: at most `most`, beginning at index `from` and continuing at the
/// start of the list. Returns the index at which the next fetch begins.
fn take_turn(positions: &mut Vec<v1::ReplicaPosition>, from: usize, most: usize) -> usize {
    let all = positions.len();
    if all <= most {
        return 0;
    }
    let from = from % all;
    positions.rotate_left(from);
    positions.truncate(most);
    (from + most) % all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn turn(all: u32, from: usize, most: usize) -> (Vec<u32>, usize) {
        let position = |partition| v1::ReplicaPosition { partition, ..v1::ReplicaPosition::default() };
        let mut positions = (0..all).map(position).collect();
        let next = take_turn(&mut positions, from, most);
        (positions.iter().map(|position| position.partition).collect(), next)
    }

    #[test]
    fn more_positions_than_fit_in_a_fetch_take_turns() {
        assert_eq!(turn(0, 7, 4), (vec![], 0));
        assert_eq!(turn(4, 3, 4), (vec![0, 1, 2, 3], 0));
        assert_eq!(turn(9, 0, 4), (vec![0, 1, 2, 3], 4));
        assert_eq!(turn(9, 4, 4), (vec![4, 5, 6, 7], 8));
        assert_eq!(turn(9, 8, 4), (vec![8, 0, 1, 2], 3));
        // Some positions have gone meanwhile.
        assert_eq!(turn(5, 8, 4), (vec![3, 4, 0, 1], 2));
    }
}
