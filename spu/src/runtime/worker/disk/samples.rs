//! The thread that samples the free space of a volume.

use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::volume::{Measured, SpaceSampler};
use tokio::sync::watch;

use super::byte_limit::ByteLimit;

/// One sample of the free space, with the byte limit.
#[derive(Clone, Debug)]
pub(crate) struct SampleSeen {
    pub(crate) measured: Measured,
    /// The current byte limit. It may have changed since the last sample.
    pub(crate) byte_limit: Option<u64>,
}

/// Asks the disk for its free space at the interval `pause`, until the worker ends. Runs on a thread of its
/// own, because a hung mount never answers.
pub(crate) async fn sample_space(
    host: Host,
    sampler: SpaceSampler,
    disk: SharedDisk,
    mut limit: ByteLimit,
    samples: watch::Sender<Option<SampleSeen>>,
    pause: watch::Receiver<Duration>,
) {
    while !samples.is_closed() {
        let measured = sampler.sample();
        let byte_limit = limit.read(disk.as_ref());
        samples.send_replace(Some(SampleSeen { measured, byte_limit }));
        let wait = *pause.borrow();
        let mut changed = pause.clone();
        tokio::select! {
            () = host.clock.sleep(wait) => {}
            () = sooner(&mut changed, wait) => {}
            () = samples.closed() => {}
        }
    }
}

/// Waits until the interval of the samples is shorter than `wait`.
async fn sooner(pause: &mut watch::Receiver<Duration>, wait: Duration) {
    if pause.wait_for(|pause| *pause < wait).await.is_err() {
        std::future::pending::<()>().await;
    }
}
