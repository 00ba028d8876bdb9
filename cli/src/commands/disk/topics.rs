//! Topics by the space that they use on volumes.

use std::collections::BTreeMap;

use plimsoll_client::{MetadataImage, TopicId};
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use crate::output::table;
use crate::sizes::Sizes;
use crate::volume::Volume;
use crate::words;

/// Number of topics in the table. `-o wide` shows all.
const SHOWN: usize = 10;

/// Space that one topic uses on the shown volumes.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Taken {
    pub(super) topic: String,
    /// Number of its replicas on these volumes.
    replicas: u32,
    disk_bytes: u64,
    /// Rate at which producers and leaders write to these volumes.
    fill_bytes_per_s: u64,
    /// Everything since this time can be read, in milliseconds since 1970. Absent if not known.
    readable_since_ms: Option<u64>,
}

/// Adds up the space of each topic, the largest first.
pub(super) fn taken(sizes: &Sizes, volumes: &[Volume], image: &MetadataImage) -> Vec<Taken> {
    let mut topics: BTreeMap<TopicId, Taken> = BTreeMap::new();
    for (partition, copy) in sizes.copies() {
        let volume_id = words::hex(&copy.volume_id);
        if !volumes.iter().any(|volume| volume.spu == copy.spu.0 && volume.volume_id == volume_id) {
            continue;
        }
        let topic = topics.entry(partition.topic_id).or_insert_with(|| Taken {
            // A deleted topic has no name any more. Its files are still being removed.
            topic: image
                .topics
                .get(&partition.topic_id)
                .map_or_else(|| format!("deleted topic {}", partition.topic_id), |topic| topic.name.clone()),
            ..Taken::default()
        });
        topic.replicas = topic.replicas.saturating_add(1);
        topic.disk_bytes = topic.disk_bytes.saturating_add(copy.disk_bytes());
        topic.fill_bytes_per_s = topic.fill_bytes_per_s.saturating_add(copy.fill_bytes_per_s());
        topic.readable_since_ms = topic.readable_since_ms.max(copy.oldest_ms());
    }
    let mut topics: Vec<Taken> = topics.into_values().collect();
    topics.sort_by(|a, b| (b.disk_bytes, &a.topic).cmp(&(a.disk_bytes, &b.topic)));
    topics
}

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
        rows.push(row(format!("({} smaller ones)", rest.len()), replicas, bytes, fills, since_ms));
    }
    format!("\n{}", table(&["topic", "replicas", "on disk", "share", "fills", "back to"], &rows))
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
