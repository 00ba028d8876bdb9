//! The tasks for each led partition that has something in the store.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::OptionFuture;
use plimsoll_host::Task;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_tier::Tier;
use tokio::sync::mpsc;

use super::ages::Ages;
use super::{Images, backup, marker_of, refill};
use crate::runtime::{DueUpload, LedPartition, NodeHandle};

struct Running {
    led: Arc<LedPartition>,
    /// The work begins anew when the store starts afresh.
    marker: String,
    _task: Task,
    backup: Option<Task>,
}

pub(super) async fn run(
    node: NodeHandle,
    tier: Arc<Tier>,
    mut images: Images,
    mut due: mpsc::Receiver<DueUpload>,
    ages: Ages,
) {
    let mut running: BTreeMap<PartitionId, Running> = BTreeMap::new();
    images.mark_changed();
    loop {
        tokio::select! {
            biased;
            Ok(()) = images.changed() => {
                let image = images.borrow_and_update().clone();
                follow(&mut running, &image, &node, &tier, &ages);
            }
            Some((partition, end)) = due.recv() => running.get(&partition).into_iter().for_each(|it| it.led.upload_to(end)),
            else => return,
        }
    }
}

fn follow(
    running: &mut BTreeMap<PartitionId, Running>,
    image: &MetadataImage,
    node: &NodeHandle,
    tier: &Arc<Tier>,
    ages: &Ages,
) {
    if let Some(recorded) = &image.object_store {
        tier.store.follow(recorded);
        tier.claims.follow(recorded.claim.unwrap_or_default());
    }
    let mut wanted = led_by(image, node.identity().0);
    if !shows_run(image, node.identity()) {
        wanted.clear();
    }
    let marker = marker_of(image);
    running.retain(|partition, it| wanted.get(partition) == Some(&it.led.epoch) && it.marker == marker);
    let (tasks, interval) =
        (&node.host().tasks, image.object_store.as_ref().and_then(|it| it.backs_up_within()));
    ages.retain(|partition| interval.is_some() && running.contains_key(partition));
    for (partition, epoch) in wanted {
        let running = running.entry(partition).or_insert_with(|| {
            let led = Arc::new(LedPartition::new(node.clone(), partition, epoch));
            let task = tasks.spawn("upload", work(tier.clone(), led.clone()));
            Running { led, marker: marker.to_owned(), _task: task, backup: None }
        });
        let start = || tasks.spawn("back-up", backup::run(tier.clone(), running.led.clone(), ages.clone()));
        let before = running.backup.take();
        running.backup = interval.map(|_| before.unwrap_or_else(start));
    }
}

/// False for metadata from before the start of this process. It may lack uploads that the former process has committed, and
/// a sweep would take their objects for those of another cluster.
fn shows_run(image: &MetadataImage, (me, run): (SpuId, Incarnation)) -> bool {
    image.spus.get(&me).is_some_and(|info| info.incarnation == run.0)
}

async fn work(tier: Arc<Tier>, led: Arc<LedPartition>) {
    let uploads = (!tier.store.is_read_only()).then(|| tier.uploader.run(led.partition, led.epoch, &*led));
    futures::join!(OptionFuture::from(uploads), refill::run(&tier, &led));
}

/// A partition that is no longer uploaded still needs its sweeps.
pub(super) fn led_by(image: &MetadataImage, me: SpuId) -> BTreeMap<PartitionId, LeaderEpoch> {
    let (Some(store), mut led) = (&image.object_store, BTreeMap::new()) else { return BTreeMap::new() };
    for (topic_id, topic) in image.topics.iter() {
        let has_work = store.backup.is_some() || topic.config.is_some_and(|config| config.remote_storage);
        for info in
            topic.partitions.iter().filter(|info| info.leader == me.0 && (has_work || info.remote.is_some()))
        {
            led.insert(
                PartitionId { topic_id: *topic_id, index: info.index },
                LeaderEpoch(info.leader_epoch),
            );
        }
    }
    led
}
