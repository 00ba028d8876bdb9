//! Counts the open files of the process, for its heartbeats.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::{Host, OpenFiles};

use super::Shared;

/// Pause between two counts of the open files.
const COUNT: Duration = Duration::from_secs(2);

/// Counts the open files until the node is gone. Heartbeats take the last number, because a count can take
/// milliseconds.
pub(crate) fn watch(host: &Host, shared: &Arc<Shared>) {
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
