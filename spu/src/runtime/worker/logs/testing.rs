//! [`LocalLogs`] without a worker, for the tests of single parts.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::Clock;
use plimsoll_host::log_budget::LogBudget;
use plimsoll_proto::ids::{SpuId, VolumeId};
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};
use plimsoll_storage::log::LogSettings;
use plimsoll_storage::volume::{Job, Progress, Volume, VolumeSettings};
use tokio::sync::mpsc;

use super::LocalLogs;
use super::context::Context;
use crate::runtime::refusal::VolumeLocation;
use crate::runtime::shared::Shared;
use crate::runtime::testing::{CLUSTER, PARTITION};

/// Node 1 with an empty replica of [`PARTITION`] that has no role. Its clock is that of the test's runtime.
pub(crate) fn with_one_replica() -> LocalLogs {
    let place = VolumeLocation { spu: SpuId(1), volume: VolumeId([1; 16]), path: "memory".to_owned() };
    let disk = Arc::new(MemoryDisk::new(MemoryDiskSettings::plain(64 << 20)));
    let settings = VolumeSettings::new(CLUSTER, place.spu, place.volume);
    let (mut volume, _) = Volume::open(disk, settings, Duration::ZERO, None).expect("an empty disk");
    while volume.create(PARTITION, LogSettings::default(), Duration::ZERO).expect("room") == Progress::InJob {
        let done: Vec<_> = volume.take_jobs().into_iter().filter_map(Job::run).collect();
        done.into_iter().for_each(|done| volume.job_done(done));
    }
    let shared = Arc::new(Shared::new(
        place.spu,
        CLUSTER,
        Vec::new(),
        plimsoll_host::memory::MemoryParts::of(1 << 30, None),
    ));
    let context = Context::new(Clock::simulated(0), shared, place, mpsc::channel(1).0, LogBudget::new());
    let mut logs = LocalLogs::new(context, volume, 0);
    logs.adopt(PARTITION);
    logs
}
