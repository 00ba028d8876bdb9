//! Settings of a producer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::batch::Compression;
use plimsoll_proto::v1;

use super::SharedTransaction;
use crate::record::Record;
use crate::trace::TraceContext;

/// Tells when a record counts as delivered.
///
/// ```
/// assert_eq!(plimsoll_client::Acks::default(), plimsoll_client::Acks::All);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum Acks {
    /// When every member of the in-sync set has the record. It is not lost as long as one of these copies
    /// stays intact.
    #[default]
    All,
    /// When the leader has the record. It is lost if the leader's copy is lost.
    Leader,
    /// At once. The record may never be written.
    None,
}

impl Acks {
    pub(crate) fn wire(self) -> v1::Acks {
        match self {
            Self::All => v1::Acks::All,
            Self::Leader => v1::Acks::Leader,
            Self::None => v1::Acks::None,
        }
    }
}

/// Behaviour when the disk of a partition's leader is full. An accepted record never changes its partition
/// ([`Delivery::partition`](crate::Delivery::partition)); only the node that leads the partition can change.
///
/// ```
/// assert_eq!(plimsoll_client::OnFull::default(), plimsoll_client::OnFull::Reroute);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Hash)]
pub enum OnFull {
    /// Send to the new leader of the partition if it has room, otherwise wait until a leader has room. In the
    /// meantime, new records without a key and without a partition go to partitions that accept them.
    #[default]
    Reroute,
    /// As `Reroute`, but new records do not avoid the full partition.
    Wait,
    /// Fail the records of a refused batch at once, with the typed refusal, and go on with the next batches.
    /// A batch that an earlier attempt may have written is retried all the same: here `NOT_WRITTEN` covers
    /// the last attempt only, and an earlier copy may be in the log.
    Fail,
}

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) acks: Acks,
    /// `None` selects the default of [`Settings::linger`].
    pub(crate) linger: Option<Duration>,
    pub(crate) batch_bytes: usize,
    pub(crate) compression: Compression,
    pub(crate) idempotent: bool,
    pub(crate) on_full: OnFull,
    pub(crate) deadline: Duration,
    pub(crate) in_flight_max: Option<usize>,
    pub(crate) buffer_bytes: usize,
    pub(crate) choose: Option<Hook<Choose>>,
    pub(crate) trace: Option<Hook<CurrentTrace>>,
    pub(crate) transaction: Option<SharedTransaction>,
}

/// Returns the partition for a record, given the number of partitions, or `None` for the default choice.
pub(crate) type Choose = dyn Fn(&Record, u32) -> Option<u32> + Send + Sync;
/// Returns the caller's current trace, if any.
pub(crate) type CurrentTrace = dyn Fn() -> Option<TraceContext> + Send + Sync;

/// A function from the application.
pub(crate) struct Hook<F: ?Sized>(pub(crate) Arc<F>);

impl<F: ?Sized> Clone for Hook<F> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<F: ?Sized> fmt::Debug for Hook<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            acks: Acks::All,
            linger: None,
            batch_bytes: 256 * 1024,
            compression: Compression::None,
            idempotent: true,
            on_full: OnFull::Reroute,
            deadline: Duration::from_secs(120),
            in_flight_max: None,
            buffer_bytes: 32 * 1024 * 1024,
            choose: None,
            trace: None,
            transaction: None,
        }
    }
}

/// Number of batches that a leader remembers of each producer. With more in flight, it could not recognize
/// duplicates.
pub(crate) const IDEMPOTENT_IN_FLIGHT_MAX: usize = 5;

/// By default, a batch waits this long for each partition of its topic while an earlier batch is in flight. Records
/// that spread over more partitions need longer to fill a batch.
const GATHER_EACH: Duration = Duration::from_micros(100);
const GATHER_MIN: Duration = Duration::from_millis(2);
const GATHER_MAX: Duration = Duration::from_millis(100);

/// Requests and bytes that a node takes from one stream before it answers.
const STREAM_REQUESTS_MAX: usize = 1024;
const STREAM_BYTES_MAX: usize = 32 << 20;

impl Settings {
    /// Number of partitions that may share a stream. A node must take all that they have in flight. Otherwise
    /// partitions that wait for a follower would delay the others.
    pub(crate) fn partitions_a_stream(&self, batch_bytes_max: usize) -> u32 {
        let requests = if self.in_flight() > IDEMPOTENT_IN_FLIGHT_MAX {
            // A node that is short of room stops reading behind so many batches of one partition.
            0
        } else if self.buffer_bytes <= STREAM_BYTES_MAX {
            STREAM_REQUESTS_MAX
        } else {
            STREAM_REQUESTS_MAX.min(STREAM_BYTES_MAX / batch_bytes_max.max(1))
        };
        u32::try_from(requests / self.in_flight()).unwrap_or(1).max(1)
    }

    /// Time that a batch that is not full waits for more records. By default it does not wait when the
    /// partition has nothing in flight: there is no answer to wait for.
    pub(crate) fn linger(&self, under_way: bool, partitions: u32) -> Duration {
        let gather = GATHER_EACH.saturating_mul(partitions).clamp(GATHER_MIN, GATHER_MAX);
        self.linger.unwrap_or(if under_way { gather } else { Duration::ZERO })
    }

    /// Number of batches of one partition that may be in flight. Without idempotence the default of 1
    /// preserves the order.
    pub(crate) fn in_flight(&self) -> usize {
        match (self.in_flight_max, self.idempotent) {
            (asked, true) => asked.unwrap_or(IDEMPOTENT_IN_FLIGHT_MAX).clamp(1, IDEMPOTENT_IN_FLIGHT_MAX),
            (asked, false) => asked.unwrap_or(1).clamp(1, 1024),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_share_a_stream_as_far_as_a_node_takes_all_their_requests() {
        let of = |settings: Settings| settings.partitions_a_stream(1 << 20);
        assert_eq!(of(Settings::default()), 204);
        assert_eq!(of(Settings { idempotent: false, ..Settings::default() }), 1024);
        assert_eq!(of(Settings { buffer_bytes: 64 << 20, ..Settings::default() }), 6);
        assert_eq!(of(Settings { idempotent: false, in_flight_max: Some(6), ..Settings::default() }), 1);
    }

    #[test]
    fn a_batch_gathers_only_behind_another_one_and_longer_with_many_partitions() {
        let ms = Duration::from_millis;
        let given = Settings { linger: Some(ms(7)), ..Settings::default() };
        for (partitions, gather) in [(1, 2), (20, 2), (100, 10), (1000, 100), (u32::MAX, 100)] {
            assert_eq!(Settings::default().linger(false, partitions), ms(0));
            assert_eq!(Settings::default().linger(true, partitions), ms(gather));
            assert_eq!(given.linger(true, partitions), ms(7));
        }
    }
}
