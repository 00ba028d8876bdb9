//! Applies the metadata to the replicas of a volume: creates or deletes them, and makes them lead or follow.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use plimsoll_proto::backup::is_recovering;
use plimsoll_proto::ids::{Incarnation, LeaderEpoch, PartitionId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::log::{AppendError, FlushPolicy, LogSettings};
use plimsoll_storage::volume::{OpenReport, Progress, pause_between_walks};

use super::accounts::RoomAccounts;
use super::accounts::arrivals::may_trim_for;
use super::backup::copied::CopiedLogs;
use super::backup::refills::Refills;
use super::logs::LocalLogs;
use super::logs::context::Context;
use super::logs::doubts::may_take_over;
use super::logs::remote;
use super::logs::replica::{Role, log_settings};
use super::records::acks::{committed, step_down};
use super::records::reads::Reads;
use super::repair::Repairs;
use super::replication::term::term;
use super::shortened::ShortenedLogs;
use super::topic_limits::Shares;
use crate::replica::{Completeness, Follower, Leader, LogEnds, MayLead};
use crate::runtime::refusal;
use crate::runtime::request::ControlRequest;
use crate::runtime::shared::Shared;

/// If a follower has not reached the leader's log end for this long, the leader proposes to remove it from
/// the in-sync set.
const REPLICA_LAG_MAX: Duration = Duration::from_secs(3);

/// Longest time that a turn spends on new replicas. The others follow in the next turns, so that a topic with
/// thousands of partitions does not look like a stuck disk.
const CREATING_MAX: Duration = Duration::from_millis(250);

/// Number of replicas that the worker offers to the jobs when these have created the last ones.
const CREATED_AT_ONCE: usize = 16;

/// Shortest pause before the worker tries again to create or delete replicas.
const RETRY: Duration = Duration::from_millis(500);

/// Decides when the worker applies the same metadata again.
#[derive(Debug)]
pub(crate) struct Retry {
    /// True if a replica could not be created or deleted, if it waits before it leads, or if a pass has left it out.
    unfinished: bool,
    retried_at: Duration,
    /// Replicas that wait for a job to create them.
    uncreated: VecDeque<PartitionId>,
}

impl Retry {
    pub(crate) fn new(now: Duration) -> Self {
        Self { unfinished: false, retried_at: now, uncreated: VecDeque::new() }
    }

    pub(crate) fn is_unfinished(&self) -> bool {
        self.unfinished
    }

    /// Returns whether to try again now.
    pub(crate) fn is_due(&mut self, replicas: usize, now: Duration) -> bool {
        let is_due =
            self.unfinished && now.saturating_sub(self.retried_at) >= pause_between_walks(replicas, RETRY);
        if is_due {
            self.retried_at = now;
        }
        is_due
    }
}

/// State of one replica according to the metadata.
struct Desired<'a> {
    partition: PartitionId,
    info: &'a v1::PartitionInfo,
    config: v1::TopicConfig,
    /// True if the topic has had `flush = ack` from its beginning.
    always_synced: bool,
    arrival: v1::Arrival,
}

impl<'a> Desired<'a> {
    /// `None` if the partition has no replica on this volume.
    fn of(
        context: &Context,
        (topic_id, topic): (TopicId, &'a v1::TopicInfo),
        info: &'a v1::PartitionInfo,
    ) -> Option<Self> {
        let (me, volume) = (context.spu(), context.place.volume);
        let is_here =
            |at: &v1::ReplicaAssignment| at.spu_id == me.0 && at.volume_id.as_ref() == volume.0.as_slice();
        let arrival = info.arrival(me, volume);
        let is_wanted = arrival == v1::Arrival::Future || info.replicas.iter().any(is_here);
        let mut config = is_wanted.then(|| topic.acting_config())??;
        config.set_flush(topic.flush_of(info));
        let partition = PartitionId { topic_id, index: info.index };
        Some(Self { partition, info, config, always_synced: !topic.was_not_synced, arrival })
    }

    fn find(context: &Context, image: &'a MetadataImage, partition: &PartitionId) -> Option<Self> {
        let topic = image.topics.get(&partition.topic_id)?;
        Self::of(context, (partition.topic_id, topic), image.partition(partition)?)
    }
}

/// One pass over the metadata, with the parts of the worker that it changes.
pub(crate) struct Reconcile<'a> {
    pub(crate) logs: &'a mut LocalLogs,
    pub(crate) accounts: &'a mut RoomAccounts,
    pub(crate) copied: &'a mut CopiedLogs,
    pub(crate) refills: &'a mut Refills,
    pub(crate) shortened: &'a mut ShortenedLogs,
    pub(crate) reads: &'a mut Reads,
    pub(crate) repairs: &'a mut Repairs,
    pub(crate) shares: &'a mut Shares,
    pub(crate) retry: &'a mut Retry,
}

impl Reconcile<'_> {
    /// Applies the metadata.
    pub(crate) fn run(mut self, image: &MetadataImage) {
        let desired = desired(self.logs.context(), image);
        self.retry.unfinished = false;
        self.retry.uncreated.clear();
        self.follow_feature_level(image);
        self.delete_unwanted(image, &desired);
        self.shares.assign(desired.values().map(|wanted| (wanted.partition, &wanted.config)));
        self.accounts.kept.assign(desired.values().map(|wanted| (wanted.partition, &wanted.config)));
        self.logs.tiered_mut().assign(desired.values().map(|wanted| (wanted.partition, &wanted.config)));
        self.copied.assign(image, desired.values().map(|wanted| (wanted.partition, &wanted.config)));
        self.logs.retain_wanted(|partition| desired.contains_key(partition));
        let ends = self.logs.now() + CREATING_MAX;
        for wanted in desired.values() {
            if self.logs.volume().log(&wanted.partition).is_none() && self.logs.now() > ends {
                // Go on with the next upkeep.
                (self.retry.unfinished, self.retry.retried_at) = (true, Duration::ZERO);
            } else {
                self.apply(image, wanted);
            }
        }
        let context = self.logs.context();
        if self.logs.doubts().need_registration(image, context.spu()) {
            self.retry.unfinished = true;
            if let Some(incarnation) = context.incarnation() {
                // If the queue is full, the worker asks again later.
                context.ask_controllers(ControlRequest::RegisterAgain(incarnation));
            }
        }
        context.shared.wake_fetchers();
    }

    /// Applies metadata in which only these partitions have changed. A pass over all follows with the next retry.
    pub(crate) fn run_for(mut self, image: &MetadataImage, changed: &[PartitionId]) {
        for partition in changed {
            if let Some(wanted) = Desired::find(self.logs.context(), image, partition) {
                self.apply(image, &wanted);
            }
        }
        self.retry.unfinished = true;
        self.logs.context().shared.wake_fetchers();
    }

    /// Goes on after jobs have `created` replicas. `image` must be the one that was applied last.
    pub(crate) fn create_more(
        mut self,
        image: &MetadataImage,
        created: impl IntoIterator<Item = PartitionId>,
    ) {
        // A new directory takes the level only once it has recorded its run.
        self.follow_feature_level(image);
        let count = CREATED_AT_ONCE.min(self.retry.uncreated.len());
        let next: Vec<_> = self.retry.uncreated.drain(..count).collect();
        for partition in created.into_iter().chain(next.iter().copied()) {
            if let Some(wanted) = Desired::find(self.logs.context(), image, &partition) {
                self.apply(image, &wanted);
            } else {
                // It was taken away meanwhile. The next pass deletes it.
                self.retry.unfinished = true;
            }
        }
        // Without a job, nothing would call this again.
        let has_job = next.iter().any(|partition| self.logs.volume().is_being_created(partition));
        self.retry.unfinished |= !has_job && !self.retry.uncreated.is_empty();
        self.logs.context().shared.wake_fetchers();
    }

    /// Goes on with a replica that a job has given back. `image` must be the one that was applied last.
    pub(crate) fn go_on_with(mut self, image: &MetadataImage, partition: &PartitionId) {
        match Desired::find(self.logs.context(), image, partition) {
            Some(wanted) => self.apply(image, &wanted),
            None => self.run(image),
        }
    }

    fn apply(&mut self, image: &MetadataImage, wanted: &Desired<'_>) {
        if self.make_sure_it_exists(image, wanted, log_settings(&wanted.config)) {
            self.follow_metadata(image, wanted);
        }
    }

    /// Stores the feature level of the cluster in the directory, which may then use the formats of that level.
    fn follow_feature_level(&mut self, image: &MetadataImage) {
        if self.logs.volume().feature_level() >= image.feature_level {
            return;
        }
        if self.is_registered_for(image)
            && let Err(error) = self.logs.volume_mut().raise_feature_level(image.feature_level)
        {
            self.logs
                .context()
                .report_disk_error("the node can't note the feature level in its data directory", &error);
            self.logs.check_failed();
        }
        self.retry.unfinished |= self.logs.volume().feature_level() < image.feature_level;
    }

    /// Returns whether the metadata is at least as new as the registration of this run.
    fn is_registered_for(&self, image: &MetadataImage) -> bool {
        self.logs.context().incarnation().is_some_and(|incarnation| image.version.0 >= incarnation.0)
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
        let ends = self.logs.now() + CREATING_MAX;
        for partition in self.logs.volume().unread_partitions() {
            if desired.contains_key(&partition) {
                continue;
            }
            if self.logs.now() > ends {
                self.retry.unfinished = true;
                break;
            }
            self.open_late(&partition);
        }
        let unwanted: Vec<PartitionId> = self
            .logs
            .volume()
            .partitions()
            .into_iter()
            .filter(|partition| !desired.contains_key(partition))
            .collect();
        let (mut deleted, mut freed, mut kept) = (0_u64, 0_u64, 0_u64);
        for partition in unwanted {
            let known = image.topics.contains_key(&partition.topic_id);
            step_down(self.logs, self.reads, &partition, &refusal::unknown(&partition, known));
            if !self.was_taken_away(image, &partition) {
                kept += 1;
                continue;
            }
            if self.logs.volume().is_locked(&partition) {
                self.retry.unfinished = true;
                continue;
            }
            self.logs.remove(&partition);
            self.accounts.note(self.logs, partition);
            self.repairs.forget(&partition);
            match self.logs.volume_mut().delete_partition(&partition) {
                Ok(bytes) => {
                    (deleted, freed) = (deleted + 1, freed.saturating_add(bytes));
                    tracing::debug!(%partition, bytes, "the node deleted a replica");
                }
                Err(error) => {
                    self.retry.unfinished = true;
                    self.logs.context().report_disk_error("the node can't delete a replica", &error);
                    self.logs.check_failed();
                }
            }
        }
        if deleted > 0 {
            tracing::info!(volume = %self.logs.context().place.path, replicas = deleted, bytes = freed, "the node deleted replicas");
        }
        if kept > 0 {
            let text = format!(
                "the metadata does not mention {kept} replicas on this volume; the node keeps their files"
            );
            self.logs.context().report(self.logs.context().place.path.clone(), "unknown replicas", &text);
        }
    }

    /// Returns whether the metadata says that the replica was taken away. Either its topic was deleted, or
    /// its partition was given to others, and the metadata is not older than this log.
    fn was_taken_away(&self, image: &MetadataImage, partition: &PartitionId) -> bool {
        match image.topics.get(&partition.topic_id) {
            Some(_) => image.partition(partition).is_some_and(|info| {
                let seen = self.logs.volume().log(partition).and_then(|log| log.last_epoch);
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
        let (partition, info, now) = (&wanted.partition, wanted.info, self.logs.now());
        let arrival = wanted.arrival;
        let stops_before_reclaim = arrival != v1::Arrival::None && !may_trim_for(image, partition);
        let settings = LogSettings { stops_before_reclaim, ..self.shares.limited(*partition, settings) };
        let capacity_bytes = self.logs.volume().level().capacity_bytes;
        let fault = self.logs.context().shared.remote.fault_kind();
        let settings = self.logs.tiered_mut().with_tiering(
            image,
            partition,
            &wanted.config,
            capacity_bytes,
            fault,
            settings,
        );
        if self.logs.volume().log(partition).is_none() {
            if !self.is_registered_for(image) {
                // First the registration must report that this node has no copy. Otherwise the controllers
                // could take an empty copy for a complete one.
                self.retry.unfinished = true;
                return false;
            }
            if !self.open_late(partition) {
                return false;
            }
        }
        if self.logs.volume().log(partition).is_none() {
            let me = self.logs.context().spu().0;
            // In its first leader epoch, a partition has no older records that this copy could lack.
            let first_epoch = info.remote.as_ref().map_or(0, |log| log.recovered_epoch).max(1);
            let may_lack = info.leader_epoch > first_epoch
                && (info.in_sync.contains(&me) || info.eligible.contains(&me));
            if may_lack && wanted.arrival != v1::Arrival::Future {
                self.logs.tell_doubts(partition, Completeness::on_emptied);
            }
            match self.logs.volume_mut().create(*partition, settings.clone(), now) {
                Ok(Progress::InJob) => {
                    if self.logs.volume().is_being_created(partition) {
                        self.logs.due_mut().await_creation(*partition);
                    } else {
                        self.retry.uncreated.push_back(*partition);
                    }
                    return false;
                }
                Ok(Progress::Done) => tracing::debug!(%partition, "the node created a replica"),
                Err(error) => {
                    self.retry.unfinished = true;
                    if !matches!(error, AppendError::OutOfSpace { .. } | AppendError::Later { .. }) {
                        self.note_unopened(partition, "the node can't create a replica", &error);
                    }
                    self.logs.check_failed();
                    return false;
                }
            }
        }
        let is_changed =
            self.logs.replicas().get(partition).is_none_or(|replica| replica.settings != settings);
        let mut local = self.logs.ensure(*partition, &settings);
        if is_changed {
            if settings.flush == FlushPolicy::Ack {
                // From now on only synced records count. So sync the records that are already there.
                local.settle_soon();
            }
            local.volume_mut().configure(partition, settings.clone());
            let replica = local.replica_mut();
            replica.kept = None;
            replica.settings = settings;
        }
        local.replica_mut().arrival = arrival;
        let damaged = local.volume().is_offset_store(partition)
            && local.volume().log(partition).is_some_and(|log| log.damaged);
        // The registration must tell of a power loss. Without it, the controllers take a shorter log for an old copy.
        let is_told = local.context().incarnation().is_some();
        if local.replica().flush_ack() && wanted.always_synced && !damaged && is_told {
            local.was_synced();
        }
        true
    }

    /// Tries again to open the log of a replica. Returns `false` if it still can't be opened; the worker then
    /// tries later. Does nothing if no log is left to open.
    fn open_late(&mut self, partition: &PartitionId) -> bool {
        let now = self.logs.now();
        match self.logs.volume_mut().open_unread(partition, now) {
            Ok(None) => true,
            Ok(Some(found)) => {
                self.take_late(partition, &found);
                true
            }
            Err(error) => {
                self.retry.unfinished = true;
                if !matches!(error, AppendError::OutOfSpace { .. }) {
                    self.note_unopened(partition, "the node can't open a replica", &error);
                }
                self.logs.check_failed();
                false
            }
        }
    }

    /// Tells the log and health that a replica has no open log.
    fn note_unopened(&mut self, partition: &PartitionId, what: &'static str, error: &AppendError) {
        let why = match error {
            AppendError::Temporary(error) => error.to_string(),
            other => other.to_string(),
        };
        self.logs.context().report(partition.to_string(), what, &why);
        self.logs.note_unopened(*partition, why);
    }

    /// Takes a replica as the start of the node would have done.
    fn take_late(&mut self, partition: &PartitionId, found: &OpenReport) {
        self.logs.adopt(*partition);
        self.accounts.note(self.logs, *partition);
        self.logs.due_mut().report();
        self.logs.opened_late(partition, found);
        if !found.damaged.is_empty() {
            self.repairs.add(self.logs, *partition, false);
        }
        self.logs
            .context()
            .tell(partition, "the node opened a replica that it could not open when it started");
    }

    fn follow_metadata(&mut self, image: &MetadataImage, wanted: &Desired<'_>) {
        let partition = wanted.partition;
        let info = wanted.info;
        let epoch = LeaderEpoch(info.leader_epoch);
        let now = self.logs.now();
        let (me, incarnation) = (self.logs.context().spu(), self.logs.context().incarnation());
        self.logs.note_old_directory();
        let may_lead = self.logs.tell_doubts(&partition, |own| own.may_lead(me, incarnation, info, now));
        self.retry.unfinished |= may_lead == MayLead::NotYet;
        let (may_take_over, has_failed) =
            (may_take_over(self.logs, image, &partition), self.logs.has_failed());
        let Some(local) = &mut self.logs.local(&partition) else { return };
        let (_, volume, replica) = local.split();
        if epoch < replica.epoch {
            return;
        }
        if std::mem::replace(&mut replica.partition_epoch, info.partition_epoch) != info.partition_epoch {
            // A follower reads the next answer in the light of the new in-sync set.
            replica.kept = None;
            volume.watchlist().note_change(partition);
        }
        let follows = info.leader != 0 && (info.leader != me.0 || wanted.arrival == v1::Arrival::Future);
        // Only one incarnation leads in an epoch. After a restart, the node waits for a new epoch.
        let mine = info.leader == me.0
            && !follows
            && incarnation == Some(Incarnation(info.leader_incarnation))
            && may_lead == MayLead::Yes;
        let not_leader = || refusal::not_leader(&partition, Shared::hint(image, &partition), me);
        let flush_ack = replica.flush_ack();
        match (&mut replica.role, mine) {
            // On a failed device no more records become committed, even if the in-sync set shrinks.
            (Role::Leads(_), true) if replica.epoch == epoch && has_failed => {}
            (Role::Leads(leader), true) if replica.epoch == epoch => {
                let term = term(image, info, &wanted.config, me, flush_ack);
                if *leader.term() != term {
                    leader.on_term(term, now);
                    let syncs = leader.syncs();
                    // The leader may need new reports, for example from a follower that has left the in-sync set.
                    replica.waiting_followers.wake(partition);
                    volume.watchlist().watch(partition);
                    if syncs {
                        // The leader may have become the only member, also for the records that it has already.
                        local.settle_soon();
                    }
                    committed(local, self.reads);
                }
            }
            (Role::Follows(follower), false)
                if replica.epoch == epoch && follower.leader.0 == info.leader =>
            {
                if !may_take_over {
                    follower.yield_to_leader();
                }
            }
            (Role::Idle, false) if replica.epoch == epoch && !follows => {}
            (_, true) => {
                step_down(self.logs, self.reads, &partition, &not_leader());
                self.lead(image, wanted, epoch);
            }
            (_, false) => {
                step_down(self.logs, self.reads, &partition, &not_leader());
                let Some(mut local) = self.logs.local(&partition) else { return };
                let replica = local.replica_mut();
                replica.epoch = epoch;
                replica.fetch_not_before = now;
                if follows {
                    let follower = Follower::new(SpuId(info.leader), epoch);
                    replica.role = Role::Follows(follower.after_loss(LeaderEpoch(info.lossy_epoch)));
                }
            }
        }
    }

    fn lead(&mut self, image: &MetadataImage, wanted: &Desired<'_>, epoch: LeaderEpoch) {
        let partition = wanted.partition;
        let Some(local) = &mut self.logs.local(&partition) else { return };
        if local.volume().is_lent(&partition) {
            // A truncation for the former leader may still move the end of the log.
            self.retry.unfinished = true;
            return;
        }
        if is_recovering(image) && !local.volume().is_offset_store(&partition) {
            self.retry.unfinished = true;
            return;
        }
        if self.copied.lack(local, &partition, wanted.info).is_some() {
            if !self.copied.is_refilled(&partition, epoch) {
                local
                    .context()
                    .tell(&partition, "the replica takes records from the back-up before it leads");
            }
            self.copied.await_refill(partition, epoch);
            self.refills.add(partition, local.context().clock.now());
            self.retry.unfinished = true;
            return;
        }
        if let Some(change) = remote::change_before_leading(local, &partition, wanted.info) {
            local
                .context()
                .tell(&partition, "the replica restarts its log behind the records in the object store");
            local.report_soon();
            if let Err(error) = local.change(change) {
                local.context().report_disk_error("the replica can't restart its log", &error);
                local.check_failed();
            }
            self.retry.unfinished = true;
            return;
        }
        let now = local.now();
        let Some(log) = local.volume().log(&partition) else { return };
        if log.last_epoch.is_some_and(|last| last > epoch) {
            local.context().report(
                partition.to_string(),
                "the replica can't lead",
                "the log has a later leader epoch than the metadata",
            );
            return;
        }
        self.shortened.on_lead(local, partition, wanted.info);
        if let Err(error) = local.volume_mut().note_epoch(&partition, epoch, log.log_end) {
            // The replica can lead without this entry, because the first batch also carries the epoch. If the
            // disk is at fault, the appends will fail.
            tracing::debug!(%partition, %error, "the replica could not store its leader epoch");
        }
        let me = local.context().spu();
        let awaits_sync = local.awaits_sync(&partition);
        let is_unproven = local.doubts().of(&partition).is_unproven();
        let replica = local.replica_mut();
        let term = term(image, wanted.info, &wanted.config, me, replica.flush_ack());
        let ends = LogEnds { log_end: log.log_end, durable_end: log.durable_end, awaits_sync };
        let mut leader =
            Leader::new(term, ends, log.high_watermark, REPLICA_LAG_MAX, now).unproven(is_unproven);
        // A former leader may have answered a deletion up to here.
        leader.on_deletion(log.log_start);
        replica.epoch = epoch;
        replica.role = Role::Leads(Box::new(leader));
        tracing::debug!(%partition, %epoch, log_end = %log.log_end, "the replica leads now");
        if local.counts_only_synced(&partition) {
            // Only synced records count. So sync the records that this leader took over.
            local.settle_soon();
        }
        local.on_lead(epoch);
        committed(local, self.reads);
    }
}

fn desired<'a>(context: &Context, image: &'a MetadataImage) -> BTreeMap<PartitionId, Desired<'a>> {
    let all = image.topics.iter().flat_map(|(id, topic)| {
        topic.partitions.iter().filter_map(move |info| Desired::of(context, (*id, topic), info))
    });
    all.map(|wanted| (wanted.partition, wanted)).collect()
}
