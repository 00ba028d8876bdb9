//! Requests about the back-up in the object store, and its age.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use plimsoll_proto::backup::{INTERVAL_MS, add_leadership};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::change_backup_request::Step as Asked;
use plimsoll_proto::v1::{self, ErrorDetail, backup_entry::Step, entry::Change};

use super::adoption::FormerLogs;
use super::recovery;
use crate::cluster::{ClusterState, has_lost_store, object_store};
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// The last report of each node. It stays true for as long as the node leads the same partitions. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reports(Arc<Mutex<BTreeMap<SpuId, v1::BackupProgress>>>);

impl Reports {
    /// Returns the times up to which every partition is backed up. `None` unless the reports cover each one.
    fn exchange(
        &self,
        state: &ClusterState,
        sender: SpuId,
        report: v1::BackupProgress,
    ) -> Option<v1::BackupProgress> {
        let mut reports = self.0.lock().ignore_poison();
        reports.insert(sender, report);
        let mut expected = BTreeMap::<SpuId, u64>::new();
        for (id, _, partition) in state.partitions() {
            let sum = expected.entry(partition.leader_spu()?).or_default();
            *sum = add_leadership(*sum, id, partition.leader_epoch);
        }
        expected.into_iter().try_fold(report, |oldest, (spu, leaderships)| {
            let other = reports.get(&spu).filter(|other| other.leaderships == leaderships)?;
            Some(v1::BackupProgress {
                complete_ms: oldest.complete_ms.min(other.complete_ms),
                records_ms: oldest.records_ms.min(other.records_ms),
                leaderships: 0,
            })
        })
    }
}

fn entry(step: Step) -> Change {
    Change::ChangeBackup(v1::BackupEntry { step: Some(step) })
}

/// A controller that was just elected would take the start of a back-up from its own clock. If that is ahead, the back-up
/// would neither advance nor count as behind.
fn require_cluster_time(shared: &Shared) -> Result<(), ErrorDetail> {
    let agreed_ms = shared.time.borrow().agreed_ms(shared.host.clock.now());
    agreed_ms.map(drop).ok_or_else(|| {
        answer::no_quorum(
            "the leading controller has not learned the cluster time from the storage nodes yet",
        )
    })
}

pub(crate) async fn configure(
    shared: &Shared,
    request: v1::ConfigureObjectStoreRequest,
) -> Result<v1::ConfigureObjectStoreResponse, ErrorDetail> {
    let state = &shared.current().await?.state;
    let unchanged = v1::ConfigureObjectStoreResponse { version: state.version().0 };
    if request.spills.is_none() && request.backup_interval_ms.is_none() && !request.starts_afresh {
        return Ok(unchanged);
    }
    if request.backup_interval_ms.is_some_and(|ms| ms > 0 && !INTERVAL_MS.contains(&ms)) {
        return Err(answer::invalid("the interval of the back-up must be 5 seconds to 7 days"));
    }
    super::remote::allow(shared, &v1::TopicConfig { remote_storage: true, ..Default::default() }).await?;
    if request.starts_afresh {
        state.feature_level().require(Feature::FreshStore).map_err(|detail| *detail)?;
    }
    let has_no_backup = object_store(state).is_some_and(|store| store.backup.is_none());
    if request.starts_afresh || (request.backup_interval_ms > Some(0) && has_no_backup) {
        require_cluster_time(shared)?;
    }
    match object_store(state) {
        Some(store) if store.is_read_only => Err(answer::invalid("this cluster only reads its object store")),
        Some(store) if store.is_recovering() => {
            Err(answer::invalid("a recovery has not ended; see `plimsoll cluster health`"))
        }
        _ if request.starts_afresh && !has_lost_store(state) => Err(answer::invalid(
            "the store is not known to be lost: every running storage node must reach it, and find no marker there; \
             create the bucket or the directory again, empty, and see `plimsoll doctor`",
        )),
        _ if request.dry_run => Ok(unchanged),
        _ => Ok(v1::ConfigureObjectStoreResponse {
            version: shared.change(entry(Step::Configure(request))).await?.0,
        }),
    }
}

pub(crate) async fn change(
    shared: &Shared,
    asked: v1::ChangeBackupRequest,
) -> Result<v1::ChangeBackupResponse, ErrorDetail> {
    let view = shared.current().await?;
    request::cluster(&view.state, &asked.cluster_id)?;
    request::sender(&view.state, asked.spu_id, asked.incarnation)?;
    let store = object_store(&view.state);
    let mut answer = v1::ChangeBackupResponse { version: view.state.version().0, ..Default::default() };
    let change = match asked.step.ok_or_else(|| answer::invalid("the request has no step"))? {
        Asked::Progress(report) => {
            // An older report is about a back-up that was deleted.
            let since_ms = store.and_then(|store| store.backup).map_or(u64::MAX, |backup| backup.since_ms);
            let of_all = shared.backup_reports.exchange(&view.state, SpuId(asked.spu_id), report);
            let counted = |ms: u64| if ms >= since_ms { ms } else { 0 };
            answer.complete_ms = of_all.map_or(0, |times| counted(times.complete_ms));
            answer.records_ms = of_all.map_or(0, |times| counted(times.records_ms));
            None
        }
        Asked::SavedMs(saved_ms) => Some(entry(Step::SavedMs(saved_ms))),
        Asked::Saved(times) => Some(entry(Step::Saved(times))),
        Asked::Refilled(refilled) => Some(entry(Step::Refilled(refilled))),
        Asked::Check(start) => {
            recovery::check(shared, &view, &start).await?;
            let layout = recovery::layout(shared, &view.state)?;
            answer.room_bytes = layout.room_bytes();
            answer.remote_from_bytes = recovery::remote_from_bytes(&layout, &view.state, &start.downloads)?;
            None
        }
        Asked::Place(start) => {
            let layout = recovery::layout(shared, &view.state)?;
            let placed = recovery::place(&layout, &view.state, &start.downloads, 0)?.partitions;
            let info = |it: v1::PartitionPlacement| v1::PartitionInfo {
                replicas: it.replicas,
                ..Default::default()
            };
            answer.placed = placed.into_iter().map(info).collect();
            None
        }
        Asked::Begin(start) => require_cluster_time(shared).map(|()| Some(entry(Step::Begin(start))))?,
        Asked::FindTopics(_) => {
            answer.found = FormerLogs::ask(shared, &view.state, Bytes::new()).await?.topics()?;
            None
        }
        Asked::Topic(topic) => {
            let former = FormerLogs::ask(shared, &view.state, topic.topic_id.clone()).await?;
            recovery::topic(shared, &view.state, topic, &former)?.map(Change::CreateTopic)
        }
        Asked::Adopted(_) => view.state.is_adopting().then(|| entry(Step::Adopted(true))),
        Asked::Users(_) | Asked::Finish(_) if store.is_some_and(|store| store.recovering_from.is_empty()) => {
            None
        }
        Asked::Users(access) => Some(entry(Step::Users(access))),
        Asked::Finish(access) => {
            recovery::await_offsets_topic(shared).await?;
            require_cluster_time(shared)?;
            Some(entry(Step::Finish(access)))
        }
    };
    if let Some(change) = change {
        answer.version = shared.change(change).await?.0;
    }
    Ok(answer)
}

/// The entry that raises or ends the alert, if one is due. Pure.
pub(crate) fn next_note(state: &ClusterState, now_ms: u64) -> Option<Change> {
    let backup = object_store(state).filter(|store| store.backs_up_within().is_some())?.backup?;
    let is_behind = now_ms.saturating_sub(backup.complete_ms.max(backup.since_ms)) > backup.interval_ms;
    let has_lost_its_node =
        is_behind && state.spu(SpuId(backup.behind_spu_id)).is_none() && !state.spus().is_empty();
    (is_behind != (backup.behind_index > 0) || has_lost_its_node).then(|| entry(Step::IsBehind(is_behind)))
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::LeaderEpoch;

    use super::*;
    use crate::cluster::testing::{Cluster, P0};

    #[test]
    fn only_a_report_of_the_present_leadership_counts() {
        let (state, reports) = (Cluster::with_topic().state, Reports::default());
        let partition = state.partition(P0).unwrap();
        let (leader, epoch) = (partition.leader_spu().unwrap(), partition.leader_epoch);
        let oldest = v1::BackupProgress { complete_ms: 5, records_ms: 7, leaderships: 0 };
        let led_in = |epoch| v1::BackupProgress { leaderships: add_leadership(0, P0, epoch), ..oldest };
        let other = SpuId(leader.0 % 3 + 1);
        let idle = v1::BackupProgress { complete_ms: 9, records_ms: 9, leaderships: 0 };
        assert_eq!(reports.exchange(&state, other, idle), None);
        assert_eq!(reports.exchange(&state, leader, idle), None);
        assert_eq!(reports.exchange(&state, leader, led_in(LeaderEpoch(epoch.0 - 1))), None);
        assert_eq!(reports.exchange(&state, leader, led_in(epoch)), Some(oldest));
        assert_eq!(reports.exchange(&state, other, idle), Some(oldest));
    }
}
