//! The progress of mirrored topics, their alert, and their promotion (`docs/design/mirror.md`).
//!
//! Progress is no part of the metadata, so a report wakes no node and no client.

use std::collections::BTreeMap;
use std::sync::Arc;

use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::mirror::PROBLEM_BYTES_MAX;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1;

use super::apply::{Applying, expect};
use super::mirror_notes::Notes;
use super::{ClusterState, Effect, Mismatch, Topic};

const CODE: &str = "MIRROR_BEHIND";

/// Stored as one record.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Mirrors {
    /// One for each mirrored topic, by its name.
    #[prost(btree_map = "string, message", tag = "1")]
    progress: BTreeMap<String, v1::MirrorProgress>,
    #[prost(message, optional, tag = "2")]
    alert: Option<v1::Alert>,
    #[prost(message, optional, tag = "3")]
    notes: Option<Notes>,
}

fn changed<'a>(applying: &'a mut Applying<'_>) -> &'a mut Mirrors {
    applying.touched.mirrors = true;
    Arc::make_mut(&mut applying.state.mirrors)
}

/// Most bytes that the mirror of a topic takes in a snapshot.
pub(super) fn footprint(topic: &Topic) -> usize {
    let Some(mirror) = &topic.mirror else { return 0 };
    let progress = 140 + topic.name.len() + PROBLEM_BYTES_MAX + 5 * topic.partitions.len();
    64 + mirror.source_cluster.len() + if mirror.promoted_ms == 0 { progress } else { 0 }
}

/// Bytes that the notes of all mirrors take in a snapshot.
pub(super) fn notes_footprint(mirrors: &Mirrors) -> usize {
    mirrors.notes.as_ref().map_or(0, |notes| prost::Message::encoded_len(notes) + 8)
}

/// Returns the origin that a new topic keeps.
pub(super) fn begin(
    applying: &mut Applying<'_>,
    entry: &v1::CreateTopicEntry,
) -> Option<Box<v1::TopicMirror>> {
    let mut mirror = entry.mirror.clone()?;
    if mirror.promoted_ms == 0 {
        mirror.since_ms = applying.time_ms;
        let progress = v1::MirrorProgress { topic_id: entry.topic_id.clone(), ..Default::default() };
        changed(applying).progress.insert(entry.name.clone(), progress);
    }
    Some(mirror)
}

/// Forgets a deleted topic.
pub(super) fn forget(applying: &mut Applying<'_>, name: &str) {
    end(applying, name);
    if notes(applying.state).is_some_and(|notes| notes.of(name).is_some()) {
        changed(applying).notes.iter_mut().for_each(|notes| notes.forget(name));
    }
}

/// Forgets the progress of a topic. Returns false if it was not mirrored.
fn end(applying: &mut Applying<'_>, name: &str) -> bool {
    applying.state.mirrors.progress.contains_key(name) && changed(applying).progress.remove(name).is_some()
}

pub(super) fn apply(
    applying: &mut Applying<'_>,
    change: &v1::ChangeMirrorsRequest,
) -> Result<Effect, Mismatch> {
    expect(
        change.reports.iter().all(|report| report.problem.len() <= PROBLEM_BYTES_MAX),
        Mismatch::Malformed,
    )?;
    expect(Notes::are_valid(change), Mismatch::Malformed)?;
    let now_ms = applying.time_ms;
    for report in &change.reports {
        let Some((kept, _)) = progress_of(applying, &report.topic_id) else { continue };
        *kept = v1::MirrorProgress {
            reported_ms: now_ms,
            caught_up_ms: kept.caught_up_ms.max(report.caught_up_ms.min(now_ms)),
            complete_ms: kept.complete_ms.max(report.complete_ms.min(now_ms)),
            moved_ms: report.moved_ms.map(|ms| ms.min(now_ms).max(kept.moved_ms())),
            source_epochs: std::mem::take(&mut kept.source_epochs),
            topic_id: kept.topic_id.clone(),
            ..report.clone()
        };
    }
    for noted in &change.epochs {
        let Some((kept, partitions)) = progress_of(applying, &noted.topic_id) else { continue };
        kept.source_epochs.resize(partitions, 0);
        if let Some(epoch) = kept.source_epochs.get_mut(noted.partition as usize) {
            *epoch = noted.epoch.saturating_add(1).max(*epoch);
        }
    }
    for noted in &change.notes {
        let topic = TopicId::from_slice(&noted.topic_id).ok().and_then(|id| applying.state.topics.get(&id));
        if let Some(topic) = topic.filter(|topic| topic.mirror.is_some()).cloned() {
            changed(applying).notes.get_or_insert_default().add(&topic, noted);
        }
    }
    if let Some(acls) = &change.acls {
        changed(applying).notes.get_or_insert_default().add_acls(acls);
    }
    for id in change.promoted.iter().filter_map(|id| TopicId::from_slice(id).ok()) {
        promote(applying, id);
    }
    Ok(Effect::Done)
}

/// True if the change needs room that no topic has reserved.
pub fn adds_notes(change: &v1::ChangeMirrorsRequest) -> bool {
    !change.notes.is_empty() || change.acls.is_some()
}

/// The progress of a mirrored topic, and its number of partitions.
fn progress_of<'a>(applying: &'a mut Applying<'_>, id: &[u8]) -> Option<(&'a mut v1::MirrorProgress, usize)> {
    let topic = applying.state.topics.get(&TopicId::from_slice(id).ok()?)?.clone();
    Some((changed(applying).progress.get_mut(&topic.name)?, topic.partitions.len()))
}

fn promote(applying: &mut Applying<'_>, id: TopicId) {
    let Some(name) = applying.state.topic(id).map(|topic| topic.name.clone()) else { return };
    if end(applying, &name)
        && let Some(mirror) =
            applying.state.topics.get_mut(&id).and_then(|topic| Arc::make_mut(topic).mirror.as_mut())
    {
        mirror.promoted_ms = applying.time_ms.max(1);
        changed(applying).notes.iter_mut().for_each(|notes| notes.end_account(&name));
        applying.touched.topics.insert(id);
        applying.event(v1::ClusterEvent {
            kind: "topic_promoted".to_owned(),
            topic_id: id.to_bytes(),
            to: name,
            ..Default::default()
        });
    }
}

pub(super) fn set_behind(applying: &mut Applying<'_>, is_behind: bool) -> Result<Effect, Mismatch> {
    let state = &*applying.state;
    expect(is_outdated(state, is_behind), Mismatch::Unchanged)?;
    let owner = state.spus.keys().min_by_key(|spu| !state.spus().state(**spu).is_live());
    let alert = v1::Alert {
        id: format!("{CODE}/{}", applying.index),
        code: CODE.to_owned(),
        subject: "the mirror".to_owned(),
        spu_id: owner.map_or(0, |spu| spu.0),
        index: applying.index,
        since_ms: applying.time_ms,
        ..v1::Alert::default()
    };
    changed(applying).alert = is_behind.then_some(alert);
    let [from, to] = [!is_behind, is_behind].map(|it| if it { "behind" } else { "ok" }.to_owned());
    applying.event(v1::ClusterEvent { kind: "mirror_state".to_owned(), from, to, ..Default::default() });
    Ok(Effect::Done)
}

/// True if the alert must begin or end, or needs another node.
fn is_outdated(state: &ClusterState, is_behind: bool) -> bool {
    state
        .mirrors
        .alert
        .as_ref()
        .map_or(is_behind, |alert| !is_behind || state.spu(SpuId(alert.spu_id)).is_none())
}

/// The entry that raises or ends the alert, if one is due.
pub fn next_note(state: &ClusterState, now_ms: u64) -> Option<v1::entry::Change> {
    let is_in_danger =
        progress(state).any(|(name, progress)| progress.danger(since_ms(state, name), now_ms).is_some());
    let is_behind = is_in_danger || short_accounts(state) > 0;
    is_outdated(state, is_behind).then_some(v1::entry::Change::IsMirrorBehind(is_behind))
}

fn since_ms(state: &ClusterState, name: &str) -> u64 {
    state.topic_by_name(name).and_then(|(_, topic)| topic.mirror.as_ref()).map_or(0, |origin| origin.since_ms)
}

fn short_accounts(state: &ClusterState) -> usize {
    let accounts =
        notes(state).into_iter().flat_map(Notes::topics).filter_map(|(_, notes)| notes.account.as_ref());
    accounts.filter(|account| account.is_short).count()
}

/// `None` if no mirror has noted anything.
pub fn notes(state: &ClusterState) -> Option<&Notes> {
    state.mirrors.notes.as_ref()
}

pub(super) fn alert(state: &ClusterState, spu: SpuId) -> Option<v1::Alert> {
    state.mirrors.alert.as_ref().filter(|alert| alert.spu_id == spu.0).cloned()
}

/// Each mirrored topic with its last report.
pub fn progress(state: &ClusterState) -> impl Iterator<Item = (&str, &v1::MirrorProgress)> {
    state.mirrors.progress.iter().map(|(name, progress)| (name.as_str(), progress))
}

/// `None` without mirrored topics.
pub fn summary(state: &ClusterState) -> Option<v1::MirrorSummary> {
    let all = || state.mirrors.progress.values();
    let still = progress(state).filter(|(name, progress)| progress.stands_still(since_ms(state, name)));
    Some(v1::MirrorSummary {
        short_accounts: saturate::<u32>(short_accounts(state)),
        still_topics: saturate::<u32>(still.count()),
        topics: saturate::<u32>(all().len()),
        lag_records: all().map(|it| it.lag_records).fold(0, u64::saturating_add),
        stopped_partitions: all().map(|it| it.stopped_partitions).fold(0, u32::saturating_add),
        complete_ms: all().map(|it| it.complete_ms).min()?,
        reported_ms: all().map(|it| it.reported_ms).min()?,
        behind_ms: state.mirrors.alert.as_ref().map_or(0, |alert| alert.since_ms),
    })
}
