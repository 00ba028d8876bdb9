//! The memory of a storage node in fixed parts (`docs/design/memory.md`). Callers take bytes before they use them.
//!
//! ```text
//!   one part:  | small amounts |      any amounts      | one largest batch |
//!              |<-------------- open ----------------->|
//! ```
//! A part admits any amount while some of its open room is free. So the largest batch always gets its turn, and nobody has to
//! know the size of a batch before reading it. Small amounts never wait behind large ones.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use plimsoll_proto::batch::Limits;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::topic::{BATCH_BYTES, USUAL_BATCH_BYTES_MAX};
use tokio::sync::{Mutex, Notify, OwnedMutexGuard};
use tokio::time::sleep;

/// Largest request or answer that counts as small.
pub const SMALL_BYTES: usize = 32 << 10;
/// Largest content of a batch that counts as small.
pub const SMALL_CONTENT_BYTES: usize = 2 << 20;
/// Largest step in which a request takes memory while it arrives.
pub(crate) const STEP_BYTES: usize = 128 << 10;
/// A client that has read nothing for this long loses its connection when others wait for memory.
const STALLED_AFTER: Duration = Duration::from_secs(1);
/// Pause between two closed connections, in which the waiting callers take the memory of the first one.
const CLOSE_PAUSE: Duration = Duration::from_millis(5);

/// The parts of one node. A quarter of its memory is left for the program and the page cache.
#[derive(Clone, Debug)]
pub struct MemoryParts {
    /// Fetch sessions of Kafka clients. Without room, a consumer gets no session.
    pub connections: MemoryPart,
    /// Requests, until they are answered. Without room, the node stops reading them.
    pub requests: MemoryPart,
    /// The content of compressed batches. Without room, their check waits.
    pub decompression: MemoryPart,
    /// Records for consumers, until they are sent. Without room, answers shrink and stalled connections are closed.
    pub answers: MemoryPart,
    /// Records between nodes. Without room, answers shrink.
    pub replication: MemoryPart,
    /// The state of idempotent producers. The volumes divide it, and keep within it by themselves.
    pub producers: MemoryPart,
    /// Size of the largest batch that the node takes from a producer.
    pub batch_bytes_max: usize,
    /// Most bytes of requests that one connection may have in flight.
    pub connection_bytes_max: usize,
}

impl MemoryParts {
    /// Divides `bytes`. Requests get no more open room than `in_flight_bytes_max`.
    pub fn of(bytes: u64, in_flight_bytes_max: Option<u64>) -> Self {
        let unit = saturate::<usize>(bytes / 32);
        let batch = (2 * unit).clamp(saturate(USUAL_BATCH_BYTES_MAX), saturate(*BATCH_BYTES.end()));
        // A node with very little memory still needs some open room.
        let open = |units: usize, largest: usize| (units * unit).saturating_sub(largest).max(unit / 2);
        let in_flight = open(6, batch).min(in_flight_bytes_max.map_or(usize::MAX, saturate));
        let content = Limits::CLIENT.plain_bytes_max;
        Self {
            connections: MemoryPart::new(unit),
            requests: MemoryPart::with(in_flight, batch, SMALL_BYTES),
            decompression: MemoryPart::with(open(6, content), content, SMALL_CONTENT_BYTES),
            answers: MemoryPart::with(open(4, batch), batch, SMALL_BYTES),
            replication: MemoryPart::with(open(3, batch), batch, SMALL_BYTES),
            producers: MemoryPart::new(4 * unit),
            batch_bytes_max: batch,
            connection_bytes_max: unit,
        }
    }

    /// All parts, with their names for people and metrics.
    pub fn named(&self) -> [(&'static str, &MemoryPart); 6] {
        [
            ("connections", &self.connections),
            ("requests", &self.requests),
            ("decompression", &self.decompression),
            ("answers", &self.answers),
            ("replication", &self.replication),
            ("producers", &self.producers),
        ]
    }
}

/// Bytes that may be in memory at the same time. Clones share them.
#[derive(Clone, Debug)]
pub struct MemoryPart(Arc<Lanes>);

#[derive(Debug)]
struct Lanes {
    size: usize,
    small_max: usize,
    small: Arc<Lane>,
    large: Arc<Lane>,
    /// Held by the one [`Arrival`] that goes on beyond the open room.
    beyond: Arc<Mutex<()>>,
    /// The connections whose clients read nothing wait here, the longest first.
    stalled: Mutex<()>,
}

#[derive(Debug, Default)]
struct Lane {
    open: usize,
    used: AtomicUsize,
    /// Keeps the waiting callers in their order.
    queue: Mutex<()>,
    /// Each waiting caller has a clone.
    waiting: Arc<()>,
    freed: Notify,
}

impl Lane {
    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.waiting) > 1
    }

    fn has_room(&self) -> bool {
        self.used.load(Ordering::Acquire) < self.open && !self.is_awaited()
    }

    fn take_below(self: &Arc<Self>, limit: usize, bytes: usize) -> Option<Share> {
        let add = |used: usize| (used < limit).then(|| used + bytes);
        self.used.fetch_update(Ordering::AcqRel, Ordering::Acquire, add).ok()?;
        Some(Share { lane: self.clone(), bytes })
    }

    fn count(self: &Arc<Self>, bytes: usize) -> Share {
        self.used.fetch_add(bytes, Ordering::AcqRel);
        Share { lane: self.clone(), bytes }
    }

    fn try_take(self: &Arc<Self>, bytes: usize) -> Option<Share> {
        if self.is_awaited() { None } else { self.take_below(self.open, bytes) }
    }

    async fn take(self: &Arc<Self>, bytes: usize) -> Share {
        if let Some(share) = self.try_take(bytes) {
            return share;
        }
        let _waiting = self.waiting.clone();
        let _first = self.queue.lock().await;
        self.await_below(self.open, bytes).await
    }

    async fn await_below(self: &Arc<Self>, limit: usize, bytes: usize) -> Share {
        loop {
            let freed = self.freed.notified();
            if let Some(share) = self.take_below(limit, bytes) {
                return share;
            }
            freed.await;
        }
    }
}

impl MemoryPart {
    /// A part that admits any amount while fewer than `open` bytes are in use.
    pub fn new(open: usize) -> Self {
        Self::with(open, 0, SMALL_BYTES)
    }

    fn with(open: usize, largest: usize, small_max: usize) -> Self {
        let lane = |open: usize| Arc::new(Lane { open: open.max(1), ..Lane::default() });
        Self(Arc::new(Lanes {
            size: open + largest,
            small_max,
            small: lane(open / 8),
            large: lane(open - open / 8),
            beyond: Arc::default(),
            stalled: Mutex::default(),
        }))
    }

    /// Size in bytes, with the room for one largest batch.
    pub fn size(&self) -> usize {
        self.0.size
    }

    /// Bytes in use.
    pub fn used(&self) -> usize {
        self.0.small.used.load(Ordering::Acquire) + self.0.large.used.load(Ordering::Acquire)
    }

    /// True if any amount would be admitted now.
    pub fn has_room(&self) -> bool {
        self.0.large.has_room()
    }

    fn lane(&self, bytes: usize) -> &Arc<Lane> {
        let Lanes { small_max, small, large, .. } = &*self.0;
        if bytes <= *small_max && (small.has_room() || !large.has_room()) { small } else { large }
    }

    /// `None` if the caller would have to wait.
    pub fn try_take(&self, bytes: usize) -> Option<Share> {
        self.lane(bytes).try_take(bytes)
    }

    /// Waits for room, in the order of the callers. Cancel safe.
    pub async fn take(&self, bytes: usize) -> Share {
        self.lane(bytes).take(bytes).await
    }

    /// Counts bytes that are in memory already, even without room. The caller needs another bound for them.
    pub fn count(&self, bytes: usize) -> Share {
        self.lane(bytes).count(bytes)
    }

    /// As [`Self::count`], until the last piece of the result is dropped.
    pub fn hold(&self, bytes: Bytes) -> Bytes {
        if bytes.is_empty() { bytes } else { self.count(bytes.len()).attach(bytes) }
    }

    /// Waits for one write to a client that holds memory of this part.
    ///
    /// # Errors
    /// That of the write. `TimedOut` if others wait for memory, and no client has read nothing for longer than this one.
    pub async fn unless_stalled<T>(&self, write: impl Future<Output = io::Result<T>>) -> io::Result<T> {
        let gives_way = async {
            sleep(STALLED_AFTER).await;
            let _longest = self.0.stalled.lock().await;
            sleep(CLOSE_PAUSE).await;
            while !self.0.small.is_awaited() && !self.0.large.is_awaited() {
                sleep(CLOSE_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            written = write => written,
            () = gives_way => Err(io::Error::new(io::ErrorKind::TimedOut, "the client reads nothing, and others need its memory")),
        }
    }
}

/// Bytes of a part. Dropping it gives them back.
#[derive(Debug)]
#[must_use = "the bytes are given back when it is dropped"]
pub struct Share {
    lane: Arc<Lane>,
    bytes: usize,
}

impl Share {
    /// Keeps the share until the last piece of the result is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Attached { bytes, _share: self })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.lane.used.fetch_sub(self.bytes, Ordering::AcqRel);
        self.lane.freed.notify_waiters();
    }
}

struct Attached {
    bytes: Bytes,
    _share: Share,
}

impl AsRef<[u8]> for Attached {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The memory of a large request, which is taken step by step. A client that announces much and sends little keeps little
/// memory from others.
///
/// Requests that have arrived in part could fill the open room, and wait for each other for ever. So one of them at a
/// time goes on in the room for the largest batch.
pub struct Arrival {
    part: MemoryPart,
    share: Share,
    beyond: Option<OwnedMutexGuard<()>>,
    step: Option<BoxFuture<'static, (Share, Option<OwnedMutexGuard<()>>)>>,
}

impl Arrival {
    /// A request that has no memory yet.
    pub fn new(part: &MemoryPart) -> Self {
        Self { part: part.clone(), share: part.0.large.count(0), beyond: None, step: None }
    }

    /// Waits until the request may have `bytes` in all. Ask for at most 128 KiB more before a wait for the client.
    pub async fn admit(&mut self, bytes: usize) {
        std::future::poll_fn(|cx| self.poll_admit(cx, bytes)).await;
    }

    pub(crate) fn poll_admit(&mut self, cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
        while self.share.bytes < bytes {
            let more = bytes - self.share.bytes;
            let mut share = if self.beyond.is_some() {
                self.share.lane.count(more)
            } else {
                let step = self.step.get_or_insert_with(|| Box::pin(next_step(self.part.clone(), more)));
                let (share, beyond) = ready!(step.as_mut().poll(cx));
                self.step = None;
                self.beyond = beyond;
                share
            };
            self.share.bytes += std::mem::take(&mut share.bytes);
        }
        Poll::Ready(())
    }

    /// Returns the memory of the whole request, which has `bytes`.
    pub fn finish(self, bytes: usize) -> Share {
        self.share.lane.count(bytes)
    }
}

async fn next_step(part: MemoryPart, bytes: usize) -> (Share, Option<OwnedMutexGuard<()>>) {
    let lane = &part.0.large;
    let beyond = async {
        let turn = part.0.beyond.clone().lock_owned().await;
        // The others stop at most one step beyond the open room. More is in use only until whole requests are answered.
        (lane.await_below(lane.open + STEP_BYTES, bytes).await, Some(turn))
    };
    tokio::select! {
        biased;
        share = lane.take(bytes) => (share, None),
        admitted = beyond => admitted,
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::{join, join_all, pending};

    use super::*;
    use crate::Clock;

    const MIB: usize = 1 << 20;

    #[test]
    fn the_parts_take_three_quarters_and_each_has_room_for_the_largest_batch() {
        for (mib, sizes, batch) in
            [(384, [12, 72, 72, 48, 36, 48], 24), (1024, [32, 192, 192, 128, 96, 128], 64)]
        {
            let parts = MemoryParts::of(mib << 20, None);
            assert_eq!(parts.named().map(|(_, part)| part.size() / MIB), sizes);
            assert_eq!(parts.batch_bytes_max, batch * MIB);
        }
        assert_eq!(MemoryParts::of(100 << 20, None).batch_bytes_max, 16 * MIB);
        assert_eq!(MemoryParts::of(384 << 20, Some(1 << 20)).requests.size(), 25 * MIB);
    }

    #[test]
    fn small_amounts_pass_a_full_part_and_large_ones_keep_their_order() {
        let part = MemoryPart::new(8 * MIB);
        let largest = part.try_take(64 * MIB).expect("any amount fits into free room");
        assert!(part.try_take(MIB).is_none());
        let mut waits = Box::pin(part.take(MIB));
        assert!((&mut waits).now_or_never().is_none());
        let small: Vec<Share> = (0..100).map_while(|_| part.try_take(SMALL_BYTES)).collect();
        assert_eq!(small.len(), MIB / SMALL_BYTES);
        drop(largest);
        assert!(part.try_take(MIB).is_none(), "another caller came first");
        let piece = waits.now_or_never().expect("there is room").attach(vec![0; 9].into()).slice(..1);
        drop(small);
        assert_eq!(part.used(), MIB);
        drop(piece);
        assert_eq!(part.used(), 0);
    }

    #[tokio::test]
    async fn requests_that_arrive_side_by_side_stay_within_their_part_and_all_end() {
        let part = MemoryPart::with(MIB, 2 * MIB, SMALL_BYTES);
        let arrives = async || {
            let mut arrival = Arrival::new(&part);
            for bytes in (STEP_BYTES..=2 * MIB).step_by(STEP_BYTES) {
                arrival.admit(bytes).await;
                assert!(part.used() <= part.size(), "{}", part.used());
                tokio::task::yield_now().await;
            }
            let _until_answered = arrival.finish(2 * MIB);
            tokio::task::yield_now().await;
        };
        join_all((0..100).map(|_| arrives())).await;
        assert_eq!(part.used(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_longest_stalled_client_gives_way_and_only_to_one_that_waits() {
        let part = MemoryPart::new(8 * MIB);
        let clock = Clock::real();
        let stalls = async |from_s: u64| {
            let _answer = part.count(4 * MIB);
            clock.sleep(Duration::from_secs(from_s)).await;
            let write = part.unless_stalled(pending::<io::Result<()>>());
            clock.timeout(Duration::from_secs(30), write).await.ok().map(|_| clock.now().as_secs())
        };
        let waits = async {
            clock.sleep(Duration::from_secs(10)).await;
            drop(part.take(MIB).await);
        };
        let (closed_at, ()) = join(join(stalls(2), stalls(1)), waits).await;
        assert_eq!(closed_at, (None, Some(10)));
    }
}
