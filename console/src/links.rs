//! Addresses of pages. Names are in the query, because a browser would take a topic `..` in a path for a folder.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use plimsoll_advice::volume::Volume;

const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The text with only letters that are safe in an address and in the id of an element.
pub(crate) fn encoded(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Leaves out empty values.
pub(crate) fn to(path: &str, query: &[(&str, &str)]) -> String {
    let pairs = query.iter().filter(|(_, value)| !value.is_empty());
    let pairs: Vec<String> =
        pairs.map(|(name, value)| format!("{}={}", encoded(name), encoded(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

pub(crate) fn topic(name: &str) -> String {
    to("/topic", &[("name", name)])
}

pub(crate) fn records(topic: &str) -> String {
    to("/records", &[("topic", topic)])
}

/// `path` is that of the record's page, or of a download.
pub(crate) fn record(path: &str, topic: &str, partition: u32, offset: u64) -> String {
    to(path, &[("topic", topic), ("partition", &partition.to_string()), ("offset", &offset.to_string())])
}

pub(crate) fn group(name: &str) -> String {
    to("/group", &[("name", name)])
}

pub(crate) fn volume(volume: &Volume) -> String {
    to("/volume", &[("spu", &volume.spu.to_string()), ("id", &volume.volume_id)])
}

pub(crate) fn limit(topic: &str) -> String {
    to("/change/limit", &[("topic", topic)])
}

pub(crate) fn delete(topic: &str) -> String {
    to("/change/delete", &[("topic", topic)])
}

pub(crate) fn trim(topic: &str) -> String {
    to("/change/trim", &[("topic", topic)])
}

pub(crate) fn drain(spu: u32) -> String {
    to("/change/drain", &[("spu", &spu.to_string())])
}

pub(crate) fn bring_back(spu: u32) -> String {
    to("/change/bring-back", &[("spu", &spu.to_string())])
}

pub(crate) fn reset(group: &str) -> String {
    to("/change/reset", &[("group", group)])
}
