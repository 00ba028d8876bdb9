//! One request of somebody who may see pages.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse as _, Redirect, Response};
use plimsoll_client::Operation;
use plimsoll_proto::access::{Resource, Scope, operation_name};
use plimsoll_proto::group::is_internal;

use crate::figures::{Figures, Look, Trouble};
use crate::layout::{self, Frame, Page};
use crate::problem::Problem;
use crate::session::{Answer, Session};
use crate::{Console, links};

pub(crate) struct Visit {
    pub(crate) console: Arc<Console>,
    pub(crate) session: Arc<Session>,
    pub(crate) look: Arc<Look>,
    pub(crate) scope: Arc<Scope>,
    /// True if the browser may repeat the request by itself.
    is_safe: bool,
}

impl FromRequestParts<Arc<Console>> for Visit {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, console: &Arc<Console>) -> Result<Self, Response> {
        let (sessions, is_safe) = (&console.sessions, parts.method.is_safe());
        let here = parts.uri.path_and_query().map_or("/", |path| path.as_str());
        let to_login = || Redirect::to(&links::to("/login", &[("next", here)])).into_response();
        let failed = |problem: Problem| layout::respond(&Frame::default(), retried(&problem, is_safe));
        let session = match console.settings.needs_login {
            true => sessions.of(&parts.headers).ok_or_else(to_login)?,
            false => sessions.shared().await.map_err(failed)?,
        };
        let (look, scope) = tokio::join!(session.look(), session.scope());
        if let Some(Trouble::Ended(why)) = &look.trouble {
            sessions.end(&session);
            return Err(if session.user.is_some() { to_login() } else { failed(Problem::unavailable(why)) });
        }
        Ok(Self { console: console.clone(), session, look, scope, is_safe })
    }
}

impl Visit {
    pub(crate) fn show(&self, page: Answer<Page>) -> Response {
        let Session { client, host, user, .. } = &*self.session;
        let frame = Frame {
            user: user.as_deref(),
            read_only: self.console.settings.read_only,
            hides_cluster: !self.sees_cluster(),
            old: self.look.why_old(client, host.clock.now()),
        };
        layout::respond(&frame, page.unwrap_or_else(|problem| retried(&problem, self.is_safe)))
    }

    /// The figures of the whole cluster, which not every user may see.
    pub(crate) fn figures(&self) -> Answer<&Figures> {
        match (&self.look.figures, &self.look.trouble) {
            (Some(figures), _) => Ok(figures),
            (None, Some(Trouble::Silent(why))) => Err(Problem::unavailable(why)),
            (None, _) => Err(Problem::forbidden(
                "Health, disks and nodes need the permission `describe` on the cluster. \
                 Topics and Groups show what you may see.",
            )),
        }
    }

    /// True if the page may offer this change.
    pub(crate) fn may(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.check_may(operation, resource).is_ok()
    }

    pub(crate) fn check_may(&self, operation: Operation, resource: Resource<'_>) -> Answer<()> {
        self.check_writable()?;
        if self.scope.allows(operation, resource) {
            return Ok(());
        }
        Err(Problem::forbidden(format!(
            "PERMISSION_DENIED: this needs the permission `{}`.",
            operation_name(operation)
        )))
    }

    pub(crate) fn check_writable(&self) -> Answer<()> {
        if self.console.settings.read_only {
            Err(Problem::forbidden("This console is read-only."))
        } else {
            Ok(())
        }
    }

    pub(crate) fn may_create(&self) -> bool {
        self.check_writable().is_ok() && self.scope.may_create_topics()
    }

    pub(crate) fn may_administer(&self) -> bool {
        self.may(Operation::Admin, Resource::Cluster)
    }

    pub(crate) fn sees_cluster(&self) -> bool {
        self.scope.allows(Operation::Describe, Resource::Cluster)
    }

    /// The servers show their own topics to every user, because clients need them.
    pub(crate) fn sees(&self, topic: &str) -> bool {
        !is_internal(topic) || self.sees_cluster()
    }

    pub(crate) fn may_read(&self, topic: &str) -> bool {
        self.scope.allows(Operation::Consume, Resource::Topic(topic))
    }

    /// Milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.session.host.clock.wall_ms()
    }
}

fn retried(problem: &Problem, is_safe: bool) -> Page {
    Page { is_live: is_safe && problem.may_pass(), ..problem.page() }
}
