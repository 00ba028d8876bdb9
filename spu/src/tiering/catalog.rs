//! Reports the age of the node's part of the back-up. One node also writes the catalog, with the age of the whole.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::{ClusterId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::remote::own_folder;
use plimsoll_proto::v1::{self, change_backup_request::Step};
use plimsoll_tier::{Sweeper, Tier};

use super::ages::Ages;
use super::backup::SLEEP_MAX;
use super::reports::Reports;
use super::{acts_for_cluster, leaders};

const REPORTS_AN_INTERVAL: u32 = 20;
const CATALOGS_AN_INTERVAL: u32 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Duty {
    Nothing,
    Report {
        interval: Duration,
        writes: bool,
    },
    /// The cluster keeps no back-up. An old catalog would promise records that are deleted.
    Delete(ClusterId),
}

pub(super) async fn run(reports: Reports, tier: Arc<Tier>, ages: Ages) {
    let mut images = reports.images.clone();
    loop {
        let present = duty(&reports, &images.borrow_and_update());
        let changed = async { images.wait_for(|image| duty(&reports, image) != present).await.is_ok() };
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
        (None, true) if store.backup.is_none() => Duty::Delete(own_folder(image)),
        (None, _) => Duty::Nothing,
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
        Duty::Report { interval, writes } => {
            let mut writer = Writer {
                reports,
                tier,
                pause: interval / CATALOGS_AN_INTERVAL,
                advances_at: clock.now(),
                repeats_at: clock.now(),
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
}

impl Writer<'_> {
    async fn write_if_due(&mut self, times: v1::BackupProgress) -> Option<()> {
        let (image, now) = (self.reports.image(), self.reports.host.clock.now());
        let store = image.object_store.as_ref().filter(|store| store.backs_up_within().is_some())?;
        let backup = store.backup.filter(|_| !image.access.is_pending())?;
        let advances = times.complete_ms > backup.complete_ms;
        if now < if advances { self.advances_at } else { self.repeats_at } {
            return None;
        }
        let catalog = v1::BackupCatalog {
            complete_ms: times.complete_ms.max(backup.complete_ms),
            records_ms: if advances { times.records_ms } else { backup.records_ms },
            topics: image.topics.values().filter(|topic| !is_internal(&topic.name)).cloned().collect(),
            settings: Some(v1::ClusterSettings::clone(&image.settings)),
            quotas: Some(image.quotas.to_wire()),
            access: (!image.access.is_off() || image.access.has_logins()).then(|| image.access.to_wire()),
            spills: store.spills,
            interval_ms: backup.interval_ms,
            feature_level: image.feature_level.to_wire(),
        };
        self.tier.backups.save_catalog(own_folder(&image), &catalog, self.reports.node.cluster_ms()?).await;
        self.repeats_at = now + 2 * self.pause;
        if advances {
            let saved =
                if times.records_ms > 0 { Step::Saved(times) } else { Step::SavedMs(times.complete_ms) };
            self.reports.change_backup(saved).await.ok()?;
            self.advances_at = now + self.pause;
        }
        Some(())
    }
}
