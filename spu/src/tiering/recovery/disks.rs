//! The topics on the disks of the old cluster, as the controllers have found them.

use std::collections::BTreeSet;

use plimsoll_host::config::ByteSize;
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::{SpuId, TopicId, TopicName};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, change_backup_request::Step};
use plimsoll_tier::StoreError;

use super::steps::{Steps, send};
use super::topics::as_remote;
use super::{Outcome, invalid};
use crate::tiering::reports::Reports;

pub(super) const WITHOUT_CATALOG: &str =
    "--disks-only takes the records and groups on the old disks, without names, settings and users";

/// The topics on the old disks that the cluster does not have yet.
pub(super) struct OldDisks(Vec<v1::FoundTopic>);

impl OldDisks {
    pub(super) async fn ask(reports: &Reports) -> Result<Self, ErrorDetail> {
        Ok(Self(send(reports, Step::FindTopics(true)).await?.found))
    }

    /// The partitions of a topic that have a log, in ascending order.
    pub(super) fn partitions(&self, topic: &v1::TopicInfo) -> &[u32] {
        self.0.iter().find(|found| found.topic_id == topic.topic_id).map_or(&[], |found| &found.partitions)
    }

    pub(super) fn has_offset_store(&self, index: u32) -> bool {
        self.0.iter().any(|found| is_internal(&found.name) && found.partitions.contains(&index))
    }

    /// Cluster time from which the age of the oldest records of a topic counts.
    pub(super) fn first_appended_ms(&self, topic: &v1::TopicInfo) -> Option<u64> {
        self.0.iter().find(|found| found.topic_id == topic.topic_id)?.first_appended_ms
    }

    /// The partitions of a topic that no disk has, with the bytes that they must download.
    pub(super) fn download_of(&self, topic: &v1::TopicInfo) -> v1::TopicDownload {
        let is_local = topic.config.is_some_and(|config| !config.remote_storage);
        let bytes_of =
            |info: &v1::PartitionInfo| info.remote.as_ref().filter(|_| is_local).map_or(0, |log| log.bytes);
        let on_disks = self.partitions(topic);
        let lost = topic.partitions.iter().filter(|info| on_disks.binary_search(&info.index).is_err());
        v1::TopicDownload {
            config: topic.config,
            bytes: lost.map(bytes_of).collect(),
            can_be_remote: as_remote(topic).is_some(),
        }
    }

    /// The topics that are not among the `listed` ones. The internal topic comes last.
    pub(super) fn unlisted(&self, listed: &[v1::TopicInfo]) -> Vec<v1::TopicInfo> {
        let listed: BTreeSet<_> = listed.iter().map(|topic| &topic.topic_id).collect();
        let without_objects =
            |index| v1::PartitionInfo { index, remote: Some(Box::default()), ..Default::default() };
        let topic = |found: &v1::FoundTopic| v1::TopicInfo {
            topic_id: found.topic_id.clone(),
            name: found.name.clone(),
            config: found.config,
            partitions: (0..found.config.unwrap_or_default().partitions).map(without_objects).collect(),
            ..Default::default()
        };
        self.0.iter().filter(|found| !listed.contains(&found.topic_id)).map(topic).collect()
    }

    /// Refuses to leave a disk of the catalog behind, unless the request calls its node lost. The disk may have
    /// acknowledged records that nothing else has.
    pub(super) fn check_lost(
        &self,
        image: &MetadataImage,
        catalog: &v1::BackupCatalog,
        request: &v1::RecoverRequest,
    ) -> Result<(), ErrorDetail> {
        let is_here = |replica: &v1::ReplicaAssignment| {
            let mut volumes = image.spus.get(&SpuId(replica.spu_id)).into_iter().flat_map(|spu| &spu.volumes);
            !self.0.is_empty() && volumes.any(|volume| volume.volume_id == replica.volume_id)
        };
        let replicas =
            catalog.topics.iter().flat_map(|topic| &topic.partitions).flat_map(|info| &info.replicas);
        let absent: BTreeSet<u32> =
            replicas.filter(|replica| !is_here(replica)).map(|replica| replica.spu_id).collect();
        if request.all_are_lost || absent.iter().all(|spu| request.lost_spus.contains(spu)) {
            return Ok(());
        }
        let nodes = Vec::from_iter(absent.iter().map(u32::to_string)).join(",");
        Err(invalid(format!(
            "these storage nodes of the old cluster lack a disk here: {nodes}; it may have records that the store lacks, so start \
             each intact node on its old directories, with former_cluster; if the disks are gone for good, add --lost-nodes {nodes}"
        )))
    }

    /// Counts what comes from the disks, beside the `listed` topics of a catalog.
    pub(super) fn describe(&self, listed: &[v1::TopicInfo], answer: &mut v1::RecoverResponse) {
        let mut unlisted = self.unlisted(listed);
        unlisted.retain(|topic| !is_internal(&topic.name));
        for topic in listed.iter().chain(&unlisted) {
            let on_disks = self.partitions(topic).len();
            answer.partitions_on_disks += saturate::<u64>(on_disks);
            answer.other_partitions += saturate::<u64>(topic.partitions.len().saturating_sub(on_disks));
        }
        answer.topics += saturate::<u64>(unlisted.len());
        let is_unlisted =
            |found: &&v1::FoundTopic| unlisted.iter().any(|topic| topic.topic_id == found.topic_id);
        let line = |found: &v1::FoundTopic| format!("{} ({})", found.name, ByteSize(found.bytes));
        answer.unlisted_topics = self.0.iter().filter(is_unlisted).map(line).collect();
    }

    /// Refuses to take the disks alone if the store knows their topics. It may have records that the disks have evicted.
    async fn refuse_beside_catalog(&self, steps: &Steps) -> Result<(), ErrorDetail> {
        let backups = &steps.tier.backups;
        for folder in steps.read(|| backups.folders()).await? {
            let topics = || async {
                match backups.catalog(folder).await {
                    Err(StoreError::Damaged(_)) => Ok(Vec::new()),
                    read => read.map(|catalog| catalog.topics),
                }
            };
            if steps.read(topics).await?.iter().any(|topic| !self.partitions(topic).is_empty()) {
                return Err(invalid(format!(
                    "the object store has the catalog of these topics, and perhaps more records; use --take-over --from {folder}"
                )));
            }
        }
        Ok(())
    }

    /// Gives a topic its name from `ID=NAME`. An earlier order may have created it.
    fn rename(&mut self, image: &MetadataImage, given: &str) -> Result<(), String> {
        let (id, name) = given.split_once('=').ok_or("expected ID=NAME")?;
        let id = id.parse::<TopicId>().map_err(|error| error.to_string())?;
        TopicName::new(name).map_err(|error| error.to_string())?;
        if image.topics.get(&id).is_some_and(|topic| topic.name == name) {
            return Ok(());
        }
        if is_internal(name) || image.topic_by_name(name).is_some() || self.0.iter().any(|it| it.name == name)
        {
            return Err("this name is taken".to_owned());
        }
        let found =
            self.0.iter_mut().find(|found| found.topic_id == id.to_bytes() && !is_internal(&found.name));
        name.clone_into(&mut found.ok_or("the disks have no topic with this id")?.name);
        Ok(())
    }
}

/// The whole recovery of a cluster whose catalog is lost, or that never had one. Safe to repeat.
pub(super) async fn recover(
    reports: &Reports,
    store: Option<&Steps>,
    request: &v1::RecoverRequest,
) -> Outcome {
    let mut disks = OldDisks::ask(reports).await?;
    let image = reports.image();
    if image.object_store.as_ref().is_some_and(|store| !store.recovering_from.is_empty()) {
        return Err(invalid("a recovery from the object store has begun".to_owned()));
    }
    if disks.0.is_empty() && image.topics.is_empty() {
        return Err(invalid(
            "no storage node has logs of another cluster; start the old nodes with former_cluster".to_owned(),
        ));
    }
    if let Some(steps) = store {
        disks.refuse_beside_catalog(steps).await?;
    }
    for given in &request.names {
        disks.rename(&image, given).map_err(|why| invalid(format!("--name {given}: {why}")))?;
    }
    let mut answer =
        v1::RecoverResponse { is_done: true, fits: true, lacks_backup: true, ..Default::default() };
    disks.describe(&[], &mut answer);
    if !request.dry_run {
        for topic in disks.unlisted(&[]) {
            send(reports, Step::Topic(topic)).await?;
        }
        send(reports, Step::Adopted(true)).await?;
    }
    Ok(answer)
}
