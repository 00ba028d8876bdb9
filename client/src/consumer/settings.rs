//! Settings and events of a consumer.

use plimsoll_proto::ids::{Offset, SpuId};
use plimsoll_proto::v1::ListOffsetsResponse;

/// The position at which a consumer starts in each partition.
///
/// ```
/// use plimsoll_client::StartAt;
///
/// let noon_of_the_first_of_january_2013 = StartAt::TimestampMs(1_357_041_600_000);
/// let the_last_hundred = StartAt::Last(100);
/// assert_ne!(noon_of_the_first_of_january_2013, the_last_hundred);
/// assert_eq!(StartAt::default(), StartAt::Earliest);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum StartAt {
    /// At the oldest record that still exists.
    #[default]
    Earliest,
    /// After the newest committed record.
    Latest,
    /// At this offset, in every partition that the consumer reads.
    Offset(Offset),
    /// At the first record at or after this time, in milliseconds since 1970 as producers set it. If all
    /// records are older, after the newest committed record.
    TimestampMs(i64),
    /// This many offsets before the end of the committed records, in every partition that the consumer reads.
    /// If there are fewer, at the oldest record.
    Last(u64),
}

/// Behaviour when the next records were trimmed before the consumer read them, or are lost because no copy
/// has them any more. The consumer also reports this in [`Consumer::gaps`](crate::Consumer::gaps),
/// [`Consumer::events`](crate::Consumer::events),
/// [`Consumer::trimmed_records`](crate::Consumer::trimmed_records) and a warning in the log.
///
/// ```
/// use plimsoll_client::OnTrimmed;
///
/// assert_eq!(OnTrimmed::default(), OnTrimmed::Earliest);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnTrimmed {
    /// Continue at the oldest record that still exists.
    #[default]
    Earliest,
    /// Continue after the newest committed record.
    Latest,
    /// End with [`ConsumeError::Trimmed`](crate::ConsumeError::Trimmed). If the records are lost, end with
    /// the server's refusal, for which [`ConsumeError::is_lost`](crate::ConsumeError::is_lost) returns true.
    Fail,
}

/// An event of a consumer; see [`Consumer::events`](crate::Consumer::events).
///
/// ```
/// use plimsoll_client::{ConsumerEvent, Offset};
///
/// fn lost(event: &ConsumerEvent) -> u64 {
///     match event {
///         ConsumerEvent::Trimmed { from, to, .. } => to.distance_from(*from),
///         _ => 0,
///     }
/// }
/// let to = Offset::new(100).expect("a small offset");
/// assert_eq!(lost(&ConsumerEvent::Trimmed { partition: 0, from: Offset::ZERO, to }), 100);
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerEvent {
    /// Records before `to` were trimmed before the consumer read them, or are lost. [`Gap`](crate::Gap) tells
    /// which of the two.
    Trimmed {
        /// The partition.
        partition: u32,
        /// The offset that the consumer wanted to read.
        from: Offset,
        /// The offset at which the consumer continues.
        to: Offset,
    },
    /// The consumer connected to another node, or again to the same one.
    Connected {
        /// The partition.
        partition: u32,
        /// The node.
        spu: SpuId,
    },
    /// The stream of a partition broke. The consumer opens it again.
    Disconnected {
        /// The partition.
        partition: u32,
        /// The node.
        spu: SpuId,
        /// A description of the failure.
        why: String,
    },
    /// No node serves the partition at the moment. The consumer keeps looking for one.
    NoLeader {
        /// The partition.
        partition: u32,
    },
}

/// The partitions that a consumer reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    /// All partitions, including those that are added to the topic later.
    All,
    These(Vec<u32>),
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) start: StartAt,
    pub(crate) which: Which,
    pub(crate) on_trimmed: OnTrimmed,
    pub(crate) replica: Option<SpuId>,
    pub(crate) until_end: bool,
    pub(crate) is_end_fixed: bool,
    pub(crate) read_committed: bool,
    /// For all partitions together.
    pub(crate) prefetch_bytes: usize,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            start: StartAt::Earliest,
            which: Which::All,
            on_trimmed: OnTrimmed::Earliest,
            replica: None,
            until_end: false,
            is_end_fixed: false,
            read_committed: false,
            prefetch_bytes: 32 * 1024 * 1024,
        }
    }
}

/// Smallest credit of one stream. With less, every few batches would cost a round trip.
const CREDIT_MIN: usize = 64 * 1024;
/// Largest credit of one stream. More does not make it faster.
const CREDIT_MAX: usize = 2 * 1024 * 1024;

impl Settings {
    /// True if the end moves when cleaning removes records before it.
    pub(crate) fn follows_cleaning(&self) -> bool {
        !self.is_end_fixed && self.replica.is_none()
    }

    /// The offset at which the records for this consumer end now.
    pub(crate) fn end(&self, ends: &ListOffsetsResponse) -> u64 {
        ends.last_stable_offset.filter(|_| self.read_committed).unwrap_or(ends.high_watermark)
    }

    /// Bytes of decoded records that may wait for the application: half of the prefetch. Most of the other
    /// half is in flight; the rest is being decoded.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.prefetch_bytes / 2
    }

    /// Bytes that each of `partitions` streams may have in flight.
    pub(crate) fn credit_bytes(&self, partitions: usize) -> usize {
        (self.prefetch_bytes / 8 * 3 / partitions.max(1)).clamp(CREDIT_MIN, CREDIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_share_the_prefetch() {
        let settings = Settings { prefetch_bytes: 8 << 20, ..Settings::default() };
        for (partitions, credit) in
            [(0, 2 << 20), (1, 2 << 20), (4, 768 << 10), (64, 64 << 10), (1000, 64 << 10)]
        {
            assert_eq!(settings.credit_bytes(partitions), credit, "{partitions}");
        }
        assert_eq!(settings.waiting_bytes(), 4 << 20);
    }
}
