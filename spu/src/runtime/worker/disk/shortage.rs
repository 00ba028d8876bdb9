//! The words with which the log tells a person that a volume is short of room.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_storage::volume::VolumeFacts;

/// Says how much is free, what follows from that, and what to do. `None` if the volume is not really short of room.
pub(crate) fn describe(facts: &VolumeFacts) -> Option<String> {
    let effect = match facts.level {
        DiskLevel::Normal | DiskLevel::Failed => return None,
        DiskLevel::Reclaim => "topics that allow it may be trimmed",
        DiskLevel::Throttle => "topics that grow much will be refused",
        DiskLevel::ReadOnly => "new records are refused",
    };
    if facts.drill.is_some() {
        return None;
    }
    let bytes = format!("{} of {} are free", ByteSize(facts.free_bytes), ByteSize(facts.capacity_bytes));
    let (free, remedy) = match facts.cause {
        Some(DiskCause::Inodes) => {
            (format!("{} inodes are free", facts.free_inodes.unwrap_or(0)), "delete small files on this disk")
        }
        Some(DiskCause::Limit) => (bytes, "raise the byte limit"),
        Some(DiskCause::Quota) => (bytes, "raise the quota"),
        Some(DiskCause::Bytes | DiskCause::Hold) | None => (bytes, "delete other files on this disk"),
    };
    Some(format!("room is short: {free}, and {effect}; {remedy}, or see `plimsoll disk plan`"))
}
