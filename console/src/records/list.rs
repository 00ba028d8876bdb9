//! The page with the records of a topic.

use axum::extract::Query;
use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::place::Place;
use plimsoll_client::Operation;
use plimsoll_proto::access::Resource;
use plimsoll_proto::numbers::saturate;
use serde::Deserialize;

use super::filter::Filter;
use super::payload::Excerpt;
use super::search::{Course, Cursor, PAGE_RECORDS, Results, Search};
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{Tone, field, listed, tag, warning};
use crate::problem::Problem;
use crate::session::Answer;
use crate::text::counted;

use crate::visit::Visit;

/// Partitions that one page reads. The others can be chosen one by one.
const PARTITIONS_MAX: u32 = 64;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Asked {
    topic: String,
    partition: String,
    from: String,
    key: String,
    value: String,
    header: String,
    live: String,
    /// The place of a further page, such as `0:120,1:77,2:`.
    at: String,
}

impl Asked {
    /// The same search at another place.
    fn link(&self, at: &str) -> String {
        let Self { topic, partition, from, key, value, header, .. } = self;
        let filters = [("key", key.as_str()), ("value", value), ("header", header)];
        let query = [("topic", topic.as_str()), ("partition", partition), ("from", from), ("at", at)];
        links::to("/records", &[&query[..], &filters].concat())
    }

    fn is_live(&self) -> bool {
        !self.live.is_empty()
    }

    fn course(&self) -> Answer<Course> {
        Ok(match self.from.trim() {
            _ if self.is_live() => Course::Live,
            "" => Course::Backward(PAGE_RECORDS),
            from if from.starts_with('-') => {
                let records = from[1..].parse().ok().filter(|records| *records > 0);
                Course::Backward(
                    records.ok_or_else(|| Problem::wrong("From: write the last ten records as -10."))?,
                )
            }
            from => match Place::in_utc(from).map_err(|why| Problem::wrong(format!("From: {why}")))? {
                Place::Latest => Course::Backward(PAGE_RECORDS),
                place => Course::Forward(place),
            },
        })
    }

    /// `count` is the number of the topic's partitions.
    fn cursor(&self, count: u32) -> Answer<Cursor> {
        let place = |text: &str| match text.split_once(':')? {
            (partition, "") => Some((partition.parse().ok()?, None)),
            (partition, offset) => Some((partition.parse().ok()?, Some(offset.parse().ok()?))),
        };
        let cursor: Cursor = match self.partition.trim() {
            _ if !self.at.is_empty() && !self.is_live() => {
                let cursor = self.at.split(',').map(place).collect::<Option<_>>();
                cursor.ok_or_else(|| Problem::wrong("The place in this address is not valid."))?
            }
            "" => (0..count.min(PARTITIONS_MAX)).map(|partition| (partition, None)).collect(),
            one => Cursor::from([(one.parse().unwrap_or(u32::MAX), None)]),
        };
        if cursor.keys().any(|partition| *partition >= count) || cursor.len() > PARTITIONS_MAX as usize {
            let last = count.saturating_sub(1);
            return Err(Problem::wrong(format!("The partitions of this topic are 0 to {last}.")));
        }
        Ok(cursor)
    }
}

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    visit.show(page(&visit, &asked).await)
}

async fn page(visit: &Visit, asked: &Asked) -> Answer<Page> {
    let (image, topic) = (visit.session.client.metadata(), asked.topic.as_str());
    let info = image.topic_by_name(topic).ok_or_else(Problem::no_topic)?;
    let partitions = saturate::<u32>(info.partitions.len());
    let found = found(visit, asked, partitions).await;
    let body = html! {
        div.spread id="title" {
            h1 { span.dim { "Records of " } a href=(links::topic(topic)) { (topic) } }
            @if visit.may(Operation::Produce, Resource::Topic(topic)) { a.button href=(links::to("/send", &[("topic", topic)])) { "Send a record\u{2026}" } }
        }
        form.row id="search" role="search" action="/records" {
            input type="hidden" name="topic" value=(topic);
            (field("From", "from", &asked.from, "newest; earliest, 120, -10, 1h"))
            (field("Partition", "partition", &asked.partition, "all"))
            (field("Key contains", "key", &asked.key, ""))
            (field("Value contains", "value", &asked.value, ""))
            (field("Header", "header", &asked.header, "name=text"))
            button.primary { "Show" }
            button name="live" value="1" { "Follow live" }
        }
        @if partitions > PARTITIONS_MAX && asked.partition.is_empty() {
            (warning("many", &format!("Only the first {PARTITIONS_MAX} of {partitions} partitions are read. Choose the others by their numbers.")))
        }
        @match &found { Ok(found) => (found), Err(problem) => (problem.notice()), }
    };
    let page = Page::still(Section::Topics, &format!("Records of {topic}"), body);
    Ok(match found {
        Ok(_) => Page { is_live: asked.is_live(), ..page },
        Err(problem) => {
            Page { is_live: asked.is_live() && problem.may_pass(), status: problem.status, ..page }
        }
    })
}

async fn found(visit: &Visit, asked: &Asked, count: u32) -> Answer<Markup> {
    let session = &visit.session;
    let course = asked.course()?;
    let search = Search {
        client: session.client.clone(),
        host: session.host.clone(),
        topic: asked.topic.clone(),
        topic_id: session.client.topic_id(&asked.topic).ok_or_else(Problem::no_topic)?,
        cursor: asked.cursor(count)?,
        course,
        filter: Filter::new(&asked.key, &asked.value, &asked.header),
        decoder: visit.console.settings.decoder.clone(),
    };
    let searches = visit.console.searches.clone();
    let is_filtered = !search.filter.is_empty();
    if course != Course::Live {
        return Ok(results(asked, &search.run(&searches, None).await?, course, is_filtered));
    }
    let key = format!("{} {}", search.topic_id, asked.link(""));
    let follow = |before: Option<std::sync::Arc<Answer<Results>>>| async move {
        search.run(&searches, before.as_deref().and_then(|before| before.as_ref().ok())).await
    };
    let latest = session.live_views.get(&key, follow).await;
    (*latest).as_ref().map(|found| results(asked, found, course, is_filtered)).map_err(Clone::clone)
}

fn results(asked: &Asked, found: &Results, course: Course, is_filtered: bool) -> Markup {
    let place = |(partition, offset): (&u32, &Option<u64>)| {
        offset.map_or_else(|| format!("{partition}:"), |offset| format!("{partition}:{offset}"))
    };
    let rest: Vec<String> = found.rest.iter().map(place).collect();
    let is_backward = course.is_backward();
    let further = if is_backward { "Older records" } else { "Newer records" };
    let has_more = !rest.is_empty() && !asked.is_live();
    html! {
        @if !found.silent.is_empty() {
            (warning("silent", &format!("These partitions did not answer in time, and are left out: {}.", listed(found.silent.iter().copied()))))
        }
        (super::undecoded(found.warnings.all()))
        p.dim id="count" {
            @if asked.is_live() { (tag(Tone::Good, "live")) " " }
            (counted(found.records.len(), "record"))
            @if is_filtered && !asked.is_live() { " found among " (counted(found.searched, "record")) }
            @if found.records.len() > 1 { @if is_backward { ", the newest first" } @else { ", the oldest first" } }
            "."
            @if has_more && found.rest.len() > found.silent.len() && found.records.len() < course.page_records() { " The search has stopped at its limit; you can go on." }
            @if found.has_skipped { " Records come faster than the page shows them." }
        }
        div.records id="records" { @for record in &found.records { (row(&asked.topic, record)) } }
        @if has_more { p id="more" { a.button href=(asked.link(&rest.join(","))) { (further) } } }
    }
}

fn row(topic: &str, record: &Excerpt) -> Markup {
    html! {
        details.record id={ "record-" (record.partition) "-" (record.offset) } {
            summary {
                span.place.dim { "partition " (record.partition) " \u{b7} offset " (record.offset) " \u{b7} " time { (super::time(record.timestamp_ms)) } }
                @if !record.key.is_null() { span.key { span.dim { "key " } (record.key.brief()) } }
                span.value { (record.value.brief()) }
            }
            (record.value.laid_out())
            (record.headers())
            p { a href=(links::record("/record", topic, record.partition, record.offset)) { "Open and download" } }
        }
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{ConsumedRecord, LeaderEpoch, Offset};

    use super::*;

    #[test]
    fn a_large_offset_is_exact_in_the_row_and_in_its_link() {
        let record = ConsumedRecord {
            partition: 0,
            offset: Offset::new(73_314_510_714_175_489).expect("in range"),
            key: None,
            value: None,
            headers: Vec::new(),
            timestamp_ms: i64::MAX,
            leader_epoch: LeaderEpoch(0),
        };
        let shown = row("t", &Excerpt::new(&record, 100)).into_string();
        assert!(
            shown.contains("offset 73314510714175489 ") && shown.contains("offset=73314510714175489\""),
            "{shown}"
        );
    }
}
