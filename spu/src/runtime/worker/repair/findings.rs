//! The current scrub of a volume, and its findings. Pure.

use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::{self, ScrubbedFile};

/// Largest number of findings that are listed. Further ones are only counted.
const NAMED_MAX: usize = 64;

/// Damage on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    pub(crate) partition: PartitionId,
    pub(crate) file: ScrubbedFile,
    /// For a segment: the first offset that could not be read. `to` is the offset behind the last one.
    pub(crate) from: Offset,
    pub(crate) to: Offset,
    /// True if the whole file was missing.
    pub(crate) gone: bool,
}

impl Finding {
    /// A finding that has no offsets.
    pub(crate) fn of_file(partition: PartitionId, file: ScrubbedFile) -> Self {
        Self { partition, file, from: Offset::ZERO, to: Offset::ZERO, gone: false }
    }

    /// Returns whether both findings describe the same damage.
    fn is(&self, other: &Self) -> bool {
        let overlap = self.from < other.to && other.from < self.to;
        (self.partition, self.file) == (other.partition, other.file)
            && (overlap || self.file != ScrubbedFile::Segment)
    }
}

/// The running scrub, or the last one.
#[derive(Debug, Default)]
pub(crate) struct Scrubs {
    /// Number of the scrub, counted from the start of the process; 0 before the first scrub.
    number: u64,
    runs: bool,
    found: Vec<Finding>,
    found_total: u32,
}

impl Scrubs {
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// Begins a new scrub, unless one is running. Returns whether it did.
    pub(crate) fn begin(&mut self) -> bool {
        let begins = !self.runs;
        if begins {
            *self = Self { number: self.number.saturating_add(1), runs: true, ..Self::default() };
        }
        begins
    }

    pub(crate) fn end(&mut self) {
        self.runs = false;
    }

    /// Adds a finding. Damage counts once, however often the scrub meets it.
    pub(crate) fn find(&mut self, finding: Finding) {
        if self.found.iter().any(|known| known.is(&finding)) {
            return;
        }
        self.found_total = self.found_total.saturating_add(1);
        if self.found.len() < NAMED_MAX {
            self.found.push(finding);
        }
    }

    /// The report for operators. `state` returns the present state of a finding.
    pub(crate) fn told(&self, state: impl Fn(&Finding) -> v1::ScrubbedState) -> v1::ScrubResponse {
        let found = self.found.iter().map(|finding| v1::ScrubFinding {
            topic_id: finding.partition.topic_id.to_bytes(),
            partition: finding.partition.index,
            file: finding.file.into(),
            from: finding.from.get(),
            to: finding.to.get(),
            gone: finding.gone,
            state: state(finding).into(),
        });
        v1::ScrubResponse {
            number: self.number,
            running: self.runs,
            found: found.collect(),
            found_total: self.found_total,
            ..v1::ScrubResponse::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    const fn partition(index: u32) -> PartitionId {
        PartitionId { topic_id: TopicId([7; 16]), index }
    }

    #[test]
    fn a_scrub_is_joined_while_it_runs_and_the_next_one_begins_with_nothing() {
        let mut scrubs = Scrubs::default();
        let told = |scrubs: &Scrubs| {
            let told = scrubs.told(|_| v1::ScrubbedState::Mended);
            (told.number, told.running, told.found.len(), told.found_total)
        };
        assert_eq!(told(&scrubs), (0, false, 0, 0));
        assert!(scrubs.begin() && !scrubs.begin());
        for index in 0..70 {
            scrubs.find(Finding::of_file(partition(index), ScrubbedFile::Index));
        }
        assert_eq!(told(&scrubs), (1, true, NAMED_MAX, 70));
        scrubs.end();
        assert_eq!(told(&scrubs), (1, false, NAMED_MAX, 70), "what it found stays");
        assert!(scrubs.begin());
        assert_eq!(told(&scrubs), (2, true, 0, 0));
    }

    #[test]
    fn damage_that_is_met_again_is_one_finding() {
        let mut scrubs = Scrubs::default();
        let records = |index, from, to| Finding {
            from: Offset::new(from).expect("small"),
            to: Offset::new(to).expect("small"),
            ..Finding::of_file(partition(index), ScrubbedFile::Segment)
        };
        for (finding, found) in [
            (records(0, 10, 20), 1),
            (records(0, 12, 20), 1),
            (records(0, 20, 30), 2),
            (records(1, 10, 20), 3),
            (Finding::of_file(partition(0), ScrubbedFile::Checkpoint), 4),
            (Finding::of_file(partition(0), ScrubbedFile::Checkpoint), 4),
            (Finding::of_file(partition(0), ScrubbedFile::Index), 5),
        ] {
            scrubs.find(finding);
            assert_eq!(scrubs.found_total, found, "{finding:?}");
        }
    }
}
