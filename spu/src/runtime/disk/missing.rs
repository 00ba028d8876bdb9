//! Volumes of which only an empty directory exists: the disk is not mounted, or it was replaced.
//!
//! The node stores nothing in such a directory, because a disk mounted later would hide it. The node still
//! reports the volume. So the controllers do not forget it, and operators learn about the problem.

use std::fmt;
use std::time::Duration;

use plimsoll_proto::ids::VolumeId;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::volume::{OpenError, VolumeIdentity, replace_volume};
use tokio::sync::oneshot;

use crate::runtime::handle::NodeHandle;

/// Longest wait for the creation of a volume, which syncs a few small files.
const REPLACE_MAX: Duration = Duration::from_secs(10);
const WHY: &str = "its data directory is empty: the disk is not mounted, or was replaced";

/// A volume that the cluster knows, and its empty directory.
#[derive(Clone)]
pub struct MissingVolume {
    /// The volume.
    pub id: VolumeId,
    /// The empty directory.
    pub disk: SharedDisk,
}

impl fmt::Debug for MissingVolume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MissingVolume").field("id", &self.id).field("path", &self.disk.label()).finish()
    }
}

impl MissingVolume {
    pub(in crate::runtime) fn facts(&self) -> v1::VolumeFacts {
        v1::VolumeFacts {
            volume_id: self.id.to_bytes(),
            path: self.disk.label(),
            level: v1::DiskLevel::Failed.into(),
            failure: WHY.to_owned(),
            missing: true,
            ..v1::VolumeFacts::default()
        }
    }
}

impl NodeHandle {
    /// Declares the empty directory of a volume to be its new disk: the directory gets the identity of the
    /// volume. The running node does not use it; the next start does. With `dry_run` only checks.
    ///
    /// Returns when the identity is durable. Cancel safe, but work that has begun continues.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no empty directory for the volume; `VOLUME_FAILED` if the disk
    /// returns an error or does not answer.
    pub async fn replace_volume(
        &self,
        volume_id: &[u8],
        dry_run: bool,
    ) -> Result<v1::ReplaceResponse, ErrorDetail> {
        let shared = self.shared();
        let missing = shared.missing.iter().find(|missing| missing.id.0 == volume_id).cloned();
        let MissingVolume { id, disk } = missing.ok_or_else(|| {
            invalid("the data directory of this volume is not empty, or the volume does not exist")
        })?;
        let identity = VolumeIdentity { cluster_id: shared.cluster_id, spu_id: shared.spu, volume_id: id };
        let label = disk.label();
        let (tell, told) = oneshot::channel();
        self.host().tasks.spawn_thread("replace volume", move || {
            Box::pin(async move {
                let failed = |error| OpenError::Disk { directory: disk.label(), error };
                // This fails if something else is mounted at the path by now.
                let replaced = disk.space().map_err(failed).and_then(|sample| {
                    if !dry_run {
                        replace_volume(disk.as_ref(), identity)?;
                    }
                    Ok(sample)
                });
                // Sending fails if the caller no longer waits.
                drop(tell.send(replaced));
            })
        });
        let refused = |why: String| ErrorDetail::not_written(Reason::VolumeFailed, why);
        match self.clock().timeout(REPLACE_MAX, told).await {
            Ok(Ok(Ok(sample))) => {
                if !dry_run {
                    tracing::warn!(volume = label, id = %id, "an operator declared this empty directory to be the new disk of the volume");
                }
                Ok(v1::ReplaceResponse {
                    capacity_bytes: sample.total_bytes,
                    free_bytes: sample.available_bytes,
                })
            }
            Ok(Ok(Err(error @ OpenError::ForeignIdentity { .. }))) => Err(invalid(error.to_string())),
            Ok(Ok(Err(error))) => Err(refused(error.to_string())),
            Ok(Err(_)) | Err(_) => Err(refused(format!("{label} does not answer"))),
        }
    }
}

fn invalid(message: impl Into<String>) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, message)
}
