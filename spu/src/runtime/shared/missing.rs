//! Volumes of which only an empty directory exists: the disk is not mounted, or it was replaced.
//!
//! The node stores nothing in such a directory, because a disk mounted later would hide it. The node still
//! reports the volume. So the controllers do not forget it, and operators learn about the problem.

use std::fmt;

use plimsoll_proto::ids::VolumeId;
use plimsoll_proto::v1;
use plimsoll_storage::fs::SharedDisk;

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
    pub(crate) fn facts(&self) -> v1::VolumeFacts {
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
