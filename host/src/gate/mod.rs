//! Tells for every door of a server who calls, and if the caller may do that.
//!
//! ```text
//!   connection ----> Gate::caller ---.                        .--> handler, with a Permit in the request
//!   name, password -> Gate::log_in --+--> table of permissions |
//!                                    '--> rules ---------------'--> refusal: typed, counted, in the log
//! ```
//! The users and rules come from the controllers, with the metadata of the cluster. This module keeps none.

mod attempts;
mod audit;
mod basic;
mod denials;
mod layer;
mod open_calls;
mod passwords;
mod permit;
#[cfg(test)]
mod tests;

use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use plimsoll_proto::access::{Access, Caller, Credential, Denied, Resource, operation_name};
use plimsoll_proto::v1::{Operation, Reason};

use crate::Host;
use crate::net::{Certificate, Peer};
use audit::Audit;
use denials::Denials;
use open_calls::OpenCalls;
use passwords::{Passwords, lock};

pub use audit::refusals;
pub use layer::{GateLayer, Guarded};
pub use passwords::LoginError;
pub use permit::Permit;

/// Returns the users and permissions as the server knows them now.
pub type AccessNow = Arc<dyn Fn() -> Arc<Access> + Send + Sync>;

/// Decides who may do what at the doors of one server. Cheap to clone.
#[derive(Clone)]
pub struct Gate {
    inner: Arc<Inner>,
}

struct Inner {
    host: Host,
    access: AccessNow,
    passwords: Passwords,
    audit: Audit,
    denials: Mutex<Denials>,
    open_calls: OpenCalls,
}

impl fmt::Debug for Gate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gate").field("since_index", &self.access().since_index()).finish_non_exhaustive()
    }
}

impl Gate {
    /// A gate that asks `access` for users and permissions at each decision.
    pub fn new(host: &Host, access: AccessNow) -> Self {
        let inner = Inner {
            host: host.clone(),
            access,
            passwords: Passwords::default(),
            audit: Audit::default(),
            denials: Mutex::default(),
            open_calls: OpenCalls::default(),
        };
        Self { inner: Arc::new(inner) }
    }

    /// The caller at the other end of a connection, before any password.
    pub fn caller(&self, peer: &Peer) -> Caller {
        match &peer.certificate {
            Some(Certificate::Server(name)) => Caller::Server(name.clone()),
            Some(Certificate::Client(name)) => Caller::User(name.clone()),
            None if peer.encrypted || self.access().is_on() => Caller::Nobody,
            // With `tls_optional` plaintext gets in. Until the users are known, nobody may be trusted for it.
            None if self.access().is_pending() && self.inner.host.network.tls().is_some() => Caller::Nobody,
            None => Caller::Trusted,
        }
    }

    /// The permit of a connection, before any password. gRPC handlers get theirs with the request.
    pub fn permit(&self, peer: &Peer) -> Permit {
        Permit {
            caller: self.caller(peer),
            gate: self.clone(),
            peer: peer.clone(),
            password: None,
            _place: None,
        }
    }

    /// Checks a name and password, and returns the credential that has this password. Takes some milliseconds of
    /// processor time for a password that was not right before, and the same for a user that does not exist.
    ///
    /// # Errors
    /// [`LoginError`]. The refusal is counted, and appears in the log.
    pub fn log_in(&self, peer: &Peer, name: &str, password: &str) -> Result<Credential, LoginError> {
        let access = self.access();
        let Inner { host, passwords, .. } = &*self.inner;
        let checked = if peer.encrypted {
            passwords.check(host, access.users().get(name), name, password, peer.address)
        } else {
            Err(LoginError::NotEncrypted)
        };
        checked.inspect_err(|why| self.refused_login(peer, name, *why))
    }

    /// Begins an attempt to log in with a proof of the password, as SCRAM does. Call [`Gate::end_proof`] after the proof
    /// was checked. Attempts count together with those of [`Gate::log_in`].
    ///
    /// Returns false if there were too many. Then the proof must not be checked.
    pub fn begin_proof(&self, peer: &Peer, name: &str) -> bool {
        let may = self.inner.passwords.begin(&self.inner.host, name, peer.address);
        if !may {
            self.refused_login(peer, name, LoginError::TooOften);
        }
        may
    }

    /// Ends an attempt. A wrong proof is counted and appears in the log like a wrong password.
    pub fn end_proof(&self, peer: &Peer, name: &str, is_right: bool) {
        if is_right {
            self.inner.passwords.succeeded(name, peer.address);
        } else {
            self.refused_login(peer, name, LoginError::Wrong);
        }
    }

    fn refused_login(&self, peer: &Peer, name: &str, why: LoginError) {
        let what = format!("log in as '{name}': {why}");
        self.refused(Reason::NotLoggedIn, &Caller::Nobody, peer.address, &what);
    }

    /// The users and permissions now.
    pub fn access(&self) -> Arc<Access> {
        (self.inner.access)()
    }

    /// Checks a permission of the caller at an address.
    ///
    /// # Errors
    /// [`Denied`]. The refusal is counted, and appears in the log. In the audit mode it only appears in the log.
    pub fn check(
        &self,
        address: Option<SocketAddr>,
        caller: &Caller,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), Denied> {
        let access = self.access();
        let checked = access.check(caller, operation, resource);
        if checked.is_ok() && (!access.is_audit() || access.would_allow(caller, operation, resource)) {
            return checked;
        }
        let (what, now) = (format!("{} {resource}", operation_name(operation)), self.inner.host.clock.now());
        lock(&self.inner.denials).note(caller, address, operation, resource, now);
        match &checked {
            Ok(()) => self.inner.audit.let_through(caller, address, &what, now),
            Err(Denied::NotLoggedIn) => self.refused(Reason::NotLoggedIn, caller, address, &what),
            Err(Denied::NotAllowed { .. }) => self.refused(Reason::PermissionDenied, caller, address, &what),
        }
        checked
    }

    /// Counts a refusal, and writes it to the log within the log budget. `what` was refused, such as "delete topic
    /// 't'".
    fn refused(&self, reason: Reason, caller: &Caller, address: Option<SocketAddr>, what: &str) {
        self.inner.audit.refused(reason, caller, address, what, self.inner.host.clock.now());
    }

    /// The layer for the gRPC routes of a server. It decides about each call by the table of permissions.
    pub fn layer(&self) -> GateLayer {
        GateLayer::new(self.clone())
    }
}
