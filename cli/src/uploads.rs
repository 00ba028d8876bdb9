//! The state of the object store, as the storage nodes report it.

use plimsoll_client::ClusterStatusResponse;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use crate::words;

/// The topics with remote storage on some volumes, all together.
#[derive(Default, Serialize)]
pub(crate) struct Uploads {
    /// Size of all their copies on these volumes.
    local_bytes: u64,
    /// Size in the object store of the partitions that these volumes lead.
    remote_bytes: u64,
    /// Size of their sealed segments that are not uploaded yet, and the age of the oldest.
    upload_behind_bytes: u64,
    pub(crate) upload_behind_ms: u64,
    /// The error of a node that can't use the store.
    failure: Option<String>,
}

impl Uploads {
    /// Adds up all nodes, or one. `None` if they have nothing to do with an object store.
    pub(crate) fn of(status: &ClusterStatusResponse, spu: Option<u32>) -> Option<Self> {
        let spus =
            status.spus.iter().filter(|it| spu.is_none_or(|id| it.info.iter().any(|it| it.spu_id == id)));
        let volumes = spus.flat_map(|spu| &spu.volumes).filter_map(|volume| volume.remote.as_ref());
        volumes.fold(None, |sum: Option<Self>, volume| {
            let sum = sum.unwrap_or_default();
            Some(Self {
                local_bytes: sum.local_bytes.saturating_add(volume.local_bytes),
                remote_bytes: sum.remote_bytes.saturating_add(volume.bytes),
                upload_behind_bytes: sum.upload_behind_bytes.saturating_add(volume.behind_bytes),
                upload_behind_ms: sum.upload_behind_ms.max(volume.behind_ms),
                failure: sum.failure.or_else(|| Some(volume.failure.clone()).filter(|why| !why.is_empty())),
            })
        })
    }
}

impl std::fmt::Display for Uploads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (local, remote) = (ByteSize(self.local_bytes), ByteSize(self.remote_bytes));
        let behind = behind(self.upload_behind_bytes, self.upload_behind_ms);
        write!(f, "{local} on the disks, {remote} in the object store; {behind}")?;
        self.failure.iter().try_for_each(|why| write!(f, "; the store fails: {why}"))
    }
}

/// Tells how far uploads are behind.
pub(crate) fn behind(bytes: u64, ms: u64) -> String {
    match bytes {
        0 => "uploads are up to date".to_owned(),
        _ => format!("uploads are {} and {} behind", ByteSize(bytes), words::span(ms)),
    }
}
