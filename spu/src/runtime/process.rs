//! Memory and files that the node may still use, for its heartbeats.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::memory::MemoryLevel;
use plimsoll_host::{Host, OpenFiles};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::v1;

use super::NodeHandle;
use super::work::Shared;

/// Pause between two counts of the open files.
const COUNT: Duration = Duration::from_secs(2);

/// Counts the open files until the node is gone. Heartbeats take the last number, because a count can take
/// milliseconds.
pub(super) fn watch(host: &Host, shared: &Arc<Shared>) {
    let Some(files) = OpenFiles::of(host) else { return };
    shared.open_files.send_replace(files);
    let (host, shared) = (host.clone(), Arc::downgrade(shared));
    let tasks = host.tasks.clone();
    let counting = async move {
        loop {
            host.clock.sleep(COUNT).await;
            let Some(shared) = shared.upgrade() else { return };
            if let Some(files) = OpenFiles::of(&host) {
                shared.open_files.send_replace(files);
            }
        }
    };
    tasks.spawn("open files", counting).detach();
}

impl NodeHandle {
    /// Memory and files that the node may still use, as known from the last seconds.
    pub fn process_facts(&self) -> v1::ProcessFacts {
        let shared = self.shared();
        let (memory, files) = (shared.memory.borrow().clone(), *shared.open_files.borrow());
        let level = match memory.level {
            // Before the first look at the memory, and on a machine that tells nothing, there is no limit.
            _ if memory.tightest.is_none() => v1::MemoryLevel::Unspecified,
            MemoryLevel::Ok => v1::MemoryLevel::Ok,
            MemoryLevel::Pressure => v1::MemoryLevel::Pressure,
            MemoryLevel::Critical => v1::MemoryLevel::Critical,
        };
        let limit = memory.tightest.as_ref();
        v1::ProcessFacts {
            feature_level_max: FeatureLevel::NEWEST.to_wire(),
            memory: level.into(),
            memory_limit: limit.map(|limit| limit.of.name().to_owned()).unwrap_or_default(),
            memory_limit_bytes: limit.map_or(0, |limit| limit.bytes),
            memory_available_bytes: limit.map_or(0, |limit| limit.available),
            open_files: files.open,
            open_files_max: files.most.unwrap_or(0),
            refuses_connections: files.refuses_connections,
        }
    }
}
