//! `__consumer_offsets`: the committed offsets of all groups as a topic in Kafka's format, which lag monitors read
//! (`docs/design/groups.md#offsets-as-a-topic`). The coordinators make it from their memory when a client asks.

mod feed;
mod format;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::{ErrorDetail, Reason};
use plimsoll_spu::runtime::{FetchJob, Fetched, LedOffsets, ListOffsetsJob};

pub(crate) use self::feed::Feed;
use crate::broker::Broker;

/// Shortest pause between two updates of a partition. Each takes time from the thread that commits.
const PAUSE: Duration = Duration::from_millis(100);
const READ_MAX: Duration = Duration::from_secs(5);

/// True for a partition of the view.
pub(crate) fn has(broker: &Broker, partition: PartitionId) -> bool {
    broker.image().topics.get(&partition.topic_id).is_some_and(|topic| topic.name == OFFSETS_TOPIC)
}

/// The partitions that clients have read from this node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct OffsetsView(Arc<Mutex<BTreeMap<PartitionId, Shared>>>);

type Shared = (LedOffsets, Arc<tokio::sync::Mutex<Followed>>);

struct Followed {
    feed: Feed,
    /// The high watermark of the store, and the number of topics, at the last update.
    basis: Option<(u64, usize)>,
    update_at: Duration,
}

impl OffsetsView {
    /// Reads as a node reads a log.
    pub(crate) async fn fetch(&self, broker: &Broker, job: FetchJob) -> Result<Fetched, ErrorDetail> {
        let clock = &broker.host.clock;
        let deadline = clock.now() + job.wait_max;
        loop {
            let fetched =
                self.look(broker, job.partition, |feed| feed.read(job.from, job.bytes_max)).await??;
            if !fetched.batches.is_empty() || clock.now() >= deadline {
                return Ok(fetched);
            }
            clock.sleep_until(deadline.min(clock.now() + PAUSE)).await;
        }
    }

    /// Shows a partition with every commit that was acknowledged before the call. Cancel safe.
    ///
    /// # Errors
    /// NOT_LEADER for every cause, because consumers try again after it.
    pub(crate) async fn look<T>(
        &self,
        broker: &Broker,
        partition: PartitionId,
        look: impl FnOnce(&Feed) -> T,
    ) -> Result<T, ErrorDetail> {
        let refusal =
            || ErrorDetail::not_written(Reason::NotLeader, "this node does not coordinate these groups now");
        let (led, shared) = self.partition(broker, partition).ok_or_else(refusal)?;
        let job = ListOffsetsJob { partition, any_replica: false, timestamp_ms: None };
        let committed = broker.node.list_offsets(job).await.map_err(|_| refusal())?.high_watermark;
        let mut followed = shared.lock().await;
        if followed
            .basis
            .is_none_or(|(seen, topics)| seen < committed || topics != broker.image().topics.len())
        {
            followed.update(broker, led, job).await.ok_or_else(refusal)?;
        }
        Ok(look(&followed.feed))
    }

    /// Also forgets the partitions that this node no longer leads.
    fn partition(&self, broker: &Broker, partition: PartitionId) -> Option<Shared> {
        let mut all = self.0.lock().ignore_poison();
        let led = broker.node.offsets().led_offsets();
        all.retain(|_, (known, _)| led.contains(known));
        let led = led.into_iter().find(|led| led.partition == partition)?;
        let new = || Followed { feed: Feed::new(led.leader_epoch), basis: None, update_at: Duration::ZERO };
        Some(all.entry(partition).or_insert_with(|| (led, Arc::new(new().into()))).clone())
    }
}

impl Followed {
    async fn update(&mut self, broker: &Broker, led: LedOffsets, job: ListOffsetsJob) -> Option<()> {
        broker.host.clock.sleep_until(self.update_at).await;
        self.update_at = broker.host.clock.now() + PAUSE;
        let committed = broker.node.list_offsets(job).await.ok()?.high_watermark;
        let groups = broker.node.offsets().share_offsets(led, READ_MAX).await.ok()?;
        let (image, now_ms, mut members) = (broker.image(), broker.node.noted_ms(), BTreeMap::new());
        for name in self.feed.with_other_members(&groups) {
            if let Some(group) = broker.groups.describe_kafka(&name).await.ok()? {
                members.insert(name, format::members(&group.into_classic(&image), now_ms));
            }
        }
        self.feed.update(groups, members, &image, now_ms);
        self.basis = Some((committed, image.topics.len()));
        Some(())
    }
}
