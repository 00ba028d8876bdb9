//! Sends one record.

use std::time::Duration;

use axum::Form;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::html;
use plimsoll_client::{Delivered, OnFull, Operation, Record};
use plimsoll_proto::access::Resource;
use serde::Deserialize;

use crate::layout::{Page, Section};
use crate::links;
use crate::parts::field;
use crate::problem::Problem;
use crate::session::Answer;
use crate::visit::Visit;

const DELIVERY_MAX: Duration = Duration::from_secs(10);

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Fields {
    topic: String,
    token: String,
    key: String,
    value: String,
    /// `NAME=VALUE` on each line.
    headers: String,
    partition: String,
    /// The offset of the record that was just sent to `partition`.
    sent: Option<u64>,
}

pub(crate) async fn form(visit: Visit, Query(fields): Query<Fields>) -> Response {
    visit.show(page(&visit, &fields, None))
}

fn page(visit: &Visit, fields: &Fields, problem: Option<Problem>) -> Answer<Page> {
    visit.check_may(Operation::Produce, Resource::Topic(&fields.topic))?;
    let topic = fields.topic.as_str();
    visit.session.client.topic_id(topic).ok_or_else(Problem::no_topic)?;
    let sent = fields.partition.parse::<u32>().ok().zip(fields.sent);
    let body = html! {
        h1 { span.dim { "Send a record to " } a href=(links::records(topic)) { (topic) } }
        @if let Some(problem) = &problem { (problem.notice()) }
        @if let Some((partition, offset)) = sent {
            p.notice.good id="sent" role="status" {
                "Sent: " a href=(links::record("/record", topic, partition, offset)) { "partition " (partition) ", offset " (offset) } "."
            }
        }
        form.card.stack method="post" action="/send" {
            input type="hidden" name="token" value=(visit.session.signer.sign("send", topic));
            input type="hidden" name="topic" value=(topic);
            (field("Key", "key", &fields.key, "none"))
            // A browser drops a line end at the beginning of a text area.
            label { "Value" textarea name="value" rows="8" spellcheck="false" { "\n" (fields.value) } }
            label { "Headers" textarea name="headers" rows="2" placeholder="name=value, one on each line" { (fields.headers) } }
            (field("Partition", "partition", if sent.is_some() { "" } else { &fields.partition }, "by the key"))
            p { button.primary { "Send" } span.dim { " A record can't be taken back." } }
        }
    };
    let page = Page::still(Section::Topics, &format!("Send to {topic}"), body);
    Ok(Page { status: problem.map_or(page.status, |problem| problem.status), ..page })
}

/// Leads to another page afterwards, so that a reload does not send the record again.
pub(crate) async fn send(visit: Visit, Form(fields): Form<Fields>) -> Response {
    match deliver(&visit, &fields).await {
        Ok(Delivered { partition, offset, .. }) => {
            let (partition, sent) =
                (partition.to_string(), offset.map(|it| it.to_string()).unwrap_or_default());
            let done =
                links::to("/send", &[("topic", &fields.topic), ("partition", &partition), ("sent", &sent)]);
            Redirect::to(&done).into_response()
        }
        Err(problem) => visit.show(page(&visit, &fields, Some(problem))),
    }
}

async fn deliver(visit: &Visit, fields: &Fields) -> Answer<Delivered> {
    visit.check_writable()?;
    visit.session.signer.check("send", &fields.topic, &fields.token)?;
    let record = record(fields)?;
    let settings = visit.session.client.producer(&fields.topic).on_full(OnFull::Fail).deadline(DELIVERY_MAX);
    let producer = Box::pin(settings.build()).await?;
    Ok(producer.send(record).await?.await?)
}

fn record(fields: &Fields) -> Answer<Record> {
    // Browsers send each line end as CR LF.
    let mut record = Record::new(fields.value.replace("\r\n", "\n"));
    record.key = (!fields.key.is_empty()).then(|| fields.key.clone().into());
    if !fields.partition.trim().is_empty() {
        let partition = fields.partition.trim().parse();
        record.partition = Some(partition.map_err(|_| Problem::wrong("The partition is a number from 0."))?);
    }
    for line in fields.headers.lines().filter(|line| !line.is_empty()) {
        let (name, value) =
            line.split_once('=').ok_or_else(|| Problem::wrong("Write each header as name=value."))?;
        record = record.header(name, value.to_owned());
    }
    Ok(record)
}
