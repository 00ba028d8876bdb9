//! Consumer groups: the members of a group share the partitions of topics, and the cluster stores how far the
//! group has read.
//!
//! If a member dies, another member reads its uncommitted records again. For outputs exactly once, commit in a transaction:
//! see [`TransactionalProducer::commit_with`](crate::TransactionalProducer::commit_with).

mod builder;
pub(crate) mod calls;
mod consumer;
mod error;
mod event;
mod job;
mod member;
mod revoke;
mod step;
mod uncommitted;
mod worker;

use std::collections::BTreeMap;

use plimsoll_proto::ids::{Offset, PartitionId, SpuId, TopicId};
use plimsoll_proto::settings::group::{LETTER_CONSENT, LETTER_TOPIC};
use plimsoll_proto::v1;

pub use self::builder::GroupBuilder;
pub use self::consumer::GroupConsumer;
pub use self::error::GroupError;
pub use self::event::{GroupEvent, GroupRecord};
pub use self::job::{Job, Verdict};
pub use self::worker::Worker;
use crate::client::Client;
use crate::connections::Connections;
use crate::error::{AdminError, LastCause};

/// One consumer group, by name. Created by [`Client::group`].
///
/// ```no_run
/// use plimsoll_client::Client;
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let mut consumer = client.group("billing").topics(["flights"]).build().await?;
/// while let Some(record) = consumer.next().await {
///     let record = record?;
///     println!("{}/{}: {:?}", record.topic, record.record.partition, record.record.value);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Group {
    client: Client,
    name: String,
}

impl Group {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name }
    }

    /// Returns the settings of a new member that reads these topics.
    pub fn topics<I>(&self, topics: I) -> GroupBuilder
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        let topics = topics.into_iter().map(Into::into).collect();
        GroupBuilder::new(self.client.clone(), self.name.clone(), topics)
    }

    /// Joins the group as a worker that uses these topics as queues.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if consumers use the group.
    pub async fn worker<I>(&self, topics: I) -> Result<Worker, GroupError>
    where
        I: IntoIterator,
        I::Item: Into<String>,
    {
        Worker::join(self.client.clone(), self.name.clone(), topics.into_iter().map(Into::into).collect())
            .await
    }

    /// Changes settings of the group by their Kafka names, such as `share.auto.offset.reset`. `None` restores the default.
    /// The group need not exist yet. With `dry_run` the call only checks the values. Returns the former values.
    /// If the settings name a topic for dead letters, the call also alters that topic so that it takes them.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` names the valid values. `PERMISSION_DENIED` without `alter-configs` on the group, or without
    /// `produce` on the topic for dead letters.
    pub async fn configure(
        &self,
        settings: &[(&str, Option<&str>)],
        dry_run: bool,
    ) -> Result<Vec<Option<String>>, GroupError> {
        let change = |(name, value): &(&str, Option<&str>)| v1::GroupSettingChange {
            group: self.name.clone(),
            name: (*name).to_owned(),
            value: value.map(str::to_owned),
            author: None,
        };
        let changes =
            v1::SettingChanges { groups: settings.iter().map(change).collect(), ..Default::default() };
        let admin = self.client.admin();
        let letters =
            settings.iter().rfind(|(name, _)| *name == LETTER_TOPIC.name).and_then(|(_, value)| *value);
        if let Some(topic) = letters.filter(|topic| !topic.is_empty()) {
            // A change that will be refused must leave the topic as it is.
            admin.change_settings(changes.clone(), true).await.map_err(GroupError::Admin)?;
            self.open_for_letters(topic, dry_run).await.map_err(GroupError::Admin)?;
        }
        let answer = admin.change_settings(changes, dry_run).await.map_err(GroupError::Admin)?;
        Ok(answer.former.into_iter().map(|former| former.value).collect())
    }

    async fn open_for_letters(&self, topic: &str, dry_run: bool) -> Result<(), AdminError> {
        let expected = self.client.admin().describe_topic(topic).await?.kafka_settings;
        let mut wanted = expected.clone();
        wanted.insert(LETTER_CONSENT.to_owned(), "true".to_owned());
        if !dry_run && wanted != expected {
            let kafka_settings = Some(v1::KafkaSettingsChange { expected, wanted });
            let request =
                v1::AlterTopicRequest { name: topic.to_owned(), kafka_settings, ..Default::default() };
            self.client.admin().alter_topic(request).await?;
        }
        Ok(())
    }

    /// Returns the members and the committed offsets of the group.
    ///
    /// # Errors
    /// [`GroupError`]; `UNKNOWN_GROUP` when the group does not exist.
    pub async fn describe(&self) -> Result<v1::DescribeGroupResponse, GroupError> {
        calls::call(&self.client, &self.name, |mut groups| {
            let request = v1::DescribeGroupRequest { group: self.name.clone() };
            async move { groups.describe_group(request).await }
        })
        .await
    }

    /// Returns the committed offsets by partition. The answer includes every commit that was acknowledged
    /// before the call. In a topic that names the group, the start of the log stands for a missing commit.
    ///
    /// # Errors
    /// [`GroupError`].
    pub async fn committed(&self) -> Result<BTreeMap<PartitionId, Offset>, GroupError> {
        let committed = calls::fetch(&self.client, &self.name, &[], false).await?;
        let known = |(partition, offset)| Some((partition, Offset::new(offset).ok()?));
        Ok(committed.into_iter().filter_map(known).collect())
    }

    /// Sets the committed offsets of a group without members. When the call returns, the offsets are on the
    /// disk of every in-sync copy.
    ///
    /// # Errors
    /// `GROUP_ACTIVE` while the group has members, because their commits would overwrite the offsets. Stop
    /// the members first.
    pub async fn reset(&self, offsets: BTreeMap<PartitionId, Offset>) -> Result<(), GroupError> {
        let offsets = offsets.into_iter().map(|(partition, offset)| (partition, (offset.get(), 0))).collect();
        calls::commit(self.client.clone(), self.name.clone(), calls::Committer::default(), offsets).await
    }

    /// Deletes a group without members, and its committed offsets.
    ///
    /// # Errors
    /// `GROUP_ACTIVE`, `UNKNOWN_GROUP`; `INVALID_ARGUMENT` while a topic names the group.
    pub async fn delete(&self) -> Result<(), GroupError> {
        calls::call(&self.client, &self.name, |mut groups| {
            let request = v1::DeleteGroupRequest { group: self.name.clone() };
            async move { groups.delete_group(request).await }
        })
        .await
        .map(|_| ())
    }

    /// Deletes the offsets in one topic. The group may have members that read other topics.
    ///
    /// # Errors
    /// As [`Group::delete`]; `GROUP_ACTIVE` only if a member may read this topic.
    pub async fn delete_offsets(&self, topic_id: TopicId) -> Result<(), GroupError> {
        calls::call(&self.client, &self.name, |mut groups| {
            let request =
                v1::DeleteOffsetsRequest { group: self.name.clone(), topic_id: topic_id.to_bytes() };
            async move { groups.delete_offsets(request).await }
        })
        .await
        .map(drop)
    }
}

impl Client {
    /// Returns a consumer group by name, to join or inspect it.
    pub fn group(&self, name: impl Into<String>) -> Group {
        Group::new(self.clone(), name.into())
    }

    /// Returns all groups, sorted by name. Empty until the cluster's first group is used.
    ///
    /// # Errors
    /// [`GroupError::TimedOut`] when a coordinator does not answer, because the list would be incomplete.
    /// [`GroupError::Refused`] when a coordinator refuses and a retry can't help.
    pub async fn list_groups(&self) -> Result<Vec<v1::GroupInfo>, GroupError> {
        self.groups_of(calls::Coordinators::All).await
    }

    /// As [`Client::list_groups`], without the groups whose coordinators are down.
    #[doc(hidden)]
    pub async fn list_served_groups(&self) -> Result<Vec<v1::GroupInfo>, GroupError> {
        self.groups_of(calls::Coordinators::Live).await
    }

    async fn groups_of(&self, wanted: calls::Coordinators) -> Result<Vec<v1::GroupInfo>, GroupError> {
        // A named group holds records even in a cluster that has no coordinators yet.
        if self.metadata().topics.values().any(|topic| !topic.named_groups().is_empty()) {
            calls::ensure_topic(self).await?;
            calls::await_topic(self).await?;
        }
        let found = calls::call_all(self, wanted, Connections::group, |mut groups| async move {
            let answer = groups.list_groups(v1::ListGroupsRequest {}).await?.into_inner();
            Ok((answer.groups, answer.partitions))
        });
        let by_name: BTreeMap<_, _> =
            found.await?.into_iter().map(|info| (info.group.clone(), info)).collect();
        Ok(by_name.into_values().collect())
    }

    /// Returns the start and end offsets of a partition. With `timestamp_ms` (milliseconds since 1970), the
    /// answer also contains the first offset at or after that time.
    ///
    /// # Errors
    /// [`GroupError::TimedOut`] with the last answer of the leader, also when the partition has no leader.
    pub async fn partition_ends(
        &self,
        partition: PartitionId,
        timestamp_ms: Option<i64>,
    ) -> Result<v1::ListOffsetsResponse, GroupError> {
        let clock = &self.shared.host.clock;
        let (waited, outcome) = (self.shared.call_timeout, crate::refusal::Outcome::NotWritten);
        let deadline = clock.now().saturating_add(waited);
        loop {
            let mut last = LastCause::NoLeader;
            let image = self.metadata();
            let leader = image.partition(&partition).map_or(0, |info| info.leader);
            if let Some(address) = image.address(SpuId(leader))
                && let Ok(mut spu) = self.shared.connections.spu(address)
            {
                let request = v1::ListOffsetsRequest {
                    topic_id: partition.topic_id.to_bytes(),
                    partition: partition.index,
                    any_replica: false,
                    timestamp_ms,
                    read_committed: false,
                };
                match clock.timeout(crate::connections::ANSWER_MAX, spu.list_offsets(request)).await {
                    Ok(Ok(answer)) => return Ok(answer.into_inner()),
                    Ok(Err(status)) => last = LastCause::of_status(SpuId(leader), address, &status),
                    Err(_) => last = LastCause::Unanswered { spu: SpuId(leader) },
                }
            }
            if clock.now() >= deadline {
                let last = Some(last);
                return Err(GroupError::TimedOut { waited, outcome, last });
            }
            calls::pause(self, std::time::Duration::from_millis(100)).await;
        }
    }
}

/// Returns the id of a partition if the metadata has the topic.
pub(crate) fn partition_of(client: &Client, topic: &str, index: u32) -> Option<PartitionId> {
    let image = client.metadata();
    let topic_id = TopicId::from_slice(&image.topic_by_name(topic)?.topic_id).ok()?;
    Some(PartitionId { topic_id, index })
}
