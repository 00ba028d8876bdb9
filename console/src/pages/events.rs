//! The events of the cluster, with the users who caused them.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::events::{Event, Gap, Names, utc};
use plimsoll_advice::words::span;

use super::Asked;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{field, paged, table};
use crate::session::Answer;
use crate::text::{counted, line};
use crate::visit::Visit;

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    visit.show(page(&visit, &asked).await)
}

async fn page(visit: &Visit, asked: &Asked) -> Answer<Page> {
    let client = &visit.session.client;
    let search = searched(asked.search.trim());
    let history = client.admin().event_history(0).await?;
    let gap = Gap::new(history.newest_dropped, history.newest_dropped_change);
    let mut events = Names::of(&client.metadata()).name_all(history.events);
    events.retain(|event| searched(&format!("{} {}", kind(event), event.row().join(" "))).contains(&search));
    events.reverse();
    let (shown, pages) = paged(&events, &asked.page, |page| {
        links::to("/events", &[("search", &asked.search), ("page", page)])
    });
    let body = html! {
        h1 { (counted(events.len(), "event")) }
        form.row id="search" role="search" { (field("User, topic, node or other text", "search", &asked.search, "")) button { "Search" } }
        @if let Some(gap) = gap { p.dim id="dropped" { "This list is not complete: " (gap.to_string()) "." } }
        (list(shown, visit.now_ms()))
        (pages)
    };
    Ok(Page::still(Section::Events, "Events", body))
}

/// Events and commands say "spu" for a node. A search takes both words.
fn searched(text: &str) -> String {
    text.to_lowercase().replace("spu", "node")
}

fn kind(event: &Event) -> String {
    event.kind.replace("spu_", "node_").replace('_', " ")
}

fn subject(event: &Event) -> String {
    let subject = event.subject();
    event
        .spu
        .map_or_else(|| subject.clone(), |spu| subject.replace(&format!("spu {spu}"), &format!("node {spu}")))
}

pub(super) fn list(events: &[Event], now_ms: u64) -> Markup {
    table(
        "events",
        &["When (UTC)", "Event", "Subject", "Change", "By"],
        html! { @for event in events { (event_row(event, now_ms)) } },
    )
}

fn event_row(event: &Event, now_ms: u64) -> Markup {
    let time = utc(event.time_ms);
    html! {
        tr id={ "event-" (event.index) "-" (event.ordinal) } {
            td {
                time datetime=(time) { (time.split('.').next().unwrap_or_default().replace('T', " ")) }
                " " span.dim { (span(now_ms.saturating_sub(event.time_ms))) " ago" }
            }
            td { (kind(event)) }
            td.name { (line(&subject(event))) }
            td.name {
                // Its values are incarnations, which tell people nothing.
                @if event.kind == "spu_registered" {
                    @if event.from.is_empty() { "first start" } @else { "started again" }
                } @else {
                    (line(&event.from))
                    @if !event.from.is_empty() && !event.to.is_empty() { " \u{2192} " }
                    (line(&event.to))
                }
                @if !event.reason.is_empty() { " " span.dim { (line(&event.reason)) } }
            }
            td.name { (line(&event.by())) }
        }
    }
}
