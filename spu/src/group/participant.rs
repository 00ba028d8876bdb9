//! Groups as participants of transactions: offsets that count only if their transaction commits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_proto::ids::{PartitionId, ProducerId};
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
        let (transaction, offsets) = (TransactionSerial { producer, serial }, commits.into_iter().map(value).collect());
        let last_ended = ended.lock().await;
        if *last_ended >= serial {
            let why = "the transaction has ended in the meantime";
            return Err(ErrorDetail::not_written(Reason::InvalidTransactionState, why).into());
        }
        let change = Change::Pending { group: group.to_owned(), transaction, offsets };
        self.node.store_offsets(led, vec![change], request::timeout(0)).await?;
        drop(last_ended);
        // A new owner may have read the offsets before that write. It would repeat the work of this transaction.
        self.check(group, committer, &partitions).await.map(drop)
    }

    /// Commits or drops the pending offsets of a transaction. Needs no room.
    pub(crate) async fn end(&self, group: &str, transaction: TransactionSerial, commit: bool) -> Result<(), ErrorDetail> {
        let led = self.groups.led(group).await?;
        let ended = self.ended(transaction.producer, group);
        let mut last_ended = ended.lock().await;
        *last_ended = transaction.serial.max(*last_ended);
        let change = Change::End { group: group.to_owned(), transaction, commit };
        match self.node.store_offsets(led, vec![change], request::timeout(0)).await {
            // The name of the group is too long for this store. So it has no pending offsets, which take even more.
            Err(detail) if detail.reason() == Reason::RecordTooLarge => Ok(()),
            stored => stored,
        }
    }

    fn ended(&self, producer: ProducerId, group: &str) -> Ended {
        let mut all = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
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
                let (order, (reply, answer)) = (CommitOrder { member_epoch: epoch, sequence: 0 }, oneshot::channel());
                let job = Job::MayCommit { group: group.to_owned(), member_id, order, partitions, reply };
                Ok(self.groups.ask(job, answer).await??)
            }
            // Kafka's producers take the two replaced refusals for fatal.
            Committer::Kafka(member) => {
                match self.groups.ask_kafka(group, |reply| KafkaJob::MayCommit(member, partitions, reply)).await {
                    Err(GroupError::Refused(Refusal::RebalanceInProgress)) => Err(Refusal::NotHeardYet.into()),
                    Err(GroupError::Refused(Refusal::StaleEpoch)) => Err(Refusal::IllegalGeneration.into()),
                    checked => checked,
                }
            }
        }
    }
}
