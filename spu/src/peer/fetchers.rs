//! Runs one fetcher for each pair of a leader and a local volume that follows it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_host::log_budget::LogBudget;
use plimsoll_host::{Host, Task};

use super::fetcher::Fetcher;
use crate::runtime::{Following, NodeHandle};

/// Starts and ends fetchers as the metadata changes, until the node stops.
pub(super) async fn keep_fetchers(host: Host, node: NodeHandle) {
    let mut changes = node.following_changes();
    let mut stopping = node.stopping();
    let mut running: BTreeMap<Following, Task> = BTreeMap::new();
    let log_budget = LogBudget::new();
    let (mut known, mut wanted) = (None, BTreeSet::new());
    loop {
        changes.mark_unchanged();
        // Workers also signal the ends of their jobs. Only new metadata is worth a look at all partitions.
        let (image, identity) = (node.metadata(), node.identity());
        if known.as_ref().is_none_or(|(last, of)| !Arc::ptr_eq(last, &image) || *of != identity) {
            known = Some((image, identity));
            wanted = node.replication().following().into_iter().collect();
        }
        // Dropping the task of a fetcher ends it.
        running.retain(|following, _| wanted.contains(following));
        for following in &wanted {
            running.entry(following.clone()).or_insert_with(|| {
                let fetcher = Fetcher::new(host.clone(), node.clone(), following.clone(), log_budget.clone());
                host.tasks.spawn("fetcher", fetcher.run())
            });
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            _ = stopping.wait_for(|stopping| *stopping) => return,
        }
    }
}
