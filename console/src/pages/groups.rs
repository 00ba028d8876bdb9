//! The list of consumer groups, and one group with its members and offsets.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::groups::{Described, Read, unserved};
use plimsoll_advice::health;
use plimsoll_advice::jobs::Jobs;
use plimsoll_advice::lags::{Lag, Unread};
use plimsoll_advice::timeline::Subject;
use plimsoll_advice::words::span;
use plimsoll_client::{GroupInfo, Operation};
use plimsoll_proto::access::Resource;

use super::past::Past;
use super::{Asked, findings};
use crate::expiry::{LAG_COLUMNS, RoomLimit, lag_cells};
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{Tone, UNKNOWN, field, figure, paged, table, tag, warning};
use crate::session::Answer;
use crate::text::{count, counted, line};
use crate::visit::Visit;

/// Number of groups that the list asks one by one.
const ASKED_MAX: usize = 20;

/// Empty for a user who may not describe the cluster.
fn lags(visit: &Visit) -> &[Lag] {
    visit.figures().map_or(&[], |figures| &figures.lags.each)
}

/// The limit that comes soonest among the topics in which a group is behind.
fn room_limit(visit: &Visit, group: &str) -> RoomLimit {
    let image = visit.session.client.metadata();
    let behind = lags(visit).iter().filter(|lag| lag.group == group);
    behind.map(|lag| RoomLimit::of(&image, &lag.topic)).max().unwrap_or_default()
}

pub(crate) async fn list(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let groups = visit.session.groups().await;
    visit.show(match &*groups {
        Ok(groups) => Ok(list_page(&visit, groups, &asked).await),
        Err(problem) => Err(problem.clone()),
    })
}

/// Asks the first groups for which the nodes tell no lag: a queue that has stored nothing, or any group if the user may not
/// describe the cluster.
async fn asked_one_by_one(visit: &Visit, groups: &[&GroupInfo]) -> BTreeMap<String, Unread> {
    let uncounted = groups.iter().filter(|group| group.offsets == 0 || visit.figures().is_err());
    let mut asked = Vec::new();
    for group in uncounted.take(ASKED_MAX) {
        asked.push(visit.session.group(&group.group));
    }
    let answers = futures::future::join_all(asked).await;
    answers
        .iter()
        .flat_map(|answer| answer.iter())
        .map(|group| (group.group.clone(), group.unread()))
        .collect()
}

async fn list_page(visit: &Visit, groups: &[GroupInfo], asked: &Asked) -> Page {
    let search = asked.search.trim().to_lowercase();
    let mut groups: Vec<&GroupInfo> =
        groups.iter().filter(|it| it.group.to_lowercase().contains(&search)).collect();
    // The worst lag of a group comes last here, and stays.
    let worst_ms: BTreeMap<&str, u64> =
        lags(visit).iter().rev().map(|lag| (lag.group.as_str(), lag.lag_ms)).collect();
    groups.sort_by_key(|it| Reverse(worst_ms.get(it.group.as_str())));
    let (shown, pages) = paged(&groups, &asked.page, |page| {
        links::to("/groups", &[("search", &asked.search), ("page", page)])
    });
    let described = asked_one_by_one(visit, shown).await;
    let body = html! {
        h1 { (counted(groups.len(), "consumer group")) }
        form.row id="search" role="search" { (field("Name contains", "search", &asked.search, "")) button { "Search" } }
        (warning("unserved", &unserved(&visit.session.client.metadata()).unwrap_or_default()))
        (table("groups", &[&["Group", "Members"][..], &LAG_COLUMNS, &["Last commit"]].concat(), html! {
            @for group in shown {
                tr id={ "group-" (links::encoded(&group.group)) } {
                    td.name { a href=(links::group(&group.group)) { (line(&group.group)) } @if group.is_queue { " " (tag(Tone::Plain, "queue")) } }
                    td { (group.members) }
                    @let counted = visit.figures().ok().map(|figures| figures.lags.of_group(&group.group));
                    @match (counted, described.get(&group.group)) {
                        (Some(lag), _) if lag.unread_records > 0 => (lag_cells(&lag, room_limit(visit, &group.group))),
                        (_, Some(unread)) => { td { (unread.worded(count)) } td { (UNKNOWN) } td { (UNKNOWN) } },
                        (Some(lag), None) if lag.is_partial => { td { (lag.unread()) } td { (UNKNOWN) } td { (UNKNOWN) } },
                        (Some(_), None) if group.offsets > 0 => td.dim colspan="3" { "no lag reported" },
                        (_, None) => td.dim colspan="3" { "open the group for its lag" },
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
    let past =
        Past::ask(&visit, Subject::Group(asked.name.clone()), Resource::Group(&asked.name), &asked.period);
    let (group, past) = tokio::join!(visit.session.group(&asked.name), past);
    let group: &Answer<Described> = &group;
    visit.show(group.as_ref().map(|group| page(&visit, group, &past, &asked)).map_err(Clone::clone))
}

fn page(visit: &Visit, group: &Described, past: &Past, asked: &Asked) -> Page {
    let name = group.group.as_str();
    let lags: Vec<&Lag> = lags(visit).iter().filter(|lag| lag.group == name).collect();
    let (shown, pages) =
        paged(&group.offsets, &asked.page, |page| links::to("/group", &[("name", name), ("page", page)]));
    // The offsets no longer show a loss after the group has gone on, and the nodes forget it when they restart.
    let counted_by_nodes =
        visit.figures().ok().and_then(|figures| figures.lags.deleted_unread.get(name).copied());
    let lost = group.deleted_unread.max(counted_by_nodes.unwrap_or(0));
    // A fault of a topic, such as an open transaction, may be the reason why the group is behind there.
    let behind = group.offsets.iter().filter(|read| read.lag != Some(0));
    let mut places = vec![health::Subject::Group(name.to_owned())];
    places.extend(behind.map(|read| health::Subject::Topic(read.topic.clone())));
    places.dedup();
    let may_reset = group.members.is_empty() && visit.may(Operation::Group, Resource::Group(name));
    let body = html! {
        div.spread id="title" {
            h1 { span.dim { @if group.is_queue { "Queue " } @else { "Group " } } (line(name)) }
            p.row {
                @if may_reset { a.button href=(links::reset(name)) { "Reset offsets\u{2026}" } }
                @if !group.members.is_empty() {
                    span.dim { "A reset or a deletion needs a group without members." }
                } @else if visit.may(Operation::Delete, Resource::Group(name)) {
                    a.button href=(links::to("/change/delete-group", &[("group", name)])) { "Delete\u{2026}" }
                }
            }
        }
        (findings::about(visit, &places))
        @if lost > 0 { p.notice.bad id="deleted" { "The group has lost " (counted(lost, "record")) " to deletions before it could read them." } }
        dl.card.figures id="sizes" {
            (figure(if group.is_queue { "Backlog" } else { "Unread records" }, group.unread().worded(count)))
            @if group.letters_waiting > 0 { (figure("Dead letters that wait", group.letters_waiting)) }
            (figure("Members", group.members.len()))
            (figure("Coordinator", format!("node {}", group.coordinator)))
        }
        @if let Some(jobs) = &group.jobs { (job_counts(jobs)) }
        // The nodes count lags from stored offsets. Without any, the chart would show a false zero.
        @if !lags.is_empty() || group.offsets.iter().any(|read| read.committed.is_some()) { (past.lag(name)) }
        @if !lags.is_empty() {
            section id="behind" {
                h2 { "Topics in which it is behind" }
                (table("lags", &[&["Topic"][..], &LAG_COLUMNS].concat(), html! {
                    @for lag in lags {
                        tr id={ "lag-" (lag.topic) } {
                            td.name { a href=(links::topic(&lag.topic)) { (lag.topic) } }
                            (lag_cells(lag, RoomLimit::of(&visit.session.client.metadata(), &lag.topic)))
                        }
                    }
                }))
            }
        }
        @if !group.members.is_empty() { section id="active" { h2 { "Members" } (members(group)) } }
        section id="committed" {
            h2 { "Offsets" }
            (table("offsets", &["Partition", "Committed", "End", "Unread records", "Deleted unread", "Member", ""], html! {
                @for read in shown { (offset_row(visit, read, may_reset.then_some(name))) }
            }))
            (pages)
        }
    };
    Page::live(Section::Groups, name, body)
}

fn job_counts(jobs: &Jobs) -> Markup {
    html! {
        @if let Some(why) = &jobs.letters_blocked_by { p.notice.bad id="letters" { "Dead letters wait: " (why) "." } }
        section id="jobs" {
            h2 { "Records since the nodes started" }
            dl.card.figures {
                (figure("Accepted", count(jobs.accepted)))
                (figure("Rejected", count(jobs.rejected)))
                (figure("Delivered again", count(jobs.redelivered)))
                (figure("At their limit of deliveries", count(jobs.exhausted)))
                (figure("Dead letters", count(jobs.dead_letters)))
                (figure("Dropped without a letter", count(jobs.dropped)))
            }
            @if jobs.nodes_unknown > 0 {
                (warning("uncounted", &format!("These counts leave out {} without an answer.", counted(jobs.nodes_unknown, "node"))))
            }
        }
    }
}

fn members(group: &Described) -> Markup {
    let rows = html! {
        @for member in &group.members {
            tr id={ "member-" (links::encoded(&member.member)) } {
                td.name { (line(&member.name)) }
                td.name { (line(&member.member)) }
                td { (member.partitions.len()) }
                td { @if member.rebalancing || group.keeps_rebalancing { (tag(Tone::Warn, "rebalancing")) } @else { (tag(Tone::Good, "stable")) } }
                td { (span(member.heartbeat_age_ms)) " ago" }
            }
        }
    };
    table("members", &["Client", "Member", "Partitions", "State", "Heartbeat"], rows)
}

/// `resettable` names the group, if the user may reset it.
fn offset_row(visit: &Visit, read: &Read, resettable: Option<&str>) -> Markup {
    let (partition, from) = (read.partition.to_string(), read.committed.unwrap_or(0).to_string());
    let unread = links::to("/records", &[("topic", &read.topic), ("partition", &partition), ("from", &from)]);
    html! {
        tr id={ "offset-" (read.topic) ":" (partition) } {
            td.name { @if visit.may_read(&read.topic) { a href=(unread) { (read.topic) "/" (partition) } } @else { (read.topic) "/" (partition) } }
            td { @match read.committed { Some(offset) => (offset), None => "nothing", } }
            td { @match read.end { Some(end) => (end), None => (tag(Tone::Bad, "no answer")), } }
            @for records in [read.lag, read.deleted_unread] { td { (records.map_or_else(|| UNKNOWN.to_owned(), count)) } }
            td.name { (line(read.member.as_deref().unwrap_or(UNKNOWN))) }
            td.end {
                @if let Some(group) = resettable.filter(|_| read.end.is_some() && visit.may_read(&read.topic)) {
                    @let query = [("group", group), ("topic", &read.topic), ("partition", &partition)];
                    a href=(links::to("/change/reset", &query)) aria-label={ "Reset " (read.topic) "/" (partition) } { "Reset" }
                }
            }
        }
    }
}
