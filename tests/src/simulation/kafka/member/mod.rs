//! A member of a consumer group that reads [`INPUT`]. It sends heartbeats only while it polls.

mod classic;
mod consumer;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::try_join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use plimsoll_history::Event;
use plimsoll_proto::ids::Offset;

use super::client::{BACKOFF, KafkaClient};
use super::commits::Tenure;
use super::coordinator::{Coordinator, first_error};
use super::reader::PartitionReader;
use super::{INPUT, INPUTS, partition_id};
use crate::simulation::observer::Problem;

pub(super) const SESSION_MS: i32 = 3000;
const REBALANCE_MS: i32 = 4000;
const HEARTBEAT: Duration = Duration::from_millis(500);
/// Pause before each poll, in which records gather.
const GATHER: Duration = Duration::from_millis(150);

/// The way in which the members of a group get their partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Classic,
    Consumer,
}

/// A member's place in its group.
pub(super) struct Membership {
    pub(super) group: GroupId,
    pub(super) id: StrBytes,
    /// The generation, or the member epoch. `None` until the member has joined.
    pub(super) generation: Option<i32>,
    owned: BTreeSet<i32>,
}

impl Membership {
    fn lose_partitions(&mut self) {
        self.generation = None;
        self.owned.clear();
    }
}

/// One life of a consumer.
pub(super) struct Member<'a> {
    client: &'a KafkaClient,
    protocol: Protocol,
    pub(super) coordinator: Coordinator<'a>,
    pub(super) membership: Membership,
    /// For each owned partition with a position: the reader, and its number in the history.
    readers: BTreeMap<i32, (PartitionReader<'a>, u64)>,
    beat_at: Duration,
    /// The last change of its generation or its partitions.
    tenure: Option<Tenure>,
}

impl<'a> Member<'a> {
    pub(super) fn new(
        client: &'a KafkaClient,
        group: &'static str,
        protocol: Protocol,
        host_number: u64,
    ) -> Self {
        let life = client.host.random.next_u64();
        let id = match protocol {
            Protocol::Classic => String::new(),
            Protocol::Consumer => format!("{host_number}-{life:x}"),
        };
        Self {
            client,
            protocol,
            coordinator: Coordinator::of_group(client, group),
            membership: Membership {
                group: GroupId(group.into()),
                id: id.into(),
                generation: None,
                owned: BTreeSet::new(),
            },
            readers: BTreeMap::new(),
            beat_at: Duration::ZERO,
            tenure: None,
        }
    }

    pub(super) fn tenure(&self) -> Option<Tenure> {
        self.tenure
    }

    /// The offsets to commit.
    pub(super) fn positions(&self) -> BTreeMap<i32, Offset> {
        self.readers.iter().map(|(index, (reader, _))| (*index, reader.position())).collect()
    }

    /// The next poll begins at the committed offsets, and with a heartbeat.
    pub(super) fn rewind(&mut self) {
        self.readers.clear();
        self.beat_at = Duration::ZERO;
    }

    /// Keeps the membership, and returns the places of the next records.
    pub(super) async fn poll(&mut self) -> Result<Vec<(i32, Offset)>, Problem> {
        let clock = &self.client.host.clock;
        clock.sleep(GATHER).await;
        if clock.now() >= self.beat_at || self.membership.generation.is_none() {
            Box::pin(self.beat()).await?;
            self.beat_at = clock.now() + HEARTBEAT;
        }
        if self.readers.len() < self.membership.owned.len() {
            self.seek().await?;
        }
        let told = &self.client.told;
        let fetches = self.readers.iter_mut().map(async |(index, (reader, consumer))| {
            let mut places = Vec::new();
            for (offset, payload) in reader.fetch().await? {
                let read = Event::Read {
                    consumer: *consumer,
                    partition: partition_id(INPUT, *index),
                    offset,
                    payload,
                };
                told.borrow_mut().kafka.inputs.record(read);
                places.push((*index, offset));
            }
            Ok::<_, Problem>(places)
        });
        Ok(try_join_all(fetches).await?.concat())
    }

    pub(super) async fn leave(mut self) {
        match self.protocol {
            Protocol::Classic => classic::leave(&mut self.coordinator, &self.membership).await,
            Protocol::Consumer => consumer::leave(&mut self.coordinator, &self.membership).await,
        }
    }

    async fn beat(&mut self) -> Result<(), Problem> {
        let member = &mut self.membership;
        let before = (member.generation, member.owned.clone());
        let asked_at = self.client.host.clock.now();
        let result = match self.protocol {
            Protocol::Classic => classic::beat(&mut self.coordinator, member).await,
            Protocol::Consumer => consumer::beat(self.client, &mut self.coordinator, member).await,
        };
        result.map_err(|code| format!("a member of {} ends with {code}", member.group.0))?;
        self.readers.retain(|index, _| member.owned.contains(index));
        if before != (member.generation, member.owned.clone()) {
            let told_at = self.client.host.clock.now();
            self.tenure = member.generation.map(|generation| Tenure { generation, asked_at, told_at });
            if let Some((tenure, commits)) =
                self.tenure.zip(self.client.told.borrow_mut().kafka.commits.get_mut(member.group.as_str()))
            {
                member.owned.iter().for_each(|index| commits.on_assigned(*index, tenure));
            }
            self.client.line(format!(
                "member {} of {} has {:?} in {:?}",
                member.id, member.group.0, member.owned, member.generation
            ));
        }
        Ok(())
    }

    /// Begins to read new partitions at their committed offsets.
    async fn seek(&mut self) -> Result<(), Problem> {
        let missing = self.membership.owned.iter().copied().filter(|index| !self.readers.contains_key(index));
        let missing = missing.collect();
        for (index, to) in self.committed(missing).await?.unwrap_or_default() {
            let facts = &mut self.client.told.borrow_mut().kafka;
            facts.readers += 1;
            facts.inputs.record(Event::Seek {
                consumer: facts.readers,
                partition: partition_id(INPUT, index),
                to,
            });
            self.readers.insert(index, (PartitionReader::new(self.client, INPUT, index, to), facts.readers));
        }
        Ok(())
    }

    /// True if the group has committed the final ends of all partitions.
    pub(super) async fn has_group_ended(&mut self) -> Result<bool, Problem> {
        let Some(ends) = self.client.told.borrow().kafka.ends.get(INPUT).cloned() else { return Ok(false) };
        self.client.host.clock.sleep(BACKOFF).await;
        Ok(self.committed(INPUTS.collect()).await? == Some(ends))
    }

    /// Asks once for the committed offsets. `None` without an answer, or while a transaction may change them.
    async fn committed(&mut self, indexes: Vec<i32>) -> Result<Option<BTreeMap<i32, Offset>>, Problem> {
        let group = self.membership.group.clone();
        let topic = OffsetFetchRequestTopic::default()
            .with_name(TopicName(INPUT.into()))
            .with_partition_indexes(indexes);
        let request = OffsetFetchRequest::default()
            .with_group_id(group.clone())
            .with_topics(Some(vec![topic]))
            .with_require_stable(true);
        let asked_at = self.client.host.clock.now();
        let Some((answer, code)) = self.coordinator.call(&request, code_of_fetch).await else {
            return Ok(None);
        };
        code.map_or(Ok(()), |code: Code| Err(format!("the offsets of {} end with {code}", group.0)))?;
        let mut offsets = BTreeMap::new();
        for partition in answer.topics.iter().flat_map(|topic| &topic.partitions) {
            let offset = Offset::new(u64::try_from(partition.committed_offset).unwrap_or(0))?;
            if let Some(commits) = self.client.told.borrow().kafka.commits.get(group.as_str()) {
                commits.check_found(partition.partition_index, offset, asked_at)?;
            }
            offsets.insert(partition.partition_index, offset);
        }
        Ok(Some(offsets))
    }
}

fn code_of_fetch(answer: &OffsetFetchResponse) -> i16 {
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    first_error([answer.error_code].into_iter().chain(partitions.map(|partition| partition.error_code)))
}
