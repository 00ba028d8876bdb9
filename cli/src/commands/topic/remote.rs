//! The remote storage of a topic, in documents and in words.

use plimsoll_client::RemoteSize;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use crate::uploads;

/// The uploaded part of a partition in the document of a topic.
#[derive(Clone, Copy, Serialize)]
pub(super) struct RemotePart {
    /// First offset on the disk of the leader, and end of the uploaded records.
    local_start: u64,
    remote_end: u64,
    remote_bytes: u64,
    /// Size of the sealed segments that are not uploaded yet, and the age of the oldest.
    upload_behind_bytes: u64,
    upload_behind_ms: u64,
}

impl From<RemoteSize> for RemotePart {
    fn from(size: RemoteSize) -> Self {
        Self {
            local_start: size.local_start,
            remote_end: size.end,
            remote_bytes: size.bytes,
            upload_behind_bytes: size.behind_bytes,
            upload_behind_ms: size.behind_ms,
        }
    }
}

/// The sum of the partitions as a line for people. Empty without remote storage.
pub(super) fn line(parts: &[RemotePart]) -> String {
    let Some(behind_ms) = parts.iter().map(|part| part.upload_behind_ms).max() else { return String::new() };
    let sum = |of: fn(&RemotePart) -> u64| parts.iter().map(of).sum();
    let behind = uploads::behind(sum(|part| part.upload_behind_bytes), behind_ms);
    format!("remote storage: {} in the object store; {behind}\n", ByteSize(sum(|part| part.remote_bytes)))
}
