//! Transactions that hold back readers and cleaning, or whose outcome is lost.

use plimsoll_proto::v1::VolumeFacts;

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::{Code, Subject, words};

/// The longest time-out that Apache Kafka allows by default.
const OLD_MS: u64 = 15 * 60_000;

/// Adds the partitions that a volume leads, and in which a transaction has been open for some time.
pub(super) fn look(picture: &Picture<'_>, facts: &VolumeFacts, found: &mut Occurrences) {
    for open in &facts.open_transactions {
        let Some(name) = super::hidden::partition(picture, &open.topic_id, open.partition) else {
            continue;
        };
        let detail = format!(
            "In {name}, the transaction of producer {} has been open for {}, and holds back {} from {} on.",
            open.producer_id,
            words::span(open.age_ms),
            words::counted(open.held_offsets, "offset"),
            open.first_offset
        );
        let code = if open.age_ms < OLD_MS { Code::TransactionOpen } else { Code::TransactionOld };
        let member = Member { name, detail, since_ms: picture.now_ms.checked_sub(open.age_ms) };
        let groups =
            super::blocked::waiting(facts, &open.topic_id).map(|group| Subject::Group(group.to_owned()));
        found.add(code, member, Vec::new()).places.extend(groups);
    }
}

/// Adds the replicas on a volume that have lost markers for good.
pub(super) fn undecided(picture: &Picture<'_>, spu: u32, facts: &VolumeFacts, found: &mut Occurrences) {
    for replica in facts.damaged_replicas.iter().filter(|it| it.lost && it.undecided_transactions > 0) {
        let Some(name) = super::hidden::partition(picture, &replica.topic_id, replica.partition) else {
            continue;
        };
        let undecided = words::counted(replica.undecided_transactions, "transaction");
        let member = Member {
            name: format!("{name} on spu {spu}"),
            detail: format!("{name} on node {spu} has lost the outcome of {undecided}."),
            since_ms: picture.now_ms.checked_sub(replica.damaged_ms),
        };
        let topic = super::hidden::topic(picture, &replica.topic_id).map(|topic| ("TOPIC", topic));
        found.add(Code::RecordsLost, member, topic.into_iter().collect());
    }
}
