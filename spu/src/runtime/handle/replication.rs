//! Replication as the [`crate::peer`] module uses it: the answers of leaders, and the positions of followers.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, PartitionId, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, replica_batches};
use tokio::sync::{oneshot, watch};

use super::follower_session::{FollowerSession, Round};
use super::move_rate::MoveRate;
use super::{NodeHandle, STUCK};
use crate::runtime::convert::partition_of;
use crate::runtime::messages::work::{Announced, FollowerPosition, ReplicateWork, Work};
use crate::runtime::refusal;
use crate::runtime::request::Following;
use crate::runtime::shared::memory::SHRUNK_BYTES;

/// Longest wait for data that a follower may ask for.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// Bytes of batches that are read for one answer, even if the follower asks for more. But each volume with
/// new records reads at least one batch, however large it is.
const BYTES_MAX: usize = 16 << 20;
/// Largest number of batch bytes in one answer. Only a single batch may be larger. Followers of version 0.3 accept
/// messages of 64 MiB.
const ANSWER_BYTES_MAX: usize = 48 << 20;
/// Largest number of positions in one fetch. A fetch with more is refused.
pub const POSITIONS_MAX: usize = 10_000;

/// A node, for the tasks that replicate.
#[derive(Clone, Copy)]
pub struct ReplicationHandle<'a> {
    pub(super) node: &'a NodeHandle,
}

impl<'a> ReplicationHandle<'a> {
    /// Answers a follower's fetch. Waits up to its `wait_ms_max` for records. Cancel safe.
    pub async fn replicate(self, request: v1::ReplicateRequest) -> v1::ReplicateResponse {
        self.replicate_until(&mut FollowerSession::default(), request, std::future::pending()).await
    }

    /// As [`Self::replicate`], for one fetch of a stream. When `cut_short` is ready, the wait for records ends at once. The
    /// follower must get every answer of a `session`, so end the stream if this call is cancelled.
    pub async fn replicate_until(
        self,
        session: &mut FollowerSession,
        mut request: v1::ReplicateRequest,
        cut_short: impl Future<Output = ()> + Send,
    ) -> v1::ReplicateResponse {
        let (spu, incarnation) = self.node.identity();
        let mut response = v1::ReplicateResponse {
            fetch_id: request.fetch_id,
            spu_id: spu.0,
            incarnation: incarnation.0,
            ..v1::ReplicateResponse::default()
        };
        if let Err(detail) = self.accepts(&request) {
            response.error = Some(detail);
            return response;
        }
        let wait = Duration::from_millis(u64::from(request.wait_ms_max)).min(WAIT_MAX);
        let deadline = self.node.clock().now() + wait;
        let mut round = Round::new(session);
        for position in std::mem::take(&mut request.positions) {
            match partition_of(&position.topic_id, position.partition) {
                Some(partition) => round.name(partition, position),
                None => {
                    let why =
                        ErrorDetail::not_written(Reason::InvalidArgument, "a topic id must have 16 bytes");
                    response.partitions.push(refused(position.topic_id.clone(), &position, why));
                }
            }
        }
        let mut cut_short = std::pin::pin!(cut_short);
        loop {
            let is_ready = self.ask_volumes(&request, &mut round).await || !response.partitions.is_empty();
            if is_ready || self.node.clock().now() >= deadline {
                break;
            }
            tokio::select! {
                () = round.watcher().woken() => {}
                () = self.node.clock().sleep_until(deadline) => {}
                () = &mut cut_short => break,
            }
        }
        response.partitions.extend(round.end());
        leave_out(&mut response.partitions, request.fetch_id);
        for answer in &mut response.partitions {
            if let Some(replica_batches::Result::Batches(batches)) = &mut answer.result {
                *batches = self.node.memory().replication.hold(std::mem::take(batches));
            }
        }
        response
    }

    /// Checks the whole request: its cluster, the follower's incarnation, and the number of positions.
    fn accepts(self, request: &v1::ReplicateRequest) -> Result<(), ErrorDetail> {
        if *self.node.shared().stopping.borrow() {
            return Err(refusal::shutting_down());
        }
        self.node.check_cluster(&request.cluster_id)?;
        let known = self.node.metadata();
        let registered = known.spus.get(&SpuId(request.spu_id)).map(|info| info.incarnation);
        if registered.is_some_and(|registered| request.incarnation < registered) {
            let mut detail = ErrorDetail::not_written(
                Reason::StaleIncarnation,
                format!("SPU {} has restarted since", request.spu_id),
            );
            detail.current_incarnation = registered.unwrap_or(0);
            return Err(detail);
        }
        if request.positions.len() > POSITIONS_MAX {
            return Err(ErrorDetail::not_written(
                Reason::InvalidArgument,
                "the fetch names too many partitions",
            ));
        }
        Ok(())
    }

    /// Asks the volumes for the positions that are due. Leaves out stuck volumes, so that they delay no others. Returns true
    /// if the answer should be sent now.
    async fn ask_volumes(self, request: &v1::ReplicateRequest, round: &mut Round<'_>) -> bool {
        let routes = self.node.shared().routes.borrow().clone();
        let mut by_volume = BTreeMap::<VolumeId, Vec<FollowerPosition>>::new();
        let mut answers = Vec::new();
        for due in round.due() {
            match routes.by_partition.get(&due.partition) {
                Some(volume) => by_volume.entry(*volume).or_default().push(due.clone()),
                None => {
                    let why = refusal::unknown(&due.partition, true);
                    answers.push(refused(due.partition.topic_id.to_bytes(), &due.position, why));
                }
            }
        }
        let mut is_ready = !answers.is_empty();
        let volumes = by_volume.len().max(1);
        let most = if self.node.memory().replication.has_room() { BYTES_MAX } else { SHRUNK_BYTES };
        let bytes_max = saturate::<usize>(request.bytes_max).min(most) / volumes;
        let (watcher, has_kept) = (round.watcher(), round.has_kept());
        let asked = by_volume.into_iter().filter_map(|(volume, positions)| {
            let worker = self.node.workers().get(&volume)?;
            if worker.activity.age(self.node.clock().now()) >= STUCK {
                return None;
            }
            let (reply, answer) = oneshot::channel();
            let work = Work::Replicate(ReplicateWork {
                spu: SpuId(request.spu_id),
                incarnation: Incarnation(request.incarnation),
                positions,
                bytes_max,
                may_keep: request.may_keep,
                has_kept,
                watcher: watcher.clone(),
                reply,
            });
            Some(self.node.ask(worker, work, answer, Duration::ZERO))
        });
        let asked = futures::future::join_all(asked);
        for answer in asked.await.into_iter().flatten() {
            is_ready |= answer.ready;
            answers.extend(answer.partitions);
        }
        answers.into_iter().for_each(|answer| round.take(answer));
        is_ready
    }

    /// The leaders that the replicas on each volume follow. Empty before the node is registered.
    pub fn following(self) -> Vec<Following> {
        if self.node.shared().incarnation().is_none() {
            // Leaders answer only the registered run of a node.
            return Vec::new();
        }
        let routes = self.node.shared().routes.borrow().clone();
        let me = self.node.shared().spu;
        let leader = |partition| routes.image.partition(partition).map_or(0, |info| info.leader);
        let present =
            routes.by_partition.iter().map(|(partition, volume)| (SpuId(leader(partition)), *volume));
        // A future replica also follows a leader on its own node.
        let all = routes.image.topics.values().flat_map(|topic| &topic.partitions);
        let future = all.filter_map(|info| Some((SpuId(info.leader), info.future_volume(me)?)));
        let pairs: BTreeSet<_> = present.filter(|(leader, _)| *leader != me).chain(future).collect();
        let following = pairs.into_iter().filter_map(|(leader, volume)| {
            Some(Following { leader, address: routes.image.address(leader)?.to_owned(), volume })
        });
        following.collect()
    }

    /// Notes whether the fetcher gets a connection to its leader.
    pub(crate) fn set_reaches(self, following: &Following, reaches: bool) {
        self.node.shared().unreached.set(following, reaches);
    }

    /// The rate at which this node copies replicas for moves.
    pub(crate) fn move_rate(self) -> &'a MoveRate {
        &self.node.inner.move_rate
    }

    /// Changes when the durable end of a follower has moved between two fetches.
    pub fn followers_synced(self) -> watch::Receiver<()> {
        self.node.shared().followers_synced.subscribe()
    }

    /// Positions for the first fetch of a stream to a leader.
    ///
    /// # Errors
    /// VOLUME_FAILED if the volume is stuck; SHUTTING_DOWN.
    pub async fn positions(self, following: &Following) -> Result<Vec<v1::ReplicaPosition>, ErrorDetail> {
        self.ask_positions(following, true).await
    }

    /// Positions for a later fetch: all but those that the leader keeps.
    ///
    /// # Errors
    /// As [`Self::positions`].
    pub async fn next_positions(
        self,
        following: &Following,
    ) -> Result<Vec<v1::ReplicaPosition>, ErrorDetail> {
        self.ask_positions(following, false).await
    }

    async fn ask_positions(
        self,
        following: &Following,
        all: bool,
    ) -> Result<Vec<v1::ReplicaPosition>, ErrorDetail> {
        let Some(worker) = self.node.workers().get(&following.volume) else { return Ok(Vec::new()) };
        let (reply, answer) = oneshot::channel();
        self.node
            .ask(worker, Work::Positions { leader: following.leader, all, reply }, answer, Duration::ZERO)
            .await
    }

    /// State of this node's replica of a partition, whatever its role.
    ///
    /// # Errors
    /// VOLUME_FAILED if the volume is stuck; SHUTTING_DOWN.
    pub async fn replica_state(self, partition: &PartitionId) -> Result<v1::StandingResponse, ErrorDetail> {
        let (spu, incarnation) = self.node.identity();
        let volume = self.node.shared().routes.borrow().by_partition.get(partition).copied();
        let held = match volume.and_then(|volume| self.node.workers().get(&volume)) {
            Some(worker) => {
                let (reply, answer) = oneshot::channel();
                let work = Work::ReplicaState { partition: *partition, reply };
                self.node.ask(worker, work, answer, Duration::ZERO).await?
            }
            None => None,
        };
        let state = held.unwrap_or_default();
        let leader_epoch = self.node.metadata().partition(partition).map_or(0, |info| info.leader_epoch);
        Ok(v1::StandingResponse { spu_id: spu.0, incarnation: incarnation.0, leader_epoch, ..state })
    }

    /// Gives a leader's answers to the replicas of a volume. `asked` holds the positions of the fetch.
    /// Returns when the records are in the logs, however long that takes.
    pub async fn replicated(
        self,
        following: &Following,
        asked: Vec<v1::ReplicaPosition>,
        answers: Vec<v1::ReplicaBatches>,
    ) {
        let Some(worker) = self.node.workers().get(&following.volume) else { return };
        let (reply, done) = oneshot::channel();
        let work = Work::Replicated { leader: following.leader, asked, answers, reply };
        if worker.work.send(work).await.is_ok() {
            // An error means that the worker has ended.
            drop(done.await);
        }
    }

    /// Stops appending to these partitions, and waits until their successors have all acknowledged records. Returns
    /// the moves for which that did not happen in time. Cancel safe: the leaders go on by themselves if no move follows.
    pub async fn prepare_moves(self, moves: Vec<v1::PlannedMove>, is_urgent: bool) -> Vec<v1::PlannedMove> {
        let (routes, since) = (self.node.shared().routes.borrow().clone(), self.node.clock().now());
        let mut by_volume = BTreeMap::<VolumeId, Vec<v1::PlannedMove>>::new();
        for one in moves {
            let partition = partition_of(&one.topic_id, one.partition);
            if let Some(volume) = partition.and_then(|partition| routes.by_partition.get(&partition)) {
                by_volume.entry(*volume).or_default().push(one);
            }
        }
        let asked = by_volume.into_iter().filter_map(|(volume, moves)| {
            let worker = self.node.workers().get(&volume)?;
            let (reply, answer) = oneshot::channel();
            let announced = Announced { waiting: moves.clone(), behind: Vec::new(), is_urgent, since, reply };
            let work = Work::HandOver(announced);
            Some(async move { self.node.ask(worker, work, answer, Duration::ZERO).await.unwrap_or(moves) })
        });
        futures::future::join_all(asked).await.into_iter().flatten().collect()
    }
}

/// Keeps an answer below the size that a follower accepts, however many volumes it comes from. Some
/// partitions then get no records, and the follower asks again. The choice differs from fetch to fetch, so
/// that no partition is left out forever.
fn leave_out(partitions: &mut [v1::ReplicaBatches], fetch_id: u64) {
    let size = |one: &v1::ReplicaBatches| match &one.result {
        Some(replica_batches::Result::Batches(batches)) => batches.len(),
        _ => 0,
    };
    if partitions.iter().map(size).sum::<usize>() <= ANSWER_BYTES_MAX {
        return;
    }
    let mut filled: Vec<_> = partitions.iter_mut().filter(|one| size(one) > 0).collect();
    // The multiplier of Fibonacci hashing.
    let first = fetch_id.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
    let count = saturate::<u64>(filled.len());
    filled.rotate_left(usize::try_from(first % count).unwrap_or(0));
    let mut left = ANSWER_BYTES_MAX;
    for one in filled {
        match left.checked_sub(size(one).min(ANSWER_BYTES_MAX)) {
            Some(rest) => left = rest,
            None => one.result = Some(replica_batches::Result::Batches(bytes::Bytes::new())),
        }
    }
}

fn refused(topic_id: bytes::Bytes, position: &v1::ReplicaPosition, why: ErrorDetail) -> v1::ReplicaBatches {
    v1::ReplicaBatches {
        topic_id,
        partition: position.partition,
        leader_epoch: position.leader_epoch,
        result: Some(replica_batches::Result::Error(why)),
        ..v1::ReplicaBatches::default()
    }
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn an_answer_fits_however_many_volumes_the_leader_has() {
        // Largest message that followers of all versions accept.
        const MESSAGE_BYTES_MAX: usize = 64 << 20;
        let batch = bytes::Bytes::from(vec![0; 16 << 20]);
        for volumes in [1, 3, 4, 6, 64] {
            let one = v1::ReplicaBatches {
                topic_id: vec![1; 16].into(),
                result: Some(replica_batches::Result::Batches(batch.clone())),
                ..v1::ReplicaBatches::default()
            };
            let mut served = vec![0; volumes];
            for fetch_id in 1..=1000 {
                let mut partitions = vec![one.clone(); volumes];
                leave_out(&mut partitions, fetch_id);
                for (served, left) in served.iter_mut().zip(&partitions) {
                    *served += usize::from(left.encoded_len() > batch.len());
                }
                let answer = v1::ReplicateResponse { partitions, ..v1::ReplicateResponse::default() };
                assert!(answer.encoded_len() < MESSAGE_BYTES_MAX, "{volumes}");
            }
            assert!(served.iter().all(|served| *served >= 1000 / volumes), "{volumes}: {served:?}");
        }
    }
}
