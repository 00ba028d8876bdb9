//! The stored state of a share group in one partition (`docs/rfcs/0062-queues.md`).
//!
//! It is a committed offset. All records before that offset are done, and its text describes those behind it:
//!
//! ```text
//!   \x01queue 2000 9f3a 17 b12zC
//!             |    |    |  one letter for each offset; a number repeats the next letter
//!             |    |    counts the writes of the owner
//!             |    owner: a random number of the leader that took over, or of a reset
//!             size of the window
//!
//!   a to k  waits, after 0 to 10 deliveries     A to K  rejected, but no dead letter yet     z  done
//! ```

use std::fmt;

const PREFIX: &str = "\u{1}queue ";
/// Most bytes of the text before its letters.
const HEAD_BYTES_MAX: usize = 48;
/// The smallest and the largest window, in offsets.
pub const WINDOW: std::ops::RangeInclusive<u16> = 100..=4000;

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

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueState {
    /// Most marks. The store has reserved room for them.
    pub window: u16,
    /// Only this owner may write without reading first.
    pub owner: u64,
    /// Counts the writes of the owner.
    pub sequence: u64,
    /// The offsets from the committed one on. Later ones were never delivered.
    pub marks: Vec<Mark>,
}

/// True if the text of a committed offset is the state of a queue.
pub fn is_state(text: &str) -> bool {
    text.starts_with(PREFIX)
}

/// The size up to which the text of a committed offset may grow without free space. 0 unless it belongs to a queue.
pub fn reserved_bytes(text: &str) -> usize {
    let window = text.strip_prefix(PREFIX).and_then(|rest| rest.split(' ').next()?.parse::<u16>().ok());
    window.filter(|window| WINDOW.contains(window)).map_or(0, |window| HEAD_BYTES_MAX + usize::from(window))
}

impl QueueState {
    /// No record was delivered yet.
    pub fn new(owner: u64) -> Self {
        Self { window: *WINDOW.start(), owner, sequence: 0, marks: Vec::new() }
    }

    /// `None` for any other text.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.strip_prefix(PREFIX)?.splitn(4, ' ');
        let window: u16 = parts.next()?.parse().ok().filter(|window| WINDOW.contains(window))?;
        let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
        let (owner, sequence, mut marks) = (number()?, number()?, Vec::new());
        for run in parts.next()?.split_inclusive(|it: char| !it.is_ascii_digit()) {
            let (count, letter) = run.split_at_checked(run.len() - 1)?;
            let count: u16 = if count.is_empty() { 1 } else { count.parse().ok()? };
            let mark = match letter.as_bytes()[0] {
                letter @ b'a'..=b'k' => Mark::Waits(letter - b'a'),
                letter @ b'A'..=b'K' => Mark::Rejected(letter - b'A'),
                b'z' => Mark::Done,
                _ => return None,
            };
            marks.resize(Some(marks.len() + usize::from(count)).filter(|all| *all <= window.into())?, mark);
        }
        Some(Self { window, owner, sequence, marks })
    }

    /// Number of offsets in the window that are done. They are no backlog.
    pub fn done(&self) -> u64 {
        self.marks.iter().map(|mark| u64::from(*mark == Mark::Done)).sum()
    }
}

impl fmt::Display for QueueState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{} {:x} {:x} ", self.window, self.owner, self.sequence)?;
        self.marks.chunk_by(PartialEq::eq).try_for_each(|run| {
            let letter = char::from(match run[0] {
                Mark::Waits(count) => b'a' + count,
                Mark::Rejected(count) => b'A' + count,
                Mark::Done => b'z',
            });
            if run.len() == 1 { write!(f, "{letter}") } else { write!(f, "{}{letter}", run.len()) }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_pattern_fits_the_reserved_room_and_reads_back() {
        for run in 1..12 {
            let marks =
                (0..4000).map(|at| [Mark::Waits(10), Mark::Done, Mark::Rejected(1)][at / run % 3]).collect();
            let state = QueueState { window: 4000, owner: u64::MAX, sequence: u64::MAX, marks };
            let text = state.to_string();
            assert!(
                text.len() <= reserved_bytes(&text)
                    && reserved_bytes(&text) <= crate::group::METADATA_BYTES_MAX
            );
            assert_eq!(QueueState::parse(&text), Some(state));
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for rest in ["", "99 1 1 ", "100 1 1 101z", "100 1 1 5", "100 1 1 \u{e4}", "100 1 1 l", "100 x 1 "] {
            assert_eq!(QueueState::parse(&format!("{PREFIX}{rest}")), None, "{rest}");
        }
    }
}
