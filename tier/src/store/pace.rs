//! Lets a node back off as a whole, however many partitions it leads.

use std::time::Duration;

use plimsoll_host::Clock;
use tokio::sync::{Mutex, Semaphore};

/// Pause between two requests while all fail.
const PAUSE: Duration = Duration::from_millis(200);

/// Each request takes a credit, and each success gives two. So the rate falls while most requests fail, and doubles when they work.
pub(super) struct Pace {
    queue: Mutex<()>,
    credits: Semaphore,
    credits_max: usize,
}

impl Pace {
    pub(super) fn new(credits_max: usize) -> Self {
        Self { queue: Mutex::new(()), credits: Semaphore::new(credits_max), credits_max }
    }

    /// Waits for the turn of a request. Cancel safe.
    pub(super) async fn turn(&self, clock: &Clock) {
        let _first = self.queue.lock().await;
        if let Ok(Ok(credit)) = clock.timeout(PAUSE, self.credits.acquire()).await {
            credit.forget();
        }
    }

    pub(super) fn succeeded(&self) {
        self.credits.add_permits(self.credits_max.saturating_sub(self.credits.available_permits()).min(2));
    }
}
