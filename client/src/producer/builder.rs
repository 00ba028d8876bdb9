//! Settings of a producer, and its start.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_proto::batch::{Compression, HEADER_BYTES};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::numbers::saturate;
use tokio::sync::Semaphore;

use super::core::Core;
use super::growing;
use super::partitioner::Partitioner;
use super::settings::{Acks, Hook, OnFull, Settings};
use super::{Inner, Producer, SharedTransaction, Workers};
use crate::client::Client;
use crate::error::{ProduceError, ProduceErrorKind};
use crate::record::Record;
use crate::trace::TraceContext;

/// Largest batch of a topic without a limit in its configuration.
const BATCH_BYTES_DEFAULT: usize = 1 << 20;
/// Longest wait for a newly created topic to appear in the metadata.
const TOPIC_VISIBLE_MAX: Duration = Duration::from_secs(2);

/// Settings of a [`Producer`]. No connection is made before [`ProducerBuilder::build`].
///
/// ```no_run
/// use std::time::Duration;
/// use plimsoll_client::{Client, Compression, OnFull};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let settings = client.producer("flights").linger(Duration::from_millis(5)).compression(Compression::Lz4);
/// let producer = settings.on_full(OnFull::Wait).deadline(Duration::from_secs(30)).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens before build()"]
pub struct ProducerBuilder {
    client: Client,
    topic: String,
    settings: Settings,
}

impl ProducerBuilder {
    pub(crate) fn new(client: Client, topic: String) -> Self {
        Self { client, topic, settings: Settings::default() }
    }

    /// Sets when a record counts as delivered. Default [`Acks::All`].
    pub fn acks(mut self, acks: Acks) -> Self {
        self.settings.acks = acks;
        self
    }

    /// Sets how long a batch that is not full waits for more records. By default a record is sent at once if
    /// its partition has no batch in flight. Otherwise it waits until those batches are answered, at most 0.1
    /// ms for each partition of the topic. This limit is between 2 and 100 ms.
    ///
    /// On a topic with more than 20 partitions, at most 20,000 batches a second leave before they are full.
    pub fn linger(mut self, linger: Duration) -> Self {
        self.settings.linger = Some(linger);
        self
    }

    /// Sets the size in bytes, before compression, at which a batch is sent without waiting. Default 256 KiB,
    /// at most the batch limit of the topic.
    pub fn batch_bytes(mut self, bytes: usize) -> Self {
        self.settings.batch_bytes = bytes;
        self
    }

    /// Sets the compression of batches. Default none.
    pub fn compression(mut self, compression: Compression) -> Self {
        self.settings.compression = compression;
        self
    }

    /// Turns idempotence on or off. With idempotence, batches carry a producer id and sequence numbers, so
    /// that a batch sent twice is written once. Default true. Without idempotence, a batch that may have been
    /// written fails and is not retried.
    pub fn idempotent(mut self, idempotent: bool) -> Self {
        self.settings.idempotent = idempotent;
        self
    }

    /// Sets the behaviour when the disk of a partition's leader is full. Default [`OnFull::Reroute`].
    pub fn on_full(mut self, on_full: OnFull) -> Self {
        self.settings.on_full = on_full;
        self
    }

    /// Sets how long a record may take from `send` to its acknowledgement, retries included. Default 120 s.
    pub fn deadline(mut self, deadline: Duration) -> Self {
        self.settings.deadline = deadline;
        self
    }

    /// Sets how many batches of one partition may be in flight. With idempotence the default is 5, which is
    /// also the maximum. Without idempotence the default is 1; with more, a refused batch may be written
    /// after later ones.
    pub fn max_in_flight(mut self, batches: usize) -> Self {
        self.settings.in_flight_max = Some(batches);
        self
    }

    /// Sets how many bytes of records may be accepted and not yet acknowledged. When the buffer is full,
    /// `send` waits. Default 32 MiB, or one larger batch. The producer's memory stays within 20 % of this value; small records
    /// count for more than they take.
    pub fn buffer_bytes(mut self, bytes: usize) -> Self {
        self.settings.buffer_bytes = bytes;
        self
    }

    /// Sets a function that chooses the partition of records that name none. It gets the record and the
    /// number of partitions. If it returns `None`, the default applies: the hash of the key, or for a keyless
    /// record the partition whose batch is being filled.
    ///
    /// If the function returns a partition that does not exist, the record fails with `UnknownPartition`.
    ///
    /// ```no_run
    /// # async fn example(client: plimsoll_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// // What is urgent has the first partition for itself.
    /// let producer = client
    ///     .producer("flights")
    ///     .partitioner(|record, partitions| {
    ///         let urgent = record.headers.iter().any(|(key, _)| key == "urgent");
    ///         if urgent || partitions == 1 { Some(0) } else { None }
    ///     })
    ///     .build()
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn partitioner(
        mut self,
        choose: impl Fn(&Record, u32) -> Option<u32> + Send + Sync + 'static,
    ) -> Self {
        self.settings.choose = Some(Hook(Arc::new(choose)));
        self
    }

    /// Sets a function that returns the caller's current trace. The producer calls it for each record without
    /// trace headers and adds the trace to the headers. This connects any tracing library. The function must
    /// be fast.
    ///
    /// ```no_run
    /// # fn current_traceparent() -> Option<String> { None }
    /// # async fn example(client: plimsoll_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let producer = client.producer("flights").trace_with(|| current_traceparent()?.parse().ok()).build().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn trace_with(mut self, current: impl Fn() -> Option<TraceContext> + Send + Sync + 'static) -> Self {
        self.settings.trace = Some(Hook(Arc::new(current)));
        self
    }

    /// Makes all records a part of the running transaction.
    pub(crate) fn in_transaction(mut self, transaction: SharedTransaction) -> Self {
        self.settings.transaction = Some(transaction);
        self
    }

    /// Looks up the topic and, with idempotence, requests a producer id.
    ///
    /// # Errors
    /// `UnknownTopic`: create the topic first. `Admin`: no controller assigned a producer id; retry later.
    /// `Invalid`: the settings can't work.
    pub fn build(self) -> impl Future<Output = Result<Producer, ProduceError>> + Send {
        // The box keeps the code of the tasks in this crate. Otherwise each caller would compile it again.
        self.start().boxed()
    }

    async fn start(self) -> Result<Producer, ProduceError> {
        let Self { client, topic, mut settings } = self;
        let failed = |kind| Err(ProduceError::new(kind));
        client.wait_metadata(TOPIC_VISIBLE_MAX, |image| image.topic_by_name(&topic).is_some()).await;
        let image = client.metadata();
        let Some(info) = image.topic_by_name(&topic) else {
            return failed(ProduceErrorKind::UnknownTopic(topic));
        };
        let topic_id = match TopicId::from_slice(&info.topic_id) {
            Ok(id) if !info.partitions.is_empty() => id,
            _ => {
                return failed(ProduceErrorKind::Invalid(format!(
                    "the metadata of topic {topic:?} is invalid"
                )));
            }
        };
        let configured = info.config.as_ref().map_or(0, |config| config.batch_bytes_max);
        let batch_bytes_max =
            usize::try_from(configured).ok().filter(|bytes| *bytes > 0).unwrap_or(BATCH_BYTES_DEFAULT);
        if settings.buffer_bytes == Settings::default().buffer_bytes {
            settings.buffer_bytes = settings.buffer_bytes.max(batch_bytes_max);
        }
        let buffer = u32::try_from(settings.buffer_bytes).ok().and_then(|b| usize::try_from(b).ok());
        let Some(buffer) = buffer.filter(|bytes| *bytes >= batch_bytes_max.max(settings.batch_bytes)) else {
            let why = format!(
                "buffer_bytes {} must hold a batch ({batch_bytes_max} bytes) and be below 4 GiB",
                settings.buffer_bytes
            );
            return failed(ProduceErrorKind::Invalid(why));
        };
        let identity = if settings.idempotent && settings.transaction.is_none() {
            let limit = settings.deadline.min(client.shared.call_timeout);
            let identity = client.admin().timeout(limit).init_producer().await;
            Some(identity.map_err(|error| ProduceError::new(ProduceErrorKind::Admin(error)))?)
        } else {
            None
        };

        let partitions = saturate::<u32>(info.partitions.len());
        let batch_bytes = settings.batch_bytes.clamp(HEADER_BYTES, batch_bytes_max);
        let host = client.shared.host.clone();
        let core = Arc::new(Core::new(client, (topic, topic_id), settings, batch_bytes, batch_bytes_max));
        let workers = Workers::default();
        growing::grow_to(&core, &workers, identity, partitions);
        let follow = growing::follow(Arc::clone(&core), Arc::clone(&workers), identity);
        Ok(Producer {
            inner: Arc::new(Inner {
                core,
                buffer: Arc::new(Semaphore::new(buffer)),
                partitioner: Mutex::new(Partitioner::new(partitions, host.random.clone())),
                _growing: host.tasks.spawn("partitions", follow),
                _workers: workers,
            }),
        })
    }
}
