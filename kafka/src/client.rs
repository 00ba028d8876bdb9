//! The client of a connection: its name, its login and its permissions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse};
use kafka_protocol::protocol::StrBytes;
use plimsoll_host::gate::Gate;
use plimsoll_host::oidc::TokenError;
use plimsoll_host::{Peer, Permit};
use plimsoll_proto::access::table::{self, Needs};
use plimsoll_proto::access::{Access, Caller, Resource};
use plimsoll_proto::v1::{Actor, Operation, SettingAuthor};
use plimsoll_spu::room::{ClientName, ClientNames};
use plimsoll_spu::transaction::ConnectionNumber;

use crate::answer::Answer;
use crate::broker::Broker;
use crate::records::sequences::Sequences;
use crate::records::session::{Allowed, FetchSession};
use crate::sasl::{Login, Step, Wrong, mechanisms};
use crate::seat::Seat;
use crate::throttle::Throttle;
use crate::wire::{self, Broken, Call};

/// Topics that are remembered for each operation.
const REMEMBERED_MAX: usize = 100;
/// Largest request of a client that has not logged in, in bytes. The messages of a login are much shorter. So strangers take
/// little of the memory for requests.
const STRANGER_BYTES_MAX: u32 = 64 << 10;
/// Time from a wrong password to its answer. It makes guessing slow, and hides how long the check took.
const REFUSED_AFTER: Duration = Duration::from_millis(500);

/// The client at the other end of a connection.
pub(crate) struct Client {
    /// Its address, for messages.
    pub(crate) address: String,
    pub(crate) connection: ConnectionNumber,
    pub(crate) sequences: Sequences,
    pub(crate) seat: Seat,
    fetch_session: FetchSession,
    pub(crate) throttle: Throttle,
    peer: Peer,
    gate: Gate,
    pub(crate) permit: Permit,
    actor: Arc<Actor>,
    names: ClientNames,
    login: Login,
    /// Users and rules at the last request.
    access: Arc<Access>,
    /// Topics on which these rules allow an operation.
    allowed: BTreeMap<Operation, BTreeSet<String>>,
}

impl Client {
    pub(crate) fn new(gate: Gate, peer: &Peer) -> Self {
        // In this order, so that the next request notices a change in between.
        let (access, permit) = (gate.access(), gate.permit(peer));
        Self {
            address: peer.address.map_or_else(|| "unknown".to_owned(), |address| address.ip().to_string()),
            connection: ConnectionNumber(0),
            sequences: Sequences::default(),
            seat: Seat::default(),
            fetch_session: FetchSession::default(),
            throttle: Throttle::default(),
            peer: peer.clone(),
            actor: Arc::new(permit.actor()),
            names: ClientNames::default(),
            permit,
            login: Login::default(),
            access,
            allowed: BTreeMap::new(),
            gate,
        }
    }

    /// Largest request that the client may send now, in bytes.
    pub(crate) fn request_bytes_max(&self) -> u32 {
        if self.permit.caller == Caller::Nobody { STRANGER_BYTES_MAX } else { crate::oversized::BYTES_MAX }
    }

    /// Splits a frame into the header and the body of a request.
    pub(crate) fn parse(&self, frame: Bytes) -> Result<(Call, Bytes), Broken> {
        if self.login.is_bare() { Ok((wire::bare::header(), frame)) } else { wire::parse(frame) }
    }

    /// Makes health name this client if it is too old. A client that has yet to log in appears only in the log.
    pub(crate) fn note_if_too_old(&self, broker: &Broker, broken: &Broken) {
        if let Broken::TooOld { client, api, version } = broken
            && self.permit.caller != Caller::Nobody
        {
            let address = &self.address;
            broker.node.note_old_client(format!(
                "client {client:?} at {address} sends {api:?} of version {version}"
            ));
        }
    }

    /// Returns the permission that a request needs. For a client that may do everything, this is nothing.
    ///
    /// # Errors
    /// [`Broken`] if the client has to log in first, if the node does not know its permissions yet, or if the table of
    /// permissions lacks the API.
    pub(crate) fn enter(&mut self, call: &Call) -> Result<Needs, Broken> {
        self.look_at_rules();
        if self.permit.time_left() == Some(Duration::ZERO) {
            // The client may still bring a new token.
            self.permit.caller = Caller::Nobody;
        }
        if self.is_free() {
            return Ok(Needs::Nothing);
        }
        let unknown = Broken::NotOffered { api: call.api as i16, version: call.version };
        match table::kafka(&format!("{:?}", call.api)) {
            Some(Needs::Nothing) => Ok(Needs::Nothing),
            _ if !self.is_let_in() => Err(self.gate.why_nobody(&self.peer).into()),
            _ if self.access.is_off() => Err(Broken::NoUsers),
            Some(Needs::Server) | None => Err(unknown),
            Some(needs) => Ok(needs),
        }
    }

    /// True for a user. The audit mode also lets a client without TLS in, and notes that.
    fn is_let_in(&self) -> bool {
        match self.permit.caller {
            Caller::User(_) | Caller::Server(_) => true,
            Caller::Trusted => self.access.is_audit() && self.check(Operation::Describe, Resource::Cluster),
            Caller::Nobody => false,
        }
    }

    fn check(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.gate.check(self.peer.address, &self.permit.caller, operation, resource).is_ok()
    }

    /// The user and its address, for events.
    pub(crate) fn actor(&self) -> Arc<Actor> {
        self.actor.clone()
    }

    /// The name of the client as the writer of a topic.
    pub(crate) fn name(&mut self, client_id: &str) -> ClientName {
        self.names.of(self.permit.caller.name(), client_id, self.peer.address)
    }

    /// The fetch session of this connection, and the permissions of the present request.
    pub(crate) fn fetch_session(&self) -> (FetchSession, Allowed) {
        (
            self.fetch_session.clone(),
            Allowed { caller: self.permit.caller.clone(), access: self.access.clone() },
        )
    }

    /// Forgets permissions if users or rules have changed.
    fn look_at_rules(&mut self) {
        let access = self.gate.access();
        // As long as nothing changes, this is the same allocation.
        if Arc::ptr_eq(&access, &self.access) {
            return;
        }
        // A user may have been deleted, or have another password.
        self.permit.caller =
            self.permit.holds().map_or(Caller::Nobody, |()| self.permit.caller_under(&access));
        self.actor = Arc::new(self.permit.actor());
        self.access = access;
        self.allowed.clear();
    }

    /// True if no rule limits the client.
    fn is_free(&self) -> bool {
        match self.permit.caller {
            Caller::Server(_) => true,
            Caller::Nobody => false,
            Caller::User(_) | Caller::Trusted => {
                // A node that does not know its users yet has no rules either, but allows nothing.
                self.access.is_off()
                    && self.access.allows(&self.permit.caller, Operation::Describe, Resource::Cluster)
            }
        }
    }

    /// True if the client has this permission. A refusal is counted and logged.
    pub(crate) fn may(&mut self, operation: Operation, resource: Resource<'_>) -> bool {
        // The audit mode notes each request, so that its list of denials is up to date.
        let (Resource::Topic(name), false) = (resource, self.access.is_audit()) else {
            return self.check(operation, resource);
        };
        if self.allowed.get(&operation).is_some_and(|topics| topics.contains(name)) {
            return true;
        }
        if !self.check(operation, resource) {
            return false;
        }
        let topics = self.allowed.entry(operation).or_default();
        if topics.len() >= REMEMBERED_MAX {
            topics.clear();
        }
        topics.insert(name.to_owned());
        true
    }

    /// The permissions that the client has now. Questions to them are neither counted nor logged.
    pub(crate) fn scope(&self) -> plimsoll_proto::access::Scope {
        self.access.scope(&self.permit.caller)
    }

    /// The part of the cluster that the client may see now.
    pub(crate) fn sight(&self) -> Sight {
        Sight { access: self.access.clone(), caller: self.permit.caller.clone() }
    }

    /// Agrees with the client on a mechanism for its login.
    ///
    /// # Errors
    /// [`Broken::NoUsers`]. Clients take a refused login for final, but not the end of a connection.
    pub(crate) fn handshake(
        &mut self,
        broker: &Broker,
        request: &SaslHandshakeRequest,
        version: i16,
    ) -> Result<SaslHandshakeResponse, Broken> {
        if !self.peer.encrypted {
            let why =
                "passwords need an encrypted connection; set tls_ca, tls_cert and tls_key on the server";
            broker.complain(&self.address, "refused a login", &why);
            let code = Code::UnsupportedSaslMechanism.code();
            return Ok(SaslHandshakeResponse::default().with_error_code(code));
        }
        if self.access.is_off() && self.access.logins().issuers.is_empty() {
            return Err(Broken::NoUsers);
        }
        let chosen = self.login.choose(&self.access, &request.mechanism, version);
        Ok(SaslHandshakeResponse::default()
            .with_error_code(chosen.err().map_or(0, |code| code.code()))
            .with_mechanisms(mechanisms(&self.access).map(StrBytes::from_static_str).collect()))
    }

    /// Takes a message of the login. After a failure, the connection has to end.
    pub(crate) async fn authenticate(&mut self, broker: &Broker, message: &[u8]) -> Answer {
        let clock = &broker.host.clock;
        let (began, is_bare) = (clock.now(), self.login.is_bare());
        let answer = SaslAuthenticateResponse::default().with_error_message(None);
        let refused = |code: Code, why: &str| {
            let why = Some(StrBytes::from_string(why.to_owned()));
            answer.clone().with_error_code(code.code()).with_error_message(why)
        };
        match self.login.take(&self.gate, &self.peer, message).await {
            Step::Next(message) => answer.with_auth_bytes(message).into(),
            Step::Done(caller, proof, message) => {
                self.permit.logged_in(caller, proof);
                self.actor = Arc::new(self.permit.actor());
                self.allowed.clear();
                let lifetime_ms = self.permit.time_left().map_or(0, |left| left.as_millis().max(1));
                answer
                    .with_auth_bytes(message)
                    .with_session_lifetime_ms(lifetime_ms.try_into().unwrap_or(i64::MAX))
                    .into()
            }
            Step::OutOfOrder => {
                refused(Code::IllegalSaslState, "SaslHandshake comes first, and only one login").into()
            }
            Step::Failed(why) => {
                // The gate has logged these.
                if !matches!(why, Wrong::Password | Wrong::TooOften | Wrong::Token(_)) {
                    broker.complain(&self.address, "refused a login", &why);
                }
                clock.sleep_until(began + REFUSED_AFTER).await;
                // Without a header there is no code, and clients take an empty answer for a yes. They take a refusal for
                // final, but connect again after a lost connection.
                if is_bare || matches!(why, Wrong::TooOften | Wrong::Token(TokenError::NoKeys)) {
                    return Answer { response: None };
                }
                let told =
                    if matches!(why, Wrong::Token(_) | Wrong::OtherUser) { why } else { Wrong::Password };
                refused(Code::SaslAuthenticationFailed, &told.to_string()).into()
            }
        }
    }

    /// True if the connection has to end after the answers that it waits for.
    pub(crate) fn has_failed(&self) -> bool {
        self.login.has_failed()
    }
}

/// The part of the cluster that a client may see. Questions are neither counted nor logged.
pub(crate) struct Sight {
    access: Arc<Access>,
    caller: Caller,
}

impl Sight {
    /// The client as the author of a setting. `None` unless it is a user.
    pub(crate) fn as_author(&self) -> Option<SettingAuthor> {
        SettingAuthor::of(&self.caller)
    }

    pub(crate) fn has(&self, resource: Resource<'_>) -> bool {
        self.allows(Operation::Describe, resource)
    }

    pub(crate) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.access.allows(&self.caller, operation, resource)
    }
}
