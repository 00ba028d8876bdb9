//! One record, and the download of its key or value.

use std::time::Duration;

use axum::extract::Query;
use axum::http::header;
use axum::response::{IntoResponse as _, Response};
use maud::html;
use plimsoll_client::ConsumedRecord;
use serde::Deserialize;

use super::payload::Excerpt;
use super::search::consumer;
use crate::layout::{Page, Section};
use crate::links;
use crate::parts::figure;
use crate::problem::Problem;
use crate::session::Answer;
use crate::visit::Visit;

const EXCERPT_BYTES: usize = 64 << 10;
const READ_MAX: Duration = Duration::from_secs(15);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Asked {
    topic: String,
    partition: u32,
    offset: u64,
    /// `key` or `value`.
    part: String,
}

async fn read(visit: &Visit, asked: &Asked) -> Answer<ConsumedRecord> {
    let (client, host) = (&visit.session.client, &visit.session.host);
    let image = client.metadata();
    let topic = image.topic_by_name(&asked.topic).ok_or_else(Problem::no_topic)?;
    let gone = || Problem::not_found("There is no record at this offset. It may have been deleted.");
    topic.partitions.iter().find(|partition| partition.index == asked.partition).ok_or_else(gone)?;
    let _turn = visit.console.searches.turn(host).await?;
    let first = Box::pin(async {
        let mut consumer = consumer(client, &asked.topic, asked.partition, asked.offset).await?;
        Answer::Ok(consumer.next().await.transpose()?)
    });
    let late = |_| Problem::unavailable("The leader of the partition does not answer.");
    let first = host.clock.timeout(READ_MAX, first).await.map_err(late)??;
    first.filter(|record| record.offset.get() == asked.offset).ok_or_else(gone)
}

pub(crate) async fn show(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let (mut found, mut errors) = (read(&visit, &asked).await, Vec::new());
    if let Ok(record) = &mut found {
        errors = super::decode(visit.console.settings.decoder.as_ref(), record).await;
    }
    let page = found.map(|record| {
        let record = Excerpt::new(&record, EXCERPT_BYTES);
        let download = links::record("/download", &asked.topic, asked.partition, asked.offset);
        let body = html! {
            h1 { span.dim { "Record of " } a href=(links::records(&asked.topic)) { (asked.topic) } }
            (super::undecoded(&errors))
            dl.card.figures {
                (figure("Partition", record.partition))
                (figure("Offset", record.offset))
                (figure("Time", super::time(record.timestamp_ms)))
            }
            @for (title, part, payload) in [("Key", "key", &record.key), ("Value", "value", &record.value)] {
                section id=(part) {
                    div.spread {
                        h2 { (title) }
                        @if !payload.is_null() { a href={ (download) "&part=" (part) } download { "Download the " (part) } }
                    }
                    (payload.laid_out())
                }
            }
            @let headers = record.headers();
            @if !headers.0.is_empty() { section id="headers" { h2 { "Headers" } (headers) } }
        };
        Page::still(Section::Topics, &format!("Record of {}", asked.topic), body)
    });
    visit.show(page)
}

/// The bytes as they are. The type keeps a browser from running them.
pub(crate) async fn download(visit: Visit, Query(asked): Query<Asked>) -> Response {
    let Asked { topic, partition, offset, .. } = &asked;
    match read(&visit, &asked).await {
        Ok(record) => {
            let (part, bytes) =
                if asked.part == "key" { ("key", record.key) } else { ("value", record.value) };
            let file = format!("attachment; filename=\"{topic}-{partition}-{offset}.{part}\"");
            let headers = [
                (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
                (header::CONTENT_DISPOSITION, file),
            ];
            (headers, bytes.unwrap_or_default()).into_response()
        }
        Err(problem) => visit.show(Err(problem)),
    }
}
