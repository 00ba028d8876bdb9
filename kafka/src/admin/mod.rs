//! Requests of Kafka's admin tools. Changes go to the leading controller, whichever node gets them.

mod assignment;
pub(crate) mod cluster;
mod cluster_settings;
pub(crate) mod configs;
pub(crate) mod disks;
pub(crate) mod moves;
mod node_settings;
pub(crate) mod partitions;
pub(crate) mod producers;
pub(crate) mod quotas;
pub(crate) mod topic_pages;
pub(crate) mod topics;

use std::collections::BTreeMap;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::StrBytes;
pub(crate) use plimsoll_kafka_terms::{Refused, settings};

/// The code and the message of an answer. Some clients take any message, even an empty one, for an error.
fn code_and_message(result: Result<(), Refused>) -> (i16, Option<StrBytes>) {
    result.map_or_else(|refused| (refused.code, refused.text()), |()| (0, None))
}

/// Keeps the first of the parts of a request that have the same key. If there were several, it comes with a refusal, because
/// their order would decide what happens.
fn each_once<T, K: Ord>(parts: Vec<T>, key: impl Fn(&T) -> K) -> Vec<(T, Result<(), Refused>)> {
    let mut counts = BTreeMap::<K, usize>::new();
    parts.iter().for_each(|part| *counts.entry(key(part)).or_default() += 1);
    let first = |part| match counts.remove(&key(&part))? {
        1 => Some((part, Ok(()))),
        _ => Some((part, Err(Refused::new(Code::InvalidRequest, "the request names it more than once")))),
    };
    parts.into_iter().filter_map(first).collect()
}
