//! Notifications that receivers have taken. The next leading controller reads them here, so it neither repeats
//! a notification nor forgets to tell that a fault is over.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;
use super::node::Spu;
use super::state::ClusterState;

/// Most notes of one node. The oldest are dropped first.
const NOTES_MAX: usize = 1024;
/// Most alerts in one entry.
const ALERTS_MAX: usize = 4096;

const HOUR_MS: u64 = 3_600_000;
/// Notes of faults that are over are kept for this time, so that the next leader can repeat their ends.
const RESOLVED_KEPT_MS: u64 = HOUR_MS;
/// A receiver that did not answer for this time is not told any more that a former fault is over.
const UNRESOLVED_KEPT_MS: u64 = 24 * HOUR_MS;

impl ClusterState {
    /// The node that keeps the notes of an alert. The first node keeps those that concern no node.
    fn keeper_of(&self, alert: &v1::Alert) -> SpuId {
        if alert.spu_id > 0 {
            return SpuId(alert.spu_id);
        }
        let has_note =
            |spu: &Spu| spu.notified.iter().flat_map(|note| &note.alert).any(|noted| noted.id == alert.id);
        let keeper = self.spus().iter().find(|(_, spu)| has_note(spu)).or(self.spus().first_key_value());
        keeper.map_or(SpuId(0), |(id, _)| *id)
    }
}

impl Applying<'_> {
    /// Records that a receiver has taken notifications. Alerts of removed nodes are ignored.
    pub(super) fn note_notified(&mut self, change: &v1::NoteNotified) -> Result<Effect, Mismatch> {
        let count = change.firing.len().saturating_add(change.resolved.len());
        expect((1..=ALERTS_MAX).contains(&count) && !change.receiver.is_empty(), Mismatch::Malformed)?;
        let mut touched = BTreeSet::new();
        for (alert, resolved) in
            change.firing.iter().map(|alert| (alert, false)).chain(change.resolved.iter().map(|a| (a, true)))
        {
            let spu_id = self.state.keeper_of(alert);
            if let Some(spu) = self.state.spus.for_change().get_mut(&spu_id) {
                let notes = &mut Arc::make_mut(spu).notified;
                note(notes, &change.receiver, alert, resolved, self.time_ms);
                touched.insert(spu_id);
            }
        }
        for spu_id in touched {
            let firing = self.state.alerts().of_node(spu_id).into_iter().map(|alert| alert.id).collect();
            if let Some(spu) = self.state.spus.for_change().get_mut(&spu_id) {
                forget(&mut Arc::make_mut(spu).notified, &firing, self.time_ms);
            }
            self.touched.spus.insert(spu_id);
        }
        Ok(Effect::Done)
    }

    /// Gives the notes that a removed node kept for the whole cluster to another node.
    pub(super) fn pass_on_notes(&mut self, removed: &Spu) {
        let of_no_node = |note: &&v1::Notified| note.alert.as_ref().is_some_and(|alert| alert.spu_id == 0);
        let notes: Vec<v1::Notified> = removed.notified.iter().filter(of_no_node).cloned().collect();
        if let Some((id, heir)) = self.state.spus.for_change().iter_mut().next().filter(|_| !notes.is_empty())
        {
            Arc::make_mut(heir).notified.extend(notes);
            self.touched.spus.insert(*id);
        }
    }
}

fn note(notes: &mut Vec<v1::Notified>, receiver: &str, alert: &v1::Alert, resolved: bool, now_ms: u64) {
    let same = |note: &v1::Notified| {
        note.receiver == receiver && note.alert.as_ref().is_some_and(|noted| noted.id == alert.id)
    };
    let at = notes.iter().position(same);
    let resolved_ms = if resolved { now_ms } else { 0 };
    match at.and_then(|at| notes.get_mut(at)) {
        Some(known) => known.resolved_ms = resolved_ms,
        None => notes.push(v1::Notified {
            receiver: receiver.to_owned(),
            alert: Some(alert.clone()),
            firing_ms: now_ms,
            resolved_ms,
        }),
    }
}

/// The id of the alert, if no entry has raised it.
fn finding_id(note: &v1::Notified) -> Option<&str> {
    note.alert.as_ref().filter(|alert| alert.index == 0).map(|alert| alert.id.as_str())
}

fn forget(notes: &mut Vec<v1::Notified>, firing: &BTreeSet<String>, now_ms: u64) {
    // No entry ends the alert of a finding. Only the note of a receiver that was told its end shows that.
    let of_findings =
        || notes.iter().filter_map(|note| Some((finding_id(note)?.to_owned(), note.resolved_ms)));
    let ended: BTreeMap<String, u64> = of_findings().filter(|(_, resolved_ms)| *resolved_ms > 0).collect();
    let owed: BTreeSet<String> =
        of_findings().filter(|(_, resolved_ms)| *resolved_ms == 0).map(|(id, _)| id).collect();
    notes.retain(|note| {
        if let Some(id) = finding_id(note) {
            let kept_ms = if owed.contains(id) { UNRESOLVED_KEPT_MS } else { RESOLVED_KEPT_MS };
            return ended.get(id).is_none_or(|ended_ms| now_ms.saturating_sub(*ended_ms) <= kept_ms);
        }
        let fires = note.alert.as_ref().is_some_and(|alert| firing.contains(&alert.id));
        let (since_ms, kept_ms) = match note.resolved_ms {
            0 => (note.firing_ms, UNRESOLVED_KEPT_MS),
            resolved_ms => (resolved_ms, RESOLVED_KEPT_MS),
        };
        fires || now_ms.saturating_sub(since_ms) <= kept_ms
    });
    notes.drain(..notes.len().saturating_sub(NOTES_MAX));
}
