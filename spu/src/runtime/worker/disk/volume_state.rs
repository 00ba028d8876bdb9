//! Requests to the controllers to change the committed state of this volume.

use std::time::Duration;

use plimsoll_proto::disk::{DiskCause, DiskLevel};
use plimsoll_proto::v1;

use crate::runtime::request::{ChangeVolume, ControlRequest};
use crate::runtime::worker::logs::LocalLogs;

/// Pause before a request is repeated, while the metadata does not show the wanted state.
const ASK_AGAIN: Duration = Duration::from_secs(2);

/// Remembers the last request, so that it is not repeated too soon.
#[derive(Debug, Default)]
pub(crate) struct VolumeStateRequests {
    /// The state that the worker last requested, and the time of that request.
    asked: Option<(v1::VolumeState, Duration)>,
}

impl VolumeStateRequests {
    /// Asks the controllers to commit the state that fits the level. Repeats the request while the metadata
    /// does not show that state.
    pub(crate) fn ask(
        &mut self,
        logs: &LocalLogs,
        level: DiskLevel,
        cause: Option<DiskCause>,
        now: Duration,
    ) {
        let Some(incarnation) = logs.context().incarnation() else { return };

        let expected = logs.context().image().volume_state(logs.context().spu(), logs.context().place.volume);
        let wanted = match level {
            DiskLevel::Failed => v1::VolumeState::Failed,
            DiskLevel::ReadOnly => v1::VolumeState::WriteOffline,
            DiskLevel::Normal | DiskLevel::Reclaim | DiskLevel::Throttle => v1::VolumeState::Writable,
        };
        // The controllers themselves decide when a stalled volume works again.
        let idle = expected == wanted
            || expected == v1::VolumeState::Unspecified
            || (expected == v1::VolumeState::Stalled && wanted == v1::VolumeState::Writable);
        if idle {
            self.asked = None;
            return;
        }
        if self.asked.is_some_and(|(asked, at)| asked == wanted && now.saturating_sub(at) < ASK_AGAIN) {
            return;
        }
        let drill = if logs.volume().facts().drill.is_some() { "drill: " } else { "" };
        let reason = match (level, cause) {
            (DiskLevel::Failed, _) => {
                let failure = logs.volume().facts().failure;
                failure.map_or_else(|| "failed".to_owned(), |failure| failure.to_string())
            }
            (DiskLevel::ReadOnly, Some(cause)) => format!("{drill}disk full: {cause}"),
            (DiskLevel::ReadOnly, None) => "disk full".to_owned(),
            (DiskLevel::Normal | DiskLevel::Reclaim | DiskLevel::Throttle, _) => "space is back".to_owned(),
        };
        let change =
            ChangeVolume { volume: logs.context().place.volume, incarnation, expected, wanted, reason };
        if logs.context().ask_controllers(ControlRequest::ChangeVolume(change)) {
            self.asked = Some((wanted, now));
        }
    }
}
