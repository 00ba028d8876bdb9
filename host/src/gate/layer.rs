//! The gate in front of the gRPC services of a server.

use std::future::ready;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either};
use http::{Request, Response};
use plimsoll_proto::access::table::{self, Needs};
use plimsoll_proto::access::{Caller, Denied, Resource, is_within};
use plimsoll_proto::v1::{ErrorDetail, Operation, Reason};
use tonic::Status;
use tonic::body::Body;

use super::{Gate, LoginError, Permit, Proof, attempts, headers, user_at};
use crate::net::{Peer, RequestOrigin};
use crate::oidc::TokenError;

/// Pause after which a server that has just started probably knows the users.
const ASKING: Duration = Duration::from_millis(200);

/// Puts a gate in front of the routes of a server. See [`Gate::layer`].
#[derive(Clone, Debug)]
pub struct GateLayer {
    gate: Gate,
}

impl GateLayer {
    pub(super) fn new(gate: Gate) -> Self {
        Self { gate }
    }
}

impl<S> tower::Layer<S> for GateLayer {
    type Service = Guarded<S>;

    fn layer(&self, inner: S) -> Guarded<S> {
        Guarded { gate: self.gate.clone(), inner }
    }
}

/// Services behind a gate.
#[derive(Clone, Debug)]
pub struct Guarded<S> {
    gate: Gate,
    inner: S,
}

impl<S> tower::Service<Request<Body>> for Guarded<S>
where
    S: tower::Service<Request<Body>, Response = Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let pass = |this: &mut Self, mut request: Request<Body>| match this.gate.admit(&request) {
            Ok(permit) => {
                request.extensions_mut().insert(permit);
                Either::Left(this.inner.call(request))
            }
            Err(status) => Either::Right(ready(Ok(status.into_http())).boxed()),
        };
        let Some(keys) = self.gate.keys_for_request(&request) else { return pass(self, request) };
        // Only this service is ready, not its clone.
        let mut this = std::mem::replace(self, self.clone());
        Either::Right(keys.then(move |()| pass(&mut this, request)).boxed())
    }
}

impl Gate {
    /// The wait that must come before [`Gate::admit`], if any.
    pub(crate) fn keys_for_request<B>(&self, request: &Request<B>) -> Option<BoxFuture<'static, ()>> {
        self.keys_for(headers::token(request.headers())?)
    }

    /// The client. Behind a trusted console, it has the address of the browser.
    fn peer_of<B>(&self, request: &Request<B>) -> Peer {
        let of_grpc = request.extensions().get::<RequestOrigin>().map(|origin| &origin.peer);
        let mut peer = of_grpc.or(request.extensions().get::<Peer>()).cloned().unwrap_or_default();
        if let Some((browser, console)) = headers::forwarded_for(request.headers()).zip(peer.address)
            && self.access().logins().trusted_proxies.iter().any(|trusted| is_within(console.ip(), trusted))
        {
            peer.address = Some(browser);
        }
        peer
    }

    /// Decides about a call. The handler decides about topics and groups, because only the handler reads their names.
    pub(crate) fn admit<B>(&self, request: &Request<B>) -> Result<Permit, Status> {
        let path = request.uri().path();
        let Some(needs) = table::grpc(path) else {
            return Err(Status::unimplemented("this server does not know the method"));
        };
        let mut permit = self.permit(&self.peer_of(request));
        if needs == Needs::Nothing {
            let Some(from) = permit.peer.address else { return Ok(permit) };
            let place = self.inner.open_calls.enter(from);
            let place = place.ok_or_else(|| Status::resource_exhausted("too many health checks are open"))?;
            return Ok(Permit { _place: Some(Arc::new(place)), ..permit });
        }
        let is_known = matches!(permit.caller, Caller::Server(_) | Caller::Trusted);
        if !is_known && self.access().is_pending() {
            return Err(still_asking().into());
        }
        if is_known {
            let may_be_server = permit.caller != Caller::Trusted || self.access().is_off();
            permit.acts_for = headers::actor(request.headers()).filter(|_| may_be_server);
        } else if permit.caller == Caller::Nobody {
            if let Some((name, password)) = headers::credentials(request.headers()) {
                permit.log_in(&name, &password)?;
            } else if let Some(token) = headers::token(request.headers()) {
                permit.log_in_by_token(token)?;
            }
        }
        permit.meets(needs, path)?;
        Ok(permit)
    }
}

impl Permit {
    fn log_in(&mut self, name: &str, password: &str) -> Result<(), ErrorDetail> {
        let refusal = |why: LoginError| {
            let detail = ErrorDetail::not_written(Reason::NotLoggedIn, why.to_string());
            if why == LoginError::TooOften { detail.retry_after(attempts::PAUSE) } else { detail }
        };
        let credential = self.gate.log_in(&self.peer, name, password).map_err(refusal)?;
        self.logged_in(user_at(&self.peer, name.to_owned(), Vec::new()), Proof::Password(credential));
        Ok(())
    }

    fn log_in_by_token(&mut self, token: &str) -> Result<(), ErrorDetail> {
        let (caller, proof) = self.gate.log_in_by_token(&self.peer, token).map_err(|why| {
            let detail = ErrorDetail::not_written(Reason::NotLoggedIn, why.to_string());
            if why == TokenError::NoKeys { detail.retry_after(attempts::PAUSE) } else { detail }
        })?;
        self.logged_in(caller, proof);
        Ok(())
    }

    fn meets(&self, needs: Needs, path: &str) -> Result<(), ErrorDetail> {
        match (needs, &self.caller) {
            (Needs::Nothing, _) => Ok(()),
            (_, Caller::Nobody) if self.peer.certificate.is_some() => {
                let why = self.gate.why_nobody(&self.peer);
                self.refused(Reason::NotLoggedIn, &format!("log in: {why}"));
                Err(why.into())
            }
            (Needs::Cluster(operation), _) => self.check(operation, Resource::Cluster),
            (_, Caller::Server(_)) | (Needs::Login | Needs::On(_), Caller::User(_)) => Ok(()),
            // The audit mode notes clients without TLS.
            (Needs::Login | Needs::On(_), Caller::Trusted) => {
                self.check(Operation::Describe, Resource::Cluster)
            }
            // Calls of servers can carry the verifiers of users.
            (Needs::Server, Caller::Trusted) if self.access().is_off() => Ok(()),
            (Needs::Server, Caller::User(_)) => {
                self.refused(Reason::PermissionDenied, &format!("call {path}"));
                let text = format!("{} may not call {path}: only servers of the cluster may", self.caller);
                Err(ErrorDetail::not_written(Reason::PermissionDenied, text))
            }
            (_, Caller::Nobody | Caller::Trusted) => {
                self.refused(Reason::NotLoggedIn, &format!("call {path}"));
                Err(Denied::NotLoggedIn.into())
            }
        }
    }
}

/// A server that has just started does not know the users yet. The client tries again, or asks another server.
fn still_asking() -> ErrorDetail {
    let text = "this server has just started, and asks the controllers for the users of the cluster";
    ErrorDetail::not_written(Reason::NoLeader, text).retry_after(ASKING)
}
