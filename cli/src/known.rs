//! Topics as the controllers have them. If no controller leads, the last known state of one controller.

use std::time::Duration;

use plimsoll_client::{AdminError, Client, Reason, TopicInfo};
use plimsoll_proto::group::is_internal;

use crate::exit::{Code, Failure, Outcome};

/// Timeout for a question that only improves an error message.
const HINT_MAX: Duration = Duration::from_secs(2);

/// Known topics.
pub(crate) struct Known {
    /// Topics, ordered by name.
    pub(crate) topics: Vec<TopicInfo>,
    /// Reason for which the topics may be old.
    old: Option<Failure>,
}

/// Reads all topics, or one.
///
/// # Errors
/// The controllers' refusal. If no controller leads, that is an error only if a requested topic is not known
/// either.
pub(crate) async fn topics(client: &Client, only: Option<&str>) -> Result<Known, Failure> {
    let asked = match only {
        Some(name) => client.admin().describe_topic(name).await.map(|topic| vec![topic]),
        None => client.admin().list_topics().await,
    };
    let mut known = match asked {
        Ok(topics) => Known { topics, old: None },
        Err(error) if error.reason() == Some(Reason::NoQuorum) => last_known(client, only, error)?,
        Err(error) => return Err(suggest(client, only.unwrap_or_default(), error.into())),
    };
    // A leader that is down keeps its title until another replica can take over. It serves nobody, so people see none.
    let image = client.metadata();
    for partition in
        known.topics.iter_mut().flat_map(|topic| &mut topic.partitions).filter(|it| image.is_down(it))
    {
        partition.leader = 0;
    }
    known.topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(known)
}

/// Reads one topic from the leading controller.
///
/// # Errors
/// The controllers' refusal. If there is no such topic, the error suggests a similar name.
pub(crate) async fn one(client: &Client, name: &str) -> Result<TopicInfo, Failure> {
    client.admin().describe_topic(name).await.map_err(|error| suggest(client, name, error.into()))
}

/// Checks that users may write to a topic of this name. Internal topics accept no records of users.
///
/// # Errors
/// Exit code 1, the same as when the controllers refuse to create such a topic.
pub(crate) fn check_writable(topic: &str) -> Outcome {
    if !is_internal(topic) {
        return Ok(());
    }
    let why = format!("INVALID_TOPIC: {topic} is an internal topic: only Plimsoll writes to it");
    Err(Failure::new(Code::Failed, why))
}

/// The refusal of the controllers, if the user may not see this topic. To the SDK such a topic seems not to exist.
pub(crate) async fn denial(client: &Client, name: &str) -> Option<Failure> {
    let error = client.admin().timeout_at_most(HINT_MAX).describe_topic(name).await.err()?;
    (error.reason() == Some(Reason::PermissionDenied)).then(|| error.into())
}

/// Replaces "not found" by the missing permission, if the user may not see one of these topics.
pub(crate) async fn or_denial(client: &Client, names: &[String], failure: Failure) -> Failure {
    let image = client.metadata();
    let unseen = names.iter().find(|name| image.topic_by_name(name).is_none());
    match unseen.filter(|_| failure.code == Code::NotFound as u8) {
        Some(name) => denial(client, name).await.unwrap_or(failure),
        None => failure,
    }
}

/// Adds a similar topic name to an error, if the topic was not found.
pub(crate) fn suggest(client: &Client, name: &str, mut failure: Failure) -> Failure {
    let image = client.metadata();
    let there = image.topics.values().map(|topic| topic.name.as_str());
    if failure.code == Code::NotFound as u8
        && let Some(near) = nearest(name, there)
    {
        failure.message.push_str(&format!("\ndid you mean {near}?"));
    }
    failure
}

/// The most similar name, if any is similar: at most one or two typing errors apart, ignoring case.
fn nearest<'a>(name: &str, there: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let name = name.to_lowercase();
    let most = if name.chars().count() < 4 { 1 } else { 2 };
    let near = there.map(|other| (distance(&name, &other.to_lowercase()), other));
    near.filter(|(slips, _)| *slips <= most).min().map(|(_, other)| other)
}

/// Number of characters to add, remove, replace or swap with their neighbour (optimal string alignment).
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let mut before: Vec<usize> = Vec::new();
    let mut last: Vec<usize> = (0..=b.len()).collect();
    for i in 1..=a.len() {
        let mut row = vec![i];
        for j in 1..=b.len() {
            let same = a[i - 1] == b[j - 1];
            let mut least = (last[j] + 1).min(row[j - 1] + 1).min(last[j - 1] + usize::from(!same));
            if i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1] {
                least = least.min(before[j - 2] + 1);
            }
            row.push(least);
        }
        before = std::mem::replace(&mut last, row);
    }
    last[b.len()]
}

fn last_known(client: &Client, only: Option<&str>, error: AdminError) -> Result<Known, Failure> {
    let image = client.metadata();
    let wanted = |topic: &&TopicInfo| only.is_none_or(|name| topic.name == name);
    let topics: Vec<TopicInfo> = image.topics.values().filter(wanted).cloned().collect();
    let mut failure = Failure::from(error);
    if only.is_some() && topics.is_empty() {
        return Err(failure);
    }
    failure.message.push_str("\nthis is the last state that a controller knew; it may be old");
    Ok(Known { topics, old: Some(failure) })
}

impl Known {
    /// Result of the command after the topics are printed: an error if they may be old.
    pub(crate) fn end(self) -> Outcome {
        self.old.map_or(Ok(()), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slip_of_the_fingers_finds_the_topic_that_was_meant() {
        let there = ["hello", "orders", "t", "clicks-eu"];
        for (typed, meant) in [
            ("helo", Some("hello")),
            ("hlelo", Some("hello")),
            ("Orders", Some("orders")),
            ("order", Some("orders")),
            ("clicks_eu", Some("clicks-eu")),
            ("payments", None),
            ("abc", None),
        ] {
            assert_eq!(nearest(typed, there.into_iter()), meant, "{typed}");
        }
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("ab", "ba"), 1);
    }
}
