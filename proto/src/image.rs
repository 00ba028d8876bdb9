//! A copy of the cluster's metadata, as nodes and clients keep it. It starts with a full list, and changes
//! follow.

mod topics;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub use topics::Topics;

use crate::access::Access;
use crate::feature::FeatureLevel;
use crate::ids::{ClusterId, ControllerId, MetadataVersion, PartitionId, SpuId, TopicId, VolumeId};
use crate::quota::Quotas;
use crate::v1;

/// Number of deleted topics that controllers and copies of the metadata remember. The oldest are forgotten
/// first.
pub const DELETED_TOPICS_MAX: usize = 10_000;

/// Metadata of the cluster at one version. Only [`MetadataImage::apply`] changes the image, and its version
/// never goes back.
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataImage {
    /// Id of the cluster. All zero before the first update.
    pub cluster_id: ClusterId,
    /// Raft index of the last entry that the image reflects.
    pub version: MetadataVersion,
    /// Registered storage nodes.
    pub spus: BTreeMap<SpuId, v1::SpuInfo>,
    /// Topics by id.
    pub topics: Topics,
    /// Deleted topics, oldest first, at most [`DELETED_TOPICS_MAX`]. If a topic is neither here nor in
    /// `topics`, the source does not know it. That does not mean that the topic was deleted.
    pub deleted: Arc<VecDeque<TopicId>>,
    /// The leading controller and its address. `None` if the source did not know it.
    pub controller_leader: Option<(ControllerId, String)>,
    /// All controllers and their addresses. Empty if the source never sent them.
    pub controllers: BTreeMap<ControllerId, String>,
    /// Users and permissions. Only servers get them. An update without them leaves them as they are, so that no
    /// controller of an earlier version opens the doors. Not part of the digest.
    pub access: Arc<Access>,
    /// Feature level of the cluster. Not part of the digest.
    pub feature_level: FeatureLevel,
    /// Limits for the traffic of clients. Only servers get them. Not part of the digest.
    pub quotas: Arc<Quotas>,
    /// Defaults for new topics, and settings of groups. Only servers get them. Not part of the digest.
    pub settings: Arc<v1::ClusterSettings>,
    /// The object store of the cluster, if it has one. Not part of the digest.
    pub object_store: Option<v1::ObjectStoreInfo>,
}

/// An update can't be applied to this image. Subscribe again and start with a full update.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ImageGap {
    /// Updates between the image and this update are missing.
    #[error("the update goes on from version {expected}, the image is at {have}")]
    Missing {
        /// Version that the update continues.
        expected: u64,
        /// Version of the image.
        have: u64,
    },
    /// The update belongs to another cluster.
    #[error("the update is of another cluster")]
    OtherCluster,
    /// The update can't be read.
    #[error("the update is malformed: {0}")]
    Malformed(#[from] crate::invalid::Invalid),
    /// After the update, the image differs from its source.
    #[error("the digest at version {version} differs")]
    Digest {
        /// Version of the update with the digest.
        version: u64,
    },
}

/// Result of [`MetadataImage::apply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changed {
    /// The update changed the image.
    Yes,
    /// The update only moved the version forward, or was older than the image.
    No,
}

impl v1::PartitionInfo {
    /// True if no node serves the partition. A leader keeps its title while no other replica can take over, even if it is
    /// offline or its volume has failed. `leader` is the node with that title.
    pub fn is_down(&self, leader: Option<&v1::SpuInfo>) -> bool {
        let Some(leader) = leader.filter(|it| it.state() != v1::SpuState::Offline) else { return true };
        let replica = self.replicas.iter().find(|replica| replica.spu_id == self.leader);
        let volume =
            replica.and_then(|replica| leader.volumes.iter().find(|it| it.volume_id == replica.volume_id));
        volume.is_some_and(|volume| volume.state() == v1::VolumeState::Failed)
    }
}

impl MetadataImage {
    /// True if no node serves this partition.
    pub fn is_down(&self, partition: &v1::PartitionInfo) -> bool {
        partition.is_down(self.spus.get(&SpuId(partition.leader)))
    }

    /// Returns an empty image at version 0.
    pub fn empty() -> Self {
        Self {
            cluster_id: ClusterId([0; 16]),
            version: MetadataVersion(0),
            spus: BTreeMap::new(),
            topics: Topics::default(),
            deleted: Arc::default(),
            controller_leader: None,
            controllers: BTreeMap::new(),
            access: Arc::new(Access::pending()),
            feature_level: FeatureLevel::OLDEST,
            quotas: Arc::default(),
            settings: Arc::default(),
            object_store: None,
        }
    }

    /// Applies one update of a watch. Ignores an update that is older than the image, because a late message
    /// does not change the state.
    ///
    /// # Errors
    /// [`ImageGap`]. The image is unchanged, except after `Digest`. Subscribe again.
    pub fn apply(&mut self, update: v1::MetadataUpdate) -> Result<Changed, ImageGap> {
        let cluster_id = ClusterId::from_slice(&update.cluster_id)?;
        if self.version.0 > 0 && cluster_id != self.cluster_id {
            return Err(ImageGap::OtherCluster);
        }
        if update.version < self.version.0 {
            return Ok(Changed::No);
        }
        if !update.full && update.previous_version != self.version.0 {
            return Err(ImageGap::Missing { expected: update.previous_version, have: self.version.0 });
        }
        let removed = ids(&update.removed_topic_ids)?;
        let deleted = ids(&update.deleted_topic_ids)?;
        let quotas = update.quotas.as_ref().map(Quotas::from_wire).transpose();
        let quotas = quotas.map_err(|_| crate::invalid::Invalid::new("quotas", "they break a limit"))?;
        let topics = update
            .topics
            .into_iter()
            .map(|topic| Ok((TopicId::from_slice(&topic.topic_id)?, topic)))
            .collect::<Result<Vec<_>, crate::invalid::Invalid>>()?;
        let access = update.access.map(Access::from_wire).transpose()?;

        let before = self.version;
        let nothing =
            topics.is_empty() && removed.is_empty() && update.spus.is_empty() && update.uploads.is_empty();
        if update.full {
            self.spus.clear();
            self.topics.clear();
            self.deleted = Arc::default();
        }
        self.remember_deleted(deleted.iter().chain(&removed));
        self.cluster_id = cluster_id;
        self.version = MetadataVersion(update.version);
        self.topics.extend(topics);
        for upload in update.uploads {
            self.take_upload(upload);
        }
        for id in removed {
            self.topics.remove(&id);
        }
        self.spus.extend(update.spus.into_iter().map(|spu| (SpuId(spu.spu_id), spu)));
        let leader = (update.controller_leader != 0)
            .then_some((ControllerId(update.controller_leader), update.controller_leader_address));
        let mut controllers_changed = leader != self.controller_leader;
        self.controller_leader = leader;
        let quotas = quotas.filter(|quotas| *quotas != *self.quotas);
        let settings = update.settings.filter(|settings| *settings != *self.settings);
        let nothing = nothing && quotas.is_none() && settings.is_none();
        if let Some(settings) = settings {
            self.settings = Arc::new(settings);
        }
        if let Some(quotas) = quotas {
            self.quotas = Arc::new(quotas);
        }
        if !update.controllers.is_empty() {
            let told = update.controllers.into_iter().map(|c| (ControllerId(c.controller_id), c.address));
            let told: BTreeMap<_, _> = told.filter(|(_, address)| !address.is_empty()).collect();
            controllers_changed |= told != self.controllers;
            self.controllers = told;
        }
        let access = access.filter(|access| *access != *self.access);
        let access_changed = access.is_some();
        if let Some(access) = access {
            self.access = Arc::new(access);
        }
        let level = FeatureLevel::from_wire(update.feature_level);
        let raised = level > self.feature_level;
        self.feature_level = self.feature_level.max(level);
        let store_changed = update.object_store != self.object_store;
        self.object_store = update.object_store;
        if update.digest != 0 && update.digest != self.digest() {
            return Err(ImageGap::Digest { version: update.version });
        }
        let cluster_changed = controllers_changed || access_changed || raised || store_changed;
        let changed = !nothing || cluster_changed || (update.full && before != self.version);
        Ok(if changed { Changed::Yes } else { Changed::No })
    }

    fn take_upload(&mut self, upload: v1::PartitionUpload) -> Option<()> {
        let topic = self.topics.get_mut(&TopicId::from_slice(&upload.topic_id).ok()?)?;
        topic.partitions.get_mut(usize::try_from(upload.partition).ok()?)?.remote =
            upload.remote.map(Box::new);
        Some(())
    }

    fn remember_deleted<'a>(&mut self, ids: impl Iterator<Item = &'a TopicId>) {
        let mut ids = ids.peekable();
        if ids.peek().is_none() {
            return;
        }
        let deleted = Arc::make_mut(&mut self.deleted);
        deleted.extend(ids);
        while deleted.len() > DELETED_TOPICS_MAX {
            deleted.pop_front();
        }
    }

    /// Returns the topic with this name.
    pub fn topic_by_name(&self, name: &str) -> Option<&v1::TopicInfo> {
        self.topics.by_name(name)
    }

    /// Returns a partition.
    pub fn partition(&self, id: &PartitionId) -> Option<&v1::PartitionInfo> {
        let all = &self.topics.get(&id.topic_id)?.partitions;
        let is_it = |partition: &&v1::PartitionInfo| partition.index == id.index;
        // Controllers list partitions in order.
        all.get(usize::try_from(id.index).ok()?).filter(is_it).or_else(|| all.iter().find(is_it))
    }

    /// Returns the address of a storage node. `None` if it is not known.
    pub fn address(&self, spu: SpuId) -> Option<&str> {
        self.spus.get(&spu).map(|info| info.address.as_str()).filter(|address| !address.is_empty())
    }

    /// Returns the state of a volume. `Unspecified` if it is not known.
    pub fn volume_state(&self, spu: SpuId, volume: VolumeId) -> v1::VolumeState {
        self.spus
            .get(&spu)
            .and_then(|info| info.volumes.iter().find(|v| v.volume_id.as_ref() == volume.0.as_slice()))
            .map_or(v1::VolumeState::Unspecified, v1::VolumeInfo::state)
    }

    /// Returns a checksum over the nodes and topics, never 0. The source and the copy compute it in the same
    /// way. Programs of version 0.1 do not know later fields, so the checksum leaves these out.
    pub fn digest(&self) -> u64 {
        use prost::Message as _;
        let mut low = 0u32;
        let mut high = 0x9e37_79b9u32;
        let mut add = |bytes: &[u8]| {
            low = crc32c::crc32c_append(low, bytes);
            high = crc32c::crc32c_append(high.rotate_left(7), bytes);
        };
        self.spus.values().for_each(|spu| add(&spu_in_0_1(spu).encode_to_vec()));
        self.topics.values().for_each(|topic| add(&topic_in_0_1(topic).encode_to_vec()));
        ((u64::from(high) << 32) | u64::from(low)).max(1)
    }
}

/// The node without the fields that version 0.1 does not know.
fn spu_in_0_1(spu: &v1::SpuInfo) -> Cow<'_, v1::SpuInfo> {
    let has_drain = spu.volumes.iter().any(|volume| volume.is_drained);
    if spu.kafka_address.is_empty() && spu.kafka_listeners.is_empty() && !has_drain {
        return Cow::Borrowed(spu);
    }
    let mut known =
        v1::SpuInfo { kafka_address: String::new(), kafka_listeners: BTreeMap::new(), ..spu.clone() };
    for volume in &mut known.volumes {
        volume.is_drained = false;
    }
    Cow::Owned(known)
}

/// The topic without the fields that version 0.1 does not know.
fn topic_in_0_1(topic: &v1::TopicInfo) -> Cow<'_, v1::TopicInfo> {
    let config = topic.config.map(|config| v1::TopicConfig {
        partitions: config.partitions,
        replicas: config.replicas,
        min_in_sync: config.min_in_sync,
        retention_ms: config.retention_ms,
        retention_bytes: config.retention_bytes,
        segment_bytes: config.segment_bytes,
        flush: config.flush,
        flush_interval_ms: config.flush_interval_ms,
        on_pressure: config.on_pressure,
        min_retention_ms: config.min_retention_ms,
        batch_bytes_max: config.batch_bytes_max,
        offsets_area_bytes: config.offsets_area_bytes,
        ..v1::TopicConfig::default()
    });
    let are_known = topic.partitions.iter().all(|it| {
        it.former.is_empty() && it.remote.is_none() && !it.is_placed_by_hand && it.shortened.is_none()
    });
    if config == topic.config
        && topic.kafka_settings.is_empty()
        && topic.inherited.is_none()
        && topic.mirror.is_none()
        && are_known
    {
        return Cow::Borrowed(topic);
    }
    let mut known = v1::TopicInfo {
        config,
        kafka_settings: BTreeMap::new(),
        inherited: None,
        mirror: None,
        ..topic.clone()
    };
    for partition in &mut known.partitions {
        partition.former.clear();
        partition.remote = None;
        partition.is_placed_by_hand = false;
        partition.shortened = None;
    }
    Cow::Owned(known)
}

fn ids(bytes: &[bytes::Bytes]) -> Result<Vec<TopicId>, crate::invalid::Invalid> {
    bytes.iter().map(|id| TopicId::from_slice(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topic(id: u8) -> v1::TopicInfo {
        v1::TopicInfo { topic_id: vec![id; 16].into(), name: format!("t{id}"), ..Default::default() }
    }

    fn update(version: u64, previous: Option<u64>) -> v1::MetadataUpdate {
        v1::MetadataUpdate {
            cluster_id: vec![1; 16].into(),
            version,
            previous_version: previous.unwrap_or(0),
            full: previous.is_none(),
            ..Default::default()
        }
    }

    #[test]
    fn changes_go_on_from_the_version_they_name() {
        let mut image = MetadataImage::empty();
        let full = v1::MetadataUpdate { topics: vec![topic(1), topic(2)], ..update(5, None) };
        assert_eq!(image.apply(full.clone()), Ok(Changed::Yes));
        let delta = v1::MetadataUpdate {
            topics: vec![topic(3)],
            removed_topic_ids: vec![vec![1; 16].into()],
            ..update(8, Some(5))
        };
        assert_eq!(image.apply(delta.clone()), Ok(Changed::Yes));
        assert_eq!(image.topics.len(), 2);
        assert!(image.topic_by_name("t3").is_some());

        // The same change again does not fit, because it continues version 5. An older full update comes too
        // late.
        assert_eq!(image.apply(delta), Err(ImageGap::Missing { expected: 5, have: 8 }));
        assert_eq!(image.apply(full), Ok(Changed::No));
        assert_eq!(image.version, MetadataVersion(8));
    }

    #[test]
    fn what_was_deleted_is_named_and_remembered_up_to_a_limit() {
        let mut image = MetadataImage::empty();
        image
            .apply(v1::MetadataUpdate { topics: vec![topic(1), topic(2)], ..update(5, None) })
            .expect("full");
        assert!(image.deleted.is_empty());
        let removed =
            v1::MetadataUpdate { removed_topic_ids: vec![vec![1; 16].into()], ..update(8, Some(5)) };
        image.apply(removed).expect("it goes on");
        assert_eq!(*image.deleted, [TopicId([1; 16])]);
        // A full update may lack a topic without reporting it as deleted.
        let named = vec![vec![3; 16].into()];
        image.apply(v1::MetadataUpdate { deleted_topic_ids: named, ..update(9, None) }).expect("full");
        assert!(image.topics.is_empty());
        assert_eq!(*image.deleted, [TopicId([3; 16])]);

        let id = |n: u16| [vec![9; 14], n.to_be_bytes().to_vec()].concat();
        let many = (0..=10_000).map(|n| id(n).into()).collect();
        image
            .apply(v1::MetadataUpdate { removed_topic_ids: many, ..update(10, Some(9)) })
            .expect("it goes on");
        assert_eq!(image.deleted.len(), DELETED_TOPICS_MAX);
        assert_eq!(image.deleted.back().map(|id| id.0.to_vec()), Some(id(10_000)), "the oldest made room");
    }

    #[test]
    fn users_and_permissions_stay_until_others_are_told() {
        let mut image = MetadataImage::empty();
        assert!(image.access.is_pending());
        let rule = v1::AccessRule {
            user: "ops".to_owned(),
            allow: vec![v1::Operation::Admin.into()],
            ..Default::default()
        };
        let access = |rules| Some(v1::Access { since_index: 3, rules, ..Default::default() });
        let told = v1::MetadataUpdate { access: access(vec![rule]), ..update(5, None) };
        image.apply(told.clone()).expect("full");
        assert!(image.access.is_on());
        let known = Arc::clone(&image.access);
        // A controller of an earlier version sends none. Equal ones keep their place, by which others notice changes.
        for (version, full) in [(6, update(6, None)), (7, v1::MetadataUpdate { version: 7, ..told })] {
            image.apply(full).expect("full");
            assert!(Arc::ptr_eq(&image.access, &known), "{version}");
        }
        let off = v1::MetadataUpdate { access: access(Vec::new()), ..update(8, Some(7)) };
        assert_eq!(image.apply(off), Ok(Changed::Yes));
        assert!(!image.access.is_on() && !image.access.is_pending());
        let broken = access(vec![v1::AccessRule::default()]);
        let broken = v1::MetadataUpdate { access: broken, ..update(9, Some(8)) };
        assert!(matches!(image.apply(broken), Err(ImageGap::Malformed(_))));
        assert_eq!(image.version, MetadataVersion(8));
    }

    #[test]
    fn a_higher_feature_level_is_a_change_and_stays() {
        let mut image = MetadataImage::empty();
        image.apply(update(5, None)).expect("full");
        let raised = v1::MetadataUpdate { feature_level: 16, ..update(6, Some(5)) };
        assert_eq!(image.apply(raised), Ok(Changed::Yes));
        assert_eq!(image.apply(update(7, Some(6))), Ok(Changed::No));
        assert_eq!(image.feature_level.to_wire(), 16);
    }

    #[test]
    fn a_program_that_knows_no_drained_volumes_gets_the_same_digest() {
        let digest = |is_drained| {
            let volumes = vec![v1::VolumeInfo { is_drained, ..Default::default() }];
            let mut image = MetadataImage::empty();
            image.spus.insert(SpuId(1), v1::SpuInfo { volumes, ..Default::default() });
            image.digest()
        };
        assert_eq!(digest(true), digest(false));
    }

    #[test]
    fn a_program_of_version_0_1_gets_the_same_digest() {
        let mut image = MetadataImage::empty();
        let spu = v1::SpuInfo { spu_id: 1, ..Default::default() };
        let plain = v1::TopicConfig { partitions: 1, ..Default::default() };
        let known = v1::TopicInfo { config: Some(plain), ..topic(1) };
        image.spus.insert(SpuId(1), spu.clone());
        image.topics.insert(TopicId([1; 16]), known.clone());
        let before = image.digest();

        let config = v1::TopicConfig { segment_ms: 1, fail_when_full: true, needs_keys: true, ..plain };
        let config = v1::TopicConfig { retention_topic_bytes: 1, log_append_time: true, ..config };
        let config = v1::TopicConfig { timestamp_before_ms_max: 1, timestamp_after_ms_max: 1, ..config };
        let config = v1::TopicConfig { cleanup_policy: 1, delete_retention_ms: Some(0), ..config };
        let config = v1::TopicConfig { min_compaction_lag_ms: 1, max_compaction_lag_ms: 1, ..config };
        let config = v1::TopicConfig { min_cleanable_dirty_ppm: Some(0), ..config };
        let known = v1::TopicInfo { kafka_settings: [("a".to_owned(), "b".to_owned())].into(), ..known };
        let spu = v1::SpuInfo { kafka_listeners: [("b".to_owned(), "b:1".to_owned())].into(), ..spu };
        image.spus.insert(SpuId(1), v1::SpuInfo { kafka_address: "a:1".to_owned(), ..spu });
        image.topics.insert(TopicId([1; 16]), v1::TopicInfo { config: Some(config), ..known.clone() });
        assert_eq!(image.digest(), before, "these fields are later");

        let config = v1::TopicConfig { partitions: 2, ..config };
        image.topics.insert(TopicId([1; 16]), v1::TopicInfo { config: Some(config), ..known });
        assert_ne!(image.digest(), before);
    }

    #[test]
    fn former_members_and_placements_by_hand_are_left_out_of_the_digest() {
        let digest = |former: Vec<u32>| {
            let mut image = MetadataImage::empty();
            let partitions = vec![v1::PartitionInfo {
                is_placed_by_hand: !former.is_empty(),
                former,
                ..Default::default()
            }];
            image.topics.insert(TopicId([1; 16]), v1::TopicInfo { partitions, ..topic(1) });
            image.digest()
        };
        assert_eq!(digest(vec![2]), digest(Vec::new()));
    }

    #[test]
    fn another_cluster_and_a_wrong_digest_are_told() {
        let mut image = MetadataImage::empty();
        image.apply(update(1, None)).expect("a first update is always fine");
        let other = v1::MetadataUpdate { cluster_id: vec![2; 16].into(), ..update(2, Some(1)) };
        assert_eq!(image.apply(other), Err(ImageGap::OtherCluster));
        let wrong = v1::MetadataUpdate { digest: 7, ..update(2, Some(1)) };
        assert_eq!(image.apply(wrong), Err(ImageGap::Digest { version: 2 }));
        let right = v1::MetadataUpdate { digest: image.digest(), ..update(3, Some(2)) };
        assert_eq!(image.apply(right), Ok(Changed::No));
    }
}
