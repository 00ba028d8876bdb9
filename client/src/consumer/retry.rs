//! Pauses between the attempts to reach the node of a partition.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::retry::Backoff;
use plimsoll_host::{Clock, Host};
use plimsoll_proto::image::MetadataImage;
use tokio::sync::watch;

const FIRST: Duration = Duration::from_millis(20);
const MAX: Duration = Duration::from_secs(1);

pub(super) struct Retry {
    clock: Clock,
    backoff: Backoff,
    /// Has seen the metadata up to the end of the last pause.
    images: watch::Receiver<Arc<MetadataImage>>,
    /// The highest leader epoch that was tried.
    leader_epoch: u32,
}

impl Retry {
    pub(super) fn new(host: &Host, mut images: watch::Receiver<Arc<MetadataImage>>) -> Self {
        images.mark_unchanged();
        Self {
            clock: host.clock.clone(),
            backoff: Backoff::new(FIRST, MAX, &host.random),
            images,
            leader_epoch: 0,
        }
    }

    /// Notes an attempt. A new leader begins with short pauses, because the failures of the old one say nothing about it.
    pub(super) fn tries(&mut self, leader_epoch: u32) {
        if leader_epoch > self.leader_epoch {
            self.leader_epoch = leader_epoch;
            self.backoff.reset();
        }
    }

    pub(super) fn succeeded(&mut self) {
        self.backoff.reset();
    }

    /// Waits for the backoff, or for new metadata. Metadata that has arrived during the failed attempt is new, too.
    pub(super) async fn pause(&mut self) {
        tokio::select! {
            biased;
            Ok(()) = self.images.changed() => {}
            () = self.clock.sleep(self.backoff.next_pause()) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn retry() -> (watch::Sender<Arc<MetadataImage>>, Retry) {
        let (images, seen) = watch::channel(Arc::new(MetadataImage::empty()));
        (images, Retry::new(&Host::real(), seen))
    }

    async fn pause(retry: &mut Retry, leader_epoch: u32) -> Duration {
        let began = retry.clock.now();
        retry.tries(leader_epoch);
        retry.pause().await;
        retry.clock.now().saturating_sub(began)
    }

    #[tokio::test(start_paused = true)]
    async fn metadata_that_arrives_during_an_attempt_ends_one_pause() {
        let (images, mut retry) = retry();
        images.send_modify(|_| {});
        assert_eq!(pause(&mut retry, 1).await, Duration::ZERO);
        assert!(pause(&mut retry, 1).await >= FIRST / 2);
        drop(images);
        assert!(pause(&mut retry, 1).await >= FIRST / 2, "the end of the metadata causes no tight loop");
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_new_leader_begins_with_short_pauses() {
        let (_images, mut retry) = retry();
        for _ in 0..8 {
            pause(&mut retry, 2).await;
        }
        for leader_epoch in [1, 2] {
            assert!(pause(&mut retry, leader_epoch).await >= MAX / 2);
        }
        assert!(pause(&mut retry, 3).await <= FIRST);
    }
}
