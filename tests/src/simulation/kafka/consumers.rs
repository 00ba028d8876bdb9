//! Consumers that read and commit. They leave, crash, and stand still past their sessions.

use std::time::Duration;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse, TopicName};
use plimsoll_host::Host;

use super::INPUT;
use super::client::KafkaClient;
use super::commits::Commits;
use super::coordinator::first_error;
use super::member::{Member, Protocol};
use crate::simulation::observer::Problem;
use crate::simulation::told::Phase;

pub(super) const GROUP: &str = "kafka-consumers";
/// A consumer lives for one to three times as long.
const LIFE: Duration = Duration::from_secs(3);
const STILL_MAX: Duration = Duration::from_secs(6);
/// The codes with which a coordinator refuses the commit of a member that is out of date.
pub(super) const OUTDATED: [Code; 4] =
    [Code::IllegalGeneration, Code::UnknownMemberId, Code::RebalanceInProgress, Code::StaleMemberEpoch];

/// Runs one consumer after the other, until the group has committed the ends.
pub(super) async fn run(client: &KafkaClient, protocol: Protocol, host_number: u64) -> Result<(), Problem> {
    let Host { clock, random, .. } = &client.host;
    client.told.borrow_mut().kafka.commits.entry(GROUP).or_default();
    let has_whims = || client.told.borrow().phase < Phase::Drain;
    loop {
        let mut consumer = Consumer { client, member: Member::new(client, GROUP, protocol, host_number) };
        let until = clock.now() + LIFE + random.jitter(2 * LIFE);
        while clock.now() < until || !has_whims() {
            consumer.member.poll().await?;
            if has_whims() && random.below(50) == 0 {
                clock.sleep(random.jitter(STILL_MAX)).await;
            }
            consumer.commit().await?;
            if consumer.member.has_group_ended().await? {
                consumer.member.leave().await;
                return Ok(());
            }
        }
        if random.below(3) > 0 {
            consumer.member.leave().await;
        }
    }
}

struct Consumer<'a> {
    client: &'a KafkaClient,
    member: Member<'a>,
}

impl Consumer<'_> {
    fn commits<T>(&self, change: impl FnOnce(&mut Commits) -> T) -> T {
        change(self.client.told.borrow_mut().kafka.commits.entry(GROUP).or_default())
    }

    /// Makes one attempt.
    async fn commit(&mut self) -> Result<(), Problem> {
        let positions = self.member.positions();
        let member = &self.member.membership;
        let Some(tenure) = self.member.tenure().filter(|_| !positions.is_empty()) else { return Ok(()) };
        let partitions = positions.iter().map(|(index, offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(*index)
                .with_committed_offset(offset.get().cast_signed())
        });
        let topic = OffsetCommitRequestTopic::default()
            .with_name(TopicName(INPUT.into()))
            .with_partitions(partitions.collect());
        let request = OffsetCommitRequest::default()
            .with_group_id(member.group.clone())
            .with_member_id(member.id.clone())
            .with_generation_id_or_member_epoch(tenure.generation)
            .with_topics(vec![topic]);
        let sent_at = self.client.host.clock.now();
        self.commits(|commits| {
            positions.iter().for_each(|(index, offset)| commits.on_sent(*index, *offset, sent_at))
        });
        let Some((_, code)) = self.member.coordinator.call(&request, code_of_commit).await else {
            return Ok(());
        };
        let now = self.client.host.clock.now();
        for (index, offset) in positions {
            match code {
                None => self.commits(|commits| commits.on_acked(index, tenure, sent_at, now))?,
                Some(code) if OUTDATED.contains(&code) => {
                    self.commits(|commits| commits.on_refused(index, offset, sent_at))
                }
                Some(code) => return Err(format!("a commit ends with {code}").into()),
            }
        }
        Ok(())
    }
}

fn code_of_commit(answer: &OffsetCommitResponse) -> i16 {
    first_error(
        answer.topics.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code),
    )
}
