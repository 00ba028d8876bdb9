//! The operation that a canary repeats, and its size.

use plimsoll_proto::disk::{DiskCause, DiskLevel};

use super::marks::Marks;

/// Smallest number of bytes that a canary allocates.
pub(super) const CANARY_BYTES_MIN: u64 = 64 * 1024;
/// Room that a quota must leave beyond the failed operation.
const QUOTA_MARGIN_BYTES: u64 = 1 << 20;

/// The operation that failed. The canary repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// Allocation of blocks.
    Allocate {
        /// Number of bytes to allocate.
        bytes: u64,
    },
    /// Creation of a file.
    Create,
    /// A write at this offset of a file. Tests the limit on file sizes.
    WriteAt {
        /// Offset in bytes.
        offset: u64,
    },
}

impl Repeat {
    /// Limits the allocation of a canary. A volume that has just reached its exit mark must be able to pass.
    pub(super) fn bounded(self, marks: &Marks) -> Self {
        match self {
            Self::Allocate { bytes } => {
                let most = (marks.bytes(DiskLevel::ReadOnly).exit / 2).max(CANARY_BYTES_MIN);
                Self::Allocate { bytes: bytes.clamp(CANARY_BYTES_MIN, most) }
            }
            Self::Create | Self::WriteAt { .. } => self,
        }
    }

    /// Samples do not show a quota, so the exit mark can't keep a volume from being full again with the next
    /// batch. The canary asks for a margin instead. The bytes count twice, because btrfs charges the quota for
    /// an allocation, and for a while also for the write into it.
    pub(super) fn with_margin(self, cause: DiskCause) -> Self {
        match (cause, self) {
            (DiskCause::Quota, Self::Allocate { bytes }) => {
                Self::Allocate { bytes: bytes.saturating_mul(2).saturating_add(QUOTA_MARGIN_BYTES) }
            }
            // Every canary creates its file first.
            (DiskCause::Quota, Self::Create) => Self::Allocate { bytes: QUOTA_MARGIN_BYTES },
            _ => self,
        }
    }
}
