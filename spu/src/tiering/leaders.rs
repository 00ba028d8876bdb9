//! One uploader for each tiered partition that the node leads.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_host::Task;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_tier::Tier;
use tokio::sync::{Notify, mpsc};

use super::Images;
use crate::runtime::{LedPartition, NodeHandle};

struct Running {
    led: Arc<LedPartition>,
    _task: Task,
}

pub(super) async fn run(
    node: NodeHandle,
    tier: Arc<Tier>,
    mut images: Images,
    mut due: mpsc::Receiver<PartitionId>,
) {
    let mut running: BTreeMap<PartitionId, Running> = BTreeMap::new();
    images.mark_changed();
    loop {
        tokio::select! {
            biased;
            Ok(()) = images.changed() => {
                let image = images.borrow_and_update().clone();
                follow(&mut running, &image, &node, &tier);
            }
            Some(partition) = due.recv() => running.get(&partition).into_iter().for_each(|it| it.led.due.notify_one()),
            else => return,
        }
    }
}

fn follow(
    running: &mut BTreeMap<PartitionId, Running>,
    image: &MetadataImage,
    node: &NodeHandle,
    tier: &Arc<Tier>,
) {
    if let Some(recorded) = &image.object_store {
        tier.store.follow(recorded);
        tier.claims.follow(recorded.claim.unwrap_or_default());
    }
    let wanted = led_by(image, node.identity().0);
    running.retain(|partition, it| wanted.get(partition) == Some(&it.led.epoch));
    for (partition, epoch) in wanted {
        running.entry(partition).or_insert_with(|| {
            let led = Arc::new(LedPartition { node: node.clone(), partition, epoch, due: Notify::new() });
            let (tier, its) = (tier.clone(), led.clone());
            let work = async move { tier.uploader.run(partition, epoch, &*its).await };
            Running { led, _task: node.host().tasks.spawn("upload", work) }
        });
    }
}

fn led_by(image: &MetadataImage, me: SpuId) -> BTreeMap<PartitionId, LeaderEpoch> {
    let tiered =
        image.topics.iter().filter(|(_, topic)| topic.config.is_some_and(|config| config.remote_storage));
    let mut led = BTreeMap::new();
    for (topic_id, topic) in tiered {
        for info in topic.partitions.iter().filter(|info| info.leader == me.0) {
            led.insert(
                PartitionId { topic_id: *topic_id, index: info.index },
                LeaderEpoch(info.leader_epoch),
            );
        }
    }
    led
}
