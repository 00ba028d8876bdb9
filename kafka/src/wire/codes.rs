//! The code that a Kafka client gets for an error of the node, by request and version.
//!
//! [`plimsoll_kafka_terms::codes`] has the table from which these rules start.

use kafka_protocol::ResponseError;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ApiKey;
use plimsoll_kafka_terms::codes::codes;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::v1::{ErrorDetail, Outcome, Reason};
use plimsoll_spu::group::{GroupError, Refusal};

use super::text::signed_long;

/// Longest pause that a client is asked for. Clients send nothing to the node meanwhile, so it must not be long.
const THROTTLE_MS_MAX: u64 = 2000;

/// Code for a refused Produce, Fetch or ListOffsets. `me` is the node that answers.
pub(crate) fn data(detail: &ErrorDetail, me: SpuId) -> i16 {
    let refusal = match detail.reason() {
        // The controllers have decided already: the client finds the records' new place.
        Reason::DiskFull | Reason::VolumeFailed if has_moved(detail, me) => Code::NotLeaderOrFollower,
        reason => codes(reason).data,
    };
    let code = match refusal {
        _ if detail.outcome() != Outcome::Unknown => refusal,
        // Only these two make a client look for the leader. They say that this request wrote nothing, and the
        // client remembers that its earlier request may have.
        Code::NotLeaderOrFollower | Code::KafkaStorageError if detail.appended_before => refusal,
        // The batch may be in the log. Clients do not take these two for "not written".
        Code::RequestTimedOut => refusal,
        _ => Code::NotEnoughReplicasAfterAppend,
    };
    code.code()
}

/// Codes that a request has only from a version on, each with the code that older clients get. They give up after a code that
/// they do not know.
const LATER_CODES: [(ApiKey, i16, Code, Code); 8] = [
    (ApiKey::Produce, 4, Code::KafkaStorageError, Code::NotLeaderOrFollower),
    (ApiKey::Produce, 5, Code::UnknownProducerId, Code::OutOfOrderSequenceNumber),
    (ApiKey::Produce, 11, Code::TransactionAbortable, Code::InvalidTxnState),
    (ApiKey::Fetch, 6, Code::KafkaStorageError, Code::NotLeaderOrFollower),
    (ApiKey::ListOffsets, 3, Code::KafkaStorageError, Code::NotLeaderOrFollower),
    (ApiKey::OffsetCommit, 9, Code::StaleMemberEpoch, Code::IllegalGeneration),
    (ApiKey::TxnOffsetCommit, 4, Code::TransactionAbortable, Code::InvalidTxnState),
    (ApiKey::TxnOffsetCommit, 6, Code::StaleMemberEpoch, Code::IllegalGeneration),
];

/// The code as a client with this version of the request understands it.
pub(crate) fn for_version(api: ApiKey, version: i16, code: i16) -> i16 {
    let later =
        LATER_CODES.iter().find(|(of, since, new, _)| *of == api && version < *since && new.code() == code);
    later.map_or(code, |(.., old)| old.code())
}

fn has_moved(detail: &ErrorDetail, me: SpuId) -> bool {
    detail.leader.as_ref().is_some_and(|leader| leader.spu_id != 0 && leader.spu_id != me.0)
}

/// Code for a refused Produce. If `is_final`, a full disk or a full topic ends the attempts of the client.
pub(crate) fn produce(detail: &ErrorDetail, me: SpuId, is_final: bool) -> i16 {
    let is_full = matches!(detail.reason(), Reason::DiskFull | Reason::TopicFull);
    let is_refused = is_full && detail.outcome() != Outcome::Unknown;
    if is_final && is_refused && !has_moved(detail, me) {
        Code::PolicyViolation.code()
    } else {
        data(detail, me)
    }
}

/// Code for a refusal by the coordinator of a group.
pub(crate) fn group_error(error: &GroupError) -> i16 {
    let code = match error {
        GroupError::Node(detail) => codes(detail.reason()).group,
        GroupError::Refused(refusal) => match refusal {
            Refusal::UnknownMember => Code::UnknownMemberId,
            Refusal::IllegalGeneration => Code::IllegalGeneration,
            Refusal::RebalanceInProgress => Code::RebalanceInProgress,
            Refusal::InconsistentProtocol => Code::InconsistentGroupProtocol,
            Refusal::Fenced => Code::FencedInstanceId,
            Refusal::MemberIdRequired(_) => Code::MemberIdRequired,
            Refusal::Elsewhere => Code::NotCoordinator,
            Refusal::Full => Code::GroupMaxSizeReached,
            Refusal::InvalidName => Code::InvalidGroupId,
            Refusal::FencedEpoch => Code::FencedMemberEpoch,
            Refusal::StaleEpoch => Code::StaleMemberEpoch,
            Refusal::UnreleasedInstance => Code::UnreleasedInstanceId,
            Refusal::InvalidPattern(_) => Code::InvalidRegularExpression,
            Refusal::NoConsumers | Refusal::OtherType => Code::GroupIdNotFound,
            Refusal::NotHeardYet => Code::CoordinatorLoadInProgress,
        },
    };
    code.code()
}

/// The same, or 0 if all went well.
pub(crate) fn group_result<T>(result: &Result<T, GroupError>) -> i16 {
    result.as_ref().err().map_or(0, group_error)
}

/// Code for a refusal by the coordinator of a transaction. A problem that may pass gets 14, 15, 16 or 51: after any other
/// code, some clients give up a transaction that may have committed.
pub(crate) fn transaction(detail: &ErrorDetail, knows_fenced: bool) -> i16 {
    let code = match detail.reason() {
        Reason::ProducerFenced if knows_fenced => Code::ProducerFenced,
        Reason::CoordinatorBusy => Code::ConcurrentTransactions,
        Reason::RecordTooLarge => Code::InvalidRequest,
        Reason::TimedOut | Reason::OffsetsFull => Code::CoordinatorNotAvailable,
        reason => codes(reason).group,
    };
    code.code()
}

/// Code for a partition of ShareFetch or ShareAcknowledge.
pub(crate) fn queue(detail: &ErrorDetail) -> i16 {
    let code = match detail.reason() {
        Reason::NotPartitionOwner => Code::InvalidRecordState,
        Reason::InvalidArgument => Code::InvalidRequest,
        Reason::UnknownTopic => Code::UnknownTopicId,
        reason => codes(reason).data,
    };
    code.code()
}

/// Time in milliseconds for which a client should send nothing to this node.
pub(crate) fn throttle_ms<'a>(refused: impl IntoIterator<Item = &'a ErrorDetail>, me: SpuId) -> i32 {
    // A client that has to go elsewhere must not wait first.
    let stays = |detail: &&ErrorDetail| {
        !has_moved(detail, me) && data(detail, me) != ResponseError::NotLeaderOrFollower.code()
    };
    let longest = refused.into_iter().filter(stays).map(|detail| detail.retry_after_ms).max();
    i32::try_from(signed_long(longest.unwrap_or(0).min(THROTTLE_MS_MAX))).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::LeaderHint;

    use super::*;

    const ME: SpuId = SpuId(1);

    fn refused(reason: Reason) -> ErrorDetail {
        ErrorDetail::not_written(reason, "").retry_after(std::time::Duration::from_secs(60))
    }

    /// Measured with kafka-python, aiokafka, librdkafka and the Rust translation of the Java client.
    #[test]
    fn no_refused_record_gets_a_code_that_clients_take_for_the_end() {
        for reason in (0..64).filter_map(|number| Reason::try_from(number).ok()) {
            let code = data(&refused(reason), ME);
            assert!(![-1, 0, 8, 89].contains(&code), "{reason:?}");
        }
    }

    #[test]
    fn a_problem_that_may_pass_never_ends_a_transaction() {
        use plimsoll_proto::reasons::{Help, meaning};
        for reason in (0..64).filter_map(|number| Reason::try_from(number).ok()) {
            let code = transaction(&refused(reason), true);
            let is_for_others = matches!(reason, Reason::OutOfOrderSequence | Reason::OffsetsPending);
            if (meaning(reason).help != Help::Correction && !is_for_others) || reason == Reason::OffsetsFull {
                assert!([14, 15, 16, 51].contains(&code), "{reason:?}: {code}");
            }
            assert_ne!(code, 56, "{reason:?}");
        }
    }

    #[test]
    fn a_full_disk_is_a_reason_to_wait_until_the_leader_has_moved() {
        let mut full = refused(Reason::DiskFull);
        assert_eq!((data(&full, ME), throttle_ms([&full], ME)), (56, 2000));
        full.leader = Some(LeaderHint { spu_id: 1, ..LeaderHint::default() });
        assert_eq!(data(&full, ME), 56, "this node still leads");
        full.leader = Some(LeaderHint { spu_id: 2, ..LeaderHint::default() });
        assert_eq!((data(&full, ME), throttle_ms([&full], ME)), (6, 0));
    }

    #[test]
    fn a_record_that_may_be_in_the_log_is_not_told_as_unwritten() {
        let before = refused(Reason::NotEnoughInSync);
        let after = ErrorDetail::unknown(Reason::NotEnoughInSync, "");
        assert_eq!((data(&before, ME), data(&after, ME)), (19, 20));
        let elsewhere = LeaderHint { spu_id: 2, ..LeaderHint::default() };
        for reason in (0..64).filter_map(|number| Reason::try_from(number).ok()) {
            let detail = ErrorDetail::unknown(reason, "");
            for detail in [detail.clone(), detail.led_by(Some(elsewhere.clone()))] {
                assert!([7, 20].contains(&data(&detail, ME)), "{reason:?}");
                assert!([7, 20].contains(&produce(&detail, ME, true)), "{reason:?}");
            }
        }
    }

    #[test]
    fn a_repeated_batch_makes_the_client_look_for_the_leader_and_never_give_up() {
        let elsewhere = Some(LeaderHint { spu_id: 2, ..LeaderHint::default() });
        for (reason, leader, expected) in [
            (Reason::NotLeader, elsewhere.clone(), 6),
            (Reason::DiskFull, elsewhere, 6),
            (Reason::NoLeader, None, 6),
            (Reason::ShuttingDown, None, 6),
            (Reason::DiskFull, None, 56),
            (Reason::VolumeFailed, None, 56),
            (Reason::NotEnoughInSync, None, 20),
        ] {
            let detail = ErrorDetail { appended_before: true, leader, ..ErrorDetail::unknown(reason, "") };
            assert_eq!(
                [false, true].map(|is_final| produce(&detail, ME, is_final)),
                [expected; 2],
                "{reason:?}"
            );
        }
    }

    #[test]
    fn a_full_disk_is_final_only_if_the_topic_says_so_and_no_other_node_leads() {
        let mut full = refused(Reason::DiskFull);
        assert_eq!((produce(&full, ME, false), produce(&full, ME, true)), (56, 44));
        full.leader = Some(LeaderHint { spu_id: 2, ..LeaderHint::default() });
        assert_eq!(produce(&full, ME, true), 6);
        assert_eq!(produce(&refused(Reason::VolumeFailed), ME, true), 56, "it is not full");
    }
}
