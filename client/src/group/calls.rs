//! Calls to the coordinator of a group.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use plimsoll_host::retry::Backoff;
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::invalid::Invalid;
use plimsoll_proto::reasons::{Help, meaning};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tonic::{Response, Status};
use tracing::Instrument as _;

use super::error::GroupError;
use crate::client::Client;
use crate::connections::{ANSWER_MAX, Connections};
use crate::error::{AdminError, LastCause};
use crate::refusal::{Outcome, Refusal};
use crate::services::GroupService;
use crate::transaction;

/// Time for one attempt, in addition to the time that the request itself may wait at the server.
pub(super) const ATTEMPT_MAX: Duration = Duration::from_secs(3);
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// Largest number of offsets in one request. The server commits either all offsets of a request or none.
const COMMITTED_AT_ONCE: usize = 64;

/// Returns the node that coordinates a group now, and its address.
pub(super) fn coordinator(client: &Client, group: &str) -> Option<(SpuId, String)> {
    let image = client.metadata();
    let topic = image.topic_by_name(OFFSETS_TOPIC)?;
    let partitions = u32::try_from(topic.partitions.len()).ok()?;
    let index = coordinator_partition(group, partitions);
    let leader = SpuId(topic.partitions.iter().find(|info| info.index == index)?.leader);
    Some((leader, image.address(leader)?.to_owned()))
}

/// Creates the internal topic for offsets if the cluster does not have it yet. The client's metadata may get it only later.
pub(super) async fn ensure_topic(client: &Client) -> Result<(), GroupError> {
    if client.metadata().topic_by_name(OFFSETS_TOPIC).is_some() {
        return Ok(());
    }
    match client.admin().create_topic(OFFSETS_TOPIC, v1::TopicConfig::default()).await {
        Ok(_) => Ok(()),
        Err(AdminError::Refused(refusal)) if refusal.reason() == Reason::TopicExists => Ok(()),
        Err(error) => Err(GroupError::Admin(error)),
    }
}

/// Waits until the client's metadata has the internal topic for offsets.
pub(super) async fn await_topic(client: &Client) -> Result<(), GroupError> {
    let waited = client.shared.call_timeout;
    if client.wait_metadata(waited, |image| image.topic_by_name(OFFSETS_TOPIC).is_some()).await {
        return Ok(());
    }
    Err(GroupError::TimedOut { waited, outcome: Outcome::NotWritten, last: Some(LastCause::NoLeader) })
}

/// Returns whether the same call may succeed at the coordinator of the group's partition, which may be another node by
/// then. A node may not have heard yet of the topic that holds the offsets. An overtaken call is never repeated.
pub(super) fn passes(refusal: &Refusal) -> bool {
    match refusal.reason() {
        Reason::UnknownTopic | Reason::UnknownPartition => true,
        Reason::ExpectationFailed => false,
        Reason::NotLoggedIn => refusal.is_login_delayed(),
        other => meaning(other).help != Help::Correction,
    }
}

/// True if a new coordinator does not know this member yet but waits for it. The member's next heartbeat
/// tells the coordinator which partitions it owns.
fn is_expected(refusal: &Refusal) -> bool {
    refusal.reason() == Reason::UnknownMember && refusal.retry_after().is_some()
}

/// Calls the coordinator and retries until a final answer comes or the client's call timeout passes. Every
/// call is safe to repeat.
pub(super) fn call<T, F, A>(
    client: &Client,
    group: &str,
    ask: F,
) -> impl Future<Output = Result<T, GroupError>>
where
    F: Fn(GroupService) -> A,
    A: Future<Output = Result<Response<T>, Status>>,
{
    call_service(client, group, Connections::group, ask)
}

/// Makes the client of a service at an address.
type Connect<S> = fn(&Connections, &str) -> Result<S, Invalid>;

/// The coordinators that a list must cover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coordinators {
    All,
    /// All but those that the metadata knows to be down.
    Live,
}

/// Asks every coordinator for a list. `ask` also returns the partitions of the offsets topic that the answer covers.
pub(crate) async fn call_all<S, T, A>(
    client: &Client,
    wanted: Coordinators,
    connect: Connect<S>,
    ask: impl Fn(S) -> A,
) -> Result<Vec<T>, GroupError>
where
    A: Future<Output = Result<(Vec<T>, Vec<u32>), Status>>,
{
    let clock = &client.shared.host.clock;
    let deadline = clock.now().saturating_add(client.shared.call_timeout);
    loop {
        let image = client.metadata();
        let Some(topic) = image.topic_by_name(OFFSETS_TOPIC) else { return Ok(Vec::new()) };
        let mut all = Vec::new();
        let mut last = Some(LastCause::NoLeader);
        let covered =
            || topic.partitions.iter().filter(|info| wanted == Coordinators::All || !image.is_down(info));
        let mut missing: Vec<u32> = covered().map(|info| info.index).collect();
        let mut leaders: Vec<u32> = covered().map(|info| info.leader).collect();
        leaders.sort_unstable();
        leaders.dedup();
        for leader in leaders {
            let Some(address) = image.address(SpuId(leader)) else { continue };
            let Ok(service) = connect(&client.shared.connections, address) else { continue };
            match clock.timeout(ANSWER_MAX, ask(service)).await {
                Ok(Ok((found, partitions))) => {
                    missing.retain(|index| !partitions.contains(index));
                    all.extend(found);
                }
                Ok(Err(status)) => match refusal_of(&status) {
                    Some(refusal) if !passes(&refusal) => {
                        return Err(GroupError::Refused(refusal));
                    }
                    Some(refusal) => last = Some(LastCause::Refused(refusal)),
                    None => last = Some(LastCause::of_status(SpuId(leader), address, &status)),
                },
                Err(_) => last = Some(LastCause::Unanswered { spu: SpuId(leader) }),
            }
        }
        if missing.is_empty() {
            return Ok(all);
        }
        if clock.now() >= deadline {
            let (waited, outcome) = (client.shared.call_timeout, Outcome::NotWritten);
            return Err(GroupError::TimedOut { waited, outcome, last });
        }
        pause(client, Duration::from_millis(100)).await;
    }
}

/// As [`call`], for any service of a coordinator. `group` may also be a transactional id.
pub(crate) async fn call_service<S, T, A>(
    client: &Client,
    group: &str,
    connect: Connect<S>,
    ask: impl Fn(S) -> A,
) -> Result<T, GroupError>
where
    A: Future<Output = Result<Response<T>, Status>>,
{
    let shared = &client.shared;
    let (clock, waited) = (&shared.host.clock, shared.call_timeout);
    let deadline = clock.now().saturating_add(waited);
    ensure_topic(client).await?;
    let mut backoff = Backoff::new(BACKOFF_FIRST, BACKOFF_MAX, &shared.host.random);
    let (mut last, mut outcome) = (None, Outcome::NotWritten);
    let mut hint = None;
    loop {
        let coordinator = hint.take().or_else(|| coordinator(client, group));
        let connection = coordinator.and_then(|(spu, at)| {
            let groups = connect(&shared.connections, &at).ok()?;
            Some((spu, at, groups))
        });
        if let Some((spu, at, groups)) = connection {
            let limit = deadline.saturating_sub(clock.now()).min(ATTEMPT_MAX + shared.call_timeout / 4);
            match clock.timeout(limit, ask(groups)).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => match refusal_of(&status) {
                    Some(refusal) if passes(&refusal) || is_expected(&refusal) => {
                        if refusal.outcome() == Outcome::Unknown {
                            outcome = Outcome::Unknown;
                        }
                        hint = refusal.leader().map(|(spu, address)| (spu, address.to_owned()));
                        last = Some(LastCause::Refused(refusal));
                    }
                    Some(refusal) => return Err(refused(refusal)),
                    None => {
                        outcome = Outcome::Unknown;
                        last = Some(LastCause::of_status(spu, &at, &status));
                    }
                },
                Err(_) => {
                    outcome = Outcome::Unknown;
                    // If the deadline cut this attempt short, the earlier cause says more.
                    last = last.filter(|_| limit < ATTEMPT_MAX).or(Some(LastCause::Unanswered { spu }));
                }
            }
        } else {
            last = Some(LastCause::NoLeader);
        }
        if clock.now() >= deadline {
            return Err(GroupError::TimedOut { waited, outcome, last });
        }
        pause(client, backoff.next_pause()).await;
    }
}

/// Waits for `pause`, or until the metadata changes.
pub(super) async fn pause(client: &Client, pause: Duration) {
    let mut images = client.watch_metadata();
    images.mark_unchanged();
    // In both cases the caller tries again.
    drop(client.shared.host.clock.timeout(pause, images.changed()).await);
}

/// Returns the refusal in a status, if there is one. A node that is too old for groups also counts as a
/// refusal.
pub(super) fn refusal_of(status: &Status) -> Option<Refusal> {
    let typed = ErrorDetail::from_status(status);
    let old = || {
        let why = "the storage node that coordinates this is too old for it; upgrade it";
        (status.code() == tonic::Code::Unimplemented)
            .then(|| ErrorDetail::not_written(Reason::UnsupportedProtocol, why))
    };
    typed.or_else(old).map(Refusal::new)
}

pub(super) fn refused(refusal: Refusal) -> GroupError {
    match refusal.reason() {
        Reason::UnknownMember | Reason::NotPartitionOwner => GroupError::Lost(refusal),
        _ => GroupError::Refused(refusal),
    }
}

/// Offsets by partition, each with the leader epoch of the record before it.
pub(crate) type Offsets = BTreeMap<PartitionId, (u64, u32)>;

/// The member that commits, with the number of its commit. The default stands for a caller that is not a
/// member.
#[derive(Clone, Debug, Default)]
pub(super) struct Committer {
    pub(super) member_id: String,
    pub(super) member_epoch: u64,
    pub(super) sequence: u64,
}

/// Commits offsets. When the call returns, they are on the disk of every in-sync copy.
pub(super) async fn commit(
    client: Client,
    group: String,
    by: Committer,
    offsets: Offsets,
) -> Result<(), GroupError> {
    let span = tracing::debug_span!("commit", group = %group, partitions = offsets.len());
    send_commits(client, group, by, offsets).instrument(span).await
}

/// Returns the offsets in parts, each for one request.
pub(super) fn parts(offsets: &Offsets) -> Vec<Vec<v1::CommittedOffset>> {
    let all: Vec<v1::CommittedOffset> = offsets
        .iter()
        .map(|(partition, &(offset, leader_epoch))| v1::CommittedOffset {
            topic_id: partition.topic_id.to_bytes(),
            partition: partition.index,
            offset,
            leader_epoch,
            ..v1::CommittedOffset::default()
        })
        .collect();
    all.chunks(COMMITTED_AT_ONCE).map(<[_]>::to_vec).collect()
}

async fn send_commits(
    client: Client,
    group: String,
    by: Committer,
    offsets: Offsets,
) -> Result<(), GroupError> {
    for part in parts(&offsets) {
        let request = v1::CommitOffsetsRequest {
            group: group.clone(),
            member_id: by.member_id.clone(),
            offsets: part,
            timeout_ms: 0,
            sequence: by.sequence,
            member_epoch: by.member_epoch,
            copied_at_version: 0,
        };
        call(&client, &group, |mut groups| {
            let request = request.clone();
            async move { groups.commit_offsets(request).await }
        })
        .await?;
    }
    Ok(())
}

/// Returns the committed offsets of these partitions. An empty list stands for all partitions. With `stable`, waits until no
/// open transaction has an offset for them.
pub(super) async fn fetch(
    client: &Client,
    group: &str,
    partitions: &[PartitionId],
    stable: bool,
) -> Result<BTreeMap<PartitionId, u64>, GroupError> {
    let mut topics: BTreeMap<TopicId, Vec<u32>> = BTreeMap::new();
    for partition in partitions {
        topics.entry(partition.topic_id).or_default().push(partition.index);
    }
    let topic =
        |(id, partitions): (TopicId, Vec<u32>)| v1::TopicPartitions { topic_id: id.to_bytes(), partitions };
    let request = v1::FetchOffsetsRequest {
        group: group.to_owned(),
        partitions: topics.into_iter().map(topic).collect(),
    };
    let answer = if stable {
        Box::pin(transaction::call(client, group, request, |mut service, request| async move {
            service.fetch_stable_offsets(request).await
        }))
        .await?
    } else {
        call(client, group, |mut groups| {
            let request = request.clone();
            async move { groups.fetch_offsets(request).await }
        })
        .await?
    };
    let committed = |offset: &v1::CommittedOffset| {
        let topic_id = TopicId::from_slice(&offset.topic_id).ok()?;
        Some((PartitionId { topic_id, index: offset.partition }, offset.offset))
    };
    Ok(answer.offsets.iter().filter_map(committed).collect())
}

/// Returns separate connections for the heartbeat task.
pub(super) fn connections(client: &Client) -> Connections {
    client.shared.connections.separate()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::MockCluster;

    #[tokio::test]
    async fn metadata_that_lags_behind_the_topic_for_offsets_gives_no_empty_list() {
        let cluster = MockCluster::start(&["t"]).await;
        cluster.name_group("billing");
        cluster.refuse_admin_calls(ErrorDetail::not_written(Reason::TopicExists, "it exists"));
        let builder = Client::builder().controllers(cluster.client.shared.controllers());
        let client = builder.call_timeout(Duration::from_secs(1)).build().await.expect("built");

        let error = client.list_groups().await.expect_err("billing is a group");
        assert!(error.is_retryable(), "{error}");
    }
}
