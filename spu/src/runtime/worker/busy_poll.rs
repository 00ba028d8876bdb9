//! Keeps a thread awake between small batches that come quickly (`docs/design/runtime.md#sessions-on-the-thread-of-their-volume`).
//!
//! A processor that has slept is slow to start. Each batch or sync earns the thread some time awake, and each wait uses
//! time up. So a light load never keeps the thread awake.

use std::time::Duration;

use plimsoll_host::Clock;
use tokio::sync::mpsc;

/// Time that one batch or sync earns.
const EARNED: Duration = Duration::from_micros(250);
/// Longest time awake in one wait.
const AWAKE_MAX: Duration = Duration::from_micros(500);
/// The thread stays awake from the first of these savings on. It saves no more than the second.
const SAVED: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(2));
/// The thread offers its processor to other threads this often.
const OFFER_EVERY: Duration = Duration::from_micros(20);
/// If they keep it for this long, the machine is busy. A thread that sleeps gets a processor sooner then.
const BUSY_FROM: Duration = Duration::from_micros(500);
/// On a busy machine the thread tries again after so many times the time that it has lost, and at the latest after a second.
const BUSY_FACTOR: u32 = 50;

#[derive(Debug, Default)]
pub(crate) struct BusyPoll {
    saved: Duration,
    /// The machine counts as busy until then.
    busy_until: Duration,
}

impl BusyPoll {
    /// Lets the other tasks of the thread run for a while, without any sleep. Cancel safe.
    pub(crate) async fn stay_awake(&mut self, clock: &Clock) {
        let (began, mut offer_at) = (clock.now(), Duration::ZERO);
        let mut now = began;
        while now < began + self.time(now) {
            // The runtime looks at the sockets meanwhile.
            tokio::task::yield_now().await;
            now = clock.now();
            if now >= offer_at {
                std::thread::yield_now();
                let offered_at = std::mem::replace(&mut now, clock.now());
                self.offered(now.saturating_sub(offered_at), now);
                offer_at = now + OFFER_EVERY;
            }
        }
    }

    /// Returns the next message of a queue, and stays awake for it if they come quickly.
    pub(crate) async fn receive<T>(&mut self, clock: &Clock, queue: &mut mpsc::Receiver<T>) -> Option<T> {
        let began = clock.now();
        let message = tokio::select! {
            biased;
            message = queue.recv() => message,
            () = self.stay_awake(clock) => queue.recv().await,
        };
        self.waited(clock.now().saturating_sub(began), true);
        message
    }

    /// Notes a wait of the thread, awake or not.
    pub(crate) fn waited(&mut self, time: Duration, earns: bool) {
        let earned = if earns { EARNED } else { Duration::ZERO };
        self.saved = (self.saved + earned).saturating_sub(time).min(SAVED.1);
    }

    /// Time for which the thread may stay awake in this wait.
    fn time(&self, now: Duration) -> Duration {
        if self.saved >= SAVED.0 && now >= self.busy_until { AWAKE_MAX } else { Duration::ZERO }
    }

    fn offered(&mut self, lost: Duration, now: Duration) {
        if lost >= BUSY_FROM {
            self.busy_until = now + (lost * BUSY_FACTOR).min(Duration::from_secs(1));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const US: Duration = Duration::from_micros(1);

    /// Returns the share of the waiting time that the thread is awake, in percent.
    fn awake(wait_us: impl Fn(u32) -> u32, for_batch: bool) -> u128 {
        let (mut poll, mut now, mut awake) = (BusyPoll::default(), Duration::ZERO, Duration::ZERO);
        for wait in (0..10_000).map(|number| US * wait_us(number)) {
            awake += poll.time(now).min(wait);
            now += wait;
            poll.waited(wait, for_batch);
        }
        100 * awake.as_micros() / now.as_micros()
    }

    fn after_a_burst() -> BusyPoll {
        let mut poll = BusyPoll::default();
        (0..1000).for_each(|_| poll.waited(Duration::ZERO, true));
        poll
    }

    #[test]
    fn a_thread_stays_awake_between_quick_batches() {
        assert_eq!(awake(|_| 200, true), 99);
        assert_eq!(awake(|number| if number % 2 == 0 { 400 } else { 10 }, true), 99, "some are late");
    }

    #[test]
    fn a_light_load_never_keeps_it_awake() {
        assert_eq!(awake(|_| 250, true), 0);
        assert_eq!(awake(|number| if number % 4 == 0 { 1500 } else { 5 }, true), 0, "small bursts");
        assert_eq!(awake(|_| 5, false), 0, "other work");
        let mut poll = after_a_burst();
        poll.waited(1100 * US, true);
        poll.waited(1100 * US, true);
        assert_eq!(poll.time(Duration::ZERO), Duration::ZERO, "the burst is over");
    }

    #[test]
    fn it_sleeps_while_other_threads_need_the_processor() {
        let mut poll = after_a_burst();
        for (lost_us, pause_ms) in [(100, 0), (3000, 150), (5_000_000, 1000)] {
            poll.offered(lost_us * US, Duration::ZERO);
            let again = (0..).find(|ms| !poll.time(Duration::from_millis(*ms)).is_zero());
            assert_eq!(again, Some(pause_ms));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn messages_that_come_quickly_earn_time_and_none_is_lost() {
        let (clock, mut poll) = (Clock::simulated(0), BusyPoll::default());
        let (sender, mut queue) = mpsc::channel(1);
        for number in 0..8 {
            assert_eq!(poll.time(clock.now()).is_zero(), number < 4);
            let sending = async {
                tokio::task::yield_now().await;
                sender.send(number).await.unwrap();
            };
            assert_eq!(tokio::join!(poll.receive(&clock, &mut queue), sending).0, Some(number));
        }
    }

    #[tokio::test]
    async fn it_stays_awake_only_for_a_while() {
        let clock = Clock::real();
        assert!(BusyPoll::default().stay_awake(&clock).now_or_never().is_some());
        assert!(after_a_burst().stay_awake(&clock).now_or_never().is_none());
        clock.timeout(Duration::from_secs(20), after_a_burst().stay_awake(&clock)).await.unwrap();
    }
}
