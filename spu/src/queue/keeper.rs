//! The task of one queue: loads and saves its state, ends late locks, and waits for new records.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::retry::Backoff;
use plimsoll_proto::ids::{LeaderEpoch, Offset, SpuId};
use plimsoll_proto::queue::{OffsetMetadata as _, QueueState, WINDOW};
use plimsoll_proto::settings::group::{SHARE_START, start_age_ms};
use plimsoll_proto::v1::group_client::GroupClient;
use plimsoll_proto::v1::queue_client::QueueClient;
use plimsoll_proto::v1::{self, ErrorDetail, JobCounts, Reason};

use super::letters::LetterWriter;
use super::queues::{NewestVersion, led_epoch};
use super::state::{Queue, rules_of};
use super::window::Window;
use super::{reading, relief};
use crate::calls::Peers;
use crate::group::{Groups, ShareGroup, by_topic, partition_of};
use crate::runtime::{FetchJob, ListOffsetsJob, NodeHandle};

const TICK: Duration = Duration::from_millis(500);
/// Pauses between the attempts after a failure.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_millis(400);
/// A queue without requests for this long leaves the memory.
const IDLE_MAX: Duration = Duration::from_secs(90);
/// An unchanged state is saved this often. So the queue learns of a reset, and of room for a larger window.
const SAVE_EVERY: Duration = Duration::from_secs(30);
const READ_WAIT: Duration = Duration::from_secs(5);

pub(super) struct Keeper {
    pub(super) node: NodeHandle,
    pub(super) groups: Groups,
    pub(super) peers: Peers,
    pub(super) letters: LetterWriter,
    pub(super) newest_version: NewestVersion,
    pub(super) queue: Arc<Queue>,
}

impl Keeper {
    /// Returns when the queue has ended.
    pub(super) async fn run(&self) {
        tokio::select! {
            biased;
            () = self.keep_saved() => {}
            () = self.tick() => {}
            () = self.await_records() => {}
            () = self.letters.write_all(&self.queue) => {}
            () = relief::relieve(&self.node, &self.queue, self.letters.copies()) => {}
        }
    }

    async fn tick(&self) {
        let (clock, queue) = (self.node.clock(), &self.queue);
        let mut save_at = clock.now() + SAVE_EVERY;
        while led_epoch(&self.node, queue.partition) == Ok(queue.epoch) && !*self.node.stopping().borrow() {
            let (now, rules) = (clock.now(), rules_of(&self.node.metadata().settings, &queue.group));
            let is_idle = queue.change(|state| {
                state.set_rules(rules);
                state.window.release(|_, until| until <= now);
                if state.window.has_locks() || state.signals.has_dead {
                    state.used_at = now;
                }
                if now >= save_at {
                    save_at = now + SAVE_EVERY;
                    state.want_save();
                }
                now > state.used_at + IDLE_MAX
            });
            if is_idle {
                return;
            }
            clock.sleep(TICK).await;
        }
    }

    async fn await_records(&self) {
        loop {
            let Some(from) = self.queue.until(|it| it.awaited.is_some()).await.awaited else { continue };
            let job =
                FetchJob { wait_max: READ_WAIT, ..self.queue.read_at(from, &self.node.metadata().settings) };
            let read = self.node.peek(job).await;
            if !self.queue.change(|state| reading::note(state, from, &job, &read)) {
                self.node.clock().sleep(if read.is_err() { FIRST_PAUSE } else { FIRST_PAUSE / 20 }).await;
            }
        }
    }

    /// Returns when another leader, a reset or a deletion has taken the stored state.
    async fn keep_saved(&self) {
        let (clock, queue) = (self.node.clock(), &self.queue);
        let mut backoff = self.backoff();
        let (mut replaces, mut room) = loop {
            match Box::pin(self.load()).await {
                Ok((text, window)) => break (Some(text), window),
                Err(detail) if detail.reason() == Reason::ExpectationFailed => {
                    return clock.sleep(FIRST_PAUSE).await;
                }
                Err(_) => clock.sleep(backoff.next_pause()).await,
            }
        };
        let mut stored = QueueState::new(self.node.host().random.next_u64());
        let mut grows_at = clock.now();
        // Records count when their end is stored.
        let mut unsaved = JobCounts::default();
        loop {
            queue.until(|it| it.wanted > it.saved).await;
            let rules = rules_of(&self.node.metadata().settings, &queue.group);
            let (number, start) = queue.change(|state| {
                let wanted = if state.wants_room { *WINDOW.end() } else { rules.window };
                // The reserved room never shrinks, so the marks always fit.
                let window = if clock.now() >= grows_at { room.max(wanted) } else { room };
                let (start, marks) = state.window.stored();
                stored = stored.next(window, marks, state.window.postponed().clone());
                unsaved.add(&state.window.take_counts());
                (state.signals.wanted, start)
            });
            let window = stored.window();
            match self.save(start, &stored, replaces.clone()).await {
                Ok(()) => {
                    (replaces, room) = (None, window);
                    backoff.reset();
                    self.node.count_jobs(&queue.group, queue.partition, &std::mem::take(&mut unsaved));
                    queue.change(|state| {
                        (state.signals.saved, state.reserved) = (number, window);
                        state.set_rules(rules);
                    });
                }
                Err(detail) if detail.reason() == Reason::ExpectationFailed => {
                    return clock.sleep(FIRST_PAUSE).await;
                }
                Err(detail)
                    if matches!(detail.reason(), Reason::OffsetsFull | Reason::MemoryPressure)
                        && window > room =>
                {
                    grows_at = clock.now() + SAVE_EVERY;
                }
                Err(_) => clock.sleep(backoff.next_pause()).await,
            }
        }
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(FIRST_PAUSE, PAUSE_MAX, &self.node.host().random)
    }

    /// Fills the window. Returns the stored text, and the window that it has room for.
    async fn load(&self) -> Result<(String, u16), ErrorDetail> {
        let Queue { group, partition, epoch, .. } = &*self.queue;
        let (stored, ends) = (self.stored().await?, self.ends(None).await?);
        if ends.leader_epoch != epoch.0 {
            return Err(ErrorDetail::not_written(Reason::StaleLeaderEpoch, "the leader is changing"));
        }
        let stored = match stored {
            Some(stored) => stored,
            None => v1::CommittedOffset { offset: self.first_offset(&ends).await?, ..Default::default() },
        };
        // Behind the records of the epoch that saved, an election may have replaced others.
        let epoch_end = self.node.offsets().epoch_end(*partition, LeaderEpoch(stored.leader_epoch)).await?;
        let known_to = epoch_end.filter(|_| stored.leader_epoch > 0);
        let state = stored.queue_state().unwrap_or_else(|| QueueState::new(0));
        let restored = Window::restore(
            stored.offset,
            state.marks(),
            known_to.map_or(ends.log_end, Offset::get),
            rules_of(&self.node.metadata().settings, group),
        );
        let restored = restored.with_postponed(state.postponed().clone());
        self.queue.change(|state| {
            (state.window, state.readable_to) = (restored, ends.high_watermark);
            state.want_save();
        });
        Ok((stored.metadata, state.window()))
    }

    async fn ends(&self, timestamp_ms: Option<i64>) -> Result<v1::ListOffsetsResponse, ErrorDetail> {
        self.node
            .list_offsets(ListOffsetsJob {
                partition: self.queue.partition,
                any_replica: false,
                timestamp_ms,
            })
            .await
    }

    /// The start of a new queue. It is final, so a setting that is still on its way to this node must count.
    async fn first_offset(&self, ends: &v1::ListOffsetsResponse) -> Result<u64, ErrorDetail> {
        let mut backoff = self.backoff();
        loop {
            match (self.newest_version)().await {
                Some(version) => break self.node.control().await_version(version).await,
                None => self.node.clock().sleep(backoff.next_pause()).await,
            }
        }
        let image = self.node.metadata();
        let topic = image.topics.get(&self.queue.partition.topic_id);
        if self.is_added().await? || topic.is_some_and(|topic| topic.waits_for(&self.queue.group)) {
            return Ok(ends.log_start);
        }
        let reset = image.settings.for_group(&self.queue.group, SHARE_START);
        let Some(age_ms) = reset.and_then(start_age_ms) else {
            return Ok(if reset == Some("earliest") { ends.log_start } else { ends.high_watermark });
        };
        let found = self.ends(Some(self.node.clock().wall_ms().saturating_sub(age_ms).cast_signed())).await?;
        Ok(found.offset_at_timestamp.unwrap_or(ends.high_watermark))
    }

    /// True if the topic got this partition after the group had begun the topic.
    async fn is_added(&self) -> Result<bool, ErrorDetail> {
        let Queue { group, partition, .. } = &*self.queue;
        let image = self.node.metadata();
        let count = image.topics.get(&partition.topic_id).map_or(0, |topic| topic.partitions.len());
        let partitions = u32::try_from(count).expect("a partition has a 32-bit index");
        let Some(spu) = self.coordinator()? else {
            return Ok(partition.index
                >= ShareGroup::new(&self.groups, group).begin(partition.topic_id, partitions).await?);
        };
        let request = v1::BeginQueueRequest {
            cluster_id: self.node.cluster_id().to_bytes(),
            group: group.clone(),
            topic_id: partition.topic_id.to_bytes(),
            partitions,
        };
        let begun = self
            .peers
            .call(spu, |channel| async move { QueueClient::new(channel).begin_queue(request).await });
        Ok(partition.index >= begun.await?.first_partitions)
    }

    /// `None` if this node is the coordinator.
    fn coordinator(&self) -> Result<Option<SpuId>, ErrorDetail> {
        let image = self.node.metadata();
        let leader =
            image.partition(&partition_of(&image, &self.queue.group)?).map(|info| SpuId(info.leader));
        Ok(leader.filter(|leader| *leader != self.node.identity().0))
    }

    async fn stored(&self) -> Result<Option<v1::CommittedOffset>, ErrorDetail> {
        let request = v1::FetchOffsetsRequest {
            group: self.queue.group.clone(),
            partitions: by_topic(&[self.queue.partition].into()),
        };
        let answer = match self.coordinator()? {
            None => self.groups.fetch(request).await,
            Some(spu) => {
                self.peers
                    .call(
                        spu,
                        |channel| async move { GroupClient::new(channel).fetch_offsets(request).await },
                    )
                    .await
            }
        };
        Ok(answer?.offsets.pop())
    }

    async fn save(
        &self,
        start: u64,
        stored: &QueueState,
        replaces: Option<String>,
    ) -> Result<(), ErrorDetail> {
        let Queue { group, partition, epoch, .. } = &*self.queue;
        let state = v1::CommittedOffset {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            offset: start,
            leader_epoch: epoch.0,
            committed_ms: 0,
            metadata: stored.to_string(),
        };
        let Some(spu) = self.coordinator()? else {
            return ShareGroup::new(&self.groups, group).save(state, replaces).await;
        };
        let request = v1::SaveQueueRequest {
            cluster_id: self.node.cluster_id().to_bytes(),
            group: group.clone(),
            state: Some(state),
            replaces,
        };
        self.peers
            .call(spu, |channel| async move { QueueClient::new(channel).save_queue(request).await })
            .await
            .map(drop)
    }
}
