//! Reactions of a node to a lack of memory.
//!
//! | level | reaction |
//! |---|---|
//! | pressure | the page cache forgets old records |
//! | critical | new records are refused, too |
//!
//! Heartbeats, replication and commits of offsets go on at every level. At every level, producers and followers wait for
//! a disk that is too slow for them, because the records that it lacks take memory from all processes.

use std::sync::{Arc, Weak};
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::log_budget::{Key, LogBudget};
use plimsoll_host::memory::{Assessment, Judge, MemoryLevel, limits};

use super::Shared;

/// An answer that lacks memory shrinks to this size, or to one larger batch.
pub(crate) const SHRUNK_BYTES: usize = 64 << 10;
/// Pause between two looks at the memory.
const LOOK: Duration = Duration::from_millis(250);

/// Watches the memory until the node is gone. Has a thread of its own, because the kernel may take long to
/// answer when memory is short.
pub(crate) fn watch(host: &Host, shared: &Arc<Shared>, log_budget: &LogBudget) {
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
        MemoryLevel::Ok => ("ok", "the node works normally again"),
        MemoryLevel::Pressure => ("pressure", "the page cache forgets old records"),
        MemoryLevel::Critical => ("critical", "new records are refused with MEMORY_PRESSURE"),
    };
    let Some(suppressed) = log_budget.report(Key::new("memory", "node", kind), now) else { return };
    if found.level > before {
        tracing::warn!(suppressed, "{found}; {reaction}");
    } else {
        tracing::info!(suppressed, "{found}; {reaction}");
    }
}
