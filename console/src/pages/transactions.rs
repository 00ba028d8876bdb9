//! The open transactions that the user may see, the oldest first.

use axum::response::Response;
use maud::{Markup, html};
use plimsoll_advice::groups::unserved;
use plimsoll_advice::words::span;
use plimsoll_client::TransactionInfo;

use crate::layout::{Page, Section};
use crate::links;
use crate::parts::{first_rows, warning};
use crate::text::{last_word, line};
use crate::visit::Visit;

pub(crate) async fn show(visit: Visit) -> Response {
    let open = visit.session.open_transactions().await;
    let body = html! {
        h1 { "Open transactions" }
        (warning("unserved", &unserved(&visit.session.client.metadata()).unwrap_or_default()))
        @match &*open { Ok(open) => (transactions(open, visit.now_ms())), Err(problem) => (problem.notice()), }
    };
    visit.show(Ok(Page::live(Section::Transactions, "Transactions", body)))
}

fn transactions(open: &[TransactionInfo], now_ms: u64) -> Markup {
    let mut open: Vec<&TransactionInfo> = open.iter().collect();
    open.sort_by_key(|it| it.began_ms);
    let rows = open.into_iter().map(|it| {
        html! {
            tr id={ "transaction-" (links::encoded(&it.transactional_id)) } {
                td.name { (line(&it.transactional_id)) }
                td { (last_word(it.state().as_str_name())) }
                td { (span(now_ms.saturating_sub(it.began_ms))) }
                td { (span(it.timeout_ms.into())) }
                td { (it.partitions.iter().map(|topic| topic.partitions.len()).sum::<usize>()) }
            }
        }
    });
    first_rows(
        "transactions",
        &["Transactional id", "State", "Open for", "Time-out", "Partitions"],
        rows,
        "No transaction is open.",
    )
}
