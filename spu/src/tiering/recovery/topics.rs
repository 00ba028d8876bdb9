//! Ends a recovery that has begun, also after restarts and without its command.

use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_host::retry::Backoff;
use plimsoll_proto::ids::{ClusterId, PartitionId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, SpuState, change_backup_request::Step};

use super::disks::OldDisks;
use super::steps::Steps;

const AT_ONCE: usize = 16;
/// The other nodes join the work after this time. The first one may have no store.
const OTHERS_WAIT: Duration = Duration::from_secs(60);
/// Pauses between the attempts after a failure.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The folder of a recovery, and whether this is the live node with the lowest id.
type Duty = Option<(ClusterId, bool)>;

pub(super) async fn run(steps: &Steps) {
    let mut images = steps.reports.images.clone();
    loop {
        let present = duty(steps, &images.borrow_and_update());
        let changed = async { images.wait_for(|image| duty(steps, image) != present).await.is_ok() };
        let goes_on = tokio::select! {
            biased;
            goes_on = changed => goes_on,
            () = Box::pin(work(steps, present)) => false,
        };
        steps.reports.node.remote().recovery_obstacle().send_replace(None);
        if !goes_on {
            return;
        }
    }
}

fn duty(steps: &Steps, image: &MetadataImage) -> Duty {
    let folder = ClusterId::from_slice(&image.object_store.as_ref()?.recovering_from).ok()?;
    let first = image.spus.iter().find(|(_, spu)| spu.state() != SpuState::Offline);
    Some((folder, first.is_some_and(|(id, _)| *id == steps.reports.node.identity().0)))
}

/// Never returns.
async fn work(steps: &Steps, duty: Duty) {
    let clock = &steps.reports.host.clock;
    if let Some((folder, is_first)) = duty {
        if !is_first {
            clock.sleep(OTHERS_WAIT).await;
        }
        let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX, &steps.reports.host.random);
        while let Err(detail) = Box::pin(recover(steps, folder)).await {
            let why = detail.message.clone();
            if steps.reports.node.remote().recovery_obstacle().send_replace(Some(detail)).is_none() {
                tracing::warn!("the recovery can't go on, and keeps trying: {why}");
            }
            clock.sleep(backoff.next_pause()).await;
        }
    }
    std::future::pending().await
}

async fn recover(steps: &Steps, folder: ClusterId) -> Result<(), ErrorDetail> {
    steps.read(|| steps.tier.store.verify()).await?;
    let catalog = steps.read(|| steps.tier.backups.catalog(folder)).await?;
    if let Some(access) = catalog.access {
        steps.send(Step::Users(access)).await?;
    }
    let image = steps.reports.image();
    let v1::ObjectStoreInfo { remote_from_bytes, keeps_expired_at_ms, .. } =
        image.object_store.clone().unwrap_or_default();
    let disks = OldDisks::ask(&steps.reports).await?;
    let unlisted = disks.unlisted(&catalog.topics);
    let mut missing = catalog.topics;
    missing
        .retain(|topic| !TopicId::from_slice(&topic.topic_id).is_ok_and(|id| image.topics.contains_key(&id)));
    for topic in missing.iter_mut().filter(|_| keeps_expired_at_ms > 0) {
        if let Some(kept) = without_expiry(topic, &disks, keeps_expired_at_ms) {
            *topic = kept;
        }
    }
    for topic in missing.iter_mut().filter(|topic| disks.download_of(topic).becomes_remote(remote_from_bytes))
    {
        topic.config = as_remote(topic);
    }
    let is_copied = catalog.interval_ms > 0;
    let all = missing
        .into_iter()
        .map(|topic| (topic, is_copied))
        .chain(unlisted.into_iter().map(|topic| (topic, false)));
    let topics =
        stream::iter(all).map(|(topic, is_copied)| with_logs(steps, folder, &disks, topic, is_copied));
    let topics: Vec<v1::TopicInfo> = topics.buffered(AT_ONCE).try_collect().await?;
    let downloads = topics.iter().map(|topic| disks.download_of(topic)).collect();
    let answer = steps.send(Step::Place(v1::RecoveryStart { downloads, ..Default::default() })).await?;
    let mut placed = answer.placed.into_iter();
    for mut topic in topics {
        let on_disks = disks.partitions(&topic);
        for (partition, placed) in topic
            .partitions
            .iter_mut()
            .filter(|info| on_disks.binary_search(&info.index).is_err())
            .zip(&mut placed)
        {
            partition.replicas = placed.replicas;
        }
        steps.send(Step::Topic(topic)).await?;
    }
    steps.send(Step::Finish(v1::Access::default())).await.map(drop)
}

/// The topic without the limits that would delete recovered records at this time. `None` if no limit would.
pub(super) fn without_expiry(topic: &v1::TopicInfo, disks: &OldDisks, now_ms: u64) -> Option<v1::TopicInfo> {
    let (acting, download) = (topic.acting_config()?, disks.download_of(topic));
    let logs = topic.partitions.iter().filter_map(|info| info.remote.as_ref()).filter(|log| !log.is_empty());
    let oldest_ms = logs.map(|log| log.first_appended_ms).chain(disks.first_appended_ms(topic)).min()?;
    let exceeds = |amount: u64, limit: u64| (1..amount).contains(&limit);
    let mut kept = topic.clone();
    let config = kept.config.as_mut()?;
    if exceeds(now_ms.saturating_sub(oldest_ms), acting.retention_ms) {
        config.retention_ms = 0;
        kept.kafka_settings.insert("retention.ms".to_owned(), "-1".to_owned());
    }
    let is_too_large = download.bytes.iter().any(|bytes| exceeds(*bytes, acting.retention_bytes))
        || exceeds(download.total_bytes(), acting.retention_topic_bytes);
    if is_too_large && !acting.keeps_unread {
        config.retention_bytes = 0;
        config.retention_topic_bytes = 0;
        kept.kafka_settings.insert("retention.bytes".to_owned(), "-1".to_owned());
    }
    (kept.config != topic.config).then_some(kept)
}

pub(super) fn as_remote(topic: &v1::TopicInfo) -> Option<v1::TopicConfig> {
    Some(v1::TopicConfig { remote_storage: true, ..topic.config? })
        .filter(|config| plimsoll_proto::topic::check(config).is_ok())
}

/// Also finds the partitions that were added after the catalog. Their objects would meet those of a partition that is added again.
/// `is_copied` is true if the catalog says that the back-up has a copy of the topic.
async fn with_logs(
    steps: &Steps,
    folder: ClusterId,
    disks: &OldDisks,
    mut topic: v1::TopicInfo,
    is_copied: bool,
) -> Result<v1::TopicInfo, ErrorDetail> {
    let backups = &steps.tier.backups;
    let topic_id = TopicId::from_slice(&topic.topic_id)
        .map_err(|error| ErrorDetail::not_written(Reason::InvalidArgument, error.to_string()))?;
    let mut config = topic.config.unwrap_or_default();
    let in_store = steps.read(|| backups.partitions(folder, topic_id)).await?;
    let found = disks.partitions(&topic).last().map_or(0, |last| last.saturating_add(1)).max(in_store);
    topic
        .partitions
        .extend((config.partitions..found).map(|index| v1::PartitionInfo { index, ..Default::default() }));
    config.partitions = config.partitions.max(found);
    let recovered = stream::iter(std::mem::take(&mut topic.partitions)).map(|known| async move {
        let partition = PartitionId { topic_id, index: known.index };
        let log = steps.read(|| backups.log(folder, partition, &known)).await?;
        Ok::<_, ErrorDetail>(v1::PartitionInfo {
            index: known.index,
            remote: Some(Box::new(log)),
            ..Default::default()
        })
    });
    topic.partitions = recovered.buffered(AT_ONCE).try_collect().await?;
    topic.config = Some(config);
    // The topic got remote storage after the catalog, so the disks may have evicted these records.
    if !is_copied
        && topic.partitions.iter().filter_map(|info| info.remote.as_ref()).any(|log| !log.is_empty())
    {
        topic.config = as_remote(&topic).or(topic.config);
    }
    Ok(topic)
}
