//! Runs a waiting task on the thread of its caller, instead of waking it.
//!
//! When four tasks wake each other in a row, tokio also wakes a second thread. That takes longer than a small write.

use std::future::{Future, poll_fn};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Poll, Waker};

use futures::future::BoxFuture;

/// A way to one task. It does not keep the task alive. The default leads nowhere.
#[derive(Clone, Debug, Default)]
pub struct Shortcut(Weak<Mutex<Shared>>);

struct Shared {
    /// `None` after its end.
    future: Option<BoxFuture<'static, ()>>,
    /// The waker of the task. `None` before its first poll.
    waker: Option<Waker>,
}

impl Shared {
    fn poll(&mut self) -> Poll<()> {
        let (Some(future), Some(waker)) = (&mut self.future, &self.waker) else { return Poll::Ready(()) };
        std::task::ready!(future.as_mut().poll(&mut Context::from_waker(waker)));
        self.future = None;
        Poll::Ready(())
    }
}

impl Shortcut {
    /// Returns the shortcut to `future`, and the future for its task.
    pub fn to(future: impl Future<Output = ()> + Send + 'static) -> (Self, impl Future<Output = ()> + Send) {
        let shared = Arc::new(Mutex::new(Shared { future: Some(Box::pin(future)), waker: None }));
        let shortcut = Self(Arc::downgrade(&shared));
        let task = poll_fn(move |cx| {
            let mut shared = shared.lock().unwrap_or_else(PoisonError::into_inner);
            shared.waker = Some(cx.waker().clone());
            shared.poll()
        });
        (shortcut, task)
    }

    /// Polls the future now, in place of `waker.wake()`. If its task is running or has not begun, wakes it as usual.
    /// Call it in the runtime of that task, and hold no lock that the future takes.
    pub fn run_or_wake(&self, waker: Waker) {
        let shared = self.0.upgrade();
        let free = shared.as_ref().and_then(|shared| shared.try_lock().ok());
        // A task whose future has ended must wake up, too, in order to end.
        if free.is_none_or(|mut shared| shared.poll().is_ready()) {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use futures::task::ArcWake;

    use super::*;

    #[derive(Default)]
    struct Count(AtomicU32);

    impl ArcWake for Count {
        fn wake_by_ref(count: &Arc<Self>) {
            count.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn the_caller_polls_a_waiting_task_and_wakes_any_other() {
        let (polls, wakes) = (Arc::<Count>::default(), Arc::<Count>::default());
        let (counted, waker) = (Arc::clone(&polls), futures::task::waker(Arc::clone(&wakes)));
        let (shortcut, task) = Shortcut::to(poll_fn(move |_| {
            if counted.0.fetch_add(1, Ordering::Relaxed) < 2 { Poll::Pending } else { Poll::Ready(()) }
        }));
        let mut task = Box::pin(task);
        let taken = || {
            shortcut.run_or_wake(waker.clone());
            [&polls, &wakes].map(|count| count.0.load(Ordering::Relaxed))
        };
        assert_eq!(taken(), [0, 1], "the task has not begun");
        assert!(task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        assert_eq!(taken(), [2, 1], "it waits");
        let shared = shortcut.0.upgrade().unwrap();
        let running = shared.lock().unwrap();
        assert_eq!(taken(), [2, 2], "it runs");
        drop(running);
        drop(shared);
        assert_eq!(taken(), [3, 3], "its future ends");
        assert!(task.as_mut().poll(&mut Context::from_waker(&waker)).is_ready());
        drop(task);
        assert_eq!(taken(), [3, 4], "it is gone");
    }
}
