//! The remote storage of a topic, as flags and in words.

use std::time::Duration;

use clap::Args;
use plimsoll_client::{AlterTopicRequest, RemoteSize, TopicConfig};
use plimsoll_host::config::{ByteSize, Span};
use serde::Serialize;

use super::milliseconds;
use crate::{given, uploads};

#[derive(Debug, Default, Args)]
pub(crate) struct RemoteArgs {
    /// Moves old records to the object store of the cluster; this can't be turned off
    #[arg(long)]
    remote_storage: bool,
    /// Age at which uploaded records leave the disks, or forever, which keeps them while there is room
    #[arg(long, value_name = "TIME", value_parser = limit_ms)]
    local_retention: Option<u64>,
    /// Size of a partition beyond which uploaded records leave the disks, or forever
    #[arg(long, value_name = "SIZE", value_parser = limit_bytes)]
    local_retention_bytes: Option<u64>,
}

fn limit_ms(text: &str) -> Result<u64, String> {
    Ok(given::or_forever(text, given::time)?.map_or(0, milliseconds))
}

fn limit_bytes(text: &str) -> Result<u64, String> {
    Ok(given::or_forever(text, given::size)?.map_or(0, |size| size.0))
}

impl RemoteArgs {
    /// Adds these settings to a request.
    pub(crate) fn added_to(&self, request: AlterTopicRequest) -> AlterTopicRequest {
        AlterTopicRequest {
            remote_storage: self.remote_storage.then_some(true),
            local_retention_ms: self.local_retention,
            local_retention_bytes: self.local_retention_bytes,
            ..request
        }
    }
}

/// The settings in the document of a topic.
#[derive(Serialize)]
pub(super) struct Remote {
    remote_storage: bool,
    local_retention_ms: Option<u64>,
    local_retention_bytes: Option<u64>,
}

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

impl Remote {
    pub(super) fn of(config: &TopicConfig) -> Self {
        Self {
            remote_storage: config.remote_storage,
            local_retention_ms: Some(config.local_retention_ms).filter(|ms| *ms > 0),
            local_retention_bytes: Some(config.local_retention_bytes).filter(|bytes| *bytes > 0),
        }
    }

    /// The settings and the sum of the partitions as a line for people. Empty without remote storage.
    pub(super) fn line(&self, parts: &[RemotePart]) -> String {
        if !self.remote_storage {
            return String::new();
        }
        let age = self.local_retention_ms.map(|ms| format!(", at most {}", Span(Duration::from_millis(ms))));
        let size =
            self.local_retention_bytes.map(|bytes| format!(", at most {} a partition", ByteSize(bytes)));
        let limits = age.unwrap_or_default() + &size.unwrap_or_default();
        let sizes = parts.iter().map(|part| part.upload_behind_ms).max().map(|behind_ms| {
            let sum = |of: fn(&RemotePart) -> u64| parts.iter().map(of).sum();
            let behind = uploads::behind(sum(|part| part.upload_behind_bytes), behind_ms);
            format!("; {} in the object store; {behind}", ByteSize(sum(|part| part.remote_bytes)))
        });
        format!("remote storage: on the disks while there is room{limits}{}\n", sizes.unwrap_or_default())
    }
}
