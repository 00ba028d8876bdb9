//! Consumers that are told when a partition changes, so that they need not wait in each one.

use std::collections::BTreeMap;
use std::sync::Weak;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

use crate::runtime::messages::watcher::Watcher;
use crate::runtime::worker::logs::LocalLogs;
use crate::runtime::worker::logs::replica::Role;

/// The state of a replica on which the answer to a consumer at its end depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Visible {
    log_start: Offset,
    high_watermark: Offset,
    epoch: LeaderEpoch,
    leads: bool,
}

impl Visible {
    fn of(logs: &LocalLogs, partition: &PartitionId) -> Option<Self> {
        let (replica, log) = logs.replicas().get(partition).zip(logs.volume().log(partition))?;
        let (epoch, leads) = (replica.epoch, matches!(replica.role, Role::Leads(_)));
        Some(Self { log_start: log.log_start, high_watermark: log.high_watermark, epoch, leads })
    }
}

/// The subscribers of one volume. Those that have gone are dropped with the next change or subscription of their partition.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    /// Each list with the state of which it was told last.
    lists: BTreeMap<PartitionId, (Option<Visible>, Vec<Weak<Watcher>>)>,
}

impl Subscribers {
    pub(crate) fn add(&mut self, logs: &LocalLogs, partition: PartitionId, watcher: &Weak<Watcher>) {
        self.remove(partition, watcher);
        self.tell(logs, partition);
        let new = || (Visible::of(logs, &partition), Vec::new());
        self.lists.entry(partition).or_insert_with(new).1.push(watcher.clone());
    }

    pub(crate) fn remove(&mut self, partition: PartitionId, watcher: &Weak<Watcher>) {
        let Some((_, list)) = self.lists.get_mut(&partition) else { return };
        list.retain(|other| other.strong_count() > 0 && !other.ptr_eq(watcher));
        if list.is_empty() {
            self.lists.remove(&partition);
        }
    }

    /// Wakes the subscribers of a partition, if it has changed for them.
    pub(crate) fn tell(&mut self, logs: &LocalLogs, partition: PartitionId) {
        let Some((told, list)) = self.lists.get_mut(&partition) else { return };
        let visible = Visible::of(logs, &partition);
        if std::mem::replace(told, visible) == visible {
            return;
        }
        list.retain(|watcher| watcher.upgrade().inspect(|watcher| watcher.wake(partition)).is_some());
        if list.is_empty() || visible.is_none() {
            self.lists.remove(&partition);
        }
    }
}
