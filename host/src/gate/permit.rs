//! The caller of one request.

use std::net::SocketAddr;
use std::sync::Arc;

use plimsoll_proto::access::{Access, Caller, Credential, Denied, Resource, Scope};
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason};

use super::open_calls::Place;
use super::{Gate, audit, lock};
use crate::net::Peer;

/// The caller of one gRPC request. Handlers find it in the extensions of the request, see [`Permit::of`].
#[derive(Clone, Debug)]
pub struct Permit {
    /// The caller.
    pub caller: Caller,
    pub(super) gate: Gate,
    pub(super) peer: Peer,
    /// The credential of the password with which the user logged in. `None` without a password.
    pub(super) password: Option<Credential>,
    /// Set on calls that need no login. The call counts as open while somebody has its permit.
    pub(super) _place: Option<Arc<Place>>,
}

impl Permit {
    /// Returns the permit of a request.
    ///
    /// # Errors
    /// `NOT_LOGGED_IN` if the request came past the [`GateLayer`](super::GateLayer).
    pub fn of<T>(request: &tonic::Request<T>) -> Result<Self, ErrorDetail> {
        let permit = request.extensions().get::<Self>().cloned();
        permit.ok_or_else(|| ErrorDetail::not_written(Reason::NotLoggedIn, "the request has no known caller"))
    }

    /// Checks a permission on the topic or group that the request names.
    ///
    /// # Errors
    /// `PERMISSION_DENIED` or `NOT_LOGGED_IN`. The refusal is counted, and appears in the log.
    pub fn check(&self, operation: Operation, resource: Resource<'_>) -> Result<(), ErrorDetail> {
        self.holds()?;
        self.gate.check(self.peer.address, &self.caller, operation, resource)?;
        Ok(())
    }

    /// Checks that the login is still valid. Long streams ask again after users or rules have changed.
    ///
    /// # Errors
    /// `NOT_LOGGED_IN` if the user was deleted or got another password, or if the network is trusted no longer.
    pub fn holds(&self) -> Result<(), ErrorDetail> {
        let access = self.access();
        let valid = match (&self.caller, &self.password) {
            (Caller::User(name), Some(password)) => access.has_credential(name, password),
            (Caller::Trusted, _) => !access.is_on(),
            (Caller::Server(_) | Caller::User(_) | Caller::Nobody, _) => true,
        };
        if valid { Ok(()) } else { Err(Denied::NotLoggedIn.into()) }
    }

    /// The users and permissions now. As long as nothing changes, this is the same allocation.
    pub fn access(&self) -> Arc<Access> {
        self.gate.access()
    }

    /// The permissions of the caller now, to filter lists.
    pub fn scope(&self) -> Scope {
        self.access().scope(&self.caller)
    }

    /// The requests to this server that no permission allows. They are for administrators only.
    pub fn denials(&self) -> v1::ListDenialsResponse {
        let inner = &self.gate.inner;
        lock(&inner.denials).list(&self.access(), inner.host.clock.now())
    }

    /// True if the connection is encrypted.
    pub fn is_encrypted(&self) -> bool {
        self.peer.encrypted
    }

    /// Writes to the log that the caller changed users or permissions. `what` was done, such as "deleted user 'app'".
    pub fn note_change(&self, what: &str) {
        audit::changed(&self.caller, self.peer.address, what);
    }

    /// Counts and logs a refusal that no rule decides.
    pub(super) fn refused(&self, reason: Reason, what: &str) {
        self.gate.refused(reason, &self.caller, self.peer.address, what);
    }

    /// Address of the caller, if known.
    pub fn address(&self) -> Option<SocketAddr> {
        self.peer.address
    }
}
