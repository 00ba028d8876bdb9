//! Finds out from the markers of a log which transactions have committed. Pure.

use std::collections::BTreeMap;

use plimsoll_proto::batch::{BatchHeader, Decision, Marker};
use plimsoll_proto::ids::Offset;
use plimsoll_spu::offline::LostMarkers;

/// The decisions in a log.
#[derive(Default)]
pub(super) struct Outcomes {
    /// By producer id and offset of the marker.
    decisions: BTreeMap<(i64, u64), Decision>,
    lost_markers: LostMarkers,
    /// End of the last batch.
    next: Offset,
}

impl Outcomes {
    /// Takes each sound batch of the log, in order.
    pub(super) fn note(&mut self, batch: &BatchHeader) {
        if self.next < batch.base_offset {
            self.lost_markers.record_hole(self.next);
        }
        self.next = batch.end_offset();
        self.lost_markers.record(batch);
        if let Some(marker) = Marker::of(batch) {
            self.decisions.insert((marker.producer.0, batch.base_offset.get()), marker.decision);
        }
    }

    /// The decision of the batch's own marker, if the log has that. A batch outside of transactions counts as committed.
    pub(super) fn of(&self, batch: &BatchHeader) -> Option<Decision> {
        let Some(producer) = batch.producer.filter(|_| batch.transactional) else {
            return Some(Decision::Commit);
        };
        let (id, offset) = (producer.id.0, batch.base_offset.get());
        let next = self.decisions.range((id, offset)..=(id, u64::MAX)).next();
        next.filter(|_| !self.lost_markers.is_undecided(batch)).map(|(_, decision)| *decision)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::{ProducerEpoch, ProducerId};

    use super::*;

    /// A word is a record (`r`), a damaged batch (`-`), or a marker with its decision and number.
    fn header(offset: u64, word: &str) -> Option<BatchHeader> {
        let decision = if word.starts_with('C') { Decision::Commit } else { Decision::Abort };
        let number = word[1..].parse().unwrap_or(0);
        let marker = Marker { producer: ProducerId(1), epoch: ProducerEpoch(0), decision, number };
        let (header, base_offset) =
            (BatchHeader::parse(&marker.encode(0)).unwrap(), Offset::new(offset).unwrap());
        (word != "-").then_some(BatchHeader { base_offset, control: word != "r", ..header })
    }

    #[test]
    fn a_marker_behind_damage_decides_earlier_records_only_if_no_transaction_fits_between() {
        for (log, expected) in [
            ("r A1 r C7 r", "ac?"),
            ("r - r C2", "?c"),
            ("r - r A2", "?a"),
            ("r - r C1", "cc"),
            ("C4 r - r - r A5", "aaa"),
            ("C4 r - r - r A6 r C9", "??ac"),
            ("r C4 - r A9", "ca"),
        ] {
            let headers: Vec<_> =
                (0..).zip(log.split(' ')).filter_map(|(at, word)| header(at, word)).collect();
            let mut outcomes = Outcomes::default();
            headers.iter().for_each(|header| outcomes.note(header));
            let letters = headers.iter().filter(|it| !it.control).map(|record| match outcomes.of(record) {
                Some(Decision::Commit) => 'c',
                Some(Decision::Abort) => 'a',
                None => '?',
            });
            assert_eq!(letters.collect::<String>(), expected, "{log}");
        }
    }
}
