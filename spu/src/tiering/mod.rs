//! Runs the work for the object store beside a node. The crate `tier` does that work; this module starts and stops it as the
//! metadata changes, and tells the controllers.
//!
//! ```text
//!  task "remote changes"   commits of uploads and deletions, many in one request
//!  task "store reports"    the place of the store, the claim on it, and whether the node can use it
//!  thread "object store"   uploads of each led partition, downloads, the objects of deleted topics
//! ```

mod deleted;
mod leaders;
mod reports;

use std::sync::Arc;

use plimsoll_host::{Host, Task};
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_tier::{Store, Tier};
use tokio::sync::{mpsc, oneshot, watch};

use crate::control::Controllers;
use crate::runtime::NodeHandle;
use reports::Reports;

type Images = watch::Receiver<Arc<MetadataImage>>;

/// The work of a node that has its store, but no metadata yet.
pub(crate) struct Prepared {
    node: NodeHandle,
    changes: mpsc::Receiver<v1::RemoteChange>,
    due: mpsc::Receiver<PartitionId>,
    tier: Option<(Arc<Tier>, futures::future::BoxFuture<'static, ()>)>,
}

/// The running work. Dropping it stops all of it.
pub(crate) struct Tiering {
    _tasks: [Task; 2],
    _thread: oneshot::Sender<()>,
}

impl Prepared {
    /// Call it before the node serves or registers.
    pub(crate) fn new(node: &NodeHandle, store: Option<Store>) -> Self {
        let tier = store.map(|store| Tier::new(store, node.cluster_id()));
        let (changes, due) = node.remote().connect(tier.as_ref().map(|(tier, _)| tier.clone()));
        let tier = tier.map(|(tier, loading)| (tier, futures::FutureExt::boxed(loading)));
        Self { node: node.clone(), changes, due, tier }
    }

    pub(crate) fn start(self, host: &Host, controllers: Controllers, images: Images) -> Tiering {
        let Self { node, changes, due, tier } = self;
        let reports = Reports { host: host.clone(), node: node.clone(), controllers };
        let tasks = [
            host.tasks.spawn("remote changes", reports.clone().send_changes(changes)),
            host.tasks.spawn("store reports", reports.watch_store(images.clone())),
        ];
        let (thread, dropped) = oneshot::channel();
        if let Some((tier, loading)) = tier {
            let host_there = host.clone();
            host.tasks.spawn_thread("object store", move || {
                Box::pin(async move {
                    let tasks = &host_there.tasks;
                    let _running = [
                        tasks.spawn("downloads", loading),
                        tasks.spawn("uploads", leaders::run(node.clone(), tier.clone(), images.clone(), due)),
                        tasks.spawn("deleted topics", deleted::run(node, tier, images)),
                    ];
                    let _ = dropped.await;
                })
            });
        }
        Tiering { _tasks: tasks, _thread: thread }
    }
}
