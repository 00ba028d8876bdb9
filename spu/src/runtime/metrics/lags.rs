//! Lag of consumer groups on one volume, for operators.

use std::cmp::Reverse;

use plimsoll_proto::v1::{self, ErrorDetail};

use super::Commits;
use crate::runtime::NodeHandle;

/// Most lags in one answer.
const LAGS_MAX: usize = 1000;

impl NodeHandle {
    /// The offsets from which this node computes lags.
    pub fn commits(&self) -> &Commits {
        &self.shared().meter.commits
    }

    /// Returns the groups that have not read everything in the partitions of the volume that this node counts. Does not
    /// wait for the volume.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume.
    pub fn group_lags(&self, volume_id: &[u8]) -> Result<v1::ListGroupLagsResponse, ErrorDetail> {
        let survey = self.door(volume_id)?.view.borrow().survey.clone();
        let behind = survey.groups.iter().filter(|(_, lag)| lag.records > 0);
        let lag =
            |((group, topic), lag): (&(std::sync::Arc<str>, _), &super::survey::GroupLag)| v1::GroupLag {
                group: group.to_string(),
                topic_id: plimsoll_proto::ids::TopicId::to_bytes(*topic),
                lag_ms: u64::try_from(lag.time.as_millis()).unwrap_or(u64::MAX),
                unread_records: lag.records,
                next_to_go: lag.next_to_go,
            };
        let mut lags: Vec<v1::GroupLag> = behind.map(lag).collect();
        lags.sort_by_key(|lag| Reverse((lag.lag_ms, lag.unread_records)));
        lags.truncate(LAGS_MAX);
        Ok(v1::ListGroupLagsResponse { lags })
    }
}
