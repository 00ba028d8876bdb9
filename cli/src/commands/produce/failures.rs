//! Messages about failed records while others are still being sent. The first failure of each kind is
//! reported at once with its place. After that only the number of further failures is reported, from time to
//! time. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::words::counted;
use plimsoll_client::{ProduceErrorKind, Reason};

/// Shortest pause between two messages about the same kind of failure.
const TOLD_EVERY: Duration = Duration::from_secs(60);

/// Failures by kind.
#[derive(Debug, Default)]
pub(super) struct Failures(BTreeMap<&'static str, Kind>);

#[derive(Debug)]
struct Kind {
    told_at: Duration,
    /// Number of failures since the last message.
    untold: u64,
}

impl Failures {
    /// Counts a failure of the record at `place`, such as "line 7". Returns a message if one is due.
    pub(super) fn failed(&mut self, place: &str, error: &ProduceErrorKind, now: Duration) -> Option<String> {
        let Some(kind) = self.0.get_mut(name(error)) else {
            self.0.insert(name(error), Kind { told_at: now, untold: 0 });
            return Some(format!("{place}: {error}"));
        };
        kind.untold += 1;
        if now.saturating_sub(kind.told_at) < TOLD_EVERY {
            return None;
        }
        let untold = counted(std::mem::take(&mut kind.untold), "more record");
        kind.told_at = now;
        Some(format!("{place}: {untold} failed since the last message: {error}"))
    }
}

/// Name of a kind of failure.
fn name(error: &ProduceErrorKind) -> &'static str {
    match error {
        ProduceErrorKind::Refused(refusal) => refusal.reason_name(),
        ProduceErrorKind::DeadlineExceeded { .. } => "deadline",
        ProduceErrorKind::ConnectionLost { .. } => "connection",
        ProduceErrorKind::RecordTooLarge { .. } => "too large",
        ProduceErrorKind::Invalid(_) => "invalid",
        ProduceErrorKind::UnknownTopic(_) => "topic",
        ProduceErrorKind::UnknownPartition { .. } => "partition",
        ProduceErrorKind::Closed => "closed",
        ProduceErrorKind::Admin(_) => "controllers",
    }
}

/// Returns whether every later record of the same producer fails too.
pub(super) fn is_final(error: &ProduceErrorKind) -> bool {
    match error {
        ProduceErrorKind::UnknownTopic(_) | ProduceErrorKind::Closed => true,
        ProduceErrorKind::Refused(refusal) => refusal.reason() == Reason::ProducerFenced,
        ProduceErrorKind::DeadlineExceeded { .. }
        | ProduceErrorKind::ConnectionLost { .. }
        | ProduceErrorKind::RecordTooLarge { .. }
        | ProduceErrorKind::Invalid(_)
        | ProduceErrorKind::UnknownPartition { .. }
        | ProduceErrorKind::Admin(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{ErrorDetail, Refusal};

    use super::*;

    #[test]
    fn the_first_of_each_kind_is_told_at_once_and_the_others_are_counted() {
        let s = Duration::from_secs;
        let mut failures = Failures::default();
        let large = ProduceErrorKind::RecordTooLarge { bytes: 9, limit: 8 };
        let partition = ProduceErrorKind::UnknownPartition { partition: 7, partitions: 2 };
        let told = failures.failed("line 3", &large, s(0)).expect("the first");
        assert!(told.starts_with("line 3: RECORD_TOO_LARGE"), "{told}");
        assert_eq!(failures.failed("line 4", &large, s(1)), None);
        let told = failures.failed("line 5", &partition, s(2)).expect("the first of another kind");
        assert!(told.starts_with("line 5: partition 7 does not exist"), "{told}");
        for second in 3..60 {
            assert_eq!(failures.failed("line 6", &large, s(second)), None);
        }
        let told = failures.failed("line 99", &large, s(60)).expect("a minute later");
        assert!(told.starts_with("line 99: 59 more records failed"), "{told}");
        assert_eq!(failures.failed("line 100", &large, s(61)), None);
    }

    #[test]
    fn only_what_stops_the_producer_is_final() {
        let refused = |reason| ProduceErrorKind::Refused(Refusal::new(ErrorDetail::not_written(reason, "")));
        for (kind, last) in [
            (ProduceErrorKind::UnknownTopic("t".to_owned()), true),
            (refused(Reason::ProducerFenced), true),
            (refused(Reason::DiskFull), false),
            (ProduceErrorKind::RecordTooLarge { bytes: 9, limit: 8 }, false),
        ] {
            assert_eq!(is_final(&kind), last, "{kind}");
        }
    }
}
