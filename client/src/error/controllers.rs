//! Failures of controllers, and the choice of those that an error reports.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_host::HandshakeError;
use plimsoll_proto::ids::ClusterId;
use plimsoll_proto::v1::{ErrorDetail, Reason};

use super::{AdminError, LastCause};
use crate::metadata::{is_refused, why};
use crate::refusal::{Outcome, Refusal};

/// A controller that failed to help, and the reason. Part of [`ConnectError`](crate::ConnectError) and
/// [`AdminError`].
///
/// ```
/// use plimsoll_client::{ControllerAttempt, ControllerFailure};
///
/// let attempt = ControllerAttempt { address: "10.0.0.1:7001".to_owned(), failure: ControllerFailure::Unanswered };
/// assert_eq!(attempt.to_string(), "10.0.0.1:7001: no answer in time");
/// ```
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[error("{address}: {failure}")]
pub struct ControllerAttempt {
    /// Address of the controller, as `HOST:PORT`.
    pub address: String,
    /// The reason of the failure.
    pub failure: ControllerFailure,
}

/// The reason why a controller did not help a call or a client that wanted to connect.
///
/// ```
/// use plimsoll_client::{ControllerFailure, ErrorDetail, Reason, Refusal};
///
/// let refusal = Refusal::new(ErrorDetail::not_written(Reason::NoQuorum, "no majority answers"));
/// assert_eq!(ControllerFailure::Refused(refusal.clone()).refusal(), Some(&refusal));
/// assert_eq!(ControllerFailure::NotListening.to_string(), "nothing listens there");
/// ```
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ControllerFailure {
    /// The controller refused the request.
    #[error("{0}")]
    Refused(Refusal),
    /// The machine answers but refuses the connection: start the controller, or correct its address.
    #[error("nothing listens there")]
    NotListening,
    /// The connection could not be made, or it broke.
    #[error("{why}")]
    ConnectionLost {
        /// Error text of the connection.
        why: String,
    },
    /// The client and the controller did not agree on an encrypted connection: correct the certificates, or the
    /// [settings](crate::ClientBuilder::tls) of the client.
    #[error("{why}")]
    NotEncrypted {
        /// The cause.
        why: String,
    },
    /// The controller did not answer in time.
    #[error("no answer in time")]
    Unanswered,
    /// Only while connecting: the controller belongs to another cluster than
    /// [`cluster_id`](crate::ClientBuilder::cluster_id) expects. Correct the address or the id.
    #[error("it belongs to cluster {cluster_id}")]
    OtherCluster {
        /// The cluster of that controller.
        cluster_id: ClusterId,
    },
    /// Only while connecting: the controller knows no leader. It may be cut off from the other controllers.
    #[error("it knows no leader")]
    NoLeader,
    /// Only while connecting: the answer violates the protocol.
    #[error("malformed answer: {why}")]
    Malformed {
        /// A description of the violation.
        why: String,
    },
}

impl ControllerFailure {
    /// The refusal of the controller, if it sent one.
    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            Self::NotListening
            | Self::ConnectionLost { .. }
            | Self::NotEncrypted { .. }
            | Self::Unanswered
            | Self::OtherCluster { .. }
            | Self::NoLeader
            | Self::Malformed { .. } => None,
        }
    }

    /// The failure for an address at which another kind of server listens. Such a server will never act as a
    /// controller, so no retry is worth its time.
    pub(crate) fn no_controller(what: &str) -> Self {
        let why = format!("{what} listens there, not a controller");
        Self::Refused(Refusal::new(ErrorDetail::not_written(Reason::UnsupportedProtocol, why)))
    }

    /// True if the failure was made by [`ControllerFailure::no_controller`].
    pub(crate) fn is_no_controller(&self) -> bool {
        self.refusal().is_some_and(|refusal| refusal.reason() == Reason::UnsupportedProtocol)
    }

    /// True if the controller refused the login of the client, and will do so again.
    pub(crate) fn is_no_login(&self) -> bool {
        self.refusal()
            .is_some_and(|refusal| refusal.reason() == Reason::NotLoggedIn && !refusal.is_login_delayed())
    }

    /// Converts the status of a failed call.
    pub(crate) fn of_status(status: &tonic::Status) -> Self {
        match (ErrorDetail::from_status(status), HandshakeError::within(status)) {
            (Some(detail), _) => Self::Refused(Refusal::new(detail)),
            (None, Some(error)) => Self::NotEncrypted { why: error.to_string() },
            (None, None) if is_refused(status) => Self::NotListening,
            (None, None) => Self::ConnectionLost { why: why(status) },
        }
    }
}

/// Joins the attempts into one line for an error text.
pub(super) fn listed(attempts: &[ControllerAttempt]) -> String {
    attempts.iter().map(ControllerAttempt::to_string).collect::<Vec<_>>().join("; ")
}

/// Collects the failures during one call, to report the most telling ones when the call gives up.
#[derive(Debug, Default)]
pub(crate) struct Hindrances {
    /// The newest failure of each controller, by address.
    by_address: BTreeMap<String, ControllerFailure>,
    /// The last attempt without an answer.
    silent: Option<ControllerAttempt>,
    /// Address of the controller that answered last, if any has.
    answered: Option<String>,
}

impl Hindrances {
    /// Adds the failures of one round of attempts. `cut_short` means that the deadline left less than the
    /// usual time for an attempt. A missing answer then says little, so an older failure of the same
    /// controller is kept.
    pub(crate) fn add(&mut self, attempts: Vec<ControllerAttempt>, cut_short: bool) {
        for attempt in attempts {
            let hasty = cut_short && attempt.failure == ControllerFailure::Unanswered;
            if !hasty || !self.by_address.contains_key(&attempt.address) {
                self.by_address.insert(attempt.address.clone(), attempt.failure.clone());
            }
            match attempt.failure {
                ControllerFailure::Refused(_) => self.answered = Some(attempt.address),
                _ if hasty && self.silent.is_some() => {}
                _ => self.silent = Some(attempt),
            }
        }
    }

    /// The failure to report. An answer of one controller says more than the silence of others, until that
    /// controller falls silent itself.
    fn last(&self) -> Option<LastCause> {
        let newest = self.answered.as_ref().and_then(|address| self.by_address.get(address));
        let said = newest.into_iter().chain(self.by_address.values()).find_map(ControllerFailure::refusal);
        let silent = || self.silent.clone().map(LastCause::Controller);
        said.cloned().map(LastCause::Refused).or_else(silent)
    }

    /// Number of controllers that were asked.
    pub(crate) fn controllers(&self) -> usize {
        self.by_address.len()
    }

    /// The error for a call whose deadline has passed.
    pub(crate) fn give_up(self, waited: Duration, outcome: Outcome) -> AdminError {
        if self.answered.is_some() {
            return AdminError::TimedOut { waited, outcome, last: self.last() };
        }
        let attempts = self.by_address.into_iter();
        let attempts = attempts.map(|(address, failure)| ControllerAttempt { address, failure }).collect();
        AdminError::NoController { outcome, attempts }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITED: Duration = Duration::from_secs(30);

    fn attempt(address: &str, failure: ControllerFailure) -> ControllerAttempt {
        ControllerAttempt { address: address.to_owned(), failure }
    }

    fn refusal() -> Refusal {
        Refusal::new(ErrorDetail::not_written(Reason::NoQuorum, "alone"))
    }

    /// The error after these rounds of attempts; the flag tells whether the deadline cut the round short.
    fn told(rounds: Vec<(Vec<ControllerAttempt>, bool)>) -> AdminError {
        let mut hindrances = Hindrances::default();
        rounds.into_iter().for_each(|(attempts, cut_short)| hindrances.add(attempts, cut_short));
        hindrances.give_up(WAITED, Outcome::NotWritten)
    }

    #[test]
    fn a_deadline_tells_what_stood_in_the_way_last() {
        use ControllerFailure::{NotListening, Refused, Unanswered};
        let refused = || attempt("b:1", Refused(refusal()));
        let dead = || attempt("a:1", NotListening);
        let silent = || attempt("b:1", Unanswered);
        let said = Some(LastCause::Refused(refusal()));
        for (rounds, expected) in [
            // An answer says more than the silence of another controller, in either order.
            (vec![(vec![refused(), dead()], false)], said.clone()),
            (vec![(vec![dead(), refused()], false)], said.clone()),
            (vec![(vec![refused()], false), (vec![dead()], false)], said.clone()),
            // An answer no longer counts when the same controller falls silent.
            (vec![(vec![refused()], false), (vec![silent()], false)], Some(LastCause::Controller(silent()))),
            // It still counts when the deadline left no time for the silent attempt.
            (vec![(vec![refused()], false), (vec![silent()], true)], said),
        ] {
            let error = told(rounds.clone());
            let AdminError::TimedOut { last, .. } = &error else { panic!("{rounds:?}: {error}") };
            assert_eq!(*last, expected, "{rounds:?}");
        }
        let gone = attempt("b:1", NotListening);
        let text = told(vec![(vec![refused()], false), (vec![gone], false)]).to_string();
        assert_eq!(
            text,
            "timed out after 30000 ms (NOT_WRITTEN); last: controller b:1: nothing listens there"
        );
    }

    #[test]
    fn where_nobody_answers_each_controller_is_told() {
        use ControllerFailure::{NotListening, Unanswered};
        let (dead, silent) = (attempt("a:1", NotListening), attempt("b:1", Unanswered));
        let hasty = attempt("a:1", Unanswered);
        let error = told(vec![(vec![silent.clone(), dead.clone()], false), (vec![hasty], true)]);
        assert_eq!(
            error.to_string(),
            "no leading controller answered: a:1: nothing listens there; b:1: no answer in time"
        );
        let AdminError::NoController { attempts, .. } = error else { panic!("{error}") };
        assert_eq!(attempts, [dead, silent]);
    }
}
