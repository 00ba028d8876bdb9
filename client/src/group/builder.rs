//! Settings of a group member.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::FutureExt as _;
use plimsoll_proto::ids::{Offset, PartitionId};
use tracing::Instrument as _;

use super::consumer::GroupConsumer;
use super::error::GroupError;
use super::member::{self, MemberSettings};
use super::revoke::{CommitPolicy, OnRevoke};
use super::{calls, partition_of};
use crate::client::Client;
use crate::consumer::{OnTrimmed, StartAt};

/// Settings of a [`GroupConsumer`]. Created by [`Group::topics`](crate::Group::topics).
///
/// ```no_run
/// use std::time::Duration;
/// use plimsoll_client::{Client, StartAt};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let settings = client.group("billing").topics(["flights", "bookings"]);
/// let consumer = settings.start(StartAt::Latest).auto_commit(Some(Duration::from_secs(1))).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing happens before build()"]
pub struct GroupBuilder {
    client: Client,
    group: String,
    topics: Vec<String>,
    start: StartAt,
    on_trimmed: OnTrimmed,
    auto_commit: Option<Duration>,
    on_revoke: Option<OnRevoke>,
    session: Duration,
    idle_max: Duration,
    name: String,
    prefetch_bytes: usize,
    read_committed: bool,
}

impl GroupBuilder {
    pub(super) fn new(client: Client, group: String, mut topics: Vec<String>) -> Self {
        topics.sort_unstable();
        topics.dedup();
        Self {
            client,
            group,
            topics,
            start: StartAt::Earliest,
            on_trimmed: OnTrimmed::Earliest,
            auto_commit: Some(Duration::from_secs(5)),
            on_revoke: None,
            session: Duration::from_secs(10),
            idle_max: Duration::from_secs(300),
            name: String::new(),
            prefetch_bytes: 32 << 20,
            read_committed: false,
        }
    }

    /// Sets the position at which the member starts in a partition without a committed offset. Default
    /// [`StartAt::Earliest`].
    pub fn start(mut self, start: StartAt) -> Self {
        self.start = start;
        self
    }

    /// Sets the behaviour when records were trimmed before the member read them. Default
    /// [`OnTrimmed::Earliest`].
    pub fn on_trimmed(mut self, policy: OnTrimmed) -> Self {
        self.on_trimmed = policy;
        self
    }

    /// Reads as [`ConsumerBuilder::read_committed`](crate::ConsumerBuilder::read_committed) says. Before the member starts in a
    /// partition, it also waits for the end of a transaction that has an offset of the group for it.
    pub fn read_committed(mut self) -> Self {
        self.read_committed = true;
        self
    }

    /// Sets the interval of automatic commits. With an interval, the member also commits before it gives up
    /// partitions and when it closes. `None` leaves commits to [`GroupConsumer::commit`]. Default 5 s.
    ///
    /// An automatic commit covers the records that [`GroupConsumer::next`] returned before its current call.
    /// If the application finishes each record before it asks for the next, no record is committed too early.
    pub fn auto_commit(mut self, interval: Option<Duration>) -> Self {
        self.auto_commit = interval;
        self
    }

    /// Sets a function that decides what to commit before partitions move to another member, and at
    /// [`GroupConsumer::close`]. For each partition it gets the offset after the last record that
    /// [`GroupConsumer::next`] returned. It returns the offsets up to which the application has processed the
    /// records.
    ///
    /// The member commits the returned offsets, regardless of [`GroupBuilder::auto_commit`]. Only then does
    /// another member start to read the partitions. For a partition that the function leaves out, nothing is
    /// committed. An offset beyond the last returned record is lowered to the end of that record.
    ///
    /// The function runs inside `next`. Until its future ends, `next` still returns records of the other
    /// partitions, but no member reads the partitions that move. The function is not called for lost
    /// partitions ([`GroupEvent::Lost`]), because they already belong to other members.
    ///
    /// Without this function, the member commits all returned records if automatic commits are on.
    ///
    /// ```no_run
    /// use std::collections::BTreeMap;
    /// use std::sync::{Arc, Mutex};
    /// use plimsoll_client::{Client, Offset, PartitionId};
    ///
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// // Filled in by those who deal with the records, perhaps later than `next` delivers them.
    /// let dealt_with: Arc<Mutex<BTreeMap<PartitionId, Offset>>> = Arc::default();
    /// let known = Arc::clone(&dealt_with);
    /// let settings = client.group("billing").topics(["flights"]).auto_commit(None);
    /// let member = settings.on_revoke(move |going| {
    ///     let known = known.lock().expect("nobody panicked").clone();
    ///     async move { known.into_iter().filter(|(partition, _)| going.contains_key(partition)).collect() }
    /// });
    /// # member.build().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// [`GroupEvent::Lost`]: crate::GroupEvent::Lost
    pub fn on_revoke<F, A>(mut self, listener: F) -> Self
    where
        F: Fn(BTreeMap<PartitionId, Offset>) -> A + Send + Sync + 'static,
        A: Future<Output = BTreeMap<PartitionId, Offset>> + Send + 'static,
    {
        self.on_revoke = Some(OnRevoke::new(listener));
        self
    }

    /// Sets how long the member may be silent before the group gives its partitions to other members.
    /// Heartbeats run on their own thread, so slow processing does not stop them. Default 10 s, from 1 s to
    /// 300 s.
    pub fn session_timeout(mut self, limit: Duration) -> Self {
        self.session = limit.clamp(Duration::from_secs(1), Duration::from_secs(300));
        self
    }

    /// Sets how long the member stays in the group while the application takes no record. After that the
    /// member leaves; it joins again at the next call. Default 5 min.
    pub fn idle_max(mut self, limit: Duration) -> Self {
        self.idle_max = limit.max(Duration::from_secs(1));
        self
    }

    /// Sets the name of this member in the output of `plimsoll group describe`.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Sets how many bytes the member reads ahead of the application. Default 32 MiB.
    pub fn prefetch_bytes(mut self, bytes: usize) -> Self {
        self.prefetch_bytes = bytes;
        self
    }

    /// Looks up the topics, checks that the group's coordinator answers, and starts to join the group. The
    /// first group of a cluster creates the internal topic for offsets. Ends within twice the client's call
    /// timeout.
    ///
    /// # Errors
    /// [`GroupError::Consume`]: a topic does not exist. [`GroupError::Admin`]: the internal topic can't be
    /// created, for example because the cluster has no room (`NO_PLACEMENT`). [`GroupError::TimedOut`]: no
    /// coordinator answers. [`GroupError::Refused`] with `UNSUPPORTED_PROTOCOL`: the coordinator is too old
    /// for groups.
    pub fn build(self) -> impl Future<Output = Result<GroupConsumer, GroupError>> + Send {
        // The box keeps the code of the tasks in this crate. Otherwise each caller would compile it again.
        self.join_in_span().boxed()
    }

    async fn join_in_span(self) -> Result<GroupConsumer, GroupError> {
        let span = tracing::debug_span!("join", group = %self.group);
        self.join().instrument(span).await
    }

    async fn join(self) -> Result<GroupConsumer, GroupError> {
        calls::ensure_topic(&self.client).await?;
        let mut consumers = BTreeMap::new();
        for topic in &self.topics {
            let wrong = |error| GroupError::Consume { topic: topic.clone(), error };
            let settings = self
                .client
                .consumer(topic.clone())
                .unassigned()
                .start(self.start)
                .on_trimmed(self.on_trimmed)
                .prefetch_bytes(self.prefetch_bytes / self.topics.len().max(1));
            let settings = if self.read_committed { settings.read_committed() } else { settings };
            let consumer = settings.build().await.map_err(wrong)?;
            let unknown = || wrong(crate::error::ConsumeError::UnknownTopic(topic.clone()));
            let topic_id = partition_of(&self.client, topic, 0).ok_or_else(unknown)?.topic_id;
            consumers.insert(topic_id, (topic.as_str().into(), consumer));
        }
        let known: Vec<_> =
            consumers.keys().map(|topic_id| PartitionId { topic_id: *topic_id, index: 0 }).collect();
        calls::fetch(&self.client, &self.group, &known, false).await?;
        let settings = MemberSettings {
            group: self.group.clone(),
            member_id: hex::encode(self.client.shared.host.random.id16()),
            topics: self.topics,
            session: self.session,
            idle_max: self.idle_max,
            name: self.name,
        };
        let member_id = settings.member_id.clone();
        let membership = member::start(&self.client, settings);
        Ok(GroupConsumer::new(
            self.client,
            self.group,
            member_id,
            consumers,
            membership,
            self.start,
            CommitPolicy {
                interval: self.auto_commit,
                on_revoke: self.on_revoke,
                read_committed: self.read_committed,
            },
        ))
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_host::Host;
    use plimsoll_proto::group::OFFSETS_TOPIC;

    use super::*;
    use crate::mock::MockCluster;
    use crate::{AdminError, Client, Reason};

    #[tokio::test]
    async fn a_node_without_groups_is_told_and_not_waited_for() {
        let cluster = MockCluster::start(&["t", OFFSETS_TOPIC]).await;
        let built = cluster.client.group("g").topics(["t"]).build().await;
        let error = built.expect_err("the node knows no groups");
        assert!(matches!(error, GroupError::Refused(_)), "{error}");
        assert_eq!(error.reason(), Some(Reason::UnsupportedProtocol));
        assert!(!error.is_retryable());
    }

    #[tokio::test]
    async fn controllers_without_groups_are_told_and_not_waited_for() {
        let cluster = MockCluster::start(&["t"]).await;
        let built = cluster.client.group("g").topics(["t"]).build().await;
        let error = built.expect_err("nobody makes the internal topic");
        assert!(matches!(&error, GroupError::Admin(AdminError::Refused(_))), "{error}");
        assert_eq!(error.reason(), Some(Reason::UnsupportedProtocol));
    }

    #[tokio::test]
    async fn a_coordinator_that_is_not_reached_ends_it_in_time() {
        let cluster = MockCluster::start(&["t", OFFSETS_TOPIC]).await;
        let controllers = cluster.client.shared.controllers();
        let limit = Duration::from_millis(300);
        let client =
            Client::builder().controllers(controllers).call_timeout(limit).build().await.expect("built");
        cluster.lead_nothing();
        let known = client.wait_metadata(Duration::from_secs(60), |image| {
            image.topics.values().all(|topic| topic.partitions.iter().all(|partition| partition.leader == 0))
        });
        assert!(known.await, "the metadata tell");
        let clock = Host::real().clock;
        let built = clock.timeout(Duration::from_secs(60), client.group("g").topics(["t"]).build()).await;
        let error = built.expect("in time").expect_err("nobody coordinates");
        assert!(matches!(error, GroupError::TimedOut { .. }), "{error}");
    }
}
