//! The meaning of each error, in one table.
//!
//! Servers take the gRPC code from it, the SDK its retry advice, and the command line its exit code and
//! remedy. A test compares it with the table in `docs/reference/protocol.md`.

use tonic::Code;

use crate::v1::Reason;

/// Properties of an error: one row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meaning {
    /// gRPC code if a whole call fails with this error.
    pub code: Code,
    /// True outcome of a refused write.
    pub written: Written,
    /// The change that a client needs before it tries again.
    pub help: Help,
    /// Exit code of a command that fails with this error.
    pub exit_code: u8,
    /// Reaction of the SDK, as text for the manual.
    pub client: &'static str,
    /// Remedy for people. Empty if only the message of the error can name it.
    pub remedy: &'static str,
}

/// Outcome of a refused write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// This attempt wrote nothing, and its records will never appear later.
    No,
    /// This attempt usually wrote nothing. The answer says `UNKNOWN` if the batch may be in the log.
    Perhaps,
}

/// The change after which a retry can succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Help {
    /// Another request, or another state of the object that the request names. A plain retry never succeeds.
    Correction,
    /// Time. The same request to the same server can succeed later.
    Time,
    /// The leader of the partition. This may be another node now.
    Leader,
    /// Another controller, or the same controller later.
    Controller,
}

/// Returns the row of the table for this reason.
pub fn meaning(reason: Reason) -> Meaning {
    use Help::{Controller, Correction, Leader, Time};
    use Written::{No, Perhaps};
    let (code, written, help, exit_code, client, remedy) = match reason {
        Reason::Unspecified => (
            Code::Unknown,
            Perhaps,
            Correction,
            1,
            "ends with the error",
            "upgrade the client: the server is newer",
        ),
        Reason::DiskFull => (
            Code::ResourceExhausted,
            Perhaps,
            Leader,
            20,
            "continues at the partition's new leader; without one, waits until a disk has room",
            "find the full disk with `plimsoll disk`, and make room on it",
        ),
        Reason::Throttled => (
            Code::ResourceExhausted,
            No,
            Time,
            1,
            "waits",
            "look for a nearly full disk with `plimsoll disk`, or for a quota with `plimsoll quota list`",
        ),
        Reason::VolumeFailed => (
            Code::Unavailable,
            Perhaps,
            Leader,
            1,
            "continues at the partition's new leader, or waits",
            "follow the remedy in `plimsoll health explain VOLUME_FAILED`",
        ),
        Reason::NotLeader => (Code::FailedPrecondition, Perhaps, Leader, 1, "continues at the leader", ""),
        Reason::StaleLeaderEpoch => {
            (Code::FailedPrecondition, Perhaps, Leader, 1, "continues at the leader", "")
        }
        Reason::NoLeader => (
            Code::Unavailable,
            Perhaps,
            Leader,
            1,
            "waits for a leader",
            "find the cause with `plimsoll cluster health`",
        ),
        Reason::NotEnoughInSync => (
            Code::Unavailable,
            Perhaps,
            Time,
            1,
            "waits",
            "find the missing replicas with `plimsoll partition list`",
        ),
        Reason::OffsetTrimmed => (
            Code::OutOfRange,
            No,
            Correction,
            1,
            "continues where `on_trimmed` says; see below",
            "list the offsets that exist with `plimsoll topic describe`",
        ),
        Reason::OffsetNotAvailable => (Code::Unavailable, No, Time, 1, "waits", ""),
        Reason::OutOfOrderSequence => {
            (Code::FailedPrecondition, No, Time, 1, "sends again from the refused batch on", "")
        }
        Reason::ProducerFenced => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends the producer",
            "another producer took over this id; create a new producer",
        ),
        Reason::UnknownProducer => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "takes a new producer id and continues; gives up batches that may have been written",
            "",
        ),
        Reason::RecordTooLarge => (Code::InvalidArgument, No, Correction, 1, "ends with the error", ""),
        Reason::CorruptBatch => (Code::InvalidArgument, No, Correction, 1, "ends with the error", ""),
        Reason::InvalidArgument => (Code::InvalidArgument, No, Correction, 1, "ends with the error", ""),
        Reason::InvalidTopic => (Code::InvalidArgument, No, Correction, 1, "ends with the error", ""),
        Reason::UnknownTopic => (
            Code::NotFound,
            No,
            Correction,
            4,
            "retries while the metadata lists the topic: a node may learn of it late",
            "list the topics with `plimsoll topic list`",
        ),
        Reason::UnknownPartition => (
            Code::NotFound,
            No,
            Correction,
            4,
            "retries while the metadata lists the partition: a node may learn of it late",
            "list the partitions with `plimsoll partition list`",
        ),
        Reason::TopicExists => (
            Code::AlreadyExists,
            No,
            Correction,
            1,
            "ends with the error",
            "choose another name, or delete the topic with `plimsoll topic delete`",
        ),
        Reason::StaleIncarnation => (
            Code::FailedPrecondition,
            No,
            Leader,
            1,
            "continues at the leader; a storage node registers again",
            "",
        ),
        Reason::NoQuorum => (
            Code::Unavailable,
            Perhaps,
            Controller,
            3,
            "asks the other controllers",
            "more than half of the controllers must run; start those that are down",
        ),
        Reason::ControllerDisk => {
            (Code::ResourceExhausted, No, Time, 20, "waits", "make room on the disk of the controllers")
        }
        Reason::MemoryPressure => (Code::ResourceExhausted, No, Time, 1, "waits", ""),
        Reason::NotControllerLeader => {
            (Code::Unavailable, No, Controller, 1, "asks the leading controller", "")
        }
        Reason::WrongCluster => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends with the error",
            "check the addresses of the controllers",
        ),
        Reason::TimedOut => {
            (Code::DeadlineExceeded, Perhaps, Time, 1, "tries again if the producer is idempotent", "")
        }
        Reason::NoPlacement => (
            Code::Unavailable,
            No,
            Time,
            1,
            "ends with the error",
            "check with `plimsoll disk` which nodes are online and have room",
        ),
        Reason::ShuttingDown => (Code::Unavailable, Perhaps, Leader, 1, "continues at the new leader", ""),
        Reason::UnsupportedProtocol => {
            (Code::FailedPrecondition, No, Correction, 1, "ends with the error", "upgrade the older side")
        }
        Reason::ExpectationFailed => (
            Code::FailedPrecondition,
            No,
            Time,
            1,
            "ends with the error",
            "the state changed in the meantime; check it and repeat the command",
        ),
        Reason::WrongJoinToken => (
            Code::PermissionDenied,
            No,
            Correction,
            7,
            "ends with the error",
            "give the node the cluster's `join_token`",
        ),
        Reason::OutOfService => (
            Code::FailedPrecondition,
            No,
            Leader,
            1,
            "continues at the new leader",
            "bring the node back with `plimsoll spu online`",
        ),
        Reason::FeatureDisabled => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends with the error",
            "upgrade every server, then run `plimsoll cluster finalize`",
        ),
        Reason::OffsetsFull => (
            Code::ResourceExhausted,
            No,
            Correction,
            20,
            "ends with the error; offsets that were committed before can still be updated",
            "delete groups that are not needed with `plimsoll group delete`",
        ),
        Reason::UnknownMember => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "the member stops reading and joins again; with `retry_after` it tries the commit again first",
            "",
        ),
        Reason::NotPartitionOwner => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends with the error: another member has the partition",
            "",
        ),
        Reason::GroupActive => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends with the error",
            "list its members with `plimsoll group describe`",
        ),
        Reason::UnknownGroup => (
            Code::NotFound,
            No,
            Correction,
            4,
            "ends with the error",
            "list the groups with `plimsoll group list`",
        ),
        Reason::InvalidTransactionState => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends with the error",
            "abort the transaction, and begin it again",
        ),
        Reason::CoordinatorBusy => (Code::Unavailable, Perhaps, Time, 1, "waits", ""),
        Reason::UnknownTransactionalId => (
            Code::NotFound,
            No,
            Correction,
            4,
            "ends with the error",
            "list the ids with `plimsoll transaction list`",
        ),
        Reason::OffsetsPending => (Code::Unavailable, No, Time, 1, "waits", ""),
        Reason::TopicFull => (
            Code::ResourceExhausted,
            Perhaps,
            Time,
            20,
            "waits until the groups have read more",
            "let the group catch up, delete it, or raise the size limit of the topic",
        ),
        Reason::TopicProtected => (
            Code::FailedPrecondition,
            No,
            Correction,
            1,
            "ends with the error",
            "if the records may really go, first run `plimsoll topic alter NAME --protection off`",
        ),
        Reason::NotLoggedIn => (
            Code::Unauthenticated,
            No,
            Correction,
            8,
            "ends with the error",
            "correct the login in your profile or environment; `plimsoll profile set --help` lists the ways to log in",
        ),
        Reason::PermissionDenied => (
            Code::PermissionDenied,
            No,
            Correction,
            8,
            "ends with the error",
            "ask an administrator for the permission (`plimsoll acl add`)",
        ),
    };
    Meaning { code, written, help, exit_code, client, remedy }
}

/// True if another controller may accept the same call, or the same controller a little later.
pub fn passes_at_controllers(reason: Reason) -> bool {
    match reason {
        Reason::ShuttingDown | Reason::TimedOut | Reason::MemoryPressure | Reason::NoLeader => true,
        other => meaning(other).help == Help::Controller,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::reason_name;

    fn reasons() -> Vec<Reason> {
        (0..1000).filter_map(|number| Reason::try_from(number).ok()).collect()
    }

    /// Returns the table of the manual, generated from [`meaning`].
    fn page() -> String {
        let mut rows = vec![
            "| reason | gRPC code | outcome | what the SDK does | exit code | what you can do |".to_owned(),
            "|---|---|---|---|---|---|".to_owned(),
        ];
        for reason in reasons().into_iter().filter(|reason| *reason != Reason::Unspecified) {
            let meaning = meaning(reason);
            let code = format!("{:?}", meaning.code);
            let written = match meaning.written {
                Written::No => "`NOT_WRITTEN`",
                Written::Perhaps => "`NOT_WRITTEN` or `UNKNOWN`",
            };
            rows.push(format!(
                "| `{}` | {code} | {written} | {} | {} | {} |",
                reason_name(reason),
                meaning.client,
                meaning.exit_code,
                meaning.remedy,
            ));
        }
        rows.join("\n")
    }

    #[test]
    fn the_manual_has_this_table() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/protocol.md"))
                .unwrap();
        let table = page();
        assert!(manual.contains(&table), "docs/reference/protocol.md must have this table:\n\n{table}\n");
    }

    #[test]
    fn every_reason_has_a_code_that_says_as_much() {
        assert!(reasons().len() > 35);
        for reason in reasons() {
            let meaning = meaning(reason);
            // Proxies and generic clients look only at the gRPC code. It must not suggest a retry that can't
            // succeed.
            let says_later =
                matches!(meaning.code, Code::Unavailable | Code::ResourceExhausted | Code::DeadlineExceeded);
            if says_later && reason != Reason::OffsetsFull {
                assert_ne!(meaning.help, Help::Correction, "{reason:?}");
            }
            assert!(!meaning.client.is_empty(), "{reason:?}");
        }
    }
}
