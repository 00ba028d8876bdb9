//! Groups as participants of transactions: offsets that count only if their transaction commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use plimsoll_proto::ids::{PartitionId, ProducerId};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use plimsoll_storage::offsets::{Change, TransactionSerial};
use tokio::sync::oneshot;

use super::classic::Refusal;
use super::coordinator::CommitOrder;
use super::groups::{GroupError, Groups};
use super::kafka_groups::KafkaMember;
use super::kafka_requests::KafkaJob;
use super::request;
use super::thread::Job;
use crate::runtime::{LedOffsets, NodeHandle};

/// The member for which a producer commits offsets.
#[derive(Clone, Debug)]
pub enum Committer {
    /// The producer names no member. Only its own epoch can fence it.
    Anyone,
    /// A Kafka client.
    Kafka(KafkaMember),
    /// A member that uses the SDK.
    Sdk {
        /// Its id.
        id: String,
        /// The last epoch that it has heard as the owner of the partitions.
        epoch: u64,
    },
}

/// Serial number of the last transaction of a producer that has ended in a group. The lock is held during each write, so
/// the store gets the writes in the order of their checks.
type Ended = Arc<tokio::sync::Mutex<u64>>;

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct GroupParticipant {
    node: NodeHandle,
    groups: Groups,
    /// Needed only while a commit is under way: a later commit hears of the end from the coordinator of the transaction.
    ended: Arc<Mutex<BTreeMap<(ProducerId, String), Ended>>>,
}

impl GroupParticipant {
    pub(crate) fn new(node: NodeHandle, groups: Groups) -> Self {
        Self { node, groups, ended: Arc::default() }
    }

    /// Stores pending offsets. `verified` asks the coordinator of the transaction for its serial number.
    pub(crate) async fn commit(
        &self,
        group: &str,
        committer: &Committer,
        offsets: &[v1::CommittedOffset],
        producer: ProducerId,
        verified: impl Future<Output = Result<u64, ErrorDetail>>,
    ) -> Result<(), GroupError> {
        request::name(group).map_err(|_| Refusal::InvalidName)?;
        let commits = request::commits(offsets)?;
        let partitions: BTreeSet<PartitionId> = commits.keys().copied().collect();
        // Both come before the verification. So an end that the verification misses is either in `ended`, or was written
        // in a later epoch of the store, which then refuses the offsets.
        let ended = self.ended(producer, group);
        let (led, owner_epochs) = self.check(group, committer, &partitions).await?;
        let serial = verified.await?;
        let committed_ms = self.node.noted_ms();
        let value = |(partition, commit): (PartitionId, request::Commit)| {
            (partition, commit.stored(owner_epochs.get(&partition).copied().unwrap_or(0), committed_ms))
        };
        let (transaction, offsets) =
            (TransactionSerial { producer, serial }, commits.into_iter().map(value).collect());
        let last_ended = ended.lock().await;
        if *last_ended >= serial {
            let why = "the transaction has ended in the meantime";
            return Err(ErrorDetail::not_written(Reason::InvalidTransactionState, why).into());
        }
        let change = Change::Pending { group: group.to_owned(), transaction, offsets };
        super::floors::store(&self.node, led, vec![change], request::timeout(0)).await?;
        drop(last_ended);
        // A new owner may have read the offsets before that write. It would repeat the work of this transaction.
        self.check(group, committer, &partitions).await.map(drop)
    }

    /// Commits or drops the pending offsets of a transaction. Needs no room.
    pub(crate) async fn end(
        &self,
        group: &str,
        transaction: TransactionSerial,
        commit: bool,
    ) -> Result<(), ErrorDetail> {
        let led = self.groups.led(group).await?;
        let ended = self.ended(transaction.producer, group);
        let mut last_ended = ended.lock().await;
        *last_ended = transaction.serial.max(*last_ended);
        let change = Change::End { group: group.to_owned(), transaction, commit };
        match self.node.offsets().store_offsets(led, vec![change], request::timeout(0)).await {
            // The name of the group is too long for this store. So it has no pending offsets, which take even more.
            Err(detail) if detail.reason() == Reason::RecordTooLarge => Ok(()),
            stored => stored,
        }
    }

    fn ended(&self, producer: ProducerId, group: &str) -> Ended {
        let mut all = self.ended.lock().ignore_poison();
        all.retain(|_, ended| Arc::strong_count(ended) > 1);
        all.entry((producer, group.to_owned())).or_default().clone()
    }

    /// Checks that the member owns the partitions. Returns since which epoch it has each of them.
    async fn check(
        &self,
        group: &str,
        committer: &Committer,
        partitions: &BTreeSet<PartitionId>,
    ) -> Result<(LedOffsets, BTreeMap<PartitionId, u64>), GroupError> {
        let partitions = partitions.clone();
        match committer.clone() {
            Committer::Anyone => Ok((self.groups.led(group).await?, BTreeMap::new())),
            Committer::Sdk { id: member_id, epoch } => {
                let (order, (reply, answer)) =
                    (CommitOrder { member_epoch: epoch, sequence: 0 }, oneshot::channel());
                let job = Job::MayCommit { group: group.to_owned(), member_id, order, partitions, reply };
                Ok(self.groups.ask(job, answer).await??)
            }
            // Kafka's producers take the replaced refusal for fatal.
            Committer::Kafka(member) => {
                match self
                    .groups
                    .ask_kafka(group, |reply| KafkaJob::MayCommit(member, partitions, reply))
                    .await
                {
                    Err(GroupError::Refused(Refusal::RebalanceInProgress)) => {
                        Err(Refusal::NotHeardYet.into())
                    }
                    checked => checked,
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use plimsoll_proto::group::OFFSETS_TOPIC;
    use plimsoll_proto::ids::TopicId;

    use super::*;
    use crate::group::expiry::{self, Expiry, Reading};
    use crate::group::{GroupService, JoinRequest, SyncRequest};
    use crate::runtime::TimeHeard;
    use crate::runtime::testing::{LIMIT, PARTITION, TestCluster, config};

    const FIRST: TransactionSerial = TransactionSerial { producer: ProducerId(7), serial: 1 };

    const READ: PartitionId = PartitionId { topic_id: TopicId([1; 16]), index: 0 };

    async fn start() -> (TestCluster, GroupService, GroupParticipant) {
        let config = v1::TopicConfig { offsets_area_bytes: 64 << 10, ..config(1, 1) };
        let mut cluster = TestCluster::new(1, 16 << 20, config).await;
        let topic = cluster.image.topics.remove(&PARTITION.topic_id).expect("the topic");
        cluster
            .image
            .topics
            .insert(PARTITION.topic_id, v1::TopicInfo { name: OFFSETS_TOPIC.to_owned(), ..topic });
        cluster.publish();
        let (host, node) = (cluster.host.clone(), cluster.node(1).handle.clone());
        let service = GroupService::new(host.clone(), node.clone(), Some(Duration::from_secs(3600)));
        let until = host.clock.now() + LIMIT;
        while service.groups().led("g").await.is_err() {
            assert!(host.clock.now() < until, "the node does not coordinate");
            host.clock.sleep(Duration::from_millis(5)).await;
        }
        let participant = GroupParticipant::new(node, service.groups());
        (cluster, service, participant)
    }

    async fn commit(
        to: &GroupParticipant,
        committer: &Committer,
        verified: impl Future<Output = u64>,
    ) -> Result<(), GroupError> {
        let offsets = [v1::CommittedOffset { topic_id: vec![1; 16].into(), offset: 5, ..Default::default() }];
        to.commit("g", committer, &offsets, FIRST.producer, async { Ok(verified.await) }).await
    }

    /// The numbers of committed and of pending offsets.
    async fn counts(of: &GroupParticipant) -> (usize, usize) {
        let asked = v1::FetchOffsetsRequest { group: "g".to_owned(), partitions: Vec::new() };
        let (fetched, pending) = of.groups.fetch_with_pending(asked).await.expect("it coordinates");
        (fetched.offsets.len(), pending.len())
    }

    /// Apache Kafka 4.4 does the same when a group or an offset is deleted.
    #[tokio::test]
    async fn a_deletion_takes_the_pending_offsets_along() {
        let (_cluster, _service, participant) = start().await;
        let groups = &participant.groups;
        for (serial, way) in (1..).zip(["group", "offset", "negative commit"]) {
            assert_eq!(commit(&participant, &Committer::Anyone, async { serial }).await, Ok(()));
            assert_eq!(groups.list_kafka().await.expect("a list").len(), 1, "{way}");
            let nobody = KafkaMember { id: String::new(), instance_id: None, generation: -1 };
            match way {
                "group" => groups.delete("g".to_owned()).await.expect(way),
                "offset" => drop(groups.forget("g", &[READ]).await.expect(way)),
                _ => groups.commit_kafka("g", nobody, &[], &[READ]).await.expect(way),
            }
            assert_eq!(counts(&participant).await, (0, 0), "{way}");
            participant.end("g", TransactionSerial { serial, ..FIRST }, true).await.expect("it ends");
            assert!(groups.list_kafka().await.expect("a list").is_empty(), "{way}");
        }
    }

    #[tokio::test]
    async fn a_node_lists_no_groups_while_one_of_its_coordinators_is_not_ready() {
        let (mut cluster, _service, participant) = start().await;
        assert_eq!(commit(&participant, &Committer::Anyone, async { 1 }).await, Ok(()));
        assert_eq!(participant.groups.list_kafka().await.expect("a list").len(), 1);
        cluster.change(|partition| partition.leader_incarnation -= 1);
        let refusal = participant.groups.list_kafka().await.expect_err("an earlier run of the node leads");
        assert_eq!(refusal.reason(), v1::Reason::NoLeader);
    }

    #[tokio::test]
    async fn a_pending_offset_delays_the_expiry_and_goes_with_its_topic() {
        let (mut cluster, _service, participant) = start().await;
        let topic =
            v1::TopicInfo { name: "t".to_owned(), topic_id: READ.topic_id.to_bytes(), ..Default::default() };
        cluster.image.topics.insert(READ.topic_id, topic);
        cluster.publish();
        assert_eq!(commit(&participant, &Committer::Anyone, async { 1 }).await, Ok(()));
        participant.end("g", FIRST, true).await.expect("it ends");
        assert_eq!(commit(&participant, &Committer::Anyone, async { 2 }).await, Ok(()));

        let mut kept = participant.groups.all().await.expect("it coordinates")[0].kept["g"].clone();
        kept.offsets.values_mut().for_each(|value| value.committed_ms = 0);
        let pending_ms = kept.pending.latest()[&READ].committed_ms;
        for (before_ms, expires) in [(pending_ms, false), (pending_ms + 1, true)] {
            let mut picked = kept.clone();
            Expiry::new(Some(LIMIT), Duration::ZERO).pick(
                &mut picked,
                &Reading::Nothing,
                &cluster.image,
                before_ms,
            );
            assert_eq!((expiry::is_dead(&kept, before_ms), !picked.offsets.is_empty()), (expires, expires));
        }

        participant.node.control().hear_time(TimeHeard::Agreed(pending_ms));
        cluster.image.topics.remove(&READ.topic_id);
        cluster.publish();
        let (clock, until) = (&cluster.host.clock, cluster.host.clock.now() + LIMIT);
        while counts(&participant).await != (0, 0) {
            assert!(clock.now() < until, "the offsets stay");
            clock.sleep(Duration::from_millis(5)).await;
        }
    }

    /// KAFKA-15449.
    #[tokio::test]
    async fn offsets_are_refused_if_their_transaction_ends_between_the_check_and_the_write() {
        let (_cluster, _service, participant) = start().await;
        let after_the_abort = async |serial| {
            participant.end("g", FIRST, false).await.expect("it ends");
            serial
        };
        let late = commit(&participant, &Committer::Anyone, after_the_abort(1)).await;
        assert!(
            matches!(late, Err(GroupError::Node(detail)) if detail.reason() == Reason::InvalidTransactionState)
        );
        assert_eq!(counts(&participant).await, (0, 0));
        // The end of an earlier transaction does not concern the next one, before or after the write.
        assert_eq!(commit(&participant, &Committer::Anyone, after_the_abort(2)).await, Ok(()));
        participant.end("g", FIRST, true).await.expect("it ends again");
        assert_eq!(counts(&participant).await, (0, 1));
        participant.end("g", TransactionSerial { serial: 2, ..FIRST }, true).await.expect("it ends");
        assert_eq!(counts(&participant).await, (1, 0));
    }

    #[tokio::test]
    async fn a_member_that_is_removed_between_the_check_and_the_write_can_not_commit() {
        let (_cluster, _service, participant) = start().await;
        let groups = &participant.groups;
        let join = JoinRequest {
            new_id: "m".to_owned(),
            protocol_type: "consumer".to_owned(),
            protocols: vec![("range".to_owned(), Vec::new().into())],
            session: Duration::from_secs(600),
            rebalance: Duration::from_secs(600),
            ..JoinRequest::default()
        };
        let generation = groups.join("g", join).await.expect("it joins").generation;
        let sync = SyncRequest { member_id: "m".to_owned(), generation, ..SyncRequest::default() };
        groups.sync("g", sync).await.expect("it leads");
        let member = KafkaMember { id: "m".to_owned(), instance_id: None, generation };
        let committer = Committer::Kafka(member.clone());
        assert_eq!(commit(&participant, &committer, async { 1 }).await, Ok(()));
        let removed = async {
            groups.leave("g", member).await.expect("it leaves");
            1
        };
        assert_eq!(commit(&participant, &committer, removed).await, Err(Refusal::UnknownMember.into()));
    }
}
