//! Changes of the cluster: a form, its dry run, and then the change with its command and its undo.
//!
//! ```text
//!   GET /change/KIND?FIELDS   plans the change, and offers that plan under a new token
//!   POST with the token       begins the plan, once, and redirects
//!   GET /done?id=ID           shows the outcome, as often as it is asked
//! ```

mod forms;
mod plans;

use std::collections::BTreeMap;

use axum::Form;
use axum::extract::{Path, Query};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::FutureExt as _;
use maud::{Markup, html};
use plimsoll_advice::ChangeSummary;
use plimsoll_advice::typed::Typed;
use serde::Deserialize;

use self::forms::{Fields, Kind};
use self::plans::Plan;
use crate::layout::{Page, Section};
use crate::links;
use crate::session::Answer;
use crate::sessions::new_secret;
use crate::text::{block, capital, prose};
use crate::visit::Visit;

pub(crate) async fn preview(
    visit: Visit,
    uri: Uri,
    Path(kind): Path<Kind>,
    Query(fields): Query<Fields>,
) -> Response {
    visit.show(preview_page(&visit, &uri, kind, &fields).await)
}

async fn preview_page(visit: &Visit, uri: &Uri, kind: Kind, fields: &Fields) -> Answer<Page> {
    kind.check_permission(visit, fields)?;
    let form = forms::form(kind, fields, &visit.session.client.metadata())?;
    let dry_run = dry_run(visit, uri, kind, fields, &form.back).await;
    // One form has both buttons, so a confirmation tells what the fields hold. Enter presses the first button.
    let body = html! {
        h1 { (form.title) }
        form {
            @if let Some(inputs) = &form.inputs {
                div.card.stack id="inputs" { (inputs) p { button { "Show the dry run" } } }
            }
            @if let Some(result) = dry_run.clone().unwrap_or_else(|problem| Some(problem.notice())) {
                div id="result" tabindex="-1" autofocus { (result) }
            }
        }
        p { a href=(form.back) { "Go back without a change" } }
    };
    let status = dry_run.err().map_or(StatusCode::OK, |problem| problem.status);
    Ok(Page { status, ..Page::still(Section::None, &form.title, body) })
}

/// `None` until the form is filled in.
async fn dry_run(
    visit: &Visit,
    uri: &Uri,
    kind: Kind,
    fields: &Fields,
    back: &str,
) -> Answer<Option<Markup>> {
    let (session, flags) = (&visit.session, visit.console.settings.cluster_flags.clone());
    let Some(plan) = plans::plan(kind, fields, session).await? else { return Ok(None) };
    let Plan { command, told, warnings, make } = plan;
    let token = new_secret()?;
    let is_final = told.deletes.is_some() || told.undo.is_empty();
    let shown = html! {
        @if fields.edited { p.notice.warn id="edited" role="alert" { "You have edited the fields, so this is a new dry run." } }
        section.card.stack id="dry-run" {
            h2 { "Dry run: nothing has changed yet" }
            div.lead { (summary(&format!("this would {}", told.would))) }
            @for warning in &warnings { p.notice.warn { (prose(warning)) } }
            (consequences(&command, &told, &flags, "It would delete"))
            p {
                button class=(if is_final { "danger" } else { "primary" }) id="confirm" formmethod="post" name="token" value=(token) {
                    (kind.verb())
                }
            }
        }
    };
    let onward = html! {
        @if kind == Kind::Create { a.button href=(links::topic(&fields.topic)) { "Open the topic" } }
        @if !matches!(kind, Kind::Delete | Kind::DeleteGroup) { a.button href=(back) { "Go back" } }
    };
    let user = session.user.clone();
    let change = make.map(move |made| {
        tracing::info!(?user, command = ?command.to_string(), done = made.is_ok(), "a change from the console");
        let told = made?;
        Ok(html! {
            section.card.stack id="done" {
                div.lead role="status" { (summary(&told.done)) }
                (consequences(&command, &told, &flags, "It deletes"))
            }
            p.row { a.button.primary href="/" { "Overview" } (onward) }
        })
    });
    session.once.offer(id_of(visit, uri, &token), change.boxed());
    Ok(Some(shown))
}

/// A token is good only at the address of its dry run.
fn id_of(visit: &Visit, uri: &Uri, token: &str) -> String {
    visit.session.signer.sign("change", &format!("{uri}\n{token}"))
}

pub(crate) async fn confirm(
    visit: Visit,
    uri: Uri,
    Query(planned): Query<BTreeMap<String, String>>,
    Form(mut posted): Form<BTreeMap<String, String>>,
) -> Response {
    let token = posted.remove("token").unwrap_or_default();
    if posted.iter().any(|(name, text)| planned.get(name).map_or("", String::as_str) != text) {
        let fields = posted.iter().map(|(name, text)| (name.as_str(), text.as_str()));
        let fields: Vec<_> = fields.chain([("edited", "true")]).collect();
        return Redirect::to(&links::to(uri.path(), &fields)).into_response();
    }
    let id = id_of(&visit, &uri, &token);
    match visit.check_writable().and_then(|()| visit.session.once.confirm(&id)) {
        Ok(()) => Redirect::to(&links::to("/done", &[("id", &id)])).into_response(),
        Err(problem) => visit.show(Err(problem)),
    }
}

#[derive(Deserialize)]
pub(crate) struct Confirmed {
    id: String,
}

pub(crate) async fn done(visit: Visit, Query(confirmed): Query<Confirmed>) -> Response {
    let outcome = visit.session.once.outcome(&confirmed.id).await;
    visit.session.forget();
    // The page of a problem is still, too, because the outcome never changes.
    visit.show(Ok(match outcome {
        Ok(told) => Page::still(Section::None, "Done", html! { h1 { "Done" } (told) }),
        Err(problem) => problem.page(),
    }))
}

/// The first line is a sentence, and the others are its details.
fn summary(text: &str) -> Markup {
    let (first, details) = text.split_once('\n').unwrap_or((text, ""));
    html! {
        (capital(&block(first))) "."
        @if !details.is_empty() { ul { @for detail in details.lines() { li { (prose(detail.trim())) } } } }
    }
}

fn consequences(command: &Typed, told: &ChangeSummary, cluster_flags: &str, deletes: &str) -> Markup {
    let typed = |command: &Typed| block(&command.clone().flags(cluster_flags).to_string());
    let undo: Vec<String> = told.undo.iter().map(typed).collect();
    html! {
        @if let Some(lost) = &told.deletes {
            p.notice.warn id="deletes" { (deletes) " " (block(lost)) ". Deleted records do not come back." }
        }
        div { h3 { "The same as a command" } pre.command id="command" { (typed(command)) } }
        div {
            h3 { "Undo" }
            @if undo.is_empty() { p id="undo" { "There is none." } } @else { pre.command id="undo" { (undo.join(" && ")) } }
        }
    }
}
