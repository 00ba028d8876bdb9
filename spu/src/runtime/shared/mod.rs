//! State that the handle of a node and all its workers share.

pub(crate) mod cluster_time;
pub(crate) mod floors;
pub(crate) mod memory;
pub(crate) mod missing;
mod old_clients;
pub(crate) mod open_files;
pub(crate) mod remote;
mod source_epochs;
pub(crate) mod topic_sizes;
mod unreached;
pub(crate) mod waiting_room;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, OnceLock};

use plimsoll_host::OpenFiles;
use plimsoll_host::memory::{Assessment, MemoryParts};
use plimsoll_proto::ids::{ClusterId, Incarnation, PartitionId, SpuId, VolumeId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use tokio::sync::{mpsc, watch};

use self::cluster_time::ClusterTime;
use self::floors::GroupFloors;
use self::missing::MissingVolume;
use self::topic_sizes::SizeExchange;
use super::meter::NodeMeter;
use super::request::Verification;
use crate::replica::Lease;

/// The current registration of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    pub(crate) cluster_id: ClusterId,
    pub(crate) incarnation: Incarnation,
}

/// The metadata, and the volume of each replica on this node.
#[derive(Debug)]
pub(crate) struct Routes {
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) by_partition: BTreeMap<PartitionId, VolumeId>,
}

/// State that all parts of the node share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) spu: SpuId,
    pub(crate) cluster_id: ClusterId,
    /// Volumes that the node can't use, because only an empty directory exists.
    pub(crate) missing: Vec<MissingVolume>,
    pub(crate) routes: watch::Sender<Arc<Routes>>,
    pub(crate) identity: watch::Sender<Option<Identity>>,
    /// Volumes that the controllers take for older copies of themselves, until their workers have noted that. It is set
    /// before `identity`, so no replica can lead in the new incarnation without knowing it.
    pub(crate) old_volumes: watch::Sender<BTreeSet<VolumeId>>,
    pub(crate) lease: watch::Sender<Lease>,
    /// Its receivers are notified when the time becomes known or is set again, but not of small corrections.
    pub(crate) time: watch::Sender<ClusterTime>,
    /// The lowest offsets that active groups still have to read.
    pub(crate) group_floors: watch::Sender<GroupFloors>,
    /// Logs that may have come back shorter, until the metadata says so.
    pub(crate) shortened: Mutex<BTreeMap<PartitionId, v1::ShortenedLog>>,
    /// Set while a topic that keeps unread records is near its limit. The node then asks for the floors more often.
    pub(crate) wants_floors: AtomicBool,
    /// Grows whenever a worker has applied metadata. The replicas may then follow other leaders.
    pub(crate) following: watch::Sender<u64>,
    /// Changes when a job has synced a follower. Its leader waits to hear that.
    pub(crate) followers_synced: watch::Sender<()>,
    /// Set when a task serves the questions to the coordinators of transactions.
    pub(crate) verifications: OnceLock<mpsc::Sender<Verification>>,
    pub(crate) stopping: watch::Sender<bool>,
    pub(crate) memory: watch::Sender<Assessment>,
    pub(crate) parts: MemoryParts,
    /// Zeros while they are not known.
    pub(crate) open_files: watch::Sender<OpenFiles>,

    pub(crate) meter: NodeMeter,

    pub(crate) topic_sizes: SizeExchange,
    pub(crate) remote: remote::Remote,
    pub(crate) unreached: unreached::Unreached,
    pub(crate) old_clients: old_clients::OldClients,
    pub(crate) source_epochs: source_epochs::SourceEpochs,
    pub(crate) waiting_room: waiting_room::WaitingRoom,
    /// Version of the last update of the metadata. An update that changes nothing makes no new image.
    pub(crate) heard_version: watch::Sender<u64>,
    /// Held by the one thread that reads for a dry run.
    pub(crate) dry_run: Arc<tokio::sync::Mutex<()>>,
}

impl Shared {
    /// The state before the first metadata and the first registration.
    pub(crate) fn new(
        spu: SpuId,
        cluster_id: ClusterId,
        missing: Vec<MissingVolume>,
        parts: MemoryParts,
    ) -> Self {
        let image = Arc::new(MetadataImage::empty());
        Self {
            spu,
            cluster_id,
            missing,
            routes: watch::Sender::new(Arc::new(Routes { image, by_partition: BTreeMap::new() })),
            identity: watch::Sender::new(None),
            old_volumes: watch::Sender::default(),
            lease: watch::Sender::new(Lease::new()),
            time: watch::Sender::new(ClusterTime::default()),
            group_floors: watch::Sender::new(GroupFloors::default()),
            shortened: Mutex::default(),
            wants_floors: AtomicBool::new(false),
            following: watch::Sender::new(0),
            followers_synced: watch::Sender::new(()),
            verifications: OnceLock::new(),
            stopping: watch::Sender::new(false),
            memory: watch::Sender::new(Assessment::default()),
            open_files: watch::Sender::new(OpenFiles::default()),
            meter: NodeMeter::default(),
            topic_sizes: SizeExchange::default(),
            remote: remote::Remote::default(),
            unreached: unreached::Unreached::default(),
            old_clients: old_clients::OldClients::default(),
            source_epochs: source_epochs::SourceEpochs::default(),
            waiting_room: waiting_room::WaitingRoom::new(parts.connection_bytes_max),
            parts,
            heard_version: watch::Sender::new(0),
            dry_run: Arc::default(),
        }
    }

    /// Ends the fetches that wait at leaders, so that the next ones ask for what the replicas need now.
    pub(crate) fn wake_fetchers(&self) {
        self.following.send_modify(|generation| *generation += 1);
    }

    pub(crate) fn image(&self) -> Arc<MetadataImage> {
        self.routes.borrow().image.clone()
    }

    pub(crate) fn incarnation(&self) -> Option<Incarnation> {
        self.identity.borrow().map(|identity| identity.incarnation)
    }

    /// The leader of a partition according to `image`; `None` if it has no leader.
    pub(crate) fn hint(image: &MetadataImage, partition: &PartitionId) -> Option<v1::LeaderHint> {
        let info = image.partition(partition).filter(|info| info.leader != 0)?;
        Some(v1::LeaderHint {
            spu_id: info.leader,
            address: image.address(SpuId(info.leader)).unwrap_or_default().to_owned(),
            leader_epoch: info.leader_epoch,
        })
    }
}
