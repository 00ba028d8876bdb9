//! The objects of deleted topics. Such a topic has no leader, so the live node with the lowest id deletes them.

use std::sync::Arc;

use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_tier::{Sweeper, Tier, TopicIds};

use super::Images;
use crate::runtime::NodeHandle;

pub(super) async fn run(node: NodeHandle, tier: Arc<Tier>, mut images: Images) {
    let me = node.identity().0;
    loop {
        let latest = duty(&images.borrow_and_update(), me);
        let changed = async { images.wait_for(|image| duty(image, me) != latest).await.is_ok() };
        let goes_on = tokio::select! {
            biased;
            goes_on = changed => goes_on,
            () = sweep(&node, &tier), if latest.is_some() => false,
        };
        if !goes_on {
            return;
        }
    }
}

/// The topic that was deleted last, if this node has to sweep.
fn duty(image: &MetadataImage, me: SpuId) -> Option<TopicId> {
    image.deleted.back().copied().filter(|_| super::acts_for_cluster(image, me))
}

/// Sweeps at once, and then ever more rarely: an upload may have been on its way.
async fn sweep(node: &NodeHandle, tier: &Tier) {
    let mut pause = Sweeper::FIRST_PAUSE;
    loop {
        let topics = topic_ids(&node.metadata());
        if let Err(violation) = tier.sweeper.deleted_topics(&topics).await {
            tier.store.stop_job("the sweep of deleted topics", violation).await;
        }
        node.clock().sleep(pause).await;
        pause = Sweeper::pause_after(pause);
    }
}

fn topic_ids(image: &MetadataImage) -> TopicIds {
    TopicIds {
        live: image.topics.keys().copied().collect(),
        deleted: image.deleted.iter().copied().collect(),
    }
}
