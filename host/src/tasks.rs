//! The only module that spawns tasks and threads.

pub(crate) mod migration;
mod shortcut;

use std::future::Future;
use std::pin::Pin;

use tokio::sync::watch;

pub use migration::{MigrationTarget, TaskGroup};
pub use shortcut::Shortcut;

const LOWEST_PRIORITY: i32 = 19;

/// A future that stays on the thread that created it.
pub type LocalFuture = Pin<Box<dyn Future<Output = ()>>>;

/// Spawns tasks on the current runtime, and threads with a thread of their own.
#[derive(Clone, Debug)]
pub struct Tasks {
    mode: Mode,
}

#[derive(Clone, Copy, Debug)]
enum Mode {
    /// A thread is an operating system thread with its own runtime.
    Threads,
    /// A thread is a local task in the single thread of a simulation.
    OneThread,
}

/// A running task; aborted when dropped.
#[derive(Debug)]
#[must_use = "a task is aborted when its handle is dropped"]
pub struct Task {
    handle: Option<tokio::task::JoinHandle<()>>,
}

impl Task {
    /// Stops the task at its next await.
    pub fn abort(&self) {
        if let Some(handle) = &self.handle {
            handle.abort();
        }
    }

    /// Returns whether the task has ended or was aborted.
    pub fn is_finished(&self) -> bool {
        self.handle.as_ref().is_none_or(tokio::task::JoinHandle::is_finished)
    }

    /// Lets the task run on without a handle.
    pub fn detach(mut self) {
        self.handle = None;
    }

    /// Waits until the task has ended. Cancel safe.
    pub async fn finished(&mut self) {
        if let Some(handle) = &mut self.handle {
            // The runtime has already reported a panic of the task.
            drop(handle.await);
            self.handle = None;
        }
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.abort();
    }
}

/// A running thread. It ends when its future does; dropping the handle does not stop it.
#[derive(Clone, Debug)]
pub struct Thread {
    done: watch::Receiver<bool>,
}

impl Thread {
    /// Returns whether the thread's future has ended.
    pub fn is_finished(&self) -> bool {
        *self.done.borrow() || self.done.has_changed().is_err()
    }

    /// Waits until the thread's future has ended. Cancel safe.
    pub async fn finished(&mut self) {
        // An error means that the thread is gone, so it has ended too.
        drop(self.done.wait_for(|done| *done).await);
    }
}

impl Tasks {
    /// Runs threads on real threads.
    pub fn threads() -> Self {
        Self { mode: Mode::Threads }
    }

    /// Runs everything in the thread of a simulation. Threads must be started inside a `LocalSet`.
    pub fn one_thread() -> Self {
        Self { mode: Mode::OneThread }
    }

    /// Runs `future` on the current runtime. It must not block.
    pub fn spawn(&self, _name: &'static str, future: impl Future<Output = ()> + Send + 'static) -> Task {
        spawn_boxed(Box::pin(future))
    }

    /// Runs a future on its own thread: a thread with its own runtime, where the future may block. Other work
    /// can't starve it.
    ///
    /// # Panics
    /// If the operating system has no thread left.
    pub fn spawn_thread(&self, name: &str, make: impl FnOnce() -> LocalFuture + Send + 'static) -> Thread {
        self.spawn_thread_at(name, 0, make)
    }

    /// Runs work that may block on its own thread. In a simulation, a task that serves a request can call this, but not
    /// [`Tasks::spawn_thread`].
    ///
    /// # Panics
    /// As [`Tasks::spawn_thread`].
    pub fn spawn_blocking(&self, name: &'static str, work: impl FnOnce() + Send + 'static) {
        match self.mode {
            Mode::Threads => drop(self.spawn_thread(name, move || Box::pin(async move { work() }))),
            Mode::OneThread => self.spawn(name, async move { work() }).detach(),
        }
    }

    /// As [`Tasks::spawn_thread`], for work that gets a processor only when no other work needs it.
    ///
    /// # Panics
    /// As [`Tasks::spawn_thread`].
    pub fn spawn_idle_thread(
        &self,
        name: &str,
        make: impl FnOnce() -> LocalFuture + Send + 'static,
    ) -> Thread {
        self.spawn_thread_at(name, LOWEST_PRIORITY, make)
    }

    /// As [`Tasks::spawn_thread`], for a [`MigrationTarget`]. Its future waits in one queue with the migrated tasks. Otherwise the
    /// runtime would look at its sockets and timers between each of them and the future.
    ///
    /// # Panics
    /// As [`Tasks::spawn_thread`].
    pub fn spawn_migration_target(
        &self,
        name: &str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Thread {
        let tasks = self.clone();
        self.spawn_thread(name, move || match tasks.mode {
            Mode::Threads => Box::pin(async move { tasks.spawn("thread", future).finished().await }),
            Mode::OneThread => Box::pin(future),
        })
    }

    /// Makes the calling thread a target. In a simulation no task migrates.
    pub fn migration_target(&self) -> MigrationTarget {
        MigrationTarget::here(match self.mode {
            Mode::Threads => migration::GROUPS_MAX,
            Mode::OneThread => 0,
        })
    }

    fn spawn_thread_at(
        &self,
        name: &str,
        niceness: i32,
        make: impl FnOnce() -> LocalFuture + Send + 'static,
    ) -> Thread {
        let (ended, done) = watch::channel(false);
        match self.mode {
            Mode::Threads => {
                std::thread::Builder::new()
                    .name(name.to_owned())
                    .spawn(move || {
                        if niceness > 0 {
                            // On Linux this affects only this thread. If the system refuses it, the work runs
                            // at normal priority.
                            let _ = rustix::process::nice(niceness);
                        }
                        let runtime = tokio::runtime::Builder::new_current_thread()
                            .enable_all()
                            .build()
                            .expect("a current-thread runtime needs only a few descriptors at start");
                        let local = tokio::task::LocalSet::new();
                        local.block_on(&runtime, async move { make().await });
                        ended.send_replace(true);
                    })
                    .expect("the operating system gives a thread for each thread at start");
            }
            Mode::OneThread => {
                tokio::task::spawn_local(async move {
                    make().await;
                    ended.send_replace(true);
                });
            }
        }
        Thread { done }
    }
}

/// Takes a box, because the compiler makes a copy of tokio's code for each type of future.
#[expect(clippy::disallowed_methods, reason = "this is the seam")]
fn spawn_boxed(future: Pin<Box<dyn Future<Output = ()> + Send>>) -> Task {
    Task { handle: Some(tokio::spawn(future)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_thread_runs_on_its_own_thread_and_tells_its_end() {
        let here = std::thread::current().id();
        let (send, receive) = tokio::sync::oneshot::channel();
        let mut thread = Tasks::threads().spawn_thread("t", move || {
            Box::pin(async move {
                let _ = send.send(std::thread::current().id());
            })
        });
        assert_ne!(receive.await.expect("the thread answers"), here);
        thread.finished().await;
        assert!(thread.is_finished());
    }

    #[tokio::test]
    async fn a_target_and_its_migrated_tasks_run_in_the_order_of_their_wakes() {
        let (tell, mut told) = tokio::sync::mpsc::channel(2);
        let mut thread = Tasks::threads().spawn_migration_target("t", async move {
            let (wake, woken) = tokio::sync::oneshot::channel();
            let later = tell.clone();
            let _migrated = Tasks::threads().spawn("migrated", async move {
                wake.send(()).unwrap();
                Tasks::threads().spawn("later", async move { later.try_send("migrated").unwrap() }).detach();
            });
            woken.await.unwrap();
            tell.try_send("thread").unwrap();
        });
        assert_eq!(told.recv().await, Some("thread"));
        thread.finished().await;
    }

    #[tokio::test]
    async fn a_dropped_task_is_aborted() {
        let (send, receive) = tokio::sync::oneshot::channel::<()>();
        drop(Tasks::threads().spawn("t", async move {
            std::future::pending::<()>().await;
            drop(send);
        }));
        assert!(receive.await.is_err());
    }
}
