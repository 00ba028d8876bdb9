//! Advice on retrying after an error.

use std::fmt;
use std::time::Duration;

use plimsoll_proto::reasons::{Help, meaning};

use crate::refusal::Refusal;

/// Advice on retrying after an error. Producers and consumers of this crate follow it by themselves until their
/// deadline. When an error reaches the application, the advice says what the application can still do.
///
/// ```
/// use std::time::Duration;
/// use plimsoll_client::RetryAdvice;
///
/// fn pause(advice: RetryAdvice) -> Option<Duration> {
///     match advice {
///         RetryAdvice::Never => None,
///         RetryAdvice::ElsewhereNow => Some(Duration::ZERO),
///         RetryAdvice::SameAfter(wait) | RetryAdvice::ElsewhereAfter(wait) => Some(wait),
///     }
/// }
/// assert_eq!(pause(RetryAdvice::Never), None);
/// assert_eq!(pause(RetryAdvice::SameAfter(Duration::from_secs(1))), Some(Duration::from_secs(1)));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum RetryAdvice {
    /// The same request will never succeed. Correct the request, or the object that it names.
    Never,
    /// Send the same request to the same node after this time.
    SameAfter(Duration),
    /// Send the same request to another node at once. The refusal or the metadata name that node.
    ElsewhereNow,
    /// Send the same request after this time to the node or controller that is the leader then.
    ElsewhereAfter(Duration),
}

impl RetryAdvice {
    /// True if a retry can help.
    pub fn is_retryable(self) -> bool {
        self != Self::Never
    }

    /// Returns the advice after a deadline has passed. More time may help, even if the last error said the
    /// opposite.
    pub(crate) fn after_deadline(self) -> Self {
        if self == Self::Never { Self::SameAfter(PAUSE) } else { self }
    }
}

impl fmt::Display for RetryAdvice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Never => f.write_str("a retry does not help"),
            Self::SameAfter(wait) => write!(f, "retry after {} ms", wait.as_millis()),
            Self::ElsewhereNow => f.write_str("retry elsewhere now"),
            Self::ElsewhereAfter(wait) => write!(f, "retry elsewhere after {} ms", wait.as_millis()),
        }
    }
}

/// Free space on a full disk, and the space that the request needed, in bytes.
///
/// ```
/// use plimsoll_client::{DiskDetail, ErrorDetail, Reason, Refusal, Space};
///
/// let disk = DiskDetail { free_bytes: 5, needed_bytes: 70, capacity_bytes: 1000, ..Default::default() };
/// let refusal = Refusal::new(ErrorDetail::not_written(Reason::DiskFull, "no room").on_disk(disk));
/// let space = Space { free_bytes: 5, needed_bytes: 70, capacity_bytes: 1000 };
/// assert_eq!(refusal.space(), Some(space));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct Space {
    /// Bytes that producers may still use.
    pub free_bytes: u64,
    /// Bytes that the request needed.
    pub needed_bytes: u64,
    /// Size of the disk in bytes.
    pub capacity_bytes: u64,
}

/// Pause before a retry if the server names none. Clients learn about a new leader in about this time.
pub(crate) const PAUSE: Duration = Duration::from_millis(200);

impl Refusal {
    /// Returns advice on retrying, from the reason of the refusal and its details.
    pub fn retry_advice(&self) -> RetryAdvice {
        let wait = self.retry_after().unwrap_or(PAUSE);
        let elsewhere = match self.leader() {
            Some((spu, _)) if self.disk().is_none_or(|disk| disk.spu_id != spu.0) => {
                RetryAdvice::ElsewhereNow
            }
            _ => RetryAdvice::ElsewhereAfter(wait),
        };
        match meaning(self.reason()).help {
            Help::Correction if self.is_login_delayed() => RetryAdvice::SameAfter(wait),
            Help::Correction => RetryAdvice::Never,
            Help::Time => RetryAdvice::SameAfter(wait),
            Help::Leader => elsewhere,
            Help::Controller if !self.detail().controller_address.is_empty() => RetryAdvice::ElsewhereNow,
            Help::Controller => RetryAdvice::ElsewhereAfter(wait),
        }
    }

    /// True if the server did not check the login, because too many wrong passwords came before, or it lacks the keys for a
    /// token. It may be right.
    pub(crate) fn is_login_delayed(&self) -> bool {
        self.reason() == crate::Reason::NotLoggedIn && self.retry_after().is_some()
    }

    /// True if the same request can succeed later or at another node.
    pub fn is_retryable(&self) -> bool {
        self.retry_advice().is_retryable()
    }

    /// Space on the full disk. `None` if the refusal has another reason.
    pub fn space(&self) -> Option<Space> {
        self.disk().map(|disk| Space {
            free_bytes: disk.free_bytes,
            needed_bytes: disk.needed_bytes,
            capacity_bytes: disk.capacity_bytes,
        })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{DiskDetail, ErrorDetail, LeaderHint, Reason};

    use super::*;

    #[test]
    fn advice_follows_the_reason_and_what_the_server_knows() {
        let second = Duration::from_secs(1);
        let detail = |reason| ErrorDetail::not_written(reason, "");
        let leader = |spu_id| Some(LeaderHint { spu_id, address: "n:1".to_owned(), leader_epoch: 3 });
        let full = || detail(Reason::DiskFull).on_disk(DiskDetail { spu_id: 2, ..Default::default() });
        for (detail, advice) in [
            (full().retry_after(second), RetryAdvice::ElsewhereAfter(second)),
            (full().led_by(leader(3)), RetryAdvice::ElsewhereNow),
            // The full node is the leader itself, so the hint does not name another node.
            (full().led_by(leader(2)).retry_after(second), RetryAdvice::ElsewhereAfter(second)),
            (detail(Reason::NotLeader).led_by(leader(1)), RetryAdvice::ElsewhereNow),
            (detail(Reason::NotLeader), RetryAdvice::ElsewhereAfter(PAUSE)),
            (detail(Reason::Throttled).retry_after(second), RetryAdvice::SameAfter(second)),
            (detail(Reason::NotEnoughInSync), RetryAdvice::SameAfter(PAUSE)),
            (detail(Reason::NoQuorum), RetryAdvice::ElsewhereAfter(PAUSE)),
            (detail(Reason::NotLoggedIn), RetryAdvice::Never),
            (detail(Reason::NotLoggedIn).retry_after(second), RetryAdvice::SameAfter(second)),
            (detail(Reason::RecordTooLarge), RetryAdvice::Never),
            (detail(Reason::ProducerFenced), RetryAdvice::Never),
            (detail(Reason::UnknownPartition), RetryAdvice::Never),
            (detail(Reason::OffsetsFull), RetryAdvice::Never),
        ] {
            assert_eq!(Refusal::new(detail.clone()).retry_advice(), advice, "{detail:?}");
        }
    }
}
