//! The effects of a registration on the volumes. Each directory notes the registration. Copies that may lack
//! records are marked.

use std::time::Duration;

use plimsoll_proto::ids::{LeaderEpoch, PartitionId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_storage::volume::RunNonce;
use tokio::sync::oneshot;

use super::handle::NodeHandle;
use super::replica::Role;
use super::work::Work;
use super::worker::Worker;

/// The node registers after this time, even if a directory has not noted the registration. At the next start,
/// the replicas of that directory may have to catch up.
const NOTE_MAX: Duration = Duration::from_secs(2);
/// A copy that may lack records waits this long for another copy to take over the lead.
const TAKEN_OVER_MAX: Duration = Duration::from_secs(3);

impl NodeHandle {
    /// Makes every directory note that the node is about to register with this nonce. Returns when all have
    /// done so, or after 2 s.
    pub async fn announce_run(&self, nonce: RunNonce) {
        if !self.ask_all(NOTE_MAX, |reply| Work::RunAnnounced { nonce, reply }).await {
            tracing::debug!("a volume did not store the new registration in time");
        }
    }

    /// Like [`Self::volume_facts`], but counts the latest records, too, on every volume that answers within `limit`.
    pub async fn fresh_volume_facts(&self, limit: Duration) -> Vec<v1::VolumeFacts> {
        self.ask_all(limit, |reply| Work::Report { reply }).await;
        self.volume_facts()
    }

    /// Returns whether all workers have done the work in time.
    async fn ask_all(&self, limit: Duration, work: impl Fn(oneshot::Sender<()>) -> Work) -> bool {
        let asked = self.doors().values().map(|door| async {
            let (reply, done) = oneshot::channel();
            if door.work.send(work(reply)).await.is_ok() {
                // An error means that the worker has ended.
                drop(done.await);
            }
        });
        self.clock().timeout(limit, futures::future::join_all(asked)).await.is_ok()
    }

    /// Notes that the controllers accepted a registration. From now on, the controllers remember which
    /// replicas lost their page cache. The directories of the volumes `old` are older copies of themselves.
    /// If a worker's queue is full, the next registration repeats the note.
    pub fn run_accepted(&self, nonce: RunNonce, old: &[VolumeId]) {
        for door in self.doors().values() {
            let is_old = old.contains(&door.id);
            if door.work.try_send(Work::RunAccepted { nonce, is_old }).is_err() {
                tracing::debug!(volume = %door.place.path, "the volume is too busy to store its registration; the next one repeats it");
            }
        }
    }
}

impl Worker {
    pub(super) fn on_run_announced(&mut self, nonce: RunNonce) {
        self.volume.run_announced(nonce);
        self.tell_late();
        // The registration reports the nonces that the directory knows, and the present state of its
        // replicas.
        self.publish_all();
    }

    /// Publishes the figures and the reports of the replicas now.
    pub(super) fn publish_all(&mut self) {
        (self.disk.shown_at, self.disk.reported_at) = (None, None);
        self.publish(self.now());
    }

    pub(super) fn on_run_accepted(&mut self, nonce: RunNonce, is_old: bool) {
        self.volume.loss_told();
        self.volume.run_accepted(nonce);
        if is_old {
            // If a replica already leads, the controllers chose it although they knew that this directory is
            // old. So no other copy is complete.
            let leads = |partition: &PartitionId| {
                self.replicas.get(partition).is_some_and(|replica| matches!(replica.role, Role::Leads(_)))
            };
            let others = self.volume.partitions().into_iter().filter(|partition| !leads(partition));
            self.copies.doubts.unsure.extend(others.map(|partition| (partition, None)));
            tracing::warn!(
                volume = %self.place.path,
                "this data directory lacks records that it had before, perhaps because it is an older copy; its replicas must catch up before they can lead"
            );
        }
    }

    /// Returns whether the controllers would let this follower replace a leader that lacks records, at the latest when its
    /// volume has room.
    pub(super) fn may_take_over(&self, image: &MetadataImage, partition: &PartitionId) -> bool {
        self.counts_as_complete(image, partition) && self.can_wait_to_lead(image, partition)
    }

    /// Returns whether the controllers believe that this replica has all committed records.
    pub(super) fn counts_as_complete(&self, image: &MetadataImage, partition: &PartitionId) -> bool {
        let me = self.shared.spu;
        image.partition(partition).is_some_and(|info| {
            (info.in_sync.contains(&me.0) || info.eligible.contains(&me.0))
                && !info.incomplete.contains(&me.0)
        })
    }

    /// An offset store can't wait until its volume has room, because groups must commit on full disks, too.
    pub(super) fn can_wait_to_lead(&self, image: &MetadataImage, partition: &PartitionId) -> bool {
        !self.volume.is_offset_store(partition)
            || image.volume_state(self.shared.spu, self.place.volume) == v1::VolumeState::Writable
    }

    /// Returns whether a replica may lead if the metadata names it as leader. A copy that may lack
    /// acknowledged records first leaves the lead to another copy. It leads at once if no other copy is
    /// complete, or if the election accepted the loss of records.
    pub(super) fn may_lead(&mut self, partition: &PartitionId, info: &v1::PartitionInfo) -> bool {
        if !self.is_known(partition) {
            return false;
        }
        let (me, now, epoch) = (self.shared.spu.0, self.now(), LeaderEpoch(info.leader_epoch));
        let Some(asked) = self.copies.doubts.unsure.get_mut(partition) else { return true };
        let is_whole_elsewhere = info.in_sync.iter().chain(&info.eligible).any(|spu| *spu != me);
        if !is_whole_elsewhere || info.lossy_epoch == info.leader_epoch {
            return true;
        }
        if info.leader != me {
            return false;
        }
        // The other copies may lack records, too. Then none of them takes over, and this one leads later.
        self.unfinished = true;
        let since = asked.filter(|(of, _)| *of == epoch).map_or(now, |(_, since)| since);
        *asked = Some((epoch, since));
        now.saturating_sub(since) >= TAKEN_OVER_MAX
    }
}
