//! The table of topics by the space that they use on volumes.

pub(super) use plimsoll_advice::taken::{Taken, taken};
use plimsoll_host::config::ByteSize;

use crate::output::table;
use crate::words;

/// Number of topics in the table. `-o wide` shows all.
const SHOWN: usize = 10;

/// The table that follows the table of volumes. Empty if there are no topics.
pub(super) fn table_of(topics: &[Taken], now_ms: u64, wide: bool) -> String {
    if topics.is_empty() {
        return String::new();
    }
    let all: u64 = topics.iter().map(|topic| topic.disk_bytes).sum();
    let share = |bytes: u64| format!("{} %", (u128::from(bytes) * 100).checked_div(all.into()).unwrap_or(0));
    let row = |name: String, replicas: u32, bytes: u64, fills: u64, since_ms: Option<u64>| {
        let back = since_ms.map_or_else(|| "-".to_owned(), |ms| words::span(now_ms.saturating_sub(ms)));
        let fills = format!("{}/s", ByteSize(fills));
        vec![name, replicas.to_string(), ByteSize(bytes).to_string(), share(bytes), fills, back]
    };
    let shown = if wide { topics.len() } else { SHOWN.min(topics.len()) };
    let (shown, rest) = topics.split_at(shown);
    let mut rows: Vec<_> = shown
        .iter()
        .map(|topic| {
            row(
                topic.topic.clone(),
                topic.replicas,
                topic.disk_bytes,
                topic.fill_bytes_per_s,
                topic.readable_since_ms,
            )
        })
        .collect();
    if !rest.is_empty() {
        let replicas = rest.iter().map(|topic| topic.replicas).sum();
        let bytes = rest.iter().map(|topic| topic.disk_bytes).sum();
        let fills = rest.iter().map(|topic| topic.fill_bytes_per_s).sum();
        let since_ms = rest.iter().filter_map(|topic| topic.readable_since_ms).max();
        rows.push(row(
            format!("({})", words::counted(rest.len(), "smaller one")),
            replicas,
            bytes,
            fills,
            since_ms,
        ));
    }
    format!("\n{}", table(&["topic", "replicas", "on disk", "share", "written", "keeps the last"], &rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_topics_are_the_ten_largest_and_a_sum() {
        let topic =
            |n: u64| Taken { topic: format!("t{n}"), replicas: 2, disk_bytes: n << 20, ..Taken::default() };
        let topics: Vec<Taken> = (1..=13).rev().map(topic).collect();
        let text = table_of(&topics, 0, false);
        assert!(text.contains("t13 ") && text.contains("t4 ") && !text.contains("t3 "), "{text}");
        assert!(text.contains("(3 smaller ones)  6         6MiB     6 %"), "{text}");
        assert!(table_of(&topics, 0, true).contains("t1 "));
        assert_eq!(table_of(&[], 0, false), "");
    }
}
