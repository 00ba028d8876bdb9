//! Events of the cluster, with names in the place of ids.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, Utc};
use plimsoll_client::{ClusterEvent, DroppedEvent, MetadataImage};
use plimsoll_proto::numbers::saturate;
use serde::Serialize;

use crate::words::hex;

#[derive(Serialize)]
pub struct Event {
    pub index: u64,
    pub ordinal: u32,
    pub time_ms: u64,
    pub kind: String,
    pub spu: Option<u32>,
    pub volume_id: Option<String>,
    /// Path of the volume on that node, if known.
    pub volume: Option<String>,
    pub topic_id: Option<String>,
    /// Name of the topic, if known.
    pub topic: Option<String>,
    pub partition: Option<u32>,
    pub from: String,
    pub to: String,
    pub reason: String,
    /// The consumer group that it concerns.
    pub group: Option<String>,
    /// The client that asked for it. Without a login it has only an address.
    pub user: Option<String>,
    pub address: Option<String>,
}

/// The events that a list lacks because the controllers have dropped them.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Gap {
    /// Index of the newest dropped event.
    pub index: u64,
    pub time_ms: u64,
    /// Index of the newest dropped event that told who changed what. `None` if only routine events are missing.
    pub change_index: Option<u64>,
}

impl Gap {
    /// Returns `None` if no event was dropped.
    pub fn new(newest: Option<DroppedEvent>, newest_change: Option<DroppedEvent>) -> Option<Self> {
        let DroppedEvent { index, time_ms } = newest?;
        Some(Self { index, time_ms, change_index: newest_change.map(|change| change.index) })
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reach = format!("up to index {} ({})", self.index, utc(self.time_ms));
        match self.change_index {
            None => write!(
                f,
                "the controllers have dropped routine events {reach}, such as leader changes and deleted records"
            ),
            Some(index) => write!(
                f,
                "the controllers have dropped events {reach}, and the record of who changed what up to index {index}"
            ),
        }
    }
}

/// Names for the ids in events.
#[derive(Debug, Default)]
pub struct Names {
    topics: BTreeMap<Bytes, String>,
    volumes: BTreeMap<Bytes, String>,
}

impl Names {
    pub fn of(image: &MetadataImage) -> Self {
        let volumes = image.spus.values().flat_map(|spu| &spu.volumes);
        Self {
            topics: image.topics.values().map(|topic| (topic.topic_id.clone(), topic.name.clone())).collect(),
            volumes: volumes.map(|volume| (volume.volume_id.clone(), volume.path.clone())).collect(),
        }
    }

    /// Returns whether a topic has this name, or had it in one of the events so far.
    pub fn knows(&self, topic: &str) -> bool {
        self.topics.values().any(|name| name == topic)
    }

    /// Adds names to an event. The name of a deleted topic is known only from the topic's own events, so
    /// events must be passed in order.
    pub fn name(&mut self, event: ClusterEvent) -> Event {
        self.learn(&event);
        let (topic, volume) = (self.topics.get(&event.topic_id), self.volumes.get(&event.volume_id));
        let (topic, volume) = (topic.cloned(), volume.cloned());
        Event { topic, volume, ..Event::from(event) }
    }

    /// Adds names to a list of events. A deletion in the list also names the topic of the events before it.
    pub fn name_all(&mut self, events: Vec<ClusterEvent>) -> Vec<Event> {
        events.iter().for_each(|event| self.learn(event));
        events.into_iter().map(|event| self.name(event)).collect()
    }

    fn learn(&mut self, event: &ClusterEvent) {
        let name = match event.kind.as_str() {
            "topic_created" => &event.to,
            "topic_deleted" => &event.from,
            _ => return,
        };
        self.topics.insert(event.topic_id.clone(), name.clone());
    }
}

impl From<ClusterEvent> for Event {
    fn from(event: ClusterEvent) -> Self {
        let id = |bytes: &[u8]| (!bytes.is_empty()).then(|| hex(bytes));
        let topic_id = id(&event.topic_id);
        let given = |text: String| (!text.is_empty()).then_some(text);
        Self {
            index: event.index,
            ordinal: event.ordinal,
            time_ms: event.time_ms,
            partition: (topic_id.is_some()
                && !event.kind.starts_with("topic_")
                && event.kind != "offsets_reset")
                .then_some(event.partition),
            kind: event.kind,
            spu: (event.spu_id > 0).then_some(event.spu_id),
            volume_id: id(&event.volume_id),
            volume: None,
            topic_id,
            topic: None,
            from: event.from,
            to: event.to,
            reason: event.reason,
            group: given(event.group),
            user: given(event.user),
            address: given(event.address),
        }
    }
}

impl Event {
    /// Subject of the event, such as "orders/0 spu 1" or "spu 1 /data". An id without a name is shortened.
    pub fn subject(&self) -> String {
        let short = |id: &Option<String>| id.as_ref().map(|id| id.chars().take(8).collect::<String>());
        let topic = self.topic.clone().or_else(|| short(&self.topic_id).map(|id| format!("topic {id}")));
        let mut subject = Vec::new();
        subject.extend(topic.map(|topic| match self.partition {
            Some(partition) => format!("{topic}/{partition}"),
            None => topic,
        }));
        subject.extend(self.group.iter().map(|group| format!("group {group}")));
        subject.extend(self.spu.map(|spu| format!("spu {spu}")));
        let volume = || short(&self.volume_id).map(|id| format!("volume {id}"));
        subject.extend(self.volume.clone().or_else(volume));
        subject.join(" ")
    }

    /// The client, such as "ann at 10.0.0.7:51234". Empty if the cluster acted by itself.
    pub fn by(&self) -> String {
        self.user.iter().chain(&self.address).cloned().collect::<Vec<_>>().join(" at ")
    }

    pub fn row(&self) -> Vec<String> {
        let change = match (self.from.is_empty(), self.to.is_empty()) {
            (true, true) => String::new(),
            (true, false) => self.to.clone(),
            _ => format!("{} -> {}", self.from, self.to),
        };
        vec![
            format!("{}.{}", self.index, self.ordinal),
            utc(self.time_ms),
            self.kind.clone(),
            self.subject(),
            change,
            self.reason.clone(),
            self.by(),
        ]
    }
}

/// Milliseconds since 1970 as UTC.
pub fn utc(ms: u64) -> String {
    let time = DateTime::from_timestamp_millis(saturate(ms)).unwrap_or(DateTime::<Utc>::MAX_UTC);
    time.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_827_696_789, "2000-02-29T12:34:56.789Z"),
            (1_735_689_599_999, "2024-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(utc(ms), text);
        }
    }
}
