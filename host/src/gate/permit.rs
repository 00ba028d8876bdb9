//! The caller of one request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use plimsoll_proto::access::{Access, Caller, Denied, Resource, Scope};
use plimsoll_proto::v1::{self, ErrorDetail, Operation, Reason};

use super::open_calls::Place;
use super::{Gate, Proof, audit, lock};
use crate::net::Peer;

/// Pause between two looks at the login of an open stream.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// The caller of one gRPC request or Kafka connection. gRPC handlers find it in the extensions of the request, see [`Permit::of`].
#[derive(Clone, Debug)]
pub struct Permit {
    /// The caller.
    pub caller: Caller,
    pub(super) gate: Gate,
    pub(super) peer: Peer,
    pub(super) proof: Proof,
    /// The client whose request a server passes on.
    pub(super) acts_for: Option<v1::Actor>,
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
        let valid = match (&self.caller, &self.proof) {
            (Caller::User(user), Proof::Password(password)) => access.has_credential(&user.name, password),
            (Caller::Trusted, _) => !access.is_on(),
            (Caller::Server(_) | Caller::User(_) | Caller::Nobody, _) => true,
        };
        if valid { Ok(()) } else { Err(Denied::NotLoggedIn.into()) }
    }

    /// Replaces the login.
    pub fn logged_in(&mut self, caller: Caller, proof: Proof) {
        (self.caller, self.proof) = (caller, proof);
    }

    /// Time until the token of the caller ends. `None` without a token.
    pub fn time_left(&self) -> Option<Duration> {
        let Proof::Token { ends_at, .. } = self.proof else { return None };
        Some(ends_at.saturating_sub(self.gate.inner.host.clock.now()))
    }

    /// The caller under other settings for logins. A certificate may name another user then, and a token nobody.
    pub fn caller_under(&self, access: &Access) -> Caller {
        match &self.proof {
            Proof::Connection if self.peer.certificate.is_some() => {
                self.gate.caller_under(access, &self.peer)
            }
            Proof::Token { issuer, .. } if !access.logins().issuers.contains(issuer) => Caller::Nobody,
            Proof::Connection | Proof::Password(_) | Proof::Token { .. } => self.caller.clone(),
        }
    }

    /// Ends a stream with the token of its caller, or when the caller's name changes. The client then opens a new one.
    pub fn while_logged_in<T: 'static>(&self, stream: BoxStream<'static, T>) -> BoxStream<'static, T> {
        if !matches!(self.caller, Caller::User(_)) || matches!(self.proof, Proof::Password(_)) {
            return stream;
        }
        let permit = self.clone();
        let ended = async move {
            while permit.time_left() != Some(Duration::ZERO)
                && permit.caller_under(&permit.access()) == permit.caller
            {
                let pause = permit.time_left().unwrap_or(LOOK_AGAIN).min(LOOK_AGAIN);
                permit.gate.inner.host.clock.sleep(pause).await;
            }
        };
        stream.take_until(ended).boxed()
    }

    /// The user and the address, for events.
    pub fn actor(&self) -> v1::Actor {
        let own =
            || v1::Actor { user: self.caller.name().to_owned(), address: audit::shown(self.peer.address) };
        self.acts_for.clone().unwrap_or_else(own)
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
