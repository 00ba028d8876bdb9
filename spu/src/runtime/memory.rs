//! Reactions of a node to a lack of memory.
//!
//! | level | reaction |
//! |---|---|
//! | pressure | buffers for requests are halved; the page cache forgets old records |
//! | critical | new records are refused, too |
//!
//! Heartbeats, replication and commits of offsets go on at every level. At every level, producers and followers wait for
//! a disk that is too slow for them, because the records that it lacks take memory from all processes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use plimsoll_host::Host;
use plimsoll_host::log_budget::{Key, LogBudget};
use plimsoll_host::memory::{Assessment, Judge, MemoryLevel, limits};

use super::NodeHandle;
use super::work::{Shared, VolumeDoor};
use super::worker::Worker;

/// Pause between two looks at the memory.
const LOOK: Duration = Duration::from_millis(250);
/// Pause between two times that the page cache is told to forget old records.
const FORGET: Duration = Duration::from_secs(10);

/// Watches the memory until the node is gone. Has a thread of its own, because the kernel may take long to
/// answer when memory is short.
pub(super) fn watch(host: &Host, shared: &Arc<Shared>, log_budget: &LogBudget) {
    if host.memory.is_told() {
        let (thread, shared, log_budget) = (host.clone(), Arc::downgrade(shared), log_budget.clone());
        host.tasks.spawn_thread("memory", move || Box::pin(look(thread, shared, log_budget)));
    }
}

async fn look(host: Host, shared: Weak<Shared>, log_budget: LogBudget) {
    let mut judge = Judge::default();
    loop {
        let now = host.clock.now();
        let found = judge.judge(&limits(&host.memory.read()), now);
        let Some(shared) = shared.upgrade() else { return };
        let before = shared.memory.borrow().level;
        if before != found.level {
            tell(&log_budget, before, &found, now);
        }
        shared.memory.send_replace(found);
        drop(shared);
        host.clock.sleep(LOOK).await;
    }
}

/// Logs a change of the level, within the log budget.
fn tell(log_budget: &LogBudget, before: MemoryLevel, found: &Assessment, now: Duration) {
    let (kind, reaction) = match found.level {
        MemoryLevel::Ok => ("ok", "all buffers have their full size again"),
        MemoryLevel::Pressure => ("pressure", "buffers for requests are halved"),
        MemoryLevel::Critical => ("critical", "new records are refused with MEMORY_PRESSURE"),
    };
    let Some(suppressed) = log_budget.report(Key::new("memory", "node", kind), now) else { return };
    if found.level > before {
        tracing::warn!(suppressed, "{found}; {reaction}");
    } else {
        tracing::info!(suppressed, "{found}; {reaction}");
    }
}

impl NodeHandle {
    /// Number of bytes that each byte of a request counts in a budget. It is 2 while memory is short, which
    /// halves all budgets without a change of their size.
    pub fn memory_weight(&self) -> usize {
        if self.shared().memory.borrow().level > MemoryLevel::Ok { 2 } else { 1 }
    }

    /// Returns when memory is not short. Cancel safe.
    pub async fn memory_ok(&self) {
        // The sender lives as long as this handle.
        drop(self.shared().memory.subscribe().wait_for(|found| found.level == MemoryLevel::Ok).await);
    }

    /// Returns when a disk is slower than its producers. A read from such a disk may take long. Cancel safe.
    pub async fn disk_behind(&self) {
        let behind =
            async |door: &VolumeDoor| door.view.clone().wait_for(|view| view.is_behind).await.is_ok();
        let mut volumes: FuturesUnordered<_> = self.doors().values().map(behind).collect();
        while let Some(is_behind) = volumes.next().await {
            if is_behind {
                return;
            }
        }
        // All workers have ended.
        std::future::pending().await
    }
}

impl Worker {
    fn is_short_of_memory(&self) -> bool {
        self.shared.memory.borrow().level > MemoryLevel::Ok
    }

    /// Lets the page cache forget old records while memory is short.
    pub(super) fn save_memory(&mut self, now: Duration) {
        let is_due = self.disk.forgot_at.is_none_or(|at| now.saturating_sub(at) >= FORGET);
        if is_due && self.is_short_of_memory() {
            self.disk.forgot_at = Some(now);
            self.volume.forget_cold();
        }
    }
}
