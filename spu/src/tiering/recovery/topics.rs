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
    let remote_from_bytes = image.object_store.as_ref().map_or(0, |store| store.remote_from_bytes);
    let disks = OldDisks::ask(&steps.reports).await?;
    let unlisted = disks.unlisted(&catalog.topics);
    let mut missing = catalog.topics;
    missing
        .retain(|topic| !TopicId::from_slice(&topic.topic_id).is_ok_and(|id| image.topics.contains_key(&id)));
    for topic in missing.iter_mut().filter(|topic| becomes_remote(topic, remote_from_bytes)) {
        topic.config = as_remote(topic);
    }
    let is_copied = catalog.interval_ms > 0;
    let all = missing
        .into_iter()
        .map(|topic| (topic, is_copied))
        .chain(unlisted.into_iter().map(|topic| (topic, false)));
    let mut topics = stream::iter(all)
        .map(|(topic, is_copied)| with_logs(steps, folder, &disks, topic, is_copied))
        .buffered(AT_ONCE);
    // One after the other, so that each placement sees the ones before it.
    while let Some(topic) = topics.try_next().await? {
        steps.send(Step::Topic(topic)).await?;
    }
    steps.send(Step::Finish(v1::Access::default())).await.map(drop)
}

/// The partitions that a topic must download. `None` if it has remote storage.
pub(super) fn download_of(topic: &v1::TopicInfo) -> Option<v1::TopicDownload> {
    let config = topic.config.filter(|config| !config.remote_storage)?;
    let bytes = topic.partitions.iter().map(|info| info.remote.as_ref().map_or(0, |log| log.bytes)).collect();
    Some(v1::TopicDownload { replicas: config.replicas, bytes, can_be_remote: as_remote(topic).is_some() })
}

/// See [`v1::RecoveryStart::remote_from_bytes`].
pub(super) fn becomes_remote(topic: &v1::TopicInfo, remote_from_bytes: u64) -> bool {
    let is_large = |download: v1::TopicDownload| {
        download.can_be_remote && download.bytes.iter().sum::<u64>() >= remote_from_bytes
    };
    remote_from_bytes > 0 && download_of(topic).is_some_and(is_large)
}

fn as_remote(topic: &v1::TopicInfo) -> Option<v1::TopicConfig> {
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
        Ok::<_, ErrorDetail>(v1::PartitionInfo { remote: Some(Box::new(log)), ..Default::default() })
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
