//! The stored state of a share group in one partition, and its bytes.
//!
//! It is a committed offset, the *start*. No record before it is delivered again. The metadata of the offset has the rest:
//!
//! ```text
//!   \x01queue 2000 9f3a 17 b12zC 10B4701f
//!             |    |    |  |     postponed letters, if there are any: each with its distance from the one before
//!             |    |    |  one letter for each offset from the start on; a number repeats the next letter
//!             |    |    counts the writes of the owner
//!             |    owner: a random number of the leader that took over, or of a reset
//!             size of the window
//!
//!   a to k  waits, after 0 to 10 deliveries     A to K  rejected, but no dead letter yet     z  done
//! ```
//!
//! Marks and postponed letters share the room of the window, so the text never outgrows its reservation.

use std::fmt;

use crate::numbers::saturate;
use crate::v1::CommittedOffset;

const PREFIX: &str = "\u{1}queue ";
/// Most bytes of the text before its letters.
const HEAD_BYTES_MAX: usize = 48;
/// The smallest and the largest window, in offsets.
pub const WINDOW: std::ops::RangeInclusive<u16> = 100..=4000;

/// A committed offset in one of its forms. Its metadata is the text of a consumer, or the state of a queue.
pub trait OffsetMetadata {
    /// The metadata as it is stored and sent.
    fn metadata(&self) -> &str;

    /// True if the offset belongs to a share group.
    fn is_queue(&self) -> bool {
        self.metadata().starts_with(PREFIX)
    }

    /// `None` for the offset of a consumer.
    fn queue_state(&self) -> Option<QueueState> {
        QueueState::parse(self.metadata())
    }

    /// The size up to which the metadata may grow without free space. 0 for the offset of a consumer.
    fn reserved_bytes(&self) -> usize {
        let window =
            self.metadata().strip_prefix(PREFIX).and_then(|rest| parse_window(rest.split(' ').next()?));
        window.map_or(0, |window| HEAD_BYTES_MAX + usize::from(window))
    }
}

impl OffsetMetadata for CommittedOffset {
    fn metadata(&self) -> &str {
        &self.metadata
    }
}

/// The stored state of one offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The record waits for a worker, after this many deliveries.
    Waits(u8),
    /// A worker has rejected it, and its dead letter is not written yet.
    Rejected(u8),
    /// It is never delivered again, or the offset has no record.
    Done,
}

impl Mark {
    /// The record at this offset, if it was rejected or has used up its deliveries.
    pub fn dead(self, offset: u64, deliveries_max: u8) -> Option<DeadRecord> {
        match self {
            Self::Rejected(deliveries) => Some(DeadRecord { offset, deliveries, is_rejected: true }),
            Self::Waits(deliveries) if deliveries >= deliveries_max => {
                Some(DeadRecord { offset, deliveries, is_rejected: false })
            }
            Self::Waits(_) | Self::Done => None,
        }
    }

    fn letter(self) -> char {
        char::from(match self {
            Self::Waits(count) => b'a' + count,
            Self::Rejected(count) => b'A' + count,
            Self::Done => b'z',
        })
    }
}

/// A record that needs its dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadRecord {
    /// Position of the record in its partition.
    pub offset: u64,
    /// Number of its deliveries.
    pub deliveries: u8,
    /// False if it has used up its deliveries.
    pub is_rejected: bool,
}

/// Records before the start whose dead letters are not written yet, in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PostponedLetters {
    records: Vec<DeadRecord>,
    bytes: usize,
}

impl PostponedLetters {
    /// The records.
    pub fn records(&self) -> &[DeadRecord] {
        &self.records
    }

    /// The part of the window that they take. Removing a record never raises it.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a record behind all others.
    pub fn push(&mut self, record: DeadRecord) {
        let before = self.records.last().map(|last| last.offset);
        assert!(before.is_none_or(|before| before < record.offset), "postponed letters ascend");
        let distance = record.offset - before.unwrap_or(0);
        let digits = distance.checked_ilog10().unwrap_or(0) as usize + 1;
        // The first one also needs its separator.
        self.bytes += usize::from(before.is_none()) + digits + 1;
        self.records.push(record);
    }

    /// Keeps only these records.
    pub fn retain(&mut self, keep: impl FnMut(&DeadRecord) -> bool) {
        for record in std::mem::take(self).records.into_iter().filter(keep) {
            self.push(record);
        }
    }
}

/// The state of a share group in one partition, without its start. It prints as the metadata of its offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueState {
    window: u16,
    /// Only this owner may write without reading first.
    owner: u64,
    /// Counts the writes of the owner.
    sequence: u64,
    marks: Vec<Mark>,
    postponed: PostponedLetters,
}

impl QueueState {
    /// No record was delivered yet.
    pub fn new(owner: u64) -> Self {
        let postponed = PostponedLetters::default();
        Self { window: *WINDOW.start(), owner, sequence: 0, marks: Vec::new(), postponed }
    }

    /// The next write of the same owner.
    ///
    /// # Panics
    /// If the marks and the letters do not fit into the window.
    #[must_use]
    pub fn next(&self, window: u16, marks: Vec<Mark>, postponed: PostponedLetters) -> Self {
        assert!(marks.len() + postponed.bytes() <= window.into(), "the state fits into its reservation");
        Self { window, owner: self.owner, sequence: self.sequence + 1, marks, postponed }
    }

    /// The same state with another owner. The former one can't save any more.
    #[must_use]
    pub fn owned_by(self, owner: u64) -> Self {
        Self { owner, ..self }
    }

    /// The room that the store has reserved for marks and postponed letters.
    pub fn window(&self) -> u16 {
        self.window
    }

    /// The offsets from the start on. Later ones were never delivered.
    pub fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// The dead letters that wait for records before the start.
    pub fn postponed(&self) -> &PostponedLetters {
        &self.postponed
    }

    /// True if one owner has written both states.
    pub fn has_owner_of(&self, other: &Self) -> bool {
        self.owner == other.owner
    }

    /// True if their owner wrote this state before the other one.
    pub fn is_before(&self, other: &Self) -> bool {
        self.sequence < other.sequence
    }

    /// Number of offsets in the window that are done. They are no backlog.
    pub fn done(&self) -> u64 {
        self.marks.iter().map(|mark| u64::from(*mark == Mark::Done)).sum()
    }

    /// Number of records that wait for their dead letters, if the group allows this many deliveries.
    pub fn letters_waiting(&self, deliveries_max: u8) -> usize {
        let dead = self.marks.iter().filter_map(|mark| mark.dead(0, deliveries_max));
        dead.count() + self.postponed.records.len()
    }

    /// Forgets the offsets from `end` on. Returns false if the state knew none of them.
    pub fn cut(&mut self, start: u64, end: u64) -> bool {
        let before = self.marks.len() + self.postponed.records.len();
        self.marks.truncate(saturate::<usize>(end.saturating_sub(start)));
        self.postponed.retain(|record| record.offset < end);
        self.marks.len() + self.postponed.records.len() < before
    }

    fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(PREFIX)?.splitn(5, ' ');
        let window = parse_window(parts.next()?)?;
        let owner = u64::from_str_radix(parts.next()?, 16).ok()?;
        let sequence = u64::from_str_radix(parts.next()?, 16).ok()?;
        let marks = parse_marks(parts.next()?, window)?;
        let postponed = parse_postponed(parts.next().unwrap_or_default())?;
        let fits = marks.len() + postponed.bytes() <= window.into();
        fits.then_some(Self { window, owner, sequence, marks, postponed })
    }
}

fn parse_window(text: &str) -> Option<u16> {
    text.parse().ok().filter(|window| WINDOW.contains(window))
}

/// Each letter of a text, with the digits before it. `None` for anything else.
fn runs(text: &str) -> impl Iterator<Item = Option<(&str, Mark)>> {
    text.split_inclusive(|letter: char| !letter.is_ascii_digit()).map(|run| {
        let (digits, letter) = run.split_at_checked(run.len() - 1)?;
        let mark = match letter.as_bytes()[0] {
            letter @ b'a'..=b'k' => Mark::Waits(letter - b'a'),
            letter @ b'A'..=b'K' => Mark::Rejected(letter - b'A'),
            b'z' => Mark::Done,
            _ => return None,
        };
        Some((digits, mark))
    })
}

fn parse_marks(text: &str, window: u16) -> Option<Vec<Mark>> {
    let mut marks = Vec::new();
    for run in runs(text) {
        let (digits, mark) = run?;
        let count: u16 = if digits.is_empty() { 1 } else { digits.parse().ok()? };
        let length = marks.len() + usize::from(count);
        if length > window.into() {
            return None;
        }
        marks.resize(length, mark);
    }
    Some(marks)
}

fn parse_postponed(text: &str) -> Option<PostponedLetters> {
    let mut postponed = PostponedLetters::default();
    for run in runs(text) {
        let (digits, mark) = run?;
        let distance: u64 = digits.parse().ok()?;
        let offset = match postponed.records.last() {
            Some(_) if distance == 0 => return None,
            Some(last) => last.offset.checked_add(distance)?,
            None => distance,
        };
        postponed.push(mark.dead(offset, 0)?);
    }
    Some(postponed)
}

impl fmt::Display for QueueState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{} {:x} {:x} ", self.window, self.owner, self.sequence)?;
        for run in self.marks.chunk_by(PartialEq::eq) {
            if run.len() > 1 {
                write!(f, "{}", run.len())?;
            }
            write!(f, "{}", run[0].letter())?;
        }
        if !self.postponed.records.is_empty() {
            f.write_str(" ")?;
        }
        let mut before = 0;
        for record in &self.postponed.records {
            let mark = if record.is_rejected { Mark::Rejected } else { Mark::Waits };
            write!(f, "{}{}", record.offset - before, mark(record.deliveries).letter())?;
            before = record.offset;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(state: &QueueState) -> CommittedOffset {
        CommittedOffset { metadata: state.to_string(), ..Default::default() }
    }

    #[test]
    fn every_pattern_fits_the_reserved_room_and_reads_back() {
        for (run, letters) in (1..12).flat_map(|run| [(run, 0), (run, 300)]) {
            let mut postponed = PostponedLetters::default();
            for number in 0..letters {
                let offset = (1 << 62) + number * number * run as u64;
                postponed.push(DeadRecord { offset, deliveries: 10, is_rejected: number % 2 == 0 });
            }
            let marks = (postponed.bytes()..4000)
                .map(|at| [Mark::Waits(10), Mark::Done, Mark::Rejected(1)][at / run % 3])
                .collect();
            let state = QueueState { window: 4000, owner: u64::MAX, sequence: u64::MAX, marks, postponed };
            let offset = stored(&state);
            assert!(offset.metadata.len() <= offset.reserved_bytes());
            assert!(offset.reserved_bytes() <= crate::group::METADATA_BYTES_MAX);
            assert_eq!(offset.queue_state(), Some(state));
        }
    }

    #[test]
    fn the_stored_bytes_stay_as_they_are() {
        let marks = [vec![Mark::Waits(1)], vec![Mark::Done; 12], vec![Mark::Rejected(2)]].concat();
        let first = QueueState::new(0x9f3a).next(2000, marks, PostponedLetters::default());
        assert_eq!(first.to_string(), "\u{1}queue 2000 9f3a 1 b12zC");

        let mut postponed = PostponedLetters::default();
        postponed.push(DeadRecord { offset: 10, deliveries: 1, is_rejected: true });
        postponed.push(DeadRecord { offset: 4711, deliveries: 5, is_rejected: false });
        let mut second = first.next(2000, Vec::new(), postponed);
        assert_eq!(second.to_string(), "\u{1}queue 2000 9f3a 2  10B4701f");
        assert_eq!(second.postponed().bytes(), " 10B4701f".len());
        assert!(second.cut(5000, 4711) && !second.cut(4711, 4711));
        assert_eq!(second.to_string(), "\u{1}queue 2000 9f3a 2  10B");
    }

    #[test]
    fn other_texts_are_refused() {
        let marks = ["", "99 1 1 ", "100 1 1 101z", "100 1 1 5", "100 1 1 \u{e4}", "100 1 1 l", "100 x 1 "];
        let letters = ["100 1 1  B", "100 1 1  1z", "100 1 1  1B0B", "100 1 1 98z 1B", "100 1 1  1B 1B"];
        for rest in marks.into_iter().chain(letters) {
            assert_eq!(QueueState::parse(&format!("{PREFIX}{rest}")), None, "{rest}");
        }
    }
}
