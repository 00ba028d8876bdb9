//! Spilling, the back-up in the object store, and the recovery from it (`docs/design/recovery.md`).

use std::sync::Arc;

use plimsoll_proto::backup::is_uploaded;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::group::{OFFSETS_TOPIC, is_internal};
use plimsoll_proto::ids::{PartitionId, SpuId};
use plimsoll_proto::quota::Quotas;
use plimsoll_proto::v1::{self, backup_entry::Step};

use super::apply::{Applying, expect};
use super::{ClusterState, Effect, Mismatch, Partition};

const CODE: &str = "BACKUP_BEHIND";
/// A recovered cluster takes its producer ids from the time, so that they lie above all that the old one has given out.
const PRODUCER_IDS_A_MILLISECOND: u64 = 1 << 10;

/// True if the cluster can take the back-up in this folder.
pub fn may_recover(state: &ClusterState, folder: &[u8]) -> bool {
    state.object_store.as_ref().is_some_and(|store| match store.recovering_from.is_empty() {
        true => is_unused(state) && store.folder.is_empty() && store.recovered_from.is_empty(),
        false => store.recovering_from == folder,
    })
}

/// True if users have created no topic.
pub fn is_unused(state: &ClusterState) -> bool {
    state.topics.values().all(|topic| is_internal(&topic.name))
}

/// True if the store has answered that it lacks its marker, and no live node can use it.
pub fn has_lost_store(state: &ClusterState) -> bool {
    let Some(fault) = state.object_store.as_ref().and_then(|store| store.fault.as_ref()) else {
        return false;
    };
    let mut live = state.spus.keys().filter(|spu| state.spus().state(**spu).is_live());
    fault.kind() == v1::StoreFaultKind::NoMarker && live.all(|spu| fault.spu_ids.contains(&spu.0))
}

/// Notes that a partition may have lost committed changes. An offset store then takes its groups from the back-up.
pub(super) fn doubt_groups(applying: &mut Applying<'_>, id: PartitionId) {
    let state = &mut *applying.state;
    let is_offset_store = state.topic(id.topic_id).is_some_and(|topic| topic.name == OFFSETS_TOPIC);
    if is_offset_store
        && let Some(store) = state.object_store.as_mut().filter(|store| store.backup.is_some())
        && !store.emptied_stores.contains(&id.index)
    {
        store.emptied_stores.push(id.index);
        undo_recent_trims(applying);
    }
}

/// The groups of the back-up may stand before a trim. So each log with remote storage begins again where its manifest does.
fn undo_recent_trims(applying: &mut Applying<'_>) {
    if !applying.state.feature_level().has(Feature::KeptTrims) {
        return;
    }
    let is_trimmed =
        |partition: &Partition| partition.remote.as_ref().is_some_and(|log| log.listed_start() < log.start);
    for (id, topic) in &mut applying.state.topics {
        if topic.config.remote_storage && topic.partitions.iter().any(is_trimmed) {
            for log in Arc::make_mut(topic).remote_logs_mut() {
                log.start = log.listed_start();
            }
            applying.touched.topics.insert(*id);
        }
    }
}

pub(super) fn apply(applying: &mut Applying<'_>, entry: &v1::BackupEntry) -> Result<Effect, Mismatch> {
    let Some(mut store) = applying.state.object_store.clone() else {
        expect(matches!(entry.step, Some(Step::Adopted(_))), Mismatch::OtherState)?;
        applying.state.is_adopting = false;
        return Ok(Effect::Done);
    };
    let from = condition(&store);
    match entry.step.as_ref().ok_or(Mismatch::Malformed)? {
        Step::Configure(wanted) => {
            expect(store.recovering_from.is_empty(), Mismatch::OtherState)?;
            if wanted.starts_afresh {
                start_afresh(applying, &mut store)?;
            }
            store.spills = wanted.spills.unwrap_or(store.spills);
            if let Some(interval_ms) = wanted.backup_interval_ms {
                let before = store.backup.unwrap_or(begun(interval_ms, applying.time_ms));
                store.backup = (interval_ms > 0).then_some(v1::BackupState { interval_ms, ..before });
            }
            if store.backup.is_none() {
                store.emptied_stores.clear();
            }
        }
        Step::SavedMs(complete_ms) => note_saved(&mut store, *complete_ms, 0)?,
        Step::Saved(times) => note_saved(&mut store, times.complete_ms, times.records_ms)?,
        Step::Users(access) => {
            expect(!store.recovering_from.is_empty(), Mismatch::Unchanged)?;
            set_users(applying, access)?;
        }
        Step::Refilled(refilled) => {
            let epoch = offset_stores(applying.state).find(|(index, _)| *index == refilled.partition);
            // A later leader may have lost the groups again.
            expect(epoch.is_some_and(|(_, epoch)| epoch == refilled.leader_epoch), Mismatch::OtherState)?;
            store.emptied_stores.retain(|index| *index != refilled.partition);
        }
        Step::IsBehind(is_behind) => {
            let backup = store.backup.as_mut().ok_or(Mismatch::OtherState)?;
            let owner =
                applying.state.spus.keys().min_by_key(|spu| !applying.state.spus().state(**spu).is_live());
            let alert = (applying.index, applying.time_ms, owner.map_or(0, |spu| spu.0));
            (backup.behind_index, backup.behind_ms, backup.behind_spu_id) =
                if *is_behind { alert } else { (0, 0, 0) };
        }
        Step::Begin(start) => begin(applying, &mut store, start)?,
        Step::Adopted(_) => {
            expect(store.recovering_from.is_empty(), Mismatch::OtherState)?;
            store.awaits_recovery = false;
            applying.state.is_adopting = false;
        }
        Step::Finish(access) => {
            expect(!store.recovering_from.is_empty(), Mismatch::Unchanged)?;
            set_users(applying, access)?;
            store.recovered_from = std::mem::take(&mut store.recovering_from);
            store.awaits_recovery = false;
            applying.state.is_adopting = false;
            if store.backup.is_some() {
                store.emptied_stores = offset_stores(applying.state).map(|(index, _)| index).collect();
                undo_recent_trims(applying);
            }
            store.backup =
                store.backup.map(|backup| v1::BackupState { since_ms: applying.time_ms, ..backup });
        }
    }
    let to = condition(&store);
    applying.state.object_store = Some(store);
    if from != to {
        drop_unwanted_logs(applying);
        let (kind, from, to) = ("backup_state".to_owned(), from.to_owned(), to.to_owned());
        applying.event(v1::ClusterEvent { kind, from, to, ..Default::default() });
    }
    Ok(Effect::Done)
}

/// Forgets the marker and all objects. The nodes then write a new marker, and the leaders upload what their disks have.
fn start_afresh(applying: &mut Applying<'_>, store: &mut v1::ObjectStoreInfo) -> Result<(), Mismatch> {
    expect(has_lost_store(applying.state), Mismatch::OtherState)?;
    store.marker.clear();
    store.fault.iter_mut().for_each(|fault| fault.set_kind(v1::StoreFaultKind::Unspecified));
    store.backup = store.backup.map(|backup| begun(backup.interval_ms, applying.time_ms));
    store.emptied_stores.clear();
    for (id, topic) in &mut applying.state.topics {
        for log in Arc::make_mut(topic).remote_logs_mut() {
            let v1::RemoteLog { start, version, recovered_epoch, .. } = *log;
            *log = v1::RemoteLog {
                start,
                version: version.saturating_add(1),
                recovered_epoch,
                ..Default::default()
            };
            applying.touched.topics.insert(*id);
        }
    }
    Ok(())
}

fn note_saved(store: &mut v1::ObjectStoreInfo, complete_ms: u64, records_ms: u64) -> Result<(), Mismatch> {
    // An emptied offset store needs the groups that belong to the records from before its loss.
    expect(store.emptied_stores.is_empty(), Mismatch::OtherState)?;
    let backup =
        store.backup.as_mut().filter(|backup| complete_ms >= backup.since_ms.max(backup.complete_ms));
    let backup = backup.ok_or(Mismatch::OtherState)?;
    backup.complete_ms = complete_ms;
    backup.records_ms = records_ms;
    Ok(())
}

/// A back-up without users leaves those of the new cluster alone.
fn set_users(applying: &mut Applying<'_>, access: &v1::Access) -> Result<(), Mismatch> {
    if *access != v1::Access::default() {
        applying.set_access(&v1::Access { since_index: applying.index, ..access.clone() })?;
    }
    Ok(())
}

/// The index and the leader epoch of each offset store.
fn offset_stores(state: &ClusterState) -> impl Iterator<Item = (u32, u32)> {
    let partitions = state.topic_by_name(OFFSETS_TOPIC).into_iter().flat_map(|(_, topic)| &topic.partitions);
    (0..).zip(partitions.map(|partition| partition.leader_epoch.0))
}

/// A back-up that has nothing yet.
pub(super) fn begun(interval_ms: u64, since_ms: u64) -> v1::BackupState {
    v1::BackupState { interval_ms, since_ms, ..Default::default() }
}

fn begin(
    applying: &mut Applying<'_>,
    store: &mut v1::ObjectStoreInfo,
    start: &v1::RecoveryStart,
) -> Result<(), Mismatch> {
    let catalog = start.catalog.as_ref().filter(|_| start.folder.len() == 16).ok_or(Mismatch::Malformed)?;
    let quotas =
        Quotas::from_wire(&catalog.quotas.clone().unwrap_or_default()).map_err(|_| Mismatch::Malformed)?;
    expect(may_recover(applying.state, &start.folder), Mismatch::OtherState)?;
    expect(store.is_read_only == start.claim.is_none(), Mismatch::OtherState)?;
    if let Some(claim) = start.claim {
        let is_newest = store.claim.is_none_or(|own| own == claim || own.generation < claim.generation);
        expect(is_newest, Mismatch::OtherState)?;
        (store.folder, store.claim, store.spills) = (start.folder.clone(), Some(claim), catalog.spills);
    }
    store.recovering_from = start.folder.clone();
    store.remote_from_bytes = start.remote_from_bytes;
    store.keeps_expired_at_ms = start.keeps_expired_at_ms;
    // Below this level, only a back-up has a catalog.
    let has_backup = catalog.interval_ms > 0 || !applying.state.feature_level().has(Feature::Adoption);
    store.backup = has_backup.then_some(v1::BackupState {
        complete_ms: catalog.complete_ms,
        records_ms: catalog.records_ms,
        ..begun(catalog.interval_ms, applying.time_ms)
    });
    let state = &mut *applying.state;
    state.next_producer_id =
        state.next_producer_id.max(applying.time_ms.saturating_mul(PRODUCER_IDS_A_MILLISECOND));
    (state.quotas, state.settings) =
        (Arc::new(quotas), Arc::new(catalog.settings.clone().unwrap_or_default()));
    (applying.touched.quotas, applying.touched.settings) = (true, true);
    Ok(())
}

fn condition(store: &v1::ObjectStoreInfo) -> &'static str {
    match store.backup {
        _ if !store.recovering_from.is_empty() => "recovering",
        None => "off",
        Some(backup) if backup.behind_index > 0 => "behind",
        Some(_) => "on",
    }
}

/// Empties the uploaded logs of topics that have neither remote storage nor a back-up. The next version refuses commits that
/// are on their way, and lets the leaders sweep all objects.
pub(super) fn drop_unwanted_logs(applying: &mut Applying<'_>) {
    let emptied = |version| v1::RemoteLog { version, ..Default::default() };
    let has_records =
        |partition: &Partition| partition.remote.as_deref().is_some_and(|log| *log != emptied(log.version));
    for (id, topic) in &mut applying.state.topics {
        if !is_uploaded(applying.state.object_store.as_ref(), &topic.config)
            && topic.partitions.iter().any(has_records)
        {
            for partition in &mut Arc::make_mut(topic).partitions {
                let version = partition.remote.as_ref().map_or(0, |log| log.version);
                partition.remote = Some(Box::new(emptied(version.saturating_add(1))));
            }
            applying.touched.topics.insert(*id);
        }
    }
}

/// The one alert for a back-up that is further behind than its interval.
pub(super) fn alert(state: &ClusterState, spu: SpuId) -> Option<v1::Alert> {
    let backup = state.object_store.as_ref()?.backup.filter(|backup| backup.behind_spu_id == spu.0)?;
    Some(v1::Alert {
        id: format!("{CODE}/{}", backup.behind_index),
        code: CODE.to_owned(),
        subject: "the back-up".to_owned(),
        spu_id: spu.0,
        index: backup.behind_index,
        since_ms: backup.behind_ms,
        ..v1::Alert::default()
    })
}
