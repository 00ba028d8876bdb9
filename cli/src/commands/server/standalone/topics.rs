//! Topics that are created at the start, after the defaults for them are stored.

use std::str::FromStr;
use std::time::Duration;

use plimsoll_client::{Client, Reason, TopicConfig};
use plimsoll_host::retry::Backoff;
use plimsoll_host::{Host, Task};
use plimsoll_proto::group::is_internal;
use plimsoll_proto::ids::TopicName;
use plimsoll_proto::topic::PARTITIONS_MAX;
use plimsoll_spu::SpuSettings;
use serde::{Deserialize, Serialize};

use super::super::http::Endpoint;
use super::defaults::{self, NewDefault};
use super::greeting::ready;

/// Kafka clients do not wait longer for the topics. They may want to read other ones.
const FIRST_TRY_MAX: Duration = Duration::from_secs(30);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// `NAME` or `NAME:PARTITIONS`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct StartTopic {
    name: String,
    partitions: Option<u32>,
}

impl FromStr for StartTopic {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, partitions) = match text.trim().split_once(':') {
            None => (text.trim(), None),
            Some((name, count)) => {
                let count = count.parse().ok().filter(|count| (1..=PARTITIONS_MAX).contains(count));
                let wrong =
                    || format!("write NAME or NAME:PARTITIONS, with 1 to {PARTITIONS_MAX} partitions");
                (name, Some(count.ok_or_else(wrong)?))
            }
        };
        TopicName::new(name).map_err(|invalid| invalid.to_string())?;
        if is_internal(name) {
            return Err(format!("the name {name} is reserved for an internal topic"));
        }
        Ok(Self { name: name.to_owned(), partitions })
    }
}

impl TryFrom<String> for StartTopic {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<StartTopic> for String {
    fn from(topic: StartTopic) -> Self {
        match topic.partitions {
            Some(partitions) => format!("{}:{partitions}", topic.name),
            None => topic.name,
        }
    }
}

/// Creates the topics. A full disk does not stop the start: the topics then follow when there is room.
pub(super) struct StartTopics {
    missing: Missing,
    retries: Option<Task>,
}

/// The topics that may not exist yet.
#[derive(Clone)]
struct Missing {
    topics: Vec<StartTopic>,
    /// Empty once they are stored.
    defaults: Vec<NewDefault>,
    default_partitions: u32,
    controllers: Vec<String>,
    host: Host,
}

impl StartTopics {
    pub(super) fn new(
        topics: &[StartTopic],
        defaults: Vec<NewDefault>,
        node: &SpuSettings,
        host: &Host,
    ) -> Self {
        let missing = Missing {
            topics: topics.to_vec(),
            defaults,
            default_partitions: node.default_partitions,
            controllers: node.controllers.clone(),
            host: host.clone(),
        };
        Self { missing, retries: None }
    }

    /// Tries once. If that fails, warns and goes on in the background. Cancel safe.
    pub(super) async fn create(&mut self, endpoint: &Endpoint) {
        if self.retries.is_some() {
            return;
        }
        let host = self.missing.host.clone();
        let first_try = async {
            if !self.missing.topics.is_empty() {
                ready(endpoint, &host).await;
            }
            self.missing.create().await
        };
        let why = match host.clock.timeout(FIRST_TRY_MAX, first_try).await {
            Ok(Ok(())) => return,
            Ok(Err(why)) => why,
            Err(_) => "the time is over".to_owned(),
        };
        tracing::warn!("the server can't create {} yet, and keeps trying: {why}", self.missing.names());
        self.retries = Some(host.tasks.spawn("topics of the start", self.missing.clone().retry()));
    }
}

impl Missing {
    fn names(&self) -> String {
        let names: Vec<&str> = self.topics.iter().map(|topic| topic.name.as_str()).collect();
        match names.as_slice() {
            [] => "the defaults for topics".to_owned(),
            [name] => format!("topic {name}"),
            names => format!("topics {}", names.join(" ")),
        }
    }

    /// Returns the last refusal, if some topics are still missing. Cancel safe.
    async fn create(&mut self) -> Result<(), String> {
        let client = Client::builder().controllers(&self.controllers).host(self.host.clone());
        let client = client.build().await.map_err(|error| error.to_string())?;
        defaults::store(&client, &self.defaults).await.map_err(|error| error.to_string())?;
        self.defaults.clear();
        let mut outcome = Ok(());
        for topic in self.topics.clone() {
            // On a full disk the controller refuses before it looks for the name.
            if client.topic_id(&topic.name).is_none() {
                let partitions = topic.partitions.unwrap_or(self.default_partitions);
                let config = TopicConfig { partitions, ..TopicConfig::default() };
                if let Err(error) = client.admin().create_topic(topic.name.clone(), config).await
                    && error.reason() != Some(Reason::TopicExists)
                {
                    outcome = Err(error.to_string());
                    continue;
                }
            }
            self.topics.retain(|other| *other != topic);
        }
        outcome
    }

    async fn retry(mut self) {
        let names = self.names();
        let mut pauses = Backoff::new(PAUSE_MIN, PAUSE_MAX, &self.host.random);
        while self.create().await.is_err() {
            self.host.clock.sleep(pauses.next_pause()).await;
        }
        // As visible as the warning that it ends.
        tracing::warn!("the server has now created {names}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_a_name_with_a_number_of_partitions_or_without() {
        let read = |text: &str| text.parse::<StartTopic>().map(String::from);
        assert_eq!(read(" orders:12").as_deref(), Ok("orders:12"));
        assert_eq!(read("a.b").as_deref(), Ok("a.b"));
        for wrong in ["", ":3", "a:", "a:0", "a:10001", "a:3:1", "a/b", "__offsets"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
