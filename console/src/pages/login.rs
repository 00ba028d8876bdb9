//! Logging in and out. The controllers check the password, and limit guesses.

use std::sync::Arc;

use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::{Extension, Form};
use maud::html;
use plimsoll_host::Peer;
use serde::Deserialize;

use crate::layout::{self, Frame, Page, Section};
use crate::problem::Problem;
use crate::session::Answer;
use crate::sessions::cookie_name;
use crate::{Console, links};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fields {
    user: String,
    password: String,
    token: String,
    /// The page to show afterwards.
    next: String,
}

pub(crate) async fn form(State(console): State<Arc<Console>>, Query(fields): Query<Fields>) -> Response {
    page(&console, &fields, None)
}

/// The form after a failed single sign-on.
pub(super) fn again(console: &Console, problem: &Problem) -> Response {
    page(console, &Fields::default(), Some(problem))
}

fn page(console: &Console, fields: &Fields, problem: Option<&Problem>) -> Response {
    if !console.settings.needs_login {
        return Redirect::to("/").into_response();
    }
    let body = html! {
        form.card.stack.narrow method="post" action="/login" {
            h1 { "Log in" }
            @if let Some(problem) = problem { (problem.notice()) }
            @if console.settings.sign_on.is_some() {
                a.button.primary id="sso" href=(links::to("/sso", &[("next", &fields.next)])) { "Log in with single sign-on" }
                p.dim { "Or with a password:" }
            }
            input type="hidden" name="token" value=(console.sessions.signer().sign("log in", ""));
            input type="hidden" name="next" value=(fields.next);
            label { "User" input name="user" value=(fields.user) autocomplete="username" required autofocus; }
            label { "Password" input name="password" type="password" autocomplete="current-password" required; }
            button.primary { "Log in" }
            p.dim { "Use your user of the cluster. An administrator gives you a password with " code { "plimsoll user create NAME" } "." }
        }
    };
    let status = problem.map_or(StatusCode::OK, |problem| problem.status);
    layout::respond(&Frame::default(), Page { status, ..Page::still(Section::None, "Log in", body) })
}

pub(crate) async fn log_in(
    State(console): State<Arc<Console>>,
    Extension(browser): Extension<Peer>,
    headers: HeaderMap,
    Form(fields): Form<Fields>,
) -> Response {
    match session_id(&console, &fields, &browser).await {
        Ok(id) => with_cookie(&console, &headers, &id, own_path(&fields.next)),
        Err(problem) => page(&console, &fields, Some(&problem)),
    }
}

async fn session_id(console: &Console, fields: &Fields, browser: &Peer) -> Answer<String> {
    if !console.settings.needs_login {
        return Err(Problem::wrong("This console has no login."));
    }
    console.sessions.signer().check("log in", "", &fields.token)?;
    console.sessions.log_in(&fields.user, &fields.password, browser.address).await
}

/// Needs no token, because the tab may be of an earlier session. The guard keeps other sites out.
pub(crate) async fn log_out(State(console): State<Arc<Console>>, headers: HeaderMap) -> Response {
    if let Some(session) = console.sessions.of(&headers) {
        console.sessions.end(&session);
    }
    with_cookie(&console, &headers, "; Max-Age=0", "/login")
}

fn with_cookie(console: &Console, headers: &HeaderMap, value: &str, to: &str) -> Response {
    ([(header::SET_COOKIE, session_cookie(console, headers, value))], Redirect::to(to)).into_response()
}

pub(super) fn session_cookie(console: &Console, headers: &HeaderMap, value: &str) -> String {
    let secure = if is_https(console, headers) { "; Secure" } else { "" };
    format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", cookie_name(headers))
}

/// A proxy may have ended TLS before the console.
pub(super) fn is_https(console: &Console, headers: &HeaderMap) -> bool {
    let says_so = |name| headers.get(name).is_some_and(|value| value.as_bytes().starts_with(b"https"));
    console.settings.is_encrypted || ["origin", "x-forwarded-proto"].into_iter().any(says_so)
}

/// A link must not lead to another site after the login.
pub(super) fn own_path(next: &str) -> &str {
    let is_plain = next.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_plain && next.starts_with('/') && !next.starts_with("//") { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_only_to_pages_of_the_console() {
        assert_eq!(own_path("/topic?name=a"), "/topic?name=a");
        for other in ["", "https://other.example", "//other.example", "/\\other.example", "/\t/other.example"]
        {
            assert_eq!(own_path(other), "/", "{other}");
        }
    }
}
