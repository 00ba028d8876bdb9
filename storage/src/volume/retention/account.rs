//! Gives the [account of holds](crate::space::holds) the facts of each log.

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::SpaceHold;

use super::facts_of;
use crate::log::CleaningHold;
use crate::space::holds::{self, Shrinking};
use crate::space::{Account, ReplicaFacts};
use crate::volume::ReplicaGuards;
use crate::volume::cleaner::schedule;
use crate::volume::context::Context;
use crate::volume::logs::{Entry, Logs};

pub(super) fn of_all(logs: &Logs, guards: &ReplicaGuards, cx: &Context) -> Vec<(PartitionId, Account)> {
    let of_log = |(partition, entry): (&PartitionId, &Entry)| {
        let facts =
            ReplicaFacts { shrinking: shrinking(entry, cx), ..facts_of(*partition, entry, guards, cx) };
        (*partition, holds::account(&facts))
    };
    logs.iter().filter(|(_, entry)| entry.is_configured()).map(of_log).collect()
}

pub(super) fn shrinking(entry: &Entry, cx: &Context) -> Shrinking {
    if let Some(tiering) = entry.log().settings().tiering {
        let settled_end = entry.log().transactions().settled_end();
        return Shrinking::Eviction { uploaded_to: tiering.uploaded_to, settled_end };
    }
    let Some(cleaning) = schedule::view(entry, cx) else { return Shrinking::None };
    let hold = match cleaning.hold {
        None => SpaceHold::LiveKeys,
        Some(CleaningHold::Off | CleaningHold::Clock) => SpaceHold::Clock,
        Some(CleaningHold::NoRoom) => SpaceHold::CleaningRoom,
        Some(CleaningHold::Damaged | CleaningHold::Stopped(_)) => SpaceHold::Repair,
        Some(CleaningHold::Uncommitted) => SpaceHold::Uncommitted,
        Some(CleaningHold::Unread) => SpaceHold::Unread,
        Some(CleaningHold::OpenTransaction) => SpaceHold::Transaction,
        Some(CleaningHold::MinLag) => SpaceHold::CompactionLag,
        Some(CleaningHold::Replicas) => SpaceHold::Tombstones,
    };
    let freeable_bytes = if hold == SpaceHold::CleaningRoom { 0 } else { cleaning.freeable_bytes };
    Shrinking::Cleaning { freeable_bytes, hold }
}
