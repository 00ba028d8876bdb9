//! Network calls of a member while the assignment of its group changes. A call continues where it was if the
//! application stops waiting for it.

use std::collections::{BTreeMap, BTreeSet};

use futures::FutureExt as _;
use futures::future::BoxFuture;
use plimsoll_proto::ids::PartitionId;
use tracing::Instrument as _;

use super::calls::{self, Committer, Offsets};
use super::error::GroupError;
use crate::client::Client;

/// A call in progress.
pub(super) type Step = BoxFuture<'static, StepDone>;

/// The result of a [`Step`].
pub(super) enum StepDone {
    /// The commit for the partitions that are given up has ended.
    GaveUp { partitions: BTreeSet<PartitionId>, committed: Result<(), GroupError> },
    /// The start offsets of new partitions are known.
    Found { partitions: Vec<PartitionId>, offsets: Result<BTreeMap<PartitionId, u64>, GroupError> },
}

/// Commits `offsets` for partitions that the member gives up. The commit `before`, if any, finishes first.
pub(super) fn give_up(
    client: Client,
    group: String,
    by: Committer,
    partitions: BTreeSet<PartitionId>,
    offsets: BoxFuture<'static, Offsets>,
    before: Option<BoxFuture<'static, Result<(), GroupError>>>,
) -> Step {
    let span = tracing::debug_span!("rebalance", group = %group, given_up = partitions.len());
    let step = async move {
        if let Some(before) = before {
            // The older commit must not arrive after this one.
            let _superseded = before.await;
        }
        let offsets = offsets.await;
        let committed =
            if offsets.is_empty() { Ok(()) } else { calls::commit(client, group, by, offsets).await };
        StepDone::GaveUp { partitions, committed }
    };
    step.instrument(span).boxed()
}

pub(super) fn find(client: Client, group: String, partitions: Vec<PartitionId>, stable: bool) -> Step {
    let span = tracing::debug_span!("rebalance", group = %group, assigned = partitions.len());
    let step = async move {
        let offsets = calls::fetch(&client, &group, &partitions, stable).await;
        StepDone::Found { partitions, offsets }
    };
    step.instrument(span).boxed()
}
