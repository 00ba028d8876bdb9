//! One order to recover: looks at the back-up and at both clusters, begins the recovery, and waits for its end.

use std::time::Duration;

use plimsoll_host::config::ByteSize;
use plimsoll_proto::backup::groups_time_ms;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, change_backup_request::Step};
use plimsoll_tier::SignsOfLife;
use tokio::sync::watch;

use super::disks::{OldDisks, WITHOUT_CATALOG};
use super::steps::Steps;
use super::topics::without_expiry;
use super::{Outcome, invalid, unread};

/// A running cluster renews its claim each minute.
const WATCH_MAX: Duration = Duration::from_secs(70);
const WATCH_EVERY: Duration = Duration::from_secs(1);
/// A catalog that is overdue by more than this can't be blamed on clocks.
const SURELY_OVERDUE_MS: u64 = 3_600_000;

pub(super) struct Order {
    pub(super) steps: Steps,
    pub(super) request: v1::RecoverRequest,
    /// The last objects of an old cluster that an earlier order has watched in vain.
    pub(super) silent_since: watch::Sender<Option<SignsOfLife>>,
}

impl Order {
    pub(super) async fn run(self) -> Outcome {
        let (steps, backups) = (&self.steps, &self.steps.tier.backups);
        steps.read(|| steps.tier.store.verify()).await?;
        let folder = self.folder().await?;
        let store = steps.reports.image().object_store.clone().unwrap_or_default();
        if store.recovered_from == folder.to_bytes() {
            self.await_end().await?;
            return Ok(v1::RecoverResponse {
                is_done: true,
                folder: folder.to_string(),
                was_recovered: true,
                ..Default::default()
            });
        }
        let has_begun = store.recovering_from == folder.to_bytes();
        let mut catalog = steps.read(|| backups.catalog(folder)).await?;
        let disks = OldDisks::ask(&steps.reports).await?;
        let mut claim = self.request.take_over.then(v1::StoreClaim::default);
        let downloads = catalog.topics.iter().map(|topic| disks.download_of(topic)).collect();
        let room = steps
            .send(Step::Check(v1::RecoveryStart { downloads, ..start(folder, claim, &catalog) }))
            .await?;
        let remote_from_bytes = match has_begun {
            true => store.remote_from_bytes,
            false => self.remote_from_bytes(&catalog, &disks, &room)?,
        };
        if !has_begun && self.request.take_over {
            disks.check_lost(&steps.reports.image(), &catalog, &self.request)?;
        }
        if !has_begun && self.request.take_over && !self.request.fences_running {
            self.check_stopped(folder, &catalog).await?;
        }
        let now_ms = steps.reports.node.cluster_ms().unwrap_or_else(|| steps.reports.host.clock.wall_ms());
        let expired_topics =
            if has_begun { Vec::new() } else { self.check_losses(folder, &catalog, &disks, now_ms).await? };
        let begins = !has_begun && !self.request.dry_run;
        if begins && self.request.take_over {
            claim = Some(steps.read(|| backups.fence(folder)).await?);
            // The old cluster may have run until now.
            catalog = steps.read(|| backups.catalog(folder)).await?;
        }
        let mut found = self.summary(folder, &catalog, &disks, remote_from_bytes).await?;
        disks.describe(&catalog.topics, &mut found);
        found.room_bytes = room.room_bytes;
        found.fits = room.remote_from_bytes == Some(remote_from_bytes);
        found.expired_topics = expired_topics;
        if begins {
            let keeps_expired_at_ms = if self.request.keeps_expired { now_ms } else { 0 };
            let start = start(folder, claim, &catalog);
            steps
                .send(Step::Begin(v1::RecoveryStart { remote_from_bytes, keeps_expired_at_ms, ..start }))
                .await?;
        }
        self.await_end().await.map(|()| found)
    }

    /// Waits until the cluster has its topics and groups. It goes on by itself if this fails.
    async fn await_end(&self) -> Result<(), ErrorDetail> {
        if self.request.dry_run {
            return Ok(());
        }
        let reports = &self.steps.reports;
        let mut images = reports.images.clone();
        let mut obstacles = reports.node.remote().recovery_obstacle().subscribe();
        let has_ended = |image: &MetadataImage| {
            image
                .object_store
                .as_ref()
                .is_some_and(|store| !store.is_recovering() && store.emptied_stores.is_empty())
        };
        let ended = async { images.wait_for(|image| has_ended(image)).await.is_ok() };
        let stuck =
            async { obstacles.wait_for(Option::is_some).await.ok().and_then(|obstacle| obstacle.clone()) };
        let why = tokio::select! {
            biased;
            true = ended => return Ok(()),
            obstacle = stuck => obstacle.unwrap_or_default().message,
        };
        Err(ErrorDetail::unknown(
            Reason::TimedOut,
            format!("the recovery waits: {why}; it goes on by itself when the cause is gone"),
        ))
    }

    async fn folder(&self) -> Result<ClusterId, ErrorDetail> {
        let Steps { reports, tier } = &self.steps;
        let mut all = self.steps.read(|| tier.backups.folders()).await?;
        all.retain(|folder| *folder != reports.node.cluster_id());
        let wanted = &self.request.folder;
        let matching: Vec<_> =
            all.iter().filter(|folder| wanted.is_empty() || wanted.parse().ok() == Some(**folder)).collect();
        if let [folder] = matching[..] {
            return Ok(*folder);
        }
        let mut choices = String::new();
        for folder in &all {
            let content = self.steps.read(|| tier.backups.catalog(*folder)).await.map(|catalog| {
                let age_s = reports.host.clock.wall_ms().saturating_sub(catalog.complete_ms) / 1000;
                let age = if catalog.interval_ms == 0 {
                    "only their catalog".to_owned()
                } else if catalog.complete_ms == 0 {
                    "never complete".to_owned()
                } else {
                    format!("{age_s} s old")
                };
                format!("{} topics, {age}", catalog.topics.len())
            });
            choices.push_str(&format!("; {folder} ({})", content.unwrap_or_else(|detail| detail.message)));
        }
        let url = tier.store.url();
        Err(invalid(match choices.strip_prefix("; ") {
            None => format!("{url} has no back-up and no catalog of another cluster; {WITHOUT_CATALOG}"),
            Some(choices) => format!("{url} has the back-ups {choices}; choose one with --from"),
        }))
    }

    /// Refuses topics that do not fit, unless the request says what to do with them.
    fn remote_from_bytes(
        &self,
        catalog: &v1::BackupCatalog,
        disks: &OldDisks,
        room: &v1::ChangeBackupResponse,
    ) -> Result<u64, ErrorDetail> {
        let way_out = match room.remote_from_bytes {
            Some(bytes) if bytes == 0 || self.request.uses_remote_storage => return Ok(bytes),
            _ if self.request.ignores_room => return Ok(0),
            Some(bytes) => format!(
                "add --remote-storage, which serves {} from the store at once",
                remote_topics(catalog, disks, bytes).join(", ")
            ),
            None => "remote storage is not enough, because some topics can't have it".to_owned(),
        };
        let bytes = ByteSize(catalog.topics.iter().map(|topic| disks.download_of(topic).total_bytes()).sum());
        Err(invalid(format!(
            "the topics do not fit: one copy of them has {bytes}, and all disks have room for {}; {way_out}; \
             or start more nodes or larger disks; --ignore-room begins all the same",
            ByteSize(room.room_bytes)
        )))
    }

    /// Returns the topics that would delete recovered records at once. Refuses them, and groups that would skip records, unless
    /// the request says what to do. One refusal names both losses, because one field of the request accepts both.
    async fn check_losses(
        &self,
        folder: ClusterId,
        catalog: &v1::BackupCatalog,
        disks: &OldDisks,
        now_ms: u64,
    ) -> Result<Vec<String>, ErrorDetail> {
        let expired = catalog.topics.iter().filter(|topic| without_expiry(topic, disks, now_ms).is_some());
        let names: Vec<String> = expired.map(|topic| topic.name.clone()).collect();
        if self.request.keeps_expired {
            self.steps
                .reports
                .image()
                .feature_level
                .require(Feature::KeptExpired)
                .map_err(|detail| *detail)?;
        }
        if self.request.deletes_expired {
            return Ok(names);
        }
        let mut losses = Vec::new();
        if !names.is_empty() && !self.request.keeps_expired {
            losses.push(format!(
                "retention would delete records of {} as soon as they are back, even unread ones; \
                 `--expired keep` removes the limits that would do so, and `--expired delete` accepts the loss",
                names.join(", ")
            ));
        }
        if let Some(skipped) = Box::pin(unread::skipped(&self.steps, folder, catalog, disks)).await? {
            losses.push(format!(
                "the store lacks records that its groups have not committed: {skipped}; --force accepts the loss"
            ));
        }
        if losses.is_empty() { Ok(names) } else { Err(invalid(losses.join("; "))) }
    }

    /// Watches the store until a running cluster would have written to it.
    async fn check_stopped(&self, folder: ClusterId, catalog: &v1::BackupCatalog) -> Result<(), ErrorDetail> {
        let clock = &self.steps.reports.host.clock;
        let look = || self.steps.read(|| self.steps.tier.backups.last_signs(folder));
        let first = look().await?;
        let overdue_ms = first
            .written_ms()
            .map_or(0, |ms| clock.wall_ms().saturating_sub(ms).saturating_sub(catalog.interval_ms));
        if overdue_ms > SURELY_OVERDUE_MS || self.silent_since.borrow().as_ref() == Some(&first) {
            return Ok(());
        }
        let interval =
            Some(Duration::from_millis(catalog.interval_ms)).filter(|interval| !interval.is_zero());
        let until = clock.now() + interval.unwrap_or(WATCH_MAX).min(WATCH_MAX);
        while clock.now() < until {
            clock.sleep(WATCH_EVERY).await;
            if look().await? != first {
                return Err(invalid(format!(
                    "the cluster of the back-up {folder} still runs: it has just written to the store; stop it first, \
                     or rehearse on new servers with object_store_read_only; --fence-running-cluster takes its store away for good"
                )));
            }
        }
        self.silent_since.send_replace(Some(first));
        Ok(())
    }

    async fn summary(
        &self,
        folder: ClusterId,
        catalog: &v1::BackupCatalog,
        disks: &OldDisks,
        remote_from_bytes: u64,
    ) -> Outcome {
        let count = |items: usize| saturate::<u64>(items);
        let downloaded = catalog.topics.iter().map(|topic| disks.download_of(topic));
        let downloaded = downloaded.filter(|download| !download.becomes_remote(remote_from_bytes));
        let mut found = v1::RecoverResponse {
            is_done: true,
            folder: folder.to_string(),
            complete_ms: catalog.complete_ms,
            lacks_backup: catalog.interval_ms == 0,
            topics: count(catalog.topics.len()),
            users: catalog.access.as_ref().map_or(0, |access| count(access.users.len())),
            download_bytes: downloaded.map(|download| download.total_bytes()).sum(),
            remote_topics: remote_topics(catalog, disks, remote_from_bytes),
            ..Default::default()
        };
        let backups = &self.steps.tier.backups;
        let records_ms = groups_time_ms(catalog.complete_ms, catalog.records_ms);
        for index in self.steps.read(|| backups.offset_stores(folder)).await? {
            let Some((saved, at_ms)) = self.steps.read(|| backups.groups(folder, index, records_ms)).await?
            else {
                continue;
            };
            found.groups += count(saved.groups.len());
            found.has_newer_offsets |= at_ms > records_ms && !saved.groups.is_empty();
            if at_ms != plimsoll_tier::BEFORE_ALL_GROUPS_MS {
                found.complete_ms = found.complete_ms.min(at_ms);
            }
        }
        Ok(found)
    }
}

fn remote_topics(catalog: &v1::BackupCatalog, disks: &OldDisks, remote_from_bytes: u64) -> Vec<String> {
    let remote =
        catalog.topics.iter().filter(|topic| disks.download_of(topic).becomes_remote(remote_from_bytes));
    remote.map(|topic| topic.name.clone()).collect()
}

fn start(folder: ClusterId, claim: Option<v1::StoreClaim>, catalog: &v1::BackupCatalog) -> v1::RecoveryStart {
    let (settings, quotas) = (catalog.settings.clone(), catalog.quotas.clone());
    v1::RecoveryStart {
        folder: folder.to_bytes(),
        claim,
        has_users: catalog.access.is_some(),
        replicas_max: catalog
            .topics
            .iter()
            .filter_map(|topic| Some(topic.config?.replicas))
            .max()
            .unwrap_or(0),
        catalog: Some(v1::BackupCatalog { topics: Vec::new(), access: None, settings, quotas, ..*catalog }),
        ..Default::default()
    }
}
