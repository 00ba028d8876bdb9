//! Sends one record.

use std::time::Duration;

use axum::Form;
use axum::extract::Query;
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::FutureExt as _;
use maud::{Markup, html};
use plimsoll_client::{Client, Delivered, OnFull, Operation, Record};
use plimsoll_proto::access::Resource;
use serde::Deserialize;

use crate::layout::{Page, Section};
use crate::links;
use crate::parts::field;
use crate::problem::Problem;
use crate::session::{Answer, Session};
use crate::sessions::new_secret;
use crate::visit::Visit;

const DELIVERY_MAX: Duration = Duration::from_secs(10);
/// A browser writes a byte as up to six, so every value of 1 MiB fits.
pub(crate) const FORM_BYTES_MAX: usize = 8 << 20;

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
    /// Differs each time that the form is shown.
    serial: String,
    /// The id of the change that has just sent a record.
    sent: String,
}

pub(crate) async fn form(visit: Visit, Query(fields): Query<Fields>) -> Response {
    let sent = visit.session.once.outcome(&fields.sent).await;
    visit.show(page(&visit, &fields, Ok(sent.unwrap_or_default())))
}

/// `last` is the outcome of the attempt before.
fn page(visit: &Visit, fields: &Fields, last: Answer<Markup>) -> Answer<Page> {
    visit.check_may(Operation::Produce, Resource::Topic(&fields.topic))?;
    let topic = fields.topic.as_str();
    visit.session.client.topic_id(topic).ok_or_else(Problem::no_topic)?;
    let serial = new_secret()?;
    let body = html! {
        h1 { span.dim { "Send a record to " } a href=(links::records(topic)) { (topic) } }
        @match &last { Ok(sent) => (sent), Err(problem) => (problem.notice()), }
        // If the session has ended, the login leads back to this address.
        form.card.stack method="post" action=(links::to("/send", &[("topic", topic)])) {
            input type="hidden" name="token" value=(visit.session.signer.sign("send", topic));
            input type="hidden" name="serial" value=(serial);
            input type="hidden" name="topic" value=(topic);
            (field("Key", "key", &fields.key, "none"))
            // A browser drops a line end at the beginning of a text area.
            label { "Value" textarea name="value" rows="8" spellcheck="false" { "\n" (fields.value) } }
            label { "Headers" textarea name="headers" rows="2" placeholder="name=value, one on each line" { (fields.headers) } }
            (field("Partition", "partition", &fields.partition, "by the key"))
            p { button.primary { "Send" } span.dim { " A record can't be taken back." } }
        }
    };
    let page = Page::still(Section::Topics, &format!("Send to {topic}"), body);
    Ok(Page { status: last.err().map_or(page.status, |problem| problem.status), ..page })
}

/// After a failure, the answer is the form with its text, and with a new serial for the next attempt.
pub(crate) async fn send(visit: Visit, Form(fields): Form<Fields>) -> Response {
    match send_once(&visit, &fields).await {
        Ok(id) => {
            Redirect::to(&links::to("/send", &[("topic", &fields.topic), ("sent", &id)])).into_response()
        }
        Err(problem) => visit.show(page(&visit, &fields, Err(problem))),
    }
}

/// The same form with the same text is the same change. Returns its id.
async fn send_once(visit: &Visit, fields: &Fields) -> Answer<String> {
    visit.check_writable()?;
    let Session { client, signer, once, .. } = &*visit.session;
    let Fields { topic, key, value, headers, partition, serial, .. } = fields;
    signer.check("send", topic, &fields.token)?;
    let id = signer.sign("record", &format!("{:?}", [serial, topic, key, value, headers, partition]));
    once.offer(id.clone(), deliver(client.clone(), topic.clone(), record(fields)?).boxed());
    once.confirm(&id)?;
    once.outcome(&id).await.map(|_| id)
}

async fn deliver(client: Client, topic: String, record: Record) -> Answer<Markup> {
    let settings = client.producer(&topic).on_full(OnFull::Fail).deadline(DELIVERY_MAX);
    let producer = Box::pin(settings.build()).await?;
    let Delivered { partition, offset, .. } = producer.send(record).await?.await?;
    Ok(html! {
        p.notice.good id="sent" role="status" {
            "Sent to partition " (partition)
            @if let Some(offset) = offset {
                ", " a href=(links::record("/record", &topic, partition, offset.get())) { "offset " (offset.get()) }
            }
            "."
        }
    })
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
