//! The list of topics, and one topic with its partitions and settings.

use std::cmp::Reverse;
use std::time::Duration;

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::groups::{Described, unserved};
use plimsoll_advice::health;
use plimsoll_advice::settings;
use plimsoll_advice::sizes::Size;
use plimsoll_advice::timeline::Subject;
use plimsoll_advice::words::span;
use plimsoll_client::{Operation, PartitionId, PartitionInfo, SpuId, TopicId, TopicInfo};
use plimsoll_host::config::Span;
use plimsoll_proto::access::Resource;
use plimsoll_proto::group::is_internal;

use super::past::Past;
use super::{Asked, findings};
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{
    Tone, UNKNOWN, choice, field, figure, first_rows, listed, meter, paged, rate, size, table, tag, warning,
};
use crate::problem::Problem;
use crate::session::Answer;
use crate::stock::Stocked;
use crate::text::{count, counted, line};
use crate::visit::Visit;

/// The page of a topic up to this size counts its records.
const COUNTED_BYTES_MAX: u64 = 1 << 20;

const ORDERS: [(&str, &str); 3] = [("", "name"), ("size", "size"), ("growth", "growth")];

pub(crate) async fn list(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let stock = visit.session.stock().await;
    let search = asked.search.trim().to_ascii_lowercase();
    let is_wanted =
        |topic: &&Stocked| visit.sees(&topic.name) && topic.name.to_ascii_lowercase().contains(&search);
    let mut topics: Vec<&Stocked> = stock.topics.iter().filter(is_wanted).collect();
    match asked.sort.as_str() {
        "size" => topics.sort_by_key(|topic| Reverse(topic.disk_bytes)),
        "growth" => topics.sort_by_key(|topic| Reverse(topic.fill_bytes_per_s)),
        _ => {}
    }
    let link = |page: &str| {
        links::to("/topics", &[("search", &asked.search), ("sort", &asked.sort), ("page", page)])
    };
    let (shown, pages) = paged(&topics, &asked.page, link);
    let columns = ["Topic", "Size and limit", "Readable back to", "On all disks", "Writes", "Partitions", ""];
    let body = html! {
        div.spread id="title" {
            h1 { (counted(topics.len(), "topic")) }
            @if visit.may_create() { a.button href="/change/create" { "Create a topic\u{2026}" } }
        }
        form.row id="search" role="search" {
            (field("Name contains", "search", &asked.search, ""))
            (choice("Sort by", "sort", &asked.sort, &ORDERS))
            button { "Search" }
        }
        (warning("missing", &stock.missing))
        @if topics.is_empty() && search.is_empty() {
            p.dim id="none" { "There is no topic that you may see." }
        } @else {
            (table("topics", &columns, html! { @for topic in shown { (row(&visit, topic)) } }))
        }
        (pages)
    };
    visit.show(Ok(Page::live(Section::Topics, "Topics", body)))
}

fn row(visit: &Visit, topic: &Stocked) -> Markup {
    html! {
        tr id={ "topic-" (topic.name) } {
            td.name { a href=(links::topic(&topic.name)) { (topic.name) } }
            td { (against_limit(topic)) }
            td { (reads_back(topic, visit.now_ms())) }
            td { @if topic.is_known { (size(topic.disk_bytes)) } @else { (UNKNOWN) } }
            td { (rate(topic.fill_bytes_per_s)) }
            td {
                (topic.partitions)
                @if topic.down > 0 { " " (tag(Tone::Bad, &format!("{} down", topic.down))) }
                @if topic.faulty > 0 { " " (tag(Tone::Warn, &format!("{} lack a copy", topic.faulty))) }
            }
            td.end {
                @if !is_internal(&topic.name) && visit.may_read(&topic.name) {
                    a href=(links::records(&topic.name)) aria-label={ "Records of " (topic.name) } { "Records" }
                }
            }
        }
    }
}

fn against_limit(topic: &Stocked) -> Markup {
    html! {
        @match topic.limit_bytes() {
            _ if !topic.is_known => (UNKNOWN),
            Some(limit) => { (meter(topic.bytes, limit)) (size(topic.bytes)) span.dim { " of " (size(limit)) } },
            None => { (size(topic.bytes)) span.dim { ", no size limit" } },
        }
    }
}

fn reads_back(topic: &Stocked, now_ms: u64) -> Markup {
    html! {
        (topic.readable_since_ms.map_or_else(|| UNKNOWN.to_owned(), |ms| span(now_ms.saturating_sub(ms)) + " ago"))
        @if topic.config.retention_ms > 0 { span.dim { ", keeps " (Span(Duration::from_millis(topic.config.retention_ms)).to_string()) } }
    }
}

pub(crate) async fn one(visit: Visit, Query(asked): Query<Asked>) -> Response {
    visit.show(page(&visit, &asked).await)
}

async fn page(visit: &Visit, asked: &Asked) -> Answer<Page> {
    let name = asked.name.as_str();
    let mut stock = visit.session.stock().await;
    // The topic is newer than the last answer.
    if stock.topic(name).is_none() && visit.session.client.topic_id(name).is_some() {
        visit.session.forget();
        stock = visit.session.stock().await;
    }
    let (topic, info) = stock
        .topic(name)
        .zip(stock.image.topic_by_name(name))
        .filter(|_| visit.sees(name))
        .ok_or_else(Problem::no_topic)?;
    let topic_id = TopicId::from_slice(&info.topic_id).map_err(|_| Problem::no_topic())?;
    let size_of = |it: &PartitionInfo| {
        stock.sizes.of(PartitionId { topic_id, index: it.index }, Some(SpuId(it.leader)))
    };
    let (shown, pages) =
        paged(&info.partitions, &asked.page, |page| links::to("/topic", &[("name", name), ("page", page)]));
    let past = Past::ask(visit, Subject::Topic(topic_id), Resource::Topic(name), &asked.period);
    let (groups, past, records) =
        tokio::join!(visit.session.consumers(topic_id), past, records(visit, topic_id, topic));
    let columns = ["Partition", "Leader", "Replicas", "In sync", "First offset", "Next offset", "Size"];
    let body = html! {
        div.spread id="title" {
            h1 { span.dim { "Topic " } (name) }
            @if !is_internal(name) {
                p.row {
                    @if visit.may_read(name) { a.button.primary href=(links::records(name)) { "Read records" } }
                    @if visit.may(Operation::Alter, Resource::Topic(name)) { a.button href=(links::limit(name)) { "Change settings\u{2026}" } }
                    @if visit.may(Operation::Delete, Resource::Topic(name)) && !topic.config.is_protected {
                        a.button href=(links::trim(name)) { "Trim\u{2026}" }
                        a.button href=(links::delete(name)) { "Delete\u{2026}" }
                    }
                }
            }
        }
        (findings::about(visit, &[health::Subject::Topic(name.to_owned())]))
        (origin(info, visit.now_ms()))
        @if topic.config.is_protected {
            p.notice.plain id="protected" {
                strong { "Protected topic." } " Nobody can delete it, trim it or lower its limits until its setting "
                code { "protection" } " is off."
                @if visit.may(Operation::Alter, Resource::Topic(name)) {
                    " " a href=(links::to("/change/limit", &[("topic", name), ("protection", "off")])) { "Lift the protection\u{2026}" }
                }
            }
        }
        (warning("missing", &stock.missing))
        dl.card.figures id="sizes" {
            (figure("Size and limit", against_limit(topic)))
            (figure("Readable back to", reads_back(topic, visit.now_ms())))
            (figure("Records", records))
            (figure("On all disks", html! { @if topic.is_known { (size(topic.disk_bytes)) } @else { (UNKNOWN) } }))
            @if let Some(bytes) = topic.remote_bytes { (figure("In the object store", size(bytes))) }
            (figure("Writes", rate(topic.fill_bytes_per_s)))
        }
        (past.traffic("/topic", name))
        (past.writers())
        section id="readers" {
            h2 { "Consumer groups" }
            (warning("unserved", &unserved(&stock.image).unwrap_or_default()))
            @match &*groups { Ok(groups) => (consumers(groups)), Err(problem) => (problem.notice()), }
        }
        h2 { (counted(topic.partitions, "partition")) }
        (table("partitions", &columns, html! { @for it in shown { (partition_row(visit, name, it, size_of(it))) } }))
        (pages)
        section id="settings" {
            h2 { "Settings" }
            dl.card.settings {
                (figure("replicas", topic.config.replicas))
                @for (flag, value) in settings::all(&topic.config, info.named_groups()) { (figure(flag, value)) }
            }
            p.dim { "The age of a record counts from its append, not from the time that its producer gave it." }
        }
    };
    Ok(Page::live(Section::Topics, name, body))
}

async fn records(visit: &Visit, id: TopicId, topic: &Stocked) -> String {
    let Some(offsets) = topic.offsets else { return UNKNOWN.to_owned() };
    let can_count = topic.bytes <= COUNTED_BYTES_MAX
        && topic.down == 0
        && visit.may_read(&topic.name)
        && !is_internal(&topic.name);
    let counted = if can_count { visit.session.count_records(id, topic).await } else { None };
    counted.map_or_else(|| format!("at most {}", count(offsets)), count)
}

/// Tells that a mirror fills the topic, or has filled it.
fn origin(topic: &TopicInfo, now_ms: u64) -> Markup {
    let Some(mirror) = &topic.mirror else { return html! {} };
    let source = line(&mirror.source_cluster);
    html! {
        @if mirror.promoted_ms == 0 {
            p.notice.plain id="origin" {
                strong { "Mirrored topic." } " It is a copy from cluster " code { (source) } ". Producers are refused, and its limits delete nothing, until you run "
                code { "plimsoll mirror promote" } "."
            }
        } @else {
            p.dim id="origin" {
                "A mirror copied this topic from cluster " code { (source) } " until "
                (span(now_ms.saturating_sub(mirror.promoted_ms))) " ago."
            }
        }
    }
}

fn consumers(groups: &[Described]) -> Markup {
    let rows = groups.iter().map(|group| {
        html! {
            tr id={ "consumer-" (links::encoded(&group.group)) } {
                td.name { a href=(links::group(&group.group)) { (line(&group.group)) } }
                td { (group.members.len()) }
                td { (group.unread().worded(count)) }
            }
        }
    });
    first_rows(
        "consumers",
        &["Group", "Members", "Unread records"],
        rows,
        "No group that you may see reads this topic.",
    )
}

fn partition_row(visit: &Visit, topic: &str, partition: &PartitionInfo, known: Option<Size>) -> Markup {
    let records = links::to("/records", &[("topic", topic), ("partition", &partition.index.to_string())]);
    html! {
        tr id={ "partition-" (partition.index) } {
            td { @if visit.may_read(topic) { a href=(records) { (partition.index) } } @else { (partition.index) } }
            td { @if visit.session.client.metadata().is_down(partition) { (tag(Tone::Bad, "none: it is down")) } @else { "node " (partition.leader) } }
            td { (listed(partition.replicas.iter().map(|replica| replica.spu_id))) }
            td {
                (listed(partition.in_sync.iter().copied()))
                @if partition.lacks_copy() { " " (tag(Tone::Warn, "lacks a copy")) }
            }
            @match known {
                Some(known) => { td { (known.log_start) } td { (known.high_watermark) } td { (size(known.bytes)) } },
                None => td colspan="3" { (UNKNOWN) },
            }
        }
    }
}
