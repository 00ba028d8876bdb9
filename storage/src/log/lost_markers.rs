//! Finds the records whose marker may lie in a hole of the log. Pure.
//!
//! ```text
//!   M4  a  b  [ hole ]  c  M5        No transaction fits between 4 and 5. So M5 decides a, b and c.
//!   M4  a  b  [ hole ]  c  M6        M6 decides c. The hole may have had M5, so a and b are *undecided*.
//! ```
//!
//! A batch does not name its transaction, and a transaction need not write to every partition. So the numbers of the markers
//! are the only evidence.

use std::collections::BTreeMap;
use std::ops::Range;

use plimsoll_proto::batch::{BatchHeader, Marker};
use plimsoll_proto::ids::{Offset, ProducerId};

/// Most producers whose last marker is remembered. Without that number, more records count as undecided.
const NUMBERS_MAX: usize = 50_000;

/// Takes the batches and the holes of one log, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LostMarkers {
    last_numbers: BTreeMap<ProducerId, u32>,
    /// The offsets of each open transaction that lie before a hole. Empty until a hole comes.
    open: BTreeMap<ProducerId, Range<Offset>>,
    /// The end of each undecided range, by its producer and its start.
    undecided: BTreeMap<(ProducerId, Offset), Offset>,
}

impl LostMarkers {
    /// Takes the next batch.
    pub fn record(&mut self, header: &BatchHeader) {
        if let Some(marker) = Marker::of(header) {
            let last = self.last_numbers.insert(marker.producer, marker.number).unwrap_or(0);
            if self.last_numbers.len() > NUMBERS_MAX {
                self.last_numbers.pop_first();
            }
            if let Some(before_hole) = self.open.remove(&marker.producer)
                && !before_hole.is_empty()
                && marker.number != Marker::number_of(u64::from(last) + 1)
            {
                self.undecided.insert((marker.producer, before_hole.start), before_hole.end);
            }
        } else if let Some(batch) =
            header.producer.filter(|_| header.transactional && header.record_count > 0)
        {
            self.open.entry(batch.id).or_insert(header.base_offset..header.base_offset);
        }
    }

    /// Takes a hole that begins at this offset.
    pub fn record_hole(&mut self, from: Offset) {
        self.open.values_mut().for_each(|before_hole| before_hole.end = from);
    }

    /// True if the next marker of this batch's producer may belong to a later transaction.
    pub fn is_undecided(&self, header: &BatchHeader) -> bool {
        let Some(batch) = header.producer.filter(|_| header.transactional) else { return false };
        let earlier = self.undecided.range((batch.id, Offset::ZERO)..=(batch.id, header.base_offset));
        earlier.last().is_some_and(|(_, end)| header.base_offset < *end)
    }

    /// True if the open transaction of this producer may have ended in a hole, because none of its batches up to
    /// `end_offset` lies behind that hole.
    pub(super) fn may_have_ended(&self, producer: ProducerId, end_offset: Offset) -> bool {
        self.open.get(&producer).is_some_and(|before_hole| end_offset <= before_hole.end)
    }

    /// The first offset of each undecided range.
    pub(super) fn undecided(&self) -> impl Iterator<Item = Offset> {
        self.undecided.keys().map(|(_, first)| *first)
    }
}
