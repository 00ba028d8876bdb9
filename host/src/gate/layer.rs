//! The gate in front of the gRPC services of a server.

use std::future::{Ready, ready};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::Either;
use http::{Request, Response};
use plimsoll_proto::access::table::{self, Needs};
use plimsoll_proto::access::{Caller, Denied, Resource};
use plimsoll_proto::v1::{ErrorDetail, Operation, Reason};
use tonic::Status;
use tonic::body::Body;

use super::basic::credentials;
use super::{Gate, LoginError, Permit, attempts};
use crate::net::Peer;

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
    S: tower::Service<Request<Body>, Response = Response<Body>>,
{
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = Either<S::Future, Ready<Result<Response<Body>, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        match self.gate.admit(&request) {
            Ok(permit) => {
                request.extensions_mut().insert(permit);
                Either::Left(self.inner.call(request))
            }
            Err(status) => Either::Right(ready(Ok(status.into_http()))),
        }
    }
}

impl Gate {
    /// Decides about a call. The handler decides about topics and groups, because only the handler reads their names.
    pub(crate) fn admit<B>(&self, request: &Request<B>) -> Result<Permit, Status> {
        let path = request.uri().path();
        let Some(needs) = table::grpc(path) else {
            return Err(Status::unimplemented("this server does not know the method"));
        };
        let mut permit = match request.extensions().get::<Peer>() {
            Some(peer) => self.permit(peer),
            None => self.permit(&Peer::default()),
        };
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
        if permit.caller == Caller::Nobody
            && let Some((name, password)) = credentials(request.headers())
        {
            permit.log_in(&name, &password)?;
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
        self.password = Some(self.gate.log_in(&self.peer, name, password).map_err(refusal)?);
        self.caller = Caller::User(name.to_owned());
        Ok(())
    }

    fn meets(&self, needs: Needs, path: &str) -> Result<(), ErrorDetail> {
        match (needs, &self.caller) {
            (Needs::Nothing, _) => Ok(()),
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
