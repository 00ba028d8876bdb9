//! Reports the age of the node's part of the back-up. One node also writes the catalog, with the age of the whole.
//!
//! The catalog is also written without a back-up: new controllers need it for the names of the logs on the disks.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::{ClusterId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::remote::own_folder;
use plimsoll_proto::v1::{self, change_backup_request::Step};
use plimsoll_tier::{Sweeper, Tier};

use super::ages::Ages;
use super::backup::SLEEP_MAX;
use super::reports::Reports;
use super::{acts_for_cluster, leaders, marker_of};

const REPORTS_AN_INTERVAL: u32 = 20;
const CATALOGS_AN_INTERVAL: u32 = 4;
/// Without a back-up: the pause between two looks at the metadata, and the greatest age of the catalog.
const LOOK_EVERY: Duration = Duration::from_secs(1);
const REPEAT_EVERY: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Nothing,
    Report {
        interval: Duration,
        writes: bool,
    },
    /// The cluster keeps no back-up, and its catalog says so.
    WriteCatalog(ClusterId),
    /// The same at a feature level without such catalogs. An old one would promise records that are deleted.
    Delete(ClusterId),
}

pub(super) async fn run(reports: Reports, tier: Arc<Tier>, ages: Ages) {
    let mut images = reports.images.clone();
    loop {
        let image = images.borrow_and_update().clone();
        let present = duty(&reports, &image);
        // A catalog from before a fresh start must not reach the new store.
        let marker = marker_of(&image).to_owned();
        drop(image);
        let is_over = |now: &Arc<MetadataImage>| duty(&reports, now) != present || marker_of(now) != marker;
        let changed = async { images.wait_for(is_over).await.is_ok() };
        let goes_on = tokio::select! {
            biased;
            goes_on = changed => goes_on,
            () = Box::pin(work(&reports, &tier, &ages, present)) => false,
        };
        if !goes_on {
            return;
        }
    }
}

fn duty(reports: &Reports, image: &MetadataImage) -> Duty {
    let (me, incarnation) = reports.node.identity();
    let is_current = (1..=image.version.0).contains(&incarnation.0);
    let Some(store) = image.object_store.as_ref().filter(|_| is_current) else { return Duty::Nothing };
    match (store.backs_up_within(), acts_for_cluster(image, me)) {
        (Some(interval), writes) => Duty::Report { interval, writes },
        (None, false) => Duty::Nothing,
        (None, true) if store.is_recovering() => Duty::Nothing,
        (None, true) if image.topics.is_empty() || !image.feature_level.has(Feature::Adoption) => {
            Duty::Delete(own_folder(image))
        }
        (None, true) => Duty::WriteCatalog(own_folder(image)),
    }
}

/// Never returns.
async fn work(reports: &Reports, tier: &Tier, ages: &Ages, duty: Duty) {
    let clock = &reports.host.clock;
    match duty {
        Duty::Nothing => {}
        Duty::Delete(folder) => {
            clock.sleep(Sweeper::FIRST_PAUSE).await;
            tier.backups.delete(folder).await;
        }
        Duty::WriteCatalog(folder) => {
            let delete_groups = async {
                clock.sleep(Sweeper::FIRST_PAUSE).await;
                tier.backups.delete_groups(folder).await;
            };
            futures::join!(delete_groups, Box::pin(write_without_backup(reports, tier, folder)));
        }
        Duty::Report { interval, writes } => {
            let mut writer = Writer {
                reports,
                tier,
                pause: interval / CATALOGS_AN_INTERVAL,
                advances_at: clock.now(),
                repeats_at: clock.now(),
                written: reports.image(),
            };
            let mut records_ms = 0;
            loop {
                let mut times = report(reports, ages, records_ms).await;
                if let Some(later_ms) = times.map(|times| times.records_ms).filter(|ms| *ms > records_ms) {
                    // Later groups may count now.
                    records_ms = later_ms;
                    times = report(reports, ages, records_ms).await;
                }
                if let Some(times) = times.filter(|_| writes) {
                    writer.write_if_due(times).await;
                }
                clock.sleep((interval / REPORTS_AN_INTERVAL).min(SLEEP_MAX)).await;
            }
        }
    }
    std::future::pending().await
}

/// Returns the times up to which all partitions of the cluster are backed up, or 0. `records_ms` is from an earlier answer.
async fn report(reports: &Reports, ages: &Ages, records_ms: u64) -> Option<v1::BackupProgress> {
    let image = reports.image();
    let led = leaders::led_by(&image, reports.node.identity().0);
    let offsets_topic =
        image.topic_by_name(OFFSETS_TOPIC).and_then(|topic| TopicId::from_slice(&topic.topic_id).ok());
    let progress = ages.progress(&led, offsets_topic, reports.node.cluster_ms()?, records_ms);
    let answer = reports.change_backup(Step::Progress(progress)).await.ok()?;
    Some(v1::BackupProgress {
        complete_ms: answer.complete_ms,
        records_ms: answer.records_ms,
        leaderships: 0,
    })
}

struct Writer<'a> {
    reports: &'a Reports,
    tier: &'a Tier,
    pause: Duration,
    /// Earliest time for a catalog with a later age.
    advances_at: Duration,
    /// A partition that is stuck must not keep new topics and users out of the back-up.
    repeats_at: Duration,
    /// The metadata of the last catalog.
    written: Arc<MetadataImage>,
}

impl Writer<'_> {
    async fn write_if_due(&mut self, times: v1::BackupProgress) -> Option<()> {
        let (image, now) = (self.reports.image(), self.reports.host.clock.now());
        let store = image.object_store.as_ref().filter(|store| store.backs_up_within().is_some())?;
        let backup = store.backup.filter(|_| !image.access.is_pending())?;
        let advances = times.complete_ms > backup.complete_ms;
        let due_at = if advances { self.advances_at } else { self.repeats_at };
        if now < due_at && !is_outdated(&self.written, &image) {
            return None;
        }
        let catalog = v1::BackupCatalog {
            complete_ms: times.complete_ms.max(backup.complete_ms),
            records_ms: if advances { times.records_ms } else { backup.records_ms },
            interval_ms: backup.interval_ms,
            ..catalog_of(&image)
        };
        self.tier.backups.save_catalog(own_folder(&image), &catalog, self.reports.node.cluster_ms()?).await;
        self.repeats_at = now + 2 * self.pause;
        self.written = Arc::clone(&image);
        if advances {
            let saved =
                if times.records_ms > 0 { Step::Saved(times) } else { Step::SavedMs(times.complete_ms) };
            self.reports.change_backup(saved).await.ok()?;
            self.advances_at = now + self.pause;
        }
        Some(())
    }
}

/// Never returns.
async fn write_without_backup(reports: &Reports, tier: &Tier, folder: ClusterId) {
    let clock = &reports.host.clock;
    let (mut written, mut repeats_at) = (reports.image(), clock.now());
    loop {
        let image = reports.image();
        let is_due = clock.now() >= repeats_at || is_outdated(&written, &image);
        if let Some(now_ms) = reports.node.cluster_ms().filter(|_| is_due && !image.access.is_pending()) {
            tier.backups.save_catalog(folder, &catalog_of(&image), now_ms).await;
            written = image;
            repeats_at = clock.now() + REPEAT_EVERY;
        }
        clock.sleep(LOOK_EVERY).await;
    }
}

/// A catalog that promises no back-up.
fn catalog_of(image: &MetadataImage) -> v1::BackupCatalog {
    v1::BackupCatalog {
        topics: image.topics.values().filter(|topic| !is_internal(&topic.name)).cloned().collect(),
        settings: Some(v1::ClusterSettings::clone(&image.settings)),
        quotas: Some(image.quotas.to_wire()),
        access: (!image.access.is_off() || image.access.has_logins()).then(|| image.access.to_wire()),
        spills: image.object_store.as_ref().is_some_and(|store| store.spills),
        feature_level: image.feature_level.to_wire(),
        ..Default::default()
    }
}

/// True after a change that a recovery can't find out by itself. Uploads and elections are no such changes.
fn is_outdated(written: &MetadataImage, now: &MetadataImage) -> bool {
    let differ = |(old, new): (&v1::TopicInfo, &v1::TopicInfo)| {
        let mut partitions = old.partitions.iter().zip(&new.partitions);
        (&old.topic_id, old.config, &old.kafka_settings) != (&new.topic_id, new.config, &new.kafka_settings)
            || partitions.any(|(old, new)| old.replicas != new.replicas)
    };
    written.topics.len() != now.topics.len()
        || written.topics.values().zip(now.topics.values()).any(differ)
        || (&written.settings, &written.quotas, &written.access) != (&now.settings, &now.quotas, &now.access)
}
