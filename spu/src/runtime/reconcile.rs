//! Applies the metadata to the replicas of a volume: creates or deletes them, and makes them lead or follow.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionEpoch, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::log::{AppendError, FlushPolicy, LogSettings};

use super::metrics::Tracked;
use super::refusal;
use super::replica::{Replica, Role, log_settings};
use super::work::Shared;
use super::worker::Worker;
use crate::replica::{Follower, Leader, LogEnds, Peer, Term};

/// If a follower has not reached the leader's log end for this long, the leader proposes to remove it from
/// the in-sync set.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(3);

/// Longest time that a turn spends on new replicas. The others follow in the next turns, so that a topic with
/// thousands of partitions does not look like a stuck disk.
const CREATING_MAX: Duration = Duration::from_millis(250);

/// State of one replica according to the metadata.
struct Desired<'a> {
    partition: PartitionId,
    info: &'a v1::PartitionInfo,
    config: &'a v1::TopicConfig,
    /// True if the topic has had `flush = ack` from its beginning.
    always_synced: bool,
}

impl Worker {
    /// Applies the latest metadata.
    pub(super) fn reconcile(&mut self) {
        let image = self.inbox.routes.borrow_and_update().image.clone();
        self.pending.creating.clear();
        let spent = self.disk.rebuilding.awaits_registration(self.shared.incarnation());
        if image.version.0 == 0 || spent {
            return;
        }
        let desired = desired(&image, self.shared.spu, self.place.volume);
        self.unfinished = false;
        self.follow_feature_level(&image);
        self.delete_unwanted(&image, &desired);
        self.shares.assign(desired.values().map(|wanted| (wanted.partition, wanted.config)));
        let may_exist =
            |partition: &PartitionId| desired.contains_key(partition) || self.volume.log(partition).is_some();
        self.copies.doubts.unsure.retain(|partition, _| may_exist(partition));
        let ends = self.now() + CREATING_MAX;
        for wanted in desired.values() {
            if self.volume.log(&wanted.partition).is_none() && self.now() > ends {
                // Go on with the next upkeep.
                (self.unfinished, self.retried_at) = (true, Duration::ZERO);
            } else if self.make_sure_it_exists(&image, wanted, log_settings(wanted.config)) {
                self.follow_metadata(&image, wanted);
            }
        }
        self.register_late(&image);
        self.shared.following.send_modify(|generation| *generation += 1);
    }

    /// Notes the feature level of the cluster in the directory, which may then use the formats of that level.
    fn follow_feature_level(&mut self, image: &MetadataImage) {
        if self.volume.feature_level() >= image.feature_level {
            return;
        }
        if self.is_registered_for(image)
            && let Err(error) = self.volume.raise_feature_level(image.feature_level)
        {
            self.report_disk_error("the node can't note the feature level in its data directory", &error);
            self.check_failed();
        }
        self.unfinished |= self.volume.feature_level() < image.feature_level;
    }

    /// Returns whether the metadata is at least as new as the registration of this run.
    fn is_registered_for(&self, image: &MetadataImage) -> bool {
        self.shared.incarnation().is_some_and(|incarnation| image.version.0 >= incarnation.0)
    }

    /// Deletes replicas that an applied entry has taken away from this volume.
    ///
    /// The metadata must be at least as new as the registration of this run. Otherwise late metadata could
    /// delete a replica that was assigned later. If the metadata just does not know a replica, the replica
    /// stays, without a role. It may be the only copy of a partition that the controllers have lost.
    fn delete_unwanted(&mut self, image: &MetadataImage, desired: &BTreeMap<PartitionId, Desired<'_>>) {
        if !self.is_registered_for(image) {
            return;
        }
        // Only an open log can be deleted.
        let ends = self.now() + CREATING_MAX;
        for partition in self.volume.unread_partitions() {
            if desired.contains_key(&partition) {
                continue;
            }
            if self.now() > ends {
                self.unfinished = true;
                break;
            }
            self.open_late(&partition);
        }
        let unwanted: Vec<PartitionId> = self
            .volume
            .partitions()
            .into_iter()
            .filter(|partition| !desired.contains_key(partition))
            .collect();
        let (mut deleted, mut freed, mut kept) = (0_u64, 0_u64, 0_u64);
        for partition in unwanted {
            let known = image.topics.contains_key(&partition.topic_id);
            self.step_down(&partition, &refusal::unknown(&partition, known));
            if !self.was_taken_away(image, &partition) {
                kept += 1;
                continue;
            }
            if self.volume.is_locked(&partition) {
                self.unfinished = true;
                continue;
            }
            self.replicas.remove(&partition);
            self.disk.reported_at = None;
            self.copies.doubts.cache_lost.remove(&partition);
            self.copies.doubts.unsure.remove(&partition);
            self.forget_late(&partition);
            self.copies.repairs.damaged.remove(&partition);
            match self.volume.delete_partition(&partition) {
                Ok(bytes) => {
                    (deleted, freed) = (deleted + 1, freed.saturating_add(bytes));
                    tracing::debug!(%partition, bytes, "the node deleted a replica");
                }
                Err(error) => {
                    self.unfinished = true;
                    self.report_disk_error("the node can't delete a replica", &error);
                    self.check_failed();
                }
            }
        }
        if deleted > 0 {
            tracing::info!(volume = %self.place.path, replicas = deleted, bytes = freed, "the node deleted replicas");
        }
        if kept > 0 {
            let text = format!(
                "the metadata does not mention {kept} replicas on this volume; the node keeps their files"
            );
            self.report(self.place.path.clone(), "unknown replicas", &text);
        }
    }

    /// Returns whether the metadata says that the replica was taken away. Either its topic was deleted, or
    /// its partition was given to others, and the metadata is not older than this log.
    fn was_taken_away(&self, image: &MetadataImage, partition: &PartitionId) -> bool {
        match image.topics.get(&partition.topic_id) {
            Some(_) => image.partition(partition).is_some_and(|info| {
                let seen = self.volume.log(partition).and_then(|log| log.last_epoch);
                seen.is_none_or(|epoch| epoch <= LeaderEpoch(info.leader_epoch))
            }),
            None => image.deleted.contains(&partition.topic_id),
        }
    }

    /// Creates the replica if it does not exist, and applies its settings. Returns whether the replica
    /// exists. If there was no room for it, the worker tries again later.
    fn make_sure_it_exists(
        &mut self,
        image: &MetadataImage,
        wanted: &Desired<'_>,
        settings: LogSettings,
    ) -> bool {
        let (partition, info, now) = (&wanted.partition, wanted.info, self.now());
        let settings = self.shares.limited(partition.topic_id, settings);
        if self.volume.log(partition).is_none() {
            if !self.is_registered_for(image) {
                // First the registration must report that this node has no copy. Otherwise the controllers
                // could take an empty copy for a complete one.
                self.unfinished = true;
                return false;
            }
            if !self.open_late(partition) {
                return false;
            }
        }
        if self.volume.log(partition).is_none() {
            let me = self.shared.spu.0;
            // In its first leader epoch, a partition has no older records that this copy could lack.
            let may_lack =
                info.leader_epoch > 1 && (info.in_sync.contains(&me) || info.eligible.contains(&me));
            if may_lack {
                self.copies.doubts.unsure.entry(*partition).or_insert(None);
            }
            if self.volume.create_soon(*partition, &settings) {
                self.pending.creating.extend(self.volume.is_being_created(partition).then_some(*partition));
                return false;
            }
            match self.volume.create_partition(*partition, settings.clone(), now) {
                Ok(()) => tracing::debug!(%partition, "the node created a replica"),
                Err(error) => {
                    self.unfinished = true;
                    if !matches!(error, AppendError::OutOfSpace { .. } | AppendError::Later { .. }) {
                        self.report(
                            partition.to_string(),
                            "the node can't create a replica",
                            &error.to_string(),
                        );
                    }
                    self.check_failed();
                    return false;
                }
            }
        }
        let known = self.replicas.get(partition).map(|replica| &replica.settings);
        if known != Some(&settings) {
            if settings.flush == FlushPolicy::Ack {
                // From now on only synced records count. So sync the records that are already there.
                self.pending.dirty.insert(*partition);
            }
            self.volume.configure(partition, settings.clone());
        }
        let damaged = self.volume.is_offset_store(partition)
            && self.volume.log(partition).is_some_and(|log| log.damaged);
        let tracked = || Tracked::new(self.shared.meter.topics.of(partition.topic_id));
        let is_unproven = self.copies.doubts.unsure.contains_key(partition);
        let new = || Replica { is_unproven, ..Replica::new(settings.clone(), tracked()) };
        let replica = self.replicas.entry(*partition).or_insert_with(new);
        replica.settings = settings;
        if replica.flush_ack() && wanted.always_synced && !damaged {
            // All acknowledged records were synced, so the loss of the page cache did no harm.
            self.copies.doubts.cache_lost.remove(partition);
            self.forget_late(partition);
        }
        true
    }

    fn follow_metadata(&mut self, image: &MetadataImage, wanted: &Desired<'_>) {
        let partition = wanted.partition;
        let info = wanted.info;
        let epoch = LeaderEpoch(info.leader_epoch);
        let now = self.now();
        let (may_lead, may_take_over) =
            (self.may_lead(&partition, info), self.may_take_over(image, &partition));
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        if epoch < replica.epoch {
            return;
        }
        let me = self.shared.spu;
        // Only one incarnation leads in an epoch. After a restart, the node waits for a new epoch.
        let mine = info.leader == me.0
            && self.shared.incarnation() == Some(Incarnation(info.leader_incarnation))
            && may_lead;
        let hint = Shared::hint(image, &partition);
        let flush_ack = replica.flush_ack();
        match (&mut replica.role, mine) {
            // On a failed device no more records become committed, even if the in-sync set shrinks.
            (Role::Leads(_), true) if replica.epoch == epoch && self.disk.failed => {}
            (Role::Leads(leader), true) if replica.epoch == epoch => {
                let term = term(image, wanted, me, flush_ack);
                leader.on_term(term, now);
                self.committed(&partition);
            }
            (Role::Follows(follower), false)
                if replica.epoch == epoch && follower.leader.0 == info.leader =>
            {
                if !may_take_over {
                    follower.yield_to_leader();
                }
            }
            (Role::Idle, false) if replica.epoch == epoch && (info.leader == 0 || info.leader == me.0) => {}
            (_, true) => {
                self.step_down(&partition, &refusal::not_leader(&partition, hint, me));
                self.lead(image, wanted, epoch);
            }
            (_, false) => {
                self.step_down(&partition, &refusal::not_leader(&partition, hint, me));
                let Some(replica) = self.replicas.get_mut(&partition) else { return };
                replica.epoch = epoch;
                replica.fetch_not_before = now;
                if info.leader != 0 && info.leader != me.0 {
                    let follower = Follower::new(SpuId(info.leader), epoch);
                    replica.role = Role::Follows(follower.after_loss(LeaderEpoch(info.lossy_epoch)));
                }
            }
        }
    }

    fn lead(&mut self, image: &MetadataImage, wanted: &Desired<'_>, epoch: LeaderEpoch) {
        let partition = wanted.partition;
        if self.volume.is_lent(&partition) {
            // A truncation for the former leader may still move the end of the log.
            self.unfinished = true;
            return;
        }
        let now = self.now();
        let Some(log) = self.volume.log(&partition) else { return };
        if log.last_epoch.is_some_and(|last| last > epoch) {
            self.report(
                partition.to_string(),
                "the replica can't lead",
                "the log has a later leader epoch than the metadata",
            );
            return;
        }
        if let Err(error) = self.volume.note_epoch(&partition, epoch, log.log_end) {
            // The replica can lead without this note, because the first batch also carries the epoch. If the
            // disk is at fault, the appends will fail.
            tracing::debug!(%partition, %error, "the replica could not store its leader epoch");
        }
        let me = self.shared.spu;
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        let term = term(image, wanted, me, replica.flush_ack());
        let ends = LogEnds { log_end: log.log_end, durable_end: log.durable_end };
        let leader =
            Leader::new(term, ends, log.high_watermark, REPLICA_LAG_MAX, now).unproven(replica.is_unproven);
        replica.epoch = epoch;
        replica.role = Role::Leads(Box::new(leader));
        if replica.is_unproven {
            replica.complete_since = epoch;
        }
        self.copies.doubts.cache_lost.remove(&partition);
        self.copies.doubts.unsure.remove(&partition);
        tracing::debug!(%partition, %epoch, log_end = %log.log_end, "the replica leads now");
        if matches!(replica.settings.flush, FlushPolicy::Ack) {
            // Only synced records count. So sync the records that this leader took over.
            self.pending.dirty.insert(partition);
        }
        self.forget_late(&partition);
        self.committed(&partition);
    }
}

fn desired(image: &MetadataImage, me: SpuId, volume: VolumeId) -> BTreeMap<PartitionId, Desired<'_>> {
    let mut desired = BTreeMap::new();
    for (topic_id, topic) in &image.topics {
        let Some(config) = &topic.config else { continue };
        for info in &topic.partitions {
            let here = info
                .replicas
                .iter()
                .any(|replica| replica.spu_id == me.0 && replica.volume_id.as_ref() == volume.0.as_slice());
            if here {
                let partition = PartitionId { topic_id: *topic_id, index: info.index };
                let always_synced = !topic.was_not_synced;
                desired.insert(partition, Desired { partition, info, config, always_synced });
            }
        }
    }
    desired
}

fn term(image: &MetadataImage, wanted: &Desired<'_>, me: SpuId, flush_ack: bool) -> Term {
    let info = wanted.info;
    let in_reserve = wanted.config.offsets_area_bytes > 0;
    let standing = |replica: &v1::ReplicaAssignment| {
        let spu = SpuId(replica.spu_id);
        let node = image.spus.get(&spu);
        let online = node.is_some_and(|node| {
            // A node in the state Joining may not lead yet, but its copies are as good as others.
            matches!(
                node.state(),
                v1::SpuState::Joining | v1::SpuState::Online | v1::SpuState::Draining | v1::SpuState::Suspect
            )
        });
        let state = VolumeId::from_slice(&replica.volume_id)
            .map_or(v1::VolumeState::Unspecified, |volume| image.volume_state(spu, volume));
        let peer = Peer {
            incarnation: node.map(|node| Incarnation(node.incarnation)),
            writable: online
                && (state == v1::VolumeState::Writable
                    || (in_reserve && state == v1::VolumeState::WriteOffline)),
        };
        (spu, peer)
    };
    Term {
        me,
        epoch: LeaderEpoch(info.leader_epoch),
        partition_epoch: PartitionEpoch(info.partition_epoch),
        in_sync: info.in_sync.iter().map(|spu| SpuId(*spu)).collect(),
        has_former: !info.former.is_empty(),
        peers: info.replicas.iter().filter(|replica| replica.spu_id != me.0).map(standing).collect(),
        min_in_sync: usize::try_from(wanted.config.min_in_sync).unwrap_or(usize::MAX).max(1),
        flush_ack,
        in_reserve,
    }
}
