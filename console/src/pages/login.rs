//! Logging in and out. The controllers check the password, and limit guesses.

use std::sync::Arc;

use axum::Form;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::html;
use serde::Deserialize;

use crate::Console;
use crate::layout::{self, Frame, Page, Section};
use crate::problem::Problem;
use crate::session::Answer;
use crate::sessions::cookie_name;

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

fn page(console: &Console, fields: &Fields, problem: Option<&Problem>) -> Response {
    if !console.settings.needs_login {
        return Redirect::to("/").into_response();
    }
    let body = html! {
        form.card.stack.narrow method="post" action="/login" {
            h1 { "Log in" }
            @if let Some(problem) = problem { (problem.notice()) }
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
    headers: HeaderMap,
    Form(fields): Form<Fields>,
) -> Response {
    match session_id(&console, &fields).await {
        Ok(id) => with_cookie(&console, &headers, &id, own_path(&fields.next)),
        Err(problem) => page(&console, &fields, Some(&problem)),
    }
}

async fn session_id(console: &Console, fields: &Fields) -> Answer<String> {
    if !console.settings.needs_login {
        return Err(Problem::wrong("This console has no login."));
    }
    console.sessions.signer().check("log in", "", &fields.token)?;
    console.sessions.log_in(&fields.user, &fields.password).await
}

pub(crate) async fn log_out(
    State(console): State<Arc<Console>>,
    headers: HeaderMap,
    Form(fields): Form<Fields>,
) -> Answer<Response> {
    if let Some(session) = console.sessions.of(&headers) {
        session.signer.check("log out", "", &fields.token)?;
        console.sessions.end(&session);
    }
    Ok(with_cookie(&console, &headers, "; Max-Age=0", "/login"))
}

fn with_cookie(console: &Console, headers: &HeaderMap, value: &str, to: &str) -> Response {
    // A proxy may have ended TLS before the console.
    let is_https = headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
    let secure = if console.settings.is_encrypted || is_https { "; Secure" } else { "" };
    let cookie = format!("{}={value}; Path=/; HttpOnly; SameSite=Strict{secure}", cookie_name(headers));
    ([(header::SET_COOKIE, cookie)], Redirect::to(to)).into_response()
}

/// A link must not lead to another site after the login.
fn own_path(next: &str) -> &str {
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
