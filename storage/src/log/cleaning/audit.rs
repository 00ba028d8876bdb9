//! Checks the verdicts of a pass against the batches themselves, before anything is removed. Pure.
//!
//! The [rules](super::rules) rely on the state of the log and on an earlier reading. The audit uses neither.

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_proto::batch::{BatchHeader, Decision, Marker};
use plimsoll_proto::ids::{Offset, ProducerId};

/// An invariant of cleaning that does not hold. The log is not cleaned again until it is opened again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("at offset {offset}, cleaning would {would}")]
pub struct CleaningViolation {
    offset: Offset,
    would: &'static str,
}

/// Asserts an invariant. `would` tells the harm if it does not hold.
pub(super) fn require(holds: bool, offset: Offset, would: &'static str) -> Result<(), CleaningViolation> {
    if holds { Ok(()) } else { Err(CleaningViolation { offset, would }) }
}

/// The effect of a verdict on one batch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Removal {
    pub(super) kept_records: u32,
    /// The batch counts as aborted.
    pub(super) is_aborted: bool,
    /// A tombstone or marker goes although nothing replaces it.
    pub(super) drops: bool,
}

pub(super) struct Audit {
    /// The records that may replace others.
    mapped: Range<Offset>,
    /// Each of their keys must keep a record. This many are still missing.
    keys_left: u64,
    next: Offset,
    has_skipped: bool,
    /// The producers that have records since their last marker. True if one of these counts as aborted.
    unmarked: BTreeMap<ProducerId, bool>,
}

impl Audit {
    /// For a survey that begins at `start`, after the pass has found this many `keys` in the `mapped` records.
    pub(super) fn new(start: Offset, mapped: Range<Offset>, keys: u64) -> Self {
        Self { mapped, keys_left: keys, next: start, has_skipped: false, unmarked: BTreeMap::new() }
    }

    /// Takes the next batch that could be read.
    pub(super) fn check(&mut self, header: &BatchHeader, removal: Removal) -> Result<(), CleaningViolation> {
        let (at, is_kept) = (header.base_offset, removal.kept_records == header.record_count);
        if std::mem::replace(&mut self.next, header.end_offset()) != at {
            self.has_skipped = true;
            self.unmarked.clear();
        }
        require(is_kept || at < self.mapped.end, at, "remove records behind the end of its pass")?;
        require(
            !(removal.drops && self.has_skipped),
            at,
            "drop a tombstone or marker behind unread records",
        )?;
        require(
            !removal.drops || at < self.mapped.start,
            at,
            "drop a tombstone or marker in its first pass",
        )?;
        if let Some(marker) = Marker::of(header) {
            let is_aborted = self.unmarked.remove(&marker.producer);
            require(is_kept || is_aborted.is_none(), at, "drop a marker whose transaction has records")?;
            let is_misjudged = is_aborted == Some(true) && marker.decision == Decision::Commit;
            return require(!is_misjudged, at, "remove a committed transaction as aborted");
        }
        if let Some(batch) = header.producer.filter(|_| header.transactional && header.record_count > 0) {
            *self.unmarked.entry(batch.id).or_default() |= removal.is_aborted;
        }
        if !header.control && self.mapped.start < header.end_offset() && at < self.mapped.end {
            self.keys_left = self.keys_left.saturating_sub(removal.kept_records.into());
        }
        Ok(())
    }

    /// Must be called behind the last batch.
    pub(super) fn finish(&self) -> Result<(), CleaningViolation> {
        let has_read_all = !self.has_skipped && self.next >= self.mapped.end;
        require(self.keys_left == 0 || !has_read_all, self.mapped.start, "remove the last record of a key")
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::ProducerEpoch;

    use super::*;

    const KEPT: Removal = Removal { kept_records: 1, is_aborted: false, drops: false };
    const REPLACED: Removal = Removal { kept_records: 0, ..KEPT };
    const ABORTED: Removal = Removal { is_aborted: true, ..REPLACED };
    const DROPPED: Removal = Removal { drops: true, ..REPLACED };

    /// Audits one batch for each letter: `r` is a record, `C` and `A` are markers, and `-` can't be read. Only the third is dirty.
    fn audit(log: &str, removals: [Removal; 4]) -> Result<(), CleaningViolation> {
        let at = |offset| Offset::new(offset).unwrap();
        let mut audit = Audit::new(at(0), at(2)..at(3), 1);
        for ((offset, letter), removal) in
            (0..).zip(log.chars()).zip(removals).filter(|((_, it), _)| *it != '-')
        {
            let decision = if letter == 'C' { Decision::Commit } else { Decision::Abort };
            let marker = Marker { producer: ProducerId(1), epoch: ProducerEpoch(0), decision, number: 1 };
            let header = BatchHeader::parse(&marker.encode(0)).unwrap();
            audit
                .check(&BatchHeader { base_offset: at(offset), control: letter != 'r', ..header }, removal)?;
        }
        audit.finish()
    }

    #[test]
    fn each_invariant_rejects_its_violation_and_no_other_verdict() {
        for (log, removals, harm) in [
            ("rArr", [ABORTED, KEPT, KEPT, KEPT], ""),
            ("CCrr", [DROPPED, DROPPED, KEPT, KEPT], ""),
            ("r-rC", [ABORTED, KEPT, KEPT, KEPT], ""),
            ("rCrr", [ABORTED, KEPT, KEPT, KEPT], "as aborted"),
            ("rCrr", [REPLACED, DROPPED, KEPT, KEPT], "has records"),
            ("-Crr", [KEPT, DROPPED, KEPT, KEPT], "unread records"),
            ("rrrr", [KEPT, KEPT, DROPPED, KEPT], "first pass"),
            ("rrrr", [KEPT, KEPT, REPLACED, KEPT], "of a key"),
            ("rrrr", [KEPT, KEPT, KEPT, REPLACED], "end of its pass"),
        ] {
            let found = audit(log, removals).map_or_else(|violation| violation.would, |()| "");
            assert!(
                found.ends_with(harm) && found.is_empty() == harm.is_empty(),
                "{log} {harm:?}: {found:?}"
            );
        }
    }
}
