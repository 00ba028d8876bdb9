//! Finds out from the markers of a log which transactions have committed. Pure.

use std::collections::BTreeMap;

use plimsoll_proto::batch::{BatchHeader, Decision, Marker};

/// The decisions in a log, by producer id and offset of the marker.
#[derive(Default)]
pub(super) struct Outcomes(BTreeMap<(i64, u64), Decision>);

impl Outcomes {
    /// Takes each batch of the log.
    pub(super) fn note(&mut self, batch: &BatchHeader) {
        if let Some(marker) = Marker::of(batch) {
            self.0.insert((marker.producer.0, batch.base_offset.get()), marker.decision);
        }
    }

    /// The decision of the next marker of the batch's producer, if there is one. A batch outside of transactions counts as committed.
    pub(super) fn of(&self, batch: &BatchHeader) -> Option<Decision> {
        let Some(producer) = batch.producer.filter(|_| batch.transactional) else {
            return Some(Decision::Commit);
        };
        let (id, offset) = (producer.id.0, batch.base_offset.get());
        self.0.range((id, offset)..=(id, u64::MAX)).next().map(|(_, decision)| *decision)
    }
}
