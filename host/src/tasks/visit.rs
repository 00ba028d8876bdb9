//! Tasks that visit a thread while they exchange small messages with it, so that no message has to wake another thread.
//!
//! ```text
//!   home --(many small steps in a row, and a free seat)--> thread
//!   home <--(a large step, no step for a while, or the thread has ended)-- thread
//! ```
//! A thread may block for ever. So home never waits for it: it takes its tasks back, and their timers never leave.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::Task;
use crate::Clock;

/// Largest number of guests of a thread. Each takes some of its time.
pub(super) const SEATS: usize = 8;
/// A visit begins after so many steps, because moving costs about as much as a step.
const STEPS_MIN: u32 = 16;
/// A visit ends after this time without a step. A thread that hangs stops its guests for no longer.
const PAUSE_MAX: Duration = Duration::from_millis(50);

tokio::task_local! {
    static VISITED: Handle;
}

/// Returns the runtime of the thread that the calling task visits. `None` at home.
pub(crate) fn visited() -> Option<Handle> {
    VISITED.try_with(Handle::clone).ok()
}

pub(crate) fn is_visiting() -> bool {
    VISITED.try_with(|_| ()).is_ok()
}

/// The places of one thread for guests. Clones share them.
#[derive(Clone, Debug)]
pub struct Seats {
    thread: Handle,
    all: usize,
    free: Arc<Semaphore>,
}

impl Seats {
    pub(super) fn here(all: usize) -> Self {
        Self { thread: Handle::current(), all, free: Arc::new(Semaphore::new(all)) }
    }

    /// Number of guests.
    pub fn taken(&self) -> usize {
        self.all - self.free.available_permits()
    }

    /// Lets the guests run. A thread that has more work calls this between two pieces of it.
    pub async fn give_way(&self) {
        if self.taken() > 0 {
            // The runtime looks at the sockets only at the end of the first round.
            tokio::task::yield_now().await;
            tokio::task::yield_now().await;
        }
    }
}

/// Tasks that visit threads together: those of one connection. The default never leaves home.
#[derive(Clone, Debug, Default)]
pub struct Guest(Option<Arc<Party>>);

#[derive(Debug)]
struct Party {
    clock: Clock,
    steps: Mutex<Steps>,
    /// The thread on which the tasks should be.
    thread: watch::Sender<Option<Handle>>,
}

/// Small steps in a row, all for the same thread.
#[derive(Debug, Default)]
struct Steps {
    seats: Option<Arc<Semaphore>>,
    count: u32,
    last_at: Duration,
    seat: Option<OwnedSemaphorePermit>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Guest {
    /// A guest without tasks, at home.
    pub fn new(clock: Clock) -> Self {
        Self(Some(Arc::new(Party { clock, steps: Mutex::default(), thread: watch::Sender::new(None) })))
    }

    /// Runs `future` wherever this guest is. It must not block. The caller's runtime is its home.
    pub async fn run(self, future: impl Future<Output = ()> + Send + 'static) {
        let Some(party) = self.0 else { return future.await };
        let mut future: BoxFuture<'static, ()> = Box::pin(future);
        let mut wanted = party.thread.subscribe();
        loop {
            let thread = tokio::select! {
                biased;
                () = &mut future => return,
                Ok(thread) = wanted.wait_for(Option::is_some) => thread.clone(),
            };
            let Some(thread) = thread else { continue };
            let mut away = Away::on(thread, future);
            tokio::select! {
                biased;
                _ = wanted.changed() => {}
                () = away.task.finished() => party.begin_again(&mut lock(&party.steps)),
                () = party.paused() => {}
            }
            let Some(back) = away.take() else { return };
            future = back;
        }
    }

    /// Notes a small step for which this guest needs the thread of `seats`.
    pub fn step(&self, seats: &Seats) {
        let Some(party) = &self.0 else { return };
        let (now, mut steps) = (party.clock.now(), lock(&party.steps));
        let is_same = steps.seats.as_ref().is_some_and(|known| Arc::ptr_eq(known, &seats.free));
        if !is_same || now >= steps.last_at + PAUSE_MAX {
            party.begin_again(&mut steps);
            steps.seats = Some(Arc::clone(&seats.free));
        }
        (steps.count, steps.last_at) = (steps.count.saturating_add(1), now);
        if steps.count >= STEPS_MIN
            && steps.seat.is_none()
            && let Ok(seat) = Arc::clone(&seats.free).try_acquire_owned()
        {
            steps.seat = Some(seat);
            party.thread.send_replace(Some(seats.thread.clone()));
        }
    }

    /// Returns when the caller is at home. Call it before any work that takes long. Cancel safe.
    pub async fn go_home(&self) {
        let Some(party) = &self.0 else { return };
        party.begin_again(&mut lock(&party.steps));
        // Home polls each task that it takes back, so no waker is needed.
        poll_fn(|_| if is_visiting() { Poll::Pending } else { Poll::Ready(()) }).await;
    }
}

impl Party {
    /// Ends the visit, if there is one, and counts steps from zero.
    fn begin_again(&self, steps: &mut Steps) {
        if std::mem::take(steps).seat.is_some() {
            self.thread.send_replace(None);
        }
    }

    /// Ends the visit when the steps have paused for too long.
    async fn paused(&self) {
        loop {
            let until = {
                let mut steps = lock(&self.steps);
                let until = steps.last_at + PAUSE_MAX;
                if self.clock.now() >= until {
                    return self.begin_again(&mut steps);
                }
                until
            };
            self.clock.sleep_until(until).await;
        }
    }
}

/// A future that a thread polls. The thread holds the lock only while it does so, never while it blocks.
struct Away {
    future: Arc<Mutex<Option<BoxFuture<'static, ()>>>>,
    task: Task,
}

impl Away {
    fn on(thread: Handle, future: BoxFuture<'static, ()>) -> Self {
        let (home, future) = (Handle::current(), Arc::new(Mutex::new(Some(future))));
        let shared = Arc::clone(&future);
        let polling = poll_fn(move |cx| {
            // New timers and tasks belong to the runtime at home.
            let _home = home.enter();
            let mut slot = lock(&shared);
            // It stays out of the slot if it ends or panics.
            let Some(mut future) = slot.take() else { return Poll::Ready(()) };
            let polled = Pin::new(&mut future).poll(cx);
            *slot = polled.is_pending().then_some(future);
            polled
        });
        let handle = thread.spawn(VISITED.scope(thread.clone(), polling));
        Self { future, task: Task { handle: Some(handle) } }
    }

    /// `None` if the future has ended.
    fn take(&mut self) -> Option<BoxFuture<'static, ()>> {
        lock(&self.future).take()
    }
}

impl Drop for Away {
    /// A thread that hangs would never drop the future.
    fn drop(&mut self) {
        drop(self.take());
    }
}

#[cfg(test)]
mod tests;
