//! Topics that keep unread records, and are at or near their size limit.

use std::collections::BTreeMap;

use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::HeldTopic;

use super::{Picture, hidden};
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let urgency = |held: &HeldTopic| {
        (held.is_full, u128::from(held.unread_bytes) * 100 / u128::from(held.limit_bytes.max(1)))
    };
    let mut fullest: BTreeMap<&[u8], &HeldTopic> = BTreeMap::new();
    for held in picture.volumes().flat_map(|(_, facts)| &facts.held_topics) {
        let known = fullest.entry(&held.topic_id).or_insert(held);
        if urgency(held) > urgency(known) {
            *known = held;
        }
    }
    for held in fullest.into_values() {
        let Some(name) = hidden::topic(picture, &held.topic_id) else { continue };
        let code = if held.is_full { Code::TopicFull } else { Code::TopicNearLimit };
        let names = vec![("TOPIC", name.clone())];
        let subject = Subject::Topic(name.clone());
        let places = vec![subject.clone(), Subject::Group(held.group.clone())];
        found.add_at(subject, code, Member { name, detail: detail(held), since_ms: None }, names).places =
            places;
    }
}

fn detail(held: &HeldTopic) -> String {
    let was_full = held.is_full && held.unread_bytes < held.limit_bytes;
    let lately = if was_full { " It has refused its producers in the last 30 s." } else { "" };
    let part = held.partition.map_or_else(String::new, |index| format!(" in partition {index}"));
    let group = if held.group.is_empty() { "a group".to_owned() } else { format!("group {}", held.group) };
    format!(
        "Unread records take {} of its limit of {}{part}; {}.{lately}",
        ByteSize(held.unread_bytes),
        ByteSize(held.limit_bytes),
        held.holder().in_words(&group)
    )
}
