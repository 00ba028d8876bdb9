//! OffsetCommit, OffsetFetch and OffsetDelete. The offsets are those of the node's groups.

use std::collections::BTreeMap;

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::offset_commit_response::{
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use kafka_protocol::messages::offset_delete_response::{
    OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{
    ApiKey, GroupId, OffsetCommitRequest, OffsetCommitResponse, OffsetDeleteRequest, OffsetDeleteResponse,
    OffsetFetchRequest, OffsetFetchResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use plimsoll_proto::action::Action;
use plimsoll_proto::group::METADATA_BYTES_MAX;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1;
use plimsoll_spu::group::{GroupError, KAFKA_EPOCH_ZERO, KafkaMember};

use super::{when_loaded, with};
use crate::broker::Broker;
use crate::records::find_readable;
use crate::wire::text::{signed, signed_long, text, topic as name_of};
use crate::wire::{TopicRef, codes};
use crate::{topic_ids, visible};

/// First version that can ask for several groups.
const SEVERAL: i16 = 8;
/// First version whose answer has an error beside those of its partitions.
const ERROR_OF_THE_GROUP: i16 = 2;

/// Commits all offsets of partitions that exist, or none.
///
/// A negative offset deletes the stored one. kafkajs commits -1 or -2 to make its group start anew.
pub(crate) async fn commit(
    broker: &Broker,
    request: OffsetCommitRequest,
    version: i16,
) -> OffsetCommitResponse {
    let image = broker.image();
    let (mut offsets, mut cleared) = (Vec::new(), Vec::new());
    let mut topics = Vec::with_capacity(request.topics.len());
    for topic in request.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let found = topic_ids::check(&image, &topic.name, topic.topic_id).and_then(|()| {
                find_readable(&image, &topic.name, partition.partition_index)
                    .map_err(|_| Code::UnknownTopicOrPartition)
            });
            let offset = u64::try_from(partition.committed_offset);
            let metadata = partition.committed_metadata.unwrap_or_default();
            let code = match (found, offset) {
                (Ok(_), _) if metadata.len() > METADATA_BYTES_MAX => Code::OffsetMetadataTooLarge.code(),
                (Ok((id, ..)), Ok(offset)) => {
                    offsets.push(v1::CommittedOffset {
                        topic_id: id.topic_id.to_bytes(),
                        partition: id.index,
                        offset,
                        leader_epoch: stored_epoch(partition.committed_leader_epoch),
                        committed_ms: 0,
                        metadata: metadata.to_string(),
                    });
                    0
                }
                (Err(code), _) => code.code(),
                (Ok((id, ..)), Err(_)) => {
                    cleared.push(id);
                    0
                }
            };
            partitions.push((partition.partition_index, code));
        }
        topics.push((TopicRef::new(&topic.name, topic.topic_id), partitions));
    }
    let member = KafkaMember {
        id: request.member_id.to_string(),
        instance_id: request.group_instance_id.map(|instance| instance.to_string()),
        generation: request.generation_id_or_member_epoch,
    };
    let before =
        if member.id.is_empty() { broker.groups.before_reset(&request.group_id).await } else { Vec::new() };
    let committed = if offsets.is_empty() && cleared.is_empty() {
        Ok(())
    } else {
        when_loaded(broker, || {
            broker.groups.commit_kafka(&request.group_id, member.clone(), &offsets, &cleared)
        })
        .await
    };
    if committed.is_ok() && member.id.is_empty() && offsets.len() + cleared.len() > 0 {
        let (actor, now) = (crate::actor::current(), broker.host.clock.now());
        broker.node.actions().note_reset(&actor, &request.group_id, &before, &offsets, now);
    }
    committed_response(
        topics,
        codes::for_version(ApiKey::OffsetCommit, version, codes::group_result(&committed)),
    )
}

/// The leader epoch of a commit, for the store.
pub(crate) fn stored_epoch(epoch: i32) -> u32 {
    match epoch {
        0 => KAFKA_EPOCH_ZERO,
        epoch => u32::try_from(epoch).unwrap_or(0),
    }
}

/// The reverse of [`stored_epoch`].
pub(crate) fn kafka_epoch(stored: u32) -> i32 {
    match stored {
        0 => -1,
        KAFKA_EPOCH_ZERO => 0,
        epoch => signed(epoch),
    }
}

/// The answer to a commit. `code` is the result of the partitions that exist.
pub(crate) fn committed_response(
    topics: Vec<(TopicRef, Vec<(i32, i16)>)>,
    code: i16,
) -> OffsetCommitResponse {
    let partition = |(index, own): (i32, i16)| {
        let code = if own == 0 { code } else { own };
        OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(code)
    };
    let topic = |(topic, partitions): (TopicRef, Vec<(i32, i16)>)| {
        let partitions = partitions.into_iter().map(partition).collect();
        OffsetCommitResponseTopic::default()
            .with_name(topic.name)
            .with_topic_id(topic.id)
            .with_partitions(partitions)
    };
    OffsetCommitResponse::default().with_topics(topics.into_iter().map(topic).collect())
}

/// The offset that a group has committed in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Committed {
    /// -1 if there is none.
    offset: i64,
    /// -1 if it is not known.
    leader_epoch: i32,
    metadata: StrBytes,
    /// 0 unless the offset could not be read.
    code: i16,
}

impl Committed {
    const NONE: Self =
        Self { offset: -1, leader_epoch: -1, metadata: StrBytes::from_static_str(""), code: 0 };
}

/// Partitions with their offsets.
type Offsets = Vec<(i32, Committed)>;
type Topics = Vec<(TopicRef, Offsets)>;
/// Topics with the partitions that a client asks for; `None` for all.
type Asked = Option<Vec<(TopicRef, Vec<i32>)>>;

pub(crate) async fn fetch(broker: &Broker, request: OffsetFetchRequest, version: i16) -> OffsetFetchResponse {
    let groups: Vec<(GroupId, KafkaMember, Asked)> = if version >= SEVERAL {
        let topics = |topics: Vec<_>| topics.into_iter().map(several_topic).collect();
        let one = |group: OffsetFetchRequestGroup| {
            let id = group.member_id.unwrap_or_default().to_string();
            let member = KafkaMember { id, instance_id: None, generation: group.member_epoch };
            (group.group_id, member, group.topics.map(topics))
        };
        request.groups.into_iter().map(one).collect()
    } else {
        let topics = |topics: Vec<_>| topics.into_iter().map(only_topic).collect();
        vec![(
            request.group_id,
            KafkaMember { generation: -1, ..KafkaMember::default() },
            request.topics.map(topics),
        )]
    };
    let is_stable = request.require_stable;
    let found = groups.into_iter().map(|(group, member, asked)| async move {
        let found =
            when_loaded(broker, || of_group(broker, &group, member.clone(), asked.clone(), is_stable)).await;
        match found.map_err(|error| codes::group_error(&error)) {
            // An answer without partitions would tell the client that its group has committed nothing.
            Err(code) if version < ERROR_OF_THE_GROUP => (group, Ok(refused_each(asked, code))),
            found => (group, found),
        }
    });
    fetched_response(join_all(found).await, version)
}

/// Puts the error of a group into each partition that the client asked for.
fn refused_each(asked: Asked, code: i16) -> Topics {
    let refused = |index| (index, Committed { code, ..Committed::NONE });
    asked
        .into_iter()
        .flatten()
        .map(|(name, indexes)| (name, indexes.into_iter().map(refused).collect()))
        .collect()
}

fn only_topic(
    topic: kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic,
) -> (TopicRef, Vec<i32>) {
    (TopicRef::named(topic.name.0), topic.partition_indexes)
}

fn several_topic(
    topic: kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopics,
) -> (TopicRef, Vec<i32>) {
    (TopicRef::new(&topic.name, topic.topic_id), topic.partition_indexes)
}

/// With `is_stable`, a partition whose offset a transaction may still change gets an error. Clients then ask again.
async fn of_group(
    broker: &Broker,
    group: &GroupId,
    member: KafkaMember,
    asked: Asked,
    is_stable: bool,
) -> Result<Topics, GroupError> {
    if !member.is_outsider() {
        broker.groups.may_fetch(group, member).await?;
    }
    let image = broker.image();
    let listed = asked.iter().flatten().filter_map(|(topic, indexes)| {
        Some(v1::TopicPartitions {
            topic_id: visible::by_name(&image, &topic.name)?.topic_id.clone(),
            partitions: indexes.iter().filter_map(|index| u32::try_from(*index).ok()).collect(),
        })
    });
    let request = v1::FetchOffsetsRequest { group: group.to_string(), partitions: listed.collect() };
    let (fetched, pending) = broker.groups.fetch_with_pending(request).await?;
    let mut known = by_topic(&fetched.offsets);
    for partition in pending.iter().filter(|_| is_stable) {
        let unstable = Committed { code: Code::UnstableOffsetCommit.code(), ..Committed::NONE };
        known.entry(partition.topic_id).or_default().insert(signed(partition.index), unstable);
    }
    // The offsets of deleted topics are left out.
    let named = known.into_iter().filter_map(|(id, offsets)| {
        let topic = image.topics.get(&id)?;
        Some((visible::name_of(topic)?, (visible::id_of(topic), offsets)))
    });
    let known: BTreeMap<_, _> = named.collect();
    let Some(asked) = asked else {
        let all = known
            .into_iter()
            .map(|(name, (id, offsets))| (TopicRef { name: name_of(name), id }, Vec::from_iter(offsets)));
        return Ok(all.collect());
    };
    let topic = |(topic, indexes): (TopicRef, Vec<i32>)| {
        let found = topic_ids::check(&image, &topic.name, topic.id).map(|()| known.get(topic.name.as_str()));
        let one = |index: i32| match found {
            Ok(known) => (
                index,
                known.and_then(|(_, offsets)| offsets.get(&index)).cloned().unwrap_or(Committed::NONE),
            ),
            Err(code) => (index, Committed { code: code.code(), ..Committed::NONE }),
        };
        let offsets = indexes.into_iter().map(one).collect();
        (topic, offsets)
    };
    Ok(asked.into_iter().map(topic).collect())
}

/// Offsets by topic and partition.
fn by_topic(offsets: &[v1::CommittedOffset]) -> BTreeMap<TopicId, BTreeMap<i32, Committed>> {
    let mut known: BTreeMap<TopicId, BTreeMap<i32, Committed>> = BTreeMap::new();
    for committed in offsets {
        let Ok(topic) = TopicId::from_slice(&committed.topic_id) else { continue };
        let one = Committed {
            offset: signed_long(committed.offset),
            leader_epoch: kafka_epoch(committed.leader_epoch),
            metadata: text(committed.metadata.clone()),
            code: 0,
        };
        known.entry(topic).or_default().insert(signed(committed.partition), one);
    }
    known
}

/// The answer with the offsets of these groups. An error is the code for the client.
pub(crate) fn fetched_response(
    groups: Vec<(GroupId, Result<Topics, i16>)>,
    version: i16,
) -> OffsetFetchResponse {
    if version >= SEVERAL {
        return OffsetFetchResponse::default()
            .with_groups(groups.into_iter().map(several_response).collect());
    }
    let (topics, code) = match groups.into_iter().next() {
        Some((_, Ok(topics))) => (topics, 0),
        Some((_, Err(code))) => (Vec::new(), code),
        None => (Vec::new(), 0),
    };
    let partition = |(index, committed): (i32, Committed)| {
        let answer = OffsetFetchResponsePartition::default()
            .with_partition_index(index)
            .with_error_code(committed.code);
        let answer = answer.with_committed_offset(committed.offset).with_metadata(Some(committed.metadata));
        if version >= 5 { answer.with_committed_leader_epoch(committed.leader_epoch) } else { answer }
    };
    let topic = |(topic, partitions): (TopicRef, Offsets)| {
        let partitions = partitions.into_iter().map(partition).collect();
        OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    };
    let answer = OffsetFetchResponse::default().with_topics(topics.into_iter().map(topic).collect());
    if version >= ERROR_OF_THE_GROUP { answer.with_error_code(code) } else { answer }
}

fn several_response((group, found): (GroupId, Result<Topics, i16>)) -> OffsetFetchResponseGroup {
    let partition = |(index, committed): (i32, Committed)| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(index)
            .with_error_code(committed.code)
            .with_committed_offset(committed.offset)
            .with_committed_leader_epoch(committed.leader_epoch)
            .with_metadata(Some(committed.metadata))
    };
    let topic = |(topic, partitions): (TopicRef, Offsets)| {
        let partitions = partitions.into_iter().map(partition).collect();
        OffsetFetchResponseTopics::default()
            .with_name(topic.name)
            .with_topic_id(topic.id)
            .with_partitions(partitions)
    };
    let answer = OffsetFetchResponseGroup::default().with_group_id(group);
    match found {
        Ok(topics) => answer.with_topics(topics.into_iter().map(topic).collect()),
        Err(code) => answer.with_error_code(code),
    }
}

/// Deletes offsets in topics to which no member of the group subscribes.
pub(crate) async fn delete(broker: &Broker, request: OffsetDeleteRequest) -> OffsetDeleteResponse {
    let image = broker.image();
    let id_of = |topic: &TopicName, index: i32| find_readable(&image, topic, index).map(|(id, ..)| id);
    let mut ids = Vec::new();
    for topic in &request.topics {
        ids.extend(topic.partitions.iter().filter_map(|one| id_of(&topic.name, one.partition_index).ok()));
    }
    let (group, asked) = (request.group_id.clone(), ids.len());
    let subscribed = match with(broker, |groups| async move { groups.forget(&group, &ids).await }).await {
        Ok(subscribed) => subscribed,
        Err(error) => return OffsetDeleteResponse::default().with_error_code(codes::group_error(&error)),
    };
    if let count @ 1.. = asked.saturating_sub(subscribed.len()) {
        crate::actor::note(
            broker,
            Action::OffsetsDeleted.in_group(&request.group_id, format!("{count} partitions")),
        );
    }
    let topics = request.topics.into_iter().map(|topic| {
        let one = |index: i32| {
            let code = match id_of(&topic.name, index) {
                Ok(id) if subscribed.contains(&id) => Code::GroupSubscribedToTopic.code(),
                Ok(_) => 0,
                Err(detail) => codes::data(&detail, broker.me()),
            };
            OffsetDeleteResponsePartition::default().with_partition_index(index).with_error_code(code)
        };
        let partitions =
            topic.partitions.iter().map(|partition| partition.partition_index).map(one).collect();
        OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(partitions)
    });
    OffsetDeleteResponse::default().with_topics(topics.collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::ResponseKind;
    use kafka_protocol::messages::offset_commit_request::{
        OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    };

    use super::*;
    use crate::testing::{TOPIC, TestBroker, Wire};
    use crate::tests::sample;

    async fn commit(wire: &mut Wire, version: i16, offset: i64, metadata: &str) -> i16 {
        // Without the epoch, a restart would lower an offset that lies beyond the end of the log.
        let partition = OffsetCommitRequestPartition::default()
            .with_committed_offset(offset)
            .with_committed_leader_epoch(1)
            .with_committed_metadata(Some(text(metadata)));
        let topic =
            OffsetCommitRequestTopic::default().with_name(name_of(TOPIC)).with_partitions(vec![partition]);
        let request =
            OffsetCommitRequest::default().with_group_id(GroupId(text("g"))).with_topics(vec![topic]);
        match wire.ask(ApiKey::OffsetCommit, version, &request.into()).await {
            ResponseKind::OffsetCommit(answer) => answer.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    async fn committed(wire: &mut Wire, version: i16) -> (i64, String) {
        let request = sample(ApiKey::OffsetFetch, version).expect("a request");
        let ResponseKind::OffsetFetch(answer) = wire.ask(ApiKey::OffsetFetch, version, &request).await else {
            panic!("another answer")
        };
        let (offset, metadata) = if version >= SEVERAL {
            let one = &answer.groups[0].topics[0].partitions[0];
            (one.committed_offset, &one.metadata)
        } else {
            let one = &answer.topics[0].partitions[0];
            (one.committed_offset, &one.metadata)
        };
        (offset, metadata.as_ref().map(|metadata| metadata.to_string()).unwrap_or_default())
    }

    #[tokio::test]
    async fn a_text_stays_with_its_offset() {
        let broker = TestBroker::start().await;
        let mut wire = broker.connect();
        for version in 2..=9 {
            let metadata = format!("version {version}");
            assert_eq!(commit(&mut wire, version, version.into(), &metadata).await, 0);
            for fetch in 1..=9 {
                assert_eq!(committed(&mut wire, fetch).await, (version.into(), metadata.clone()), "{fetch}");
            }
        }
        let longest = "m".repeat(METADATA_BYTES_MAX);
        assert_eq!(commit(&mut wire, 9, 20, &longest).await, 0);
        let too_long = commit(&mut wire, 9, 21, &(longest.clone() + "m")).await;
        assert_eq!(too_long, Code::OffsetMetadataTooLarge.code());

        let broker = broker.restart().await;
        let mut wire = broker.connect();
        assert_eq!(committed(&mut wire, 9).await, (20, longest));
        assert_eq!(commit(&mut wire, 9, 22, "").await, 0);
        assert_eq!(committed(&mut wire, 9).await, (22, String::new()));
    }

    #[tokio::test]
    async fn a_commit_waits_for_a_coordinator_that_is_not_ready_yet() {
        let broker = TestBroker::start().await;
        let lead = |leader, epoch| {
            broker.change(|image| {
                let mut topic =
                    visible::by_name(image, visible::CONSUMER_OFFSETS).expect("it exists").clone();
                let partition = &mut topic.partitions[0];
                (partition.leader, partition.leader_epoch, partition.partition_epoch) =
                    (leader, epoch, epoch);
                image.topics.insert(TopicId::from_slice(&topic.topic_id).expect("an id"), topic);
            });
        };
        let pause = || broker.broker.host.clock.sleep(std::time::Duration::from_millis(100));
        lead(0, 2);
        let is_loading = async || {
            let asked = broker.broker.groups.may_fetch("g", KafkaMember::default()).await;
            codes::group_result(&asked) == Code::CoordinatorLoadInProgress.code()
        };
        while !is_loading().await {
            pause().await;
        }
        let mut wire = broker.connect();
        let (code, ()) = tokio::join!(commit(&mut wire, 9, 5, ""), async {
            pause().await;
            lead(1, 3);
        });
        assert_eq!(code, 0);
    }

    #[tokio::test]
    async fn a_negative_commit_makes_the_group_start_anew() {
        let broker = TestBroker::start().await;
        let mut wire = broker.connect();
        for offset in [-1, -2] {
            assert_eq!(commit(&mut wire, 9, 5, "").await, 0);
            assert_eq!(commit(&mut wire, 9, offset, "").await, 0);
            assert_eq!(committed(&mut wire, 9).await.0, -1);
        }
    }

    #[tokio::test]
    async fn a_group_with_a_long_name_commits_and_is_deleted() {
        let broker = TestBroker::start().await;
        // The area of the test node can't grow, and takes batches of 32 KiB.
        let (groups, name) = (&broker.broker.groups, "g".repeat(20_000));
        let offset =
            v1::CommittedOffset { topic_id: crate::testing::TOPIC_ID.to_bytes(), ..Default::default() };
        let outsider = KafkaMember { generation: -1, ..KafkaMember::default() };
        groups.commit_kafka(&name, outsider, &[offset], &[]).await.expect("it fits");
        assert!(groups.list_kafka().await.expect("a list").contains_key(&name));
        groups.delete(name.clone()).await.expect("the keys go one by one");
        assert_eq!(groups.describe_kafka(&name).await, Ok(None));
    }

    async fn delete(wire: &mut Wire) -> i16 {
        use kafka_protocol::messages::offset_delete_request::{
            OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
        };
        let partitions = vec![OffsetDeleteRequestPartition::default()];
        let topic = OffsetDeleteRequestTopic::default().with_name(name_of(TOPIC)).with_partitions(partitions);
        let request =
            OffsetDeleteRequest::default().with_group_id(GroupId(text("g"))).with_topics(vec![topic]);
        match wire.ask(ApiKey::OffsetDelete, 0, &request.into()).await {
            ResponseKind::OffsetDelete(answer) => answer.topics[0].partitions[0].error_code,
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    async fn an_offset_of_a_live_group_is_deleted_only_if_no_member_may_read_its_topic() {
        let subscribed = Code::GroupSubscribedToTopic.code();
        // The version, the number of topics, and their names.
        for (protocol_type, subscription, code) in [
            ("consumer", &b"\0\0\0\0\0\x01\0\x01u"[..], 0),
            ("consumer", b"\0\x03\0\0\0\x02\0\x01u\0\x01t", subscribed),
            ("consumer", b"\0\0\0\0\0\x02\0\x01u", subscribed),
            ("connect", b"\0\0\0\0\0\x01\0\x01u", subscribed),
        ] {
            let broker = TestBroker::start().await;
            let mut wire = broker.connect();
            assert_eq!(commit(&mut wire, 9, 5, "").await, 0);
            let join = plimsoll_spu::group::JoinRequest {
                new_id: "m".to_owned(),
                protocol_type: protocol_type.to_owned(),
                protocols: vec![("range".to_owned(), subscription.into())],
                session: std::time::Duration::from_secs(60),
                rebalance: std::time::Duration::from_secs(60),
                ..Default::default()
            };
            broker.broker.groups.join("g", join).await.expect("it joins");
            assert_eq!(delete(&mut wire).await, code, "{subscription:?}");
            assert_eq!(committed(&mut wire, 9).await.0, if code == 0 { -1 } else { 5 });
        }
    }
}
