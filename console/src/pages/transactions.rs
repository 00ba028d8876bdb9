//! The open transactions that the user may see, the oldest first.

use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::groups::unserved;
use plimsoll_advice::words::span;
use plimsoll_client::{MetadataImage, TopicId, TopicPartitions, TransactionInfo};

use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{UNKNOWN, first_rows, listed, warning};
use crate::text::{last_word, line};
use crate::visit::Visit;

pub(crate) async fn show(visit: Visit) -> Response {
    let open = visit.session.open_transactions().await;
    let image = visit.session.client.metadata();
    let body = html! {
        h1 { "Open transactions" }
        (warning("unserved", &unserved(&image).unwrap_or_default()))
        @match &*open { Ok(open) => (transactions(open, &image, visit.now_ms())), Err(problem) => (problem.notice()), }
    };
    visit.show(Ok(Page::live(Section::Transactions, "Transactions", body)))
}

fn transactions(open: &[TransactionInfo], image: &MetadataImage, now_ms: u64) -> Markup {
    let mut open: Vec<&TransactionInfo> = open.iter().collect();
    open.sort_by_key(|it| it.began_ms);
    let rows = open.into_iter().map(|it| {
        html! {
            tr id={ "transaction-" (links::encoded(&it.transactional_id)) } {
                td.name { (line(&it.transactional_id)) }
                td { @match it.producer { Some(producer) => (producer.id), None => (UNKNOWN), } }
                td { (last_word(it.state().as_str_name())) }
                td { (span(now_ms.saturating_sub(it.began_ms))) }
                td { (span(it.timeout_ms.into())) }
                td.name { @for topic in &it.partitions { div { (partitions(topic, image)) } } }
            }
        }
    });
    first_rows(
        "transactions",
        &["Transactional id", "Producer", "State", "Open for", "Time-out", "Partitions"],
        rows,
        "No transaction is open.",
    )
}

fn partitions(of_topic: &TopicPartitions, image: &MetadataImage) -> Markup {
    let topic = TopicId::from_slice(&of_topic.topic_id).ok().and_then(|id| image.topics.get(&id));
    html! {
        @match topic { Some(topic) => a href=(links::topic(&topic.name)) { (topic.name) }, None => "another topic", }
        "/" (listed(of_topic.partitions.iter().copied()))
    }
}
