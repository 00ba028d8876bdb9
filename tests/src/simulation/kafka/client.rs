//! The metadata that the producers and consumers of one library on one host share.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, TopicName};
use plimsoll_host::Host;

use super::connection::Connection;
use super::library::Library;
use super::{INPUT, OUTPUT};
use crate::simulation::faults::Node;
use crate::simulation::told::Shared;

/// `retry.backoff.ms` of both libraries.
pub(super) const BACKOFF: Duration = Duration::from_millis(100);
const METADATA_AGE_MAX: Duration = Duration::from_secs(10);
const METADATA_WAIT_MAX: Duration = Duration::from_secs(2);
/// After this many failures in a row, a client goes back to the addresses of its settings (KIP-899).
const FAILURES_MAX: u32 = 4;

/// The node that leads a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Leader {
    pub(super) address: String,
    pub(super) epoch: i32,
}

#[derive(Default)]
struct Metadata {
    /// `None` before the first answer.
    nodes: Option<BTreeMap<i32, String>>,
    /// The node and the epoch of each leader, by topic and partition.
    leaders: BTreeMap<(String, i32), (i32, i32)>,
    topics: BTreeMap<String, MetadataResponseTopic>,
}

impl Metadata {
    /// Both libraries ignore a leader of an older epoch. Returns true if the epoch is new.
    fn note_leader(&mut self, topic: &str, index: i32, node: i32, epoch: i32) -> bool {
        let known = self.leaders.entry((topic.to_owned(), index)).or_insert((-1, -1));
        let is_new = epoch > known.1;
        if epoch >= known.1 {
            *known = (node, epoch);
        }
        is_new
    }
}

/// One instance of a library.
pub(super) struct KafkaClient {
    pub(super) host: Host,
    pub(super) told: Shared,
    pub(super) library: Library,
    metadata: RefCell<Metadata>,
    is_stale: Cell<bool>,
}

impl KafkaClient {
    pub(super) fn new(host: Host, told: Shared, library: Library) -> Self {
        Self { host, told, library, metadata: RefCell::default(), is_stale: Cell::new(true) }
    }

    pub(super) fn line(&self, what: impl std::fmt::Display) {
        self.told.borrow_mut().line(self.host.clock.now(), format!("{:?}: {what}", self.library));
    }

    /// Asks for new metadata.
    pub(super) fn refresh(&self) {
        self.is_stale.set(true);
    }

    /// Asks for new metadata if no leader is known.
    pub(super) fn leader(&self, topic: &str, index: i32) -> Option<Leader> {
        let metadata = self.metadata.borrow();
        let found = metadata.leaders.get(&(topic.to_owned(), index)).and_then(|(node, epoch)| {
            Some(Leader { address: metadata.nodes.as_ref()?.get(node)?.clone(), epoch: *epoch })
        });
        if found.is_none() {
            self.refresh();
        }
        found
    }

    /// Takes the leader that a refusal has named (KIP-951). Returns true if its epoch is new.
    pub(super) fn follow_hint(&self, topic: &str, index: i32, node: i32, epoch: i32) -> bool {
        node >= 0 && self.metadata.borrow_mut().note_leader(topic, index, node, epoch)
    }

    /// Waits until the metadata has had the topic.
    pub(super) async fn topic(&self, name: &str) -> MetadataResponseTopic {
        loop {
            if let Some(topic) = self.metadata.borrow().topics.get(name) {
                return topic.clone();
            }
            self.refresh();
            self.host.clock.sleep(BACKOFF).await;
        }
    }

    pub(super) async fn connect(&self, address: &str) -> Option<Connection> {
        let connection = Connection::open(&self.host, self.library, address).await;
        if connection.is_none() {
            self.refresh();
        }
        connection
    }

    /// Connects to a node of the metadata, or with `bootstraps` to one of the settings.
    pub(super) async fn connect_to_any(&self, bootstraps: bool) -> Option<Connection> {
        let addresses: Vec<String> = match &self.metadata.borrow().nodes {
            // librdkafka has dropped its last node, and nothing makes it connect again.
            Some(nodes) if nodes.is_empty() => return None,
            Some(nodes) if !bootstraps => nodes.values().cloned().collect(),
            Some(_) | None => Node::SPUS.map(|node| format!("{node}:9092")).into(),
        };
        let drawn = usize::try_from(self.host.random.below(addresses.len() as u64)).ok()?;
        self.connect(&addresses[drawn]).await
    }

    /// Fetches metadata whenever it is stale or old.
    pub(super) async fn keep_metadata(&self) -> ! {
        let topics = [INPUT, OUTPUT]
            .map(|name| MetadataRequestTopic::default().with_name(Some(TopicName(name.into()))));
        let request =
            MetadataRequest::default().with_topics(Some(topics.into())).with_allow_auto_topic_creation(false);
        let mut due_at = Duration::ZERO;
        let mut failures = 0;
        loop {
            self.host.clock.sleep(BACKOFF).await;
            if !self.is_stale.take() && self.host.clock.now() < due_at {
                continue;
            }
            let answer = match self.connect_to_any(failures >= FAILURES_MAX).await {
                Some(mut connection) => connection.call(&self.host, &request, METADATA_WAIT_MAX).await,
                None => None,
            };
            if let Some(answer) = answer {
                self.take(answer);
                due_at = self.host.clock.now() + METADATA_AGE_MAX;
                failures = 0;
            } else {
                self.refresh();
                failures += 1;
            }
        }
    }

    fn take(&self, answer: MetadataResponse) {
        if answer.brokers.is_empty() {
            self.line("the metadata names no node");
            if self.library == Library::Java {
                return self.refresh();
            }
        }
        let mut metadata = self.metadata.borrow_mut();
        let nodes =
            answer.brokers.iter().map(|node| (node.node_id.0, format!("{}:{}", node.host, node.port)));
        metadata.nodes = Some(nodes.collect());
        for topic in answer.topics.into_iter().filter(|topic| topic.error_code == 0) {
            let name = topic.name.as_ref().map_or_else(String::new, |name| name.to_string());
            for partition in &topic.partitions {
                metadata.note_leader(
                    &name,
                    partition.partition_index,
                    partition.leader_id.0,
                    partition.leader_epoch,
                );
            }
            metadata.topics.insert(name, topic);
        }
    }
}
