//! Tells people that the store of an empty cluster has a back-up. They may have meant to recover it.

use plimsoll_proto::group::is_internal;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::remote::own_folder;

use super::steps::Steps;

const NAMED_MAX: usize = 8;

/// Looks once, and takes its report back when the cluster gets its first topic.
pub(super) async fn tell(steps: &Steps) {
    let Steps { reports, tier } = steps;
    let mut images = reports.images.clone();
    let is_used = |image: &MetadataImage| image.topics.values().any(|topic| !is_internal(&topic.name));
    if !images.wait_for(|image| image.object_store.is_some()).await.is_ok_and(|image| !is_used(&image)) {
        return;
    }
    let own = own_folder(&reports.image());
    // A cluster without this permission on the store works all the same.
    let folders = steps.read(|| tier.backups.folders()).await.unwrap_or_default();
    let mut others = Vec::new();
    for folder in folders.into_iter().filter(|folder| *folder != own).take(NAMED_MAX) {
        let catalog = steps.read(|| tier.backups.catalog(folder)).await;
        others.extend(catalog.is_ok_and(|catalog| catalog.interval_ms > 0).then(|| folder.to_string()));
    }
    if others.is_empty() {
        return;
    }
    tracing::info!(
        backups = others.join(" "),
        "this cluster is empty, but its object store has a back-up; `plimsoll cluster recover` brings it back"
    );
    reports.node.remote().set_other_backups(others);
    drop(images.wait_for(|image| is_used(image)).await);
    reports.node.remote().set_other_backups(Vec::new());
}
