//! The list of consumer groups, and one group with its members and offsets.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::groups::{Described, Read};
use plimsoll_advice::lags::Lag;
use plimsoll_advice::words::span;
use plimsoll_client::GroupInfo;

use super::Asked;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{LAG_COLUMNS, Tone, UNKNOWN, field, figure, lag_cells, paged, table, tag};
use crate::session::Answer;
use crate::text::{count, counted, line};
use crate::visit::Visit;

/// Empty for a user who may not describe the cluster.
fn lags(visit: &Visit) -> &[Lag] {
    visit.figures().map_or(&[], |figures| &figures.lags)
}

/// The lag of each group in all its topics: the sum of the records, and the worst of the times.
fn summed(lags: &[Lag]) -> BTreeMap<&str, Lag> {
    let mut sums: BTreeMap<&str, Lag> = BTreeMap::new();
    for lag in lags {
        let sum = sums.entry(&lag.group).or_default();
        sum.unread_records = sum.unread_records.saturating_add(lag.unread_records);
        sum.lag_ms = sum.lag_ms.max(lag.lag_ms);
        sum.expires_in_ms = sum.expires_in_ms.into_iter().chain(lag.expires_in_ms).min();
        sum.next_to_go |= lag.next_to_go;
    }
    sums
}

pub(crate) async fn list(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let groups = visit.session.groups().await;
    visit.show(groups.as_deref().map(|groups| list_page(&visit, groups, &asked)).map_err(Clone::clone))
}

fn list_page(visit: &Visit, groups: &[GroupInfo], asked: &Asked) -> Page {
    let (lags, search) = (summed(lags(visit)), asked.search.trim().to_lowercase());
    let mut groups: Vec<&GroupInfo> =
        groups.iter().filter(|it| it.group.to_lowercase().contains(&search)).collect();
    groups.sort_by_key(|it| Reverse(lags.get(it.group.as_str()).map(|lag| lag.lag_ms)));
    let (shown, pages) = paged(&groups, &asked.page, |page| {
        links::to("/groups", &[("search", &asked.search), ("page", page)])
    });
    let no_lag = if visit.figures().is_ok() { "no lag reported" } else { "open the group for its lag" };
    let body = html! {
        h1 { (counted(groups.len(), "consumer group")) }
        form.row id="search" role="search" { (field("Name contains", "search", &asked.search, "")) button { "Search" } }
        (table("groups", &[&["Group", "Members"][..], &LAG_COLUMNS, &["Last commit"]].concat(), html! {
            @for group in shown {
                tr id={ "group-" (links::encoded(&group.group)) } {
                    td.name { a href=(links::group(&group.group)) { (line(&group.group)) } }
                    td { (group.members) }
                    @match lags.get(group.group.as_str()) {
                        Some(lag) => (lag_cells(lag)),
                        None => td.dim colspan="3" { (no_lag) },
                    }
                    td {
                        @if group.committed_ms == 0 { "never" } @else { (span(visit.now_ms().saturating_sub(group.committed_ms))) " ago" }
                    }
                }
            }
        }))
        (pages)
    };
    Page::live(Section::Groups, "Groups", body)
}

pub(crate) async fn one(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let group = visit.session.group(&asked.name).await;
    let group: &Answer<Described> = &group;
    visit.show(group.as_ref().map(|group| page(&visit, group, &asked)).map_err(Clone::clone))
}

fn page(visit: &Visit, group: &Described, asked: &Asked) -> Page {
    let name = group.group.as_str();
    let lags: Vec<&Lag> = lags(visit).iter().filter(|lag| lag.group == name).collect();
    let (shown, pages) =
        paged(&group.offsets, &asked.page, |page| links::to("/group", &[("name", name), ("page", page)]));
    let body = html! {
        div.spread id="title" {
            h1 { span.dim { "Group " } (line(name)) }
            @if visit.may_change() { a.button href=(links::reset(name)) { "Reset offsets\u{2026}" } }
        }
        dl.card.figures id="sizes" {
            (figure("Unread records", count(group.lag)))
            (figure("Members", group.members.len()))
            (figure("Coordinator", format!("node {}", group.coordinator)))
        }
        @if !lags.is_empty() {
            section id="behind" {
                h2 { "Topics in which it is behind" }
                (table("lags", &[&["Topic"][..], &LAG_COLUMNS].concat(), html! {
                    @for lag in lags {
                        tr id={ "lag-" (lag.topic) } {
                            td.name { a href=(links::topic(&lag.topic)) { (lag.topic) } }
                            (lag_cells(lag))
                        }
                    }
                }))
            }
        }
        @if !group.members.is_empty() { section id="active" { h2 { "Members" } (members(group)) } }
        section id="committed" {
            h2 { "Offsets" }
            (table("offsets", &["Partition", "Committed", "End", "Unread records", "Member"], html! {
                @for read in shown { (offset_row(read)) }
            }))
            (pages)
        }
    };
    Page::live(Section::Groups, name, body)
}

fn members(group: &Described) -> Markup {
    let rows = html! {
        @for member in &group.members {
            tr id={ "member-" (links::encoded(&member.member)) } {
                td.name { (line(&member.name)) }
                td.name { (line(&member.member)) }
                td { (member.partitions.len()) }
                td { @if member.rebalancing { (tag(Tone::Warn, "rebalancing")) } @else { (tag(Tone::Good, "stable")) } }
                td { (span(member.heartbeat_age_ms)) " ago" }
            }
        }
    };
    table("members", &["Client", "Member", "Partitions", "State", "Heartbeat"], rows)
}

fn offset_row(read: &Read) -> Markup {
    let (partition, from) = (read.partition.to_string(), read.committed.unwrap_or(0).to_string());
    let unread = links::to("/records", &[("topic", &read.topic), ("partition", &partition), ("from", &from)]);
    html! {
        tr id={ "offset-" (read.topic) ":" (partition) } {
            td.name { a href=(unread) { (read.topic) "/" (partition) } }
            td { @match read.committed { Some(offset) => (offset), None => "nothing", } }
            td { (read.end) }
            td { (count(read.lag)) }
            td.name { (line(read.member.as_deref().unwrap_or(UNKNOWN))) }
        }
    }
}
