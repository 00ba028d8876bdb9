//! Changes of the cluster: a form, its dry run, and then the change with its command and its undo.
//!
//! GET shows the dry run, with a token for exactly that change. POST needs the token, so no change is made unseen.

mod forms;
mod order;

use axum::Form;
use axum::extract::{Path, Query, RawQuery};
use axum::http::StatusCode;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::typed::Typed;
use serde::Deserialize;

use self::forms::{Fields, Kind};
use self::order::{Order, Outcome};
use crate::layout::{Page, Section};
use crate::problem::Problem;
use crate::session::Answer;
use crate::text::{block, capital, prose};
use crate::visit::Visit;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Confirmation {
    token: String,
}

pub(crate) async fn preview(
    visit: Visit,
    Path(kind): Path<Kind>,
    Query(fields): Query<Fields>,
    RawQuery(query): RawQuery,
) -> Response {
    visit.show(preview_page(&visit, kind, &fields, &query.unwrap_or_default()).await)
}

async fn preview_page(visit: &Visit, kind: Kind, fields: &Fields, query: &str) -> Answer<Page> {
    kind.check_permission(visit, fields)?;
    let form = forms::form(kind, fields, &visit.session.client.metadata())?;
    let dry_run = dry_run(visit, kind, fields, query).await;
    let body = html! {
        h1 { (form.title) }
        @match &dry_run { Ok(shown) => (shown), Err(problem) => (problem.notice()), }
        (form.inputs)
        p { a href=(form.back) { "Go back without a change" } }
    };
    let status = dry_run.err().map_or(StatusCode::OK, |problem| problem.status);
    Ok(Page { status, ..Page::still(Section::None, &form.title, body) })
}

/// Empty until the form is filled in.
async fn dry_run(visit: &Visit, kind: Kind, fields: &Fields, query: &str) -> Answer<Markup> {
    let Some(order) = Order::parse(kind, fields, &visit.session.client)? else { return Ok(html! {}) };
    let outcome = order.run(&visit.session, true).await?;
    Ok(html! {
        section.card.stack id="dry-run" {
            h2 { "Dry run: nothing has changed yet" }
            p.lead { "This would " (block(&outcome.told.would)) "." }
            (consequences(visit, &order, &outcome, "It would delete"))
            form method="post" action={ "?" (query) } {
                input type="hidden" name="token" value=(visit.session.signer.sign("change", &order.subject()));
                button class=(if outcome.is_final() { "danger" } else { "primary" }) id="confirm" { (kind.verb()) }
            }
        }
    })
}

pub(crate) async fn make(
    visit: Visit,
    Path(kind): Path<Kind>,
    Query(fields): Query<Fields>,
    Form(confirmed): Form<Confirmation>,
) -> Response {
    visit.show(made(&visit, kind, &fields, &confirmed.token).await)
}

async fn made(visit: &Visit, kind: Kind, fields: &Fields, token: &str) -> Answer<Page> {
    visit.check_writable()?;
    let session = &visit.session;
    let back = forms::form(kind, fields, &session.client.metadata())?.back;
    let order =
        Order::parse(kind, fields, &session.client)?.ok_or_else(|| Problem::wrong("No change is given."))?;
    session.signer.check("change", &order.subject(), token)?;
    let outcome = order.run(session, false).await;
    session.forget();
    tracing::info!(user = ?session.user, command = ?order.command.to_string(), done = outcome.is_ok(), "a change from the console");
    let outcome = outcome?;
    let body = html! {
        h1 { "Done" }
        section.card.stack id="done" {
            p.lead role="status" { (capital(&block(&outcome.told.done))) "." }
            (consequences(visit, &order, &outcome, "It deletes"))
        }
        p.row {
            a.button.primary href="/" { "Overview" }
            @if kind == Kind::Create { a.button href=(crate::links::topic(&fields.topic)) { "Open the topic" } }
            @if !matches!(kind, Kind::Delete | Kind::DeleteGroup) { a.button href=(back) { "Go back" } }
        }
    };
    Ok(Page::still(Section::None, "Done", body))
}

fn consequences(visit: &Visit, order: &Order, outcome: &Outcome, deletes: &str) -> Markup {
    let typed =
        |command: &Typed| block(&command.clone().flags(&visit.console.settings.cluster_flags).to_string());
    let undo: Vec<String> = outcome.told.undo.iter().map(typed).collect();
    html! {
        @if let Some(lost) = &outcome.told.deletes {
            p.notice.warn id="deletes" { (deletes) " " (block(lost)) ". Deleted records do not come back." }
        }
        @for warning in &outcome.warnings { p.notice.warn { (prose(warning)) } }
        div { h3 { "The same as a command" } pre.command id="command" { (typed(&order.command)) } }
        div {
            h3 { "Undo" }
            @if undo.is_empty() { p id="undo" { "There is none." } } @else { pre.command id="undo" { (undo.join(" && ")) } }
        }
    }
}
