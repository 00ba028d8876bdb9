//! Finds the topics that grow most.

use std::collections::{BTreeMap, BTreeSet};

use plimsoll_proto::ids::TopicId;

use super::growth::GrowthAccount;

/// Two amounts of growth are alike unless one is more than this many times the other. The topics of one application differ by
/// less, and so do equal writers over a short time. A topic beside a flood differs by far more.
pub(super) const ALIKE: f64 = 4.0;

/// Returns the topic with the most growth, and those that are `within` this factor of it. A topic counts together with the other
/// topics of its writer that grow alike or less. So a flood through 50 topics is one flood, and a small topic of its client is not in it.
pub(super) fn leading_topics(
    account: &GrowthAccount,
    growth: &BTreeMap<TopicId, f64>,
    within: f64,
) -> BTreeSet<TopicId> {
    let mut weights = Vec::with_capacity(growth.len());
    let mut by_writer = BTreeMap::<u64, Vec<(TopicId, f64)>>::new();
    for (&topic, &amount) in growth.iter().filter(|(_, amount)| **amount > 0.0) {
        match account.writer_of_topic(topic) {
            Some(writer) => by_writer.entry(writer).or_default().push((topic, amount)),
            None => weights.push((topic, amount)),
        }
    }
    weights.extend(by_writer.into_values().flat_map(weigh_together));
    let largest = weights.iter().map(|(_, weight)| *weight).fold(0.0, f64::max);
    weights.into_iter().filter(|(_, weight)| weight * within >= largest).map(|(topic, _)| topic).collect()
}

/// Gives each topic of one writer the sum of its topics that grow alike or less.
fn weigh_together(mut topics: Vec<(TopicId, f64)>) -> Vec<(TopicId, f64)> {
    topics.sort_by(|(_, one), (_, other)| one.total_cmp(other));
    let mut uncounted = topics.iter().map(|(_, amount)| *amount).peekable();
    let mut sum = 0.0;
    let weigh = |&(topic, own): &(TopicId, f64)| {
        while let Some(amount) = uncounted.next_if(|amount| *amount <= own * ALIKE) {
            sum += amount;
        }
        (topic, sum)
    };
    topics.iter().map(weigh).collect()
}
