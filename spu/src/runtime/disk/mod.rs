//! Full and failing disks: how the node notices them, and how it reacts.
//!
//! ```text
//!   samples ----> level of the volume ----> gate for producers, figures, log lines  (shown)
//!   write errors ------^        |---------> request for another volume state        (wish)
//!                               |---------> reclaim, as far as replicas allow it    (reclaim)
//! ```
//!
//! The storage crate decides about levels; see `plimsoll_storage::space`.

pub(in crate::runtime) mod byte_limit;
pub(in crate::runtime) mod jobs;
pub(in crate::runtime) mod levels;
pub(in crate::runtime) mod missing;
pub(in crate::runtime) mod orders;
pub(in crate::runtime) mod rebuild;
pub(in crate::runtime) mod reclaim;
pub(in crate::runtime) mod samples;
pub(in crate::runtime) mod shown;
pub(in crate::runtime) mod wish;

use std::time::Duration;

use plimsoll_proto::v1;
use tokio::sync::watch;

use self::jobs::BackgroundJobs;
use self::levels::LevelLog;
use self::rebuild::Rebuilding;

/// The worker's knowledge of its disk, and the reports that it has sent about it.
pub(in crate::runtime) struct DiskWatch {
    pub(in crate::runtime) levels: LevelLog,
    /// Time of the last sample, or of the note that none came.
    pub(in crate::runtime) sampled_at: Duration,
    /// Time of the last sample.
    pub(in crate::runtime) answered_at: Duration,
    pub(in crate::runtime) sample_pause: watch::Sender<Duration>,
    /// The state that the worker last requested from the controllers, and the time of that request.
    pub(in crate::runtime) asked: Option<(v1::VolumeState, Duration)>,
    pub(in crate::runtime) shown_at: Option<Duration>,
    pub(in crate::runtime) reported_at: Option<Duration>,
    /// True if the device has failed, and all appends that waited then were answered.
    pub(in crate::runtime) failed: bool,
    /// Time at which the page cache was last told to forget old records.
    pub(in crate::runtime) forgot_at: Option<Duration>,
    pub(in crate::runtime) rebuilding: Rebuilding,
    pub(in crate::runtime) jobs: BackgroundJobs,
}
