//! Runs the work for the object store beside a node. The crate `tier` does that work; this module starts and stops it as the
//! metadata changes, and tells the controllers.
//!
//! ```text
//!  task "remote changes"   commits of uploads and deletions, many in one request
//!  task "store reports"    the place of the store, the claim on it, and whether the node can use it
//!  thread "object store"   uploads of each led partition, downloads, the objects of deleted topics, back-up and recovery
//! ```

mod ages;
mod backup;
mod catalog;
mod deleted;
mod emptied;
mod leaders;
mod recovery;
mod refill;
mod reports;

use std::sync::Arc;

use plimsoll_host::{Host, Task};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_tier::{Store, Tier};
use tokio::sync::{mpsc, oneshot, watch};

use crate::control::Controllers;
use crate::runtime::{DueUpload, NodeHandle, RecoveryCall};
use reports::Reports;

type Images = watch::Receiver<Arc<MetadataImage>>;

/// The work of a node that has its store, but no metadata yet.
pub(crate) struct Prepared {
    node: NodeHandle,
    changes: mpsc::Receiver<v1::RemoteChange>,
    due: mpsc::Receiver<DueUpload>,
    recoveries: mpsc::Receiver<RecoveryCall>,
    tier: Option<(Arc<Tier>, futures::future::BoxFuture<'static, ()>)>,
}

/// The running work. Dropping it stops all of it.
pub(crate) struct Tiering {
    _tasks: Vec<Task>,
    _thread: oneshot::Sender<()>,
}

impl Prepared {
    /// Call it before the node serves or registers.
    pub(crate) fn new(node: &NodeHandle, store: Option<Store>) -> Self {
        let tier = store.map(|store| Tier::new(store, node.cluster_id()));
        let (calls, recoveries) = mpsc::channel(1);
        let (changes, due) = node.remote().connect(tier.as_ref().map(|(tier, _)| tier.clone()), calls);
        let tier = tier.map(|(tier, loading)| (tier, futures::FutureExt::boxed(loading)));
        Self { node: node.clone(), changes, due, recoveries, tier }
    }

    pub(crate) fn start(self, host: &Host, controllers: Controllers, images: Images) -> Tiering {
        let Self { node, changes, due, recoveries, tier } = self;
        let reports = Reports { host: host.clone(), node: node.clone(), controllers, images: images.clone() };
        let mut tasks = vec![
            host.tasks.spawn("remote changes", reports.clone().send_changes(changes)),
            host.tasks.spawn("store reports", reports.clone().watch_store()),
        ];
        let (thread, dropped) = oneshot::channel();
        if let Some((tier, loading)) = tier {
            let host_there = host.clone();
            host.tasks.spawn_thread("object store", move || {
                Box::pin(async move {
                    let (tasks, ages) = (&host_there.tasks, ages::Ages::default());
                    let _running = [
                        tasks.spawn("downloads", loading),
                        tasks.spawn(
                            "uploads",
                            leaders::run(node.clone(), tier.clone(), images.clone(), due, ages.clone()),
                        ),
                        tasks.spawn("catalog", catalog::run(reports.clone(), tier.clone(), ages)),
                        tasks.spawn("emptied stores", emptied::run(reports.clone(), tier.clone())),
                        tasks.spawn("recovery", recovery::run(reports, tier.clone(), recoveries)),
                        tasks.spawn("deleted topics", deleted::run(node, tier, images)),
                    ];
                    let _ = dropped.await;
                })
            });
        } else {
            tasks.push(host.tasks.spawn("recovery", recovery::serve(reports, None, recoveries)));
        }
        Tiering { _tasks: tasks, _thread: thread }
    }
}

/// True for the live node with the lowest id. It does the work in the store that belongs to no partition.
fn acts_for_cluster(image: &MetadataImage, me: SpuId) -> bool {
    let first = image.spus.iter().find(|(_, spu)| spu.state() != v1::SpuState::Offline);
    first.is_some_and(|(id, _)| *id == me)
        && image.object_store.as_ref().is_some_and(|store| !store.is_read_only)
}

/// Changes when the store starts afresh.
fn marker_of(image: &MetadataImage) -> &str {
    image.object_store.as_ref().map_or("", |store| &store.marker)
}
