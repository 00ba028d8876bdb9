//! A client for Kafka's protocol that only reads.

pub(crate) mod catalog;
mod connection;
pub(crate) mod groups;
mod login;
pub(crate) mod logs;

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock};

use connection::Throttled;
pub(crate) use connection::{Connection, check};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{MetadataRequest, MetadataResponse};
use kafka_protocol::protocol::Request;
use plimsoll_host::Host;
use plimsoll_proto::group::{CONSUMER_OFFSETS, is_internal};
use plimsoll_proto::ids::TopicName;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::mirror::CLUSTER_BYTES_MAX;
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::{MirrorError, Security};

/// Most bytes of fetched answers in memory. Each is copied twice on its way.
const MEMORY_BYTES: usize = 16 << 20;
const BROKERS_MAX: usize = 1000;
/// Most unused connections to one broker.
const IDLE_MAX: usize = 8;

/// The way to a source.
#[derive(Clone, Debug, Default)]
pub struct SourceSettings {
    /// Some of its brokers, as `HOST:PORT`.
    pub addresses: Vec<String>,
    /// Encryption and login.
    pub security: Security,
    /// For tests: fetches as from Kafka before 3.1, which takes no topic ids there.
    pub fetches_by_name: bool,
}

pub(crate) struct Source {
    host: Host,
    settings: SourceSettings,
    /// Each broker must name the same one as the first.
    cluster_id: OnceLock<String>,
    /// The brokers of the last metadata.
    brokers: Mutex<Vec<String>>,
    idle: Mutex<BTreeMap<String, Vec<Connection>>>,
    memory: Semaphore,
}

/// The brokers and the topics of the source.
#[derive(Default)]
pub(crate) struct Layout {
    pub(crate) cluster_id: String,
    pub(crate) brokers: Vec<String>,
    /// Without the internal ones.
    pub(crate) topics: BTreeMap<String, SourceTopic>,
    /// Topics of applications whose names only our own topics may have.
    pub(crate) reserved: Vec<String>,
    /// The leaders of `__consumer_offsets`. Empty if the source has no groups yet, or hides the topic.
    pub(crate) coordinators: Vec<Leader>,
}

pub(crate) struct SourceTopic {
    /// Nil before Kafka 2.8.
    pub(crate) id: Uuid,
    /// By partition.
    pub(crate) leaders: Vec<Leader>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Leader {
    /// Empty while the partition has none.
    pub(crate) address: String,
    /// `None` if the source tells none.
    pub(crate) epoch: Option<u32>,
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().ignore_poison()
}

fn metadata_request() -> MetadataRequest {
    MetadataRequest::default().with_allow_auto_topic_creation(false)
}

impl Source {
    pub(crate) fn new(host: Host, settings: SourceSettings) -> Self {
        Self {
            host,
            settings,
            cluster_id: OnceLock::new(),
            brokers: Mutex::default(),
            idle: Mutex::default(),
            memory: Semaphore::new(MEMORY_BYTES),
        }
    }

    pub(crate) async fn connect(&self, address: &str) -> Result<Connection, MirrorError> {
        if address.is_empty() {
            return Err(MirrorError::Source("the partition has no leader".to_owned()));
        }
        let mut connection = Box::pin(Connection::open(&self.host, address, &self.settings)).await?;
        let answer =
            connection.call(&metadata_request().with_topics(Some(Vec::new()))).await.map_err(|error| {
                match error {
                    MirrorError::Source(why) if self.settings.security.login.is_none() => {
                        MirrorError::Source(why + "; it may need a login")
                    }
                    other => other,
                }
            })?;
        let id = answer.cluster_id.filter(|id| {
            (1..=CLUSTER_BYTES_MAX).contains(&id.len()) && id.bytes().all(|it| it.is_ascii_graphic())
        });
        match id {
            Some(id) if *self.cluster_id.get_or_init(|| id.to_string()) == *id => Ok(connection),
            Some(_) | None => Err(MirrorError::Settings(format!(
                "{address} belongs to another cluster now, or has no valid id"
            ))),
        }
    }

    /// False if no broker has answered this process yet.
    pub(crate) fn has_answered(&self) -> bool {
        self.cluster_id.get().is_some()
    }

    /// An unused connection, or a new one.
    pub(crate) async fn take(&self, address: &str) -> Result<Connection, MirrorError> {
        let idle = locked(&self.idle).get_mut(address).and_then(Vec::pop);
        match idle {
            Some(connection) => Ok(connection),
            None => self.connect(address).await,
        }
    }

    /// Keeps a connection whose last call has succeeded.
    pub(crate) fn give_back(&self, connection: Connection) {
        let mut idle = locked(&self.idle);
        let of_broker = idle.entry(connection.address().to_owned()).or_default();
        if of_broker.len() < IDLE_MAX {
            of_broker.push(connection);
        }
    }

    /// `request` gets the version that the broker knows.
    pub(crate) async fn call<R: Request<Response: Throttled>>(
        &self,
        address: &str,
        request: impl FnOnce(i16) -> R,
    ) -> Result<R::Response, MirrorError> {
        let mut connection = self.take(address).await?;
        let answer = connection.call(&request(connection.version::<R>()?)).await;
        match &answer {
            Ok(_) => self.give_back(connection),
            // The broker has probably closed the others, too.
            Err(_) => drop(locked(&self.idle).remove(address)),
        }
        answer
    }

    /// Asks one broker after the other, until one answers.
    pub(crate) async fn layout(&self) -> Result<Layout, MirrorError> {
        let mut error = MirrorError::Settings("name the source with --from HOST:PORT".to_owned());
        let known = locked(&self.brokers).clone();
        for address in known.iter().chain(&self.settings.addresses) {
            match self
                .call(address, |_| metadata_request().with_topics(None))
                .await
                .and_then(|answer| self.read(answer))
            {
                Ok(mut layout) => {
                    // A broker that is cut off from its cluster must not be the only one that the mirror asks.
                    let first = self.host.random.below(layout.brokers.len() as u64);
                    layout.brokers.rotate_left(first.try_into().unwrap_or(0));
                    locked(&self.brokers).clone_from(&layout.brokers);
                    locked(&self.idle).retain(|address, _| layout.brokers.contains(address));
                    return Ok(layout);
                }
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    /// The coordinators of groups, as this broker knows them.
    async fn coordinators(&self, address: &str) -> Result<Vec<Leader>, MirrorError> {
        let name = kafka_protocol::messages::TopicName(CONSUMER_OFFSETS.into());
        let topics = vec![MetadataRequestTopic::default().with_name(Some(name))];
        let answer = self.call(address, |_| metadata_request().with_topics(Some(topics))).await?;
        Ok(self.read(answer)?.coordinators)
    }

    fn read(&self, answer: MetadataResponse) -> Result<Layout, MirrorError> {
        let address = |host: &str, port| {
            if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
        };
        let valid = answer
            .brokers
            .iter()
            .filter(|it| it.host.len() < 256 && it.host.bytes().all(|byte| byte.is_ascii_graphic()));
        let brokers: BTreeMap<_, _> = valid.map(|it| (it.node_id, address(&it.host, it.port))).collect();
        if !(1..=BROKERS_MAX).contains(&brokers.len()) {
            return Err(MirrorError::Source(format!("it names {} brokers", brokers.len())));
        }
        let mut topics = BTreeMap::new();
        let mut reserved = Vec::new();
        let mut coordinators = Vec::new();
        for mut topic in answer.topics {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            if TopicName::new(&name).is_err()
                || topic.partitions.iter().zip(0..).any(|(it, index)| it.partition_index != index)
            {
                return Err(MirrorError::Source(
                    "a topic has an impossible name, or lacks a partition".to_owned(),
                ));
            }
            let leaders = topic.partitions.iter().map(|partition| Leader {
                address: brokers.get(&partition.leader_id).cloned().unwrap_or_default(),
                epoch: partition.leader_epoch.try_into().ok(),
            });
            let leaders: Vec<_> = leaders.collect();
            if name == CONSUMER_OFFSETS {
                coordinators.clone_from(&leaders);
            }
            if leaders.is_empty() && Code::try_from_code(topic.error_code) == Some(Code::LeaderNotAvailable) {
                return Err(MirrorError::Source(format!("it does not tell the partitions of {name} yet")));
            }
            if topic.is_internal || leaders.is_empty() {
                continue;
            }
            if is_internal(&name) {
                reserved.push(name);
            } else {
                topics.insert(name, SourceTopic { id: topic.topic_id, leaders });
            }
        }
        let cluster_id = self.cluster_id.get().cloned().unwrap_or_default();
        Ok(Layout { cluster_id, brokers: brokers.into_values().collect(), topics, reserved, coordinators })
    }
}
