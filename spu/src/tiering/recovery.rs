//! Fills an unused cluster from a back-up in its object store (`docs/rfcs/0058-recovery.md`). Each step is safe to repeat.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_host::{ChannelOptions, Task};
use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::ids::{ClusterId, PartitionId, SpuId, TopicId};
use plimsoll_proto::queue::QueueState;
use plimsoll_proto::v1::group_client::GroupClient;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, change_backup_request::Step};
use plimsoll_tier::{StoreError, Tier};
use tokio::sync::{mpsc, watch};

use super::reports::Reports;
use crate::runtime::RecoveryCall;

/// Clients wait 5 s for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The recovery ends with the error of a step that fails for this long.
const STEP_MAX: Duration = Duration::from_secs(30);
const AGAIN: Duration = Duration::from_millis(250);
const AT_ONCE: usize = 16;
/// So that a commit fits the smallest offset store.
const OFFSETS_A_COMMIT: usize = 16;

type Outcome = Result<v1::RecoverResponse, ErrorDetail>;

struct Running {
    request: v1::RecoverRequest,
    outcome: watch::Receiver<Outcome>,
    _task: Task,
}

/// Works for the latest request, and tells its result to each repetition of it.
pub(super) async fn serve(reports: Reports, tier: Arc<Tier>, mut calls: mpsc::Receiver<RecoveryCall>) {
    let mut latest: Option<Running> = None;
    while let Some((request, reply)) = calls.recv().await {
        latest.take_if(|running| running.request != request);
        let running = latest.get_or_insert_with(|| {
            let (tell, outcome) = watch::channel(Ok(v1::RecoverResponse::default()));
            let recovery =
                Recovery { reports: reports.clone(), tier: tier.clone(), request: request.clone() };
            let work = async move { drop(tell.send_replace(Box::pin(recovery.run()).await)) };
            Running { request, outcome, _task: reports.host.tasks.spawn("recover", work) }
        });
        let _ = reports.host.clock.timeout(ANSWER_MAX, running.outcome.changed()).await;
        drop(reply.send(running.outcome.borrow().clone()));
    }
}

struct Recovery {
    reports: Reports,
    tier: Arc<Tier>,
    request: v1::RecoverRequest,
}

impl Recovery {
    async fn run(self) -> Outcome {
        self.read(|| self.tier.store.verify()).await?;
        let (folder, backups) = (self.folder().await?, &self.tier.backups);
        let mut catalog = self.read(|| backups.catalog(folder)).await?;
        let mut groups = self.read(|| backups.groups(folder)).await?;
        let mut claim = self.request.take_over.then(v1::StoreClaim::default);
        self.send(Step::Check(start(folder, claim, &catalog))).await?;
        if self.request.dry_run {
            return Ok(summary(folder, &catalog, &groups));
        }
        if self.request.take_over {
            claim = Some(self.read(|| backups.fence(folder)).await?);
            // The old cluster may have run until now.
            catalog = self.read(|| backups.catalog(folder)).await?;
            groups = self.read(|| backups.groups(folder)).await?;
        }
        let found = summary(folder, &catalog, &groups);
        self.send(Step::Begin(start(folder, claim, &catalog))).await?;
        let mut topics =
            stream::iter(catalog.topics).map(|topic| self.with_logs(folder, topic)).buffered(AT_ONCE);
        // One after the other, so that each placement sees the ones before it.
        while let Some(topic) = topics.try_next().await? {
            self.send(Step::Topic(topic)).await?;
        }
        stream::iter(groups).map(Ok).try_for_each_concurrent(AT_ONCE, |group| self.commit(group)).await?;
        self.send(Step::Finish(catalog.access.unwrap_or_default())).await?;
        Ok(found)
    }

    async fn folder(&self) -> Result<ClusterId, ErrorDetail> {
        let (mut all, wanted) = (self.read(|| self.tier.backups.folders()).await?, &self.request.folder);
        all.retain(|folder| *folder != self.reports.node.cluster_id());
        let names: Vec<_> = all.iter().map(ToString::to_string).collect();
        all.retain(|folder| wanted.is_empty() || wanted.parse().ok() == Some(*folder));
        match (&all[..], self.tier.store.url()) {
            ([folder], _) => Ok(*folder),
            (_, url) if names.is_empty() => Err(invalid(format!("{url} has no back-up of another cluster"))),
            (_, url) => {
                Err(invalid(format!("{url} has the back-ups {}; choose one with --from", names.join(", "))))
            }
        }
    }

    async fn with_logs(&self, folder: ClusterId, topic: v1::TopicInfo) -> Result<v1::TopicInfo, ErrorDetail> {
        let topic_id = TopicId::from_slice(&topic.topic_id).map_err(|error| invalid(error.to_string()))?;
        let recovered = stream::iter(topic.partitions).map(|known| async move {
            let partition = PartitionId { topic_id, index: known.index };
            let log = self.read(|| self.tier.backups.log(folder, partition, &known)).await?;
            Ok::<_, ErrorDetail>(v1::PartitionInfo { remote: Some(Box::new(log)), ..Default::default() })
        });
        Ok(v1::TopicInfo { partitions: recovered.buffered(AT_ONCE).try_collect().await?, ..topic })
    }

    /// Gives a group its offsets, but none behind the end of a recovered log.
    async fn commit(&self, group: v1::CommitOffsetsRequest) -> Result<(), ErrorDetail> {
        let image = self.reports.image();
        let lowered = |stored: v1::CommittedOffset| {
            let partition = PartitionId {
                topic_id: TopicId::from_slice(&stored.topic_id).ok()?,
                index: stored.partition,
            };
            let end = image.partition(&partition)?.remote.as_ref()?.covered_to().get();
            let metadata = QueueState::parse(&stored.metadata).map_or(stored.metadata, |mut queue| {
                queue.marks.truncate(end.saturating_sub(stored.offset).try_into().unwrap_or(usize::MAX));
                queue.to_string()
            });
            Some(v1::CommittedOffset { offset: stored.offset.min(end), metadata, ..stored })
        };
        // Only old Kafka consumers can commit without a group.
        let offsets: Vec<_> =
            group.offsets.into_iter().filter(|_| !group.group.is_empty()).filter_map(lowered).collect();
        for some in offsets.chunks(OFFSETS_A_COMMIT) {
            let request = v1::CommitOffsetsRequest {
                group: group.group.clone(),
                offsets: some.to_vec(),
                ..Default::default()
            };
            let committed = self.patiently(|_| true, || self.commit_once(request.clone())).await;
            committed.map_err(|why| {
                unfinished(format!("the group {} does not take its offsets: {why}", group.group))
            })?;
        }
        Ok(())
    }

    async fn commit_once(&self, request: v1::CommitOffsetsRequest) -> Result<(), String> {
        let (image, host) = (self.reports.image(), &self.reports.host);
        let coordinator = || {
            let stores = &image.topic_by_name(OFFSETS_TOPIC)?.partitions;
            let index = coordinator_partition(&request.group, stores.len().try_into().ok()?);
            let address = image.address(SpuId(stores.iter().find(|it| it.index == index)?.leader))?;
            host.network.channel(address, &ChannelOptions::default()).ok()
        };
        let mut client = GroupClient::new(coordinator().ok_or("it has no coordinator")?);
        let answer = host
            .clock
            .timeout(STEP_MAX, client.commit_offsets(request))
            .await
            .map_err(|it| it.to_string())?;
        answer.map(drop).map_err(|status| status.message().to_owned())
    }

    async fn send(&self, step: Step) -> Result<(), ErrorDetail> {
        let passes = |detail: &ErrorDetail| {
            matches!(detail.reason(), Reason::NoQuorum | Reason::NoPlacement | Reason::TopicExists)
        };
        self.patiently(passes, || self.reports.change_backup(step.clone())).await.map(drop)
    }

    async fn read<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, ErrorDetail> {
        let passes = |error: &StoreError| !matches!(error, StoreError::Damaged(_));
        self.patiently(passes, read).await.map_err(|error| unfinished(error.to_string()))
    }

    async fn patiently<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        passes: impl Fn(&E) -> bool,
        step: impl Fn() -> F,
    ) -> Result<T, E> {
        let clock = &self.reports.host.clock;
        let until = clock.now() + STEP_MAX;
        loop {
            match step().await {
                Err(error) if passes(&error) && clock.now() < until => {}
                outcome => return outcome,
            }
            clock.sleep(AGAIN).await;
        }
    }
}

fn start(folder: ClusterId, claim: Option<v1::StoreClaim>, catalog: &v1::BackupCatalog) -> v1::RecoveryStart {
    let (settings, quotas) = (catalog.settings.clone(), catalog.quotas.clone());
    v1::RecoveryStart {
        folder: folder.to_bytes(),
        claim,
        has_users: catalog.access.is_some(),
        replicas_max: catalog
            .topics
            .iter()
            .filter_map(|topic| Some(topic.config?.replicas))
            .max()
            .unwrap_or(0),
        catalog: Some(v1::BackupCatalog { topics: Vec::new(), access: None, settings, quotas, ..*catalog }),
    }
}

fn summary(
    folder: ClusterId,
    catalog: &v1::BackupCatalog,
    groups: &[v1::CommitOffsetsRequest],
) -> v1::RecoverResponse {
    let count = |items: usize| u64::try_from(items).unwrap_or(u64::MAX);
    let copied =
        catalog.topics.iter().filter(|topic| topic.config.is_some_and(|config| !config.remote_storage));
    v1::RecoverResponse {
        is_done: true,
        folder: folder.to_string(),
        complete_ms: catalog.complete_ms,
        topics: count(catalog.topics.len()),
        groups: count(groups.len()),
        users: catalog.access.as_ref().map_or(0, |access| count(access.users.len())),
        download_bytes: copied
            .flat_map(|topic| &topic.partitions)
            .filter_map(|it| Some(it.remote.as_ref()?.bytes))
            .sum(),
    }
}

fn invalid(why: String) -> ErrorDetail {
    ErrorDetail::not_written(Reason::InvalidArgument, why)
}

fn unfinished(why: String) -> ErrorDetail {
    ErrorDetail::unknown(Reason::TimedOut, why + "; remove the cause, and run the same command again")
}
