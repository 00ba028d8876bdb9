//! Administrative calls to the leading controller.

use std::any::Any;
use std::future::Future;
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use plimsoll_host::retry::Backoff;
use plimsoll_proto::feature::Feature;
use plimsoll_proto::ids::{MetadataVersion, ProducerEpoch, ProducerId, SpuId, TopicId};
use plimsoll_proto::reasons::passes_at_controllers;
use plimsoll_proto::settings::named_groups;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tonic::{Response, Status};
use tracing::Instrument as _;

use crate::client::Client;
use crate::error::{AdminError, ControllerAttempt, ControllerFailure, Hindrances};
use crate::quorum::Leaderless;
use crate::refusal::{Outcome, Refusal};
use crate::services::{AdminService, Attempt};

/// Administrative calls. Each call goes to the leading controller. If the leader changes or does not answer,
/// the call finds the new leader and retries until its deadline: the client's [call
/// timeout](crate::ClientBuilder::call_timeout), unless [`Admin::timeout`] sets another.
///
/// Cancel safety: a dropped call may still take effect.
///
/// ```
/// use plimsoll_client::{Client, Reason, TopicSettings};
///
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/doc/cluster.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// #     with_cluster(3, |cluster| example(cluster.client))
/// # }
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let config = TopicSettings::new().partitions(3).replicas(3).min_in_sync(2).build();
/// match client.admin().create_topic("delays", config).await {
///     Ok(id) => println!("created as {id}"),
///     Err(error) if error.reason() == Some(Reason::TopicExists) => println!("it is there already"),
///     Err(error) => return Err(error.into()),
/// }
/// # assert_eq!(client.admin().describe_topic("delays").await?.partitions.len(), 3);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Admin {
    pub(crate) client: Client,
    pub(crate) timeout: Duration,
    pub(crate) may_open: bool,
}

/// Time for one attempt. After that the other controllers are asked.
const ATTEMPT_MAX: Duration = Duration::from_secs(5);
/// Time for one attempt to create a topic: the controller may first wait up to 10 s for nodes to join.
const CREATE_ATTEMPT_MAX: Duration = Duration::from_secs(15);
/// Longest wait for a change to appear in this client's metadata.
const VISIBLE_MAX: Duration = Duration::from_secs(5);

enum Answer {
    Done(AnyAnswer),
    Final(Refusal),
    /// `sent` is false only if the request certainly never left this client.
    Again {
        failure: ControllerFailure,
        sent: bool,
    },
}

/// The answer of any call. Without its type, one copy of the code for retries serves all calls.
type AnyAnswer = Box<dyn Any + Send>;
type Ask<'a> = dyn Fn(AdminService) -> Attempt<'static, AnyAnswer> + Sync + 'a;

fn untyped<T, A>(ask: impl Fn(AdminService) -> A) -> impl Fn(AdminService) -> Attempt<'static, AnyAnswer>
where
    T: Send + 'static,
    A: Future<Output = Result<Response<T>, Status>> + Send + 'static,
{
    move |admin| {
        let attempt = ask(admin);
        Box::pin(async move { Ok(attempt.await?.map(|answer| Box::new(answer) as AnyAnswer)) })
    }
}

fn typed<T: 'static>(answer: AnyAnswer) -> T {
    *answer.downcast().expect("an answer has the type of its call")
}

impl Admin {
    pub(crate) fn new(client: Client) -> Self {
        let timeout = client.shared.call_timeout;
        Self { client, timeout, may_open: false }
    }

    /// Sets the deadline of each call, retries included.
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = limit;
        self
    }

    /// Lowers the deadline of each call to `limit`, if it is longer.
    #[must_use]
    pub fn timeout_at_most(mut self, limit: Duration) -> Self {
        self.timeout = self.timeout.min(limit);
        self
    }

    /// Creates a topic. When the call returns, this client's metadata already contains the topic, unless the
    /// metadata lags by more than 5 s. For zeros in `config` the controllers use their defaults. Replicas on nodes that are
    /// full or down begin outside the in-sync set, and join by themselves.
    ///
    /// # Errors
    /// `TOPIC_EXISTS`, `INVALID_TOPIC`, `INVALID_ARGUMENT`: correct the request. `NO_PLACEMENT`: too few
    /// storage nodes, or none with room. `CONTROLLER_DISK`, `NO_QUORUM`: retry later.
    pub async fn create_topic(
        &self,
        name: impl Into<String>,
        config: v1::TopicConfig,
    ) -> Result<TopicId, AdminError> {
        let request =
            v1::CreateTopicRequest { name: name.into(), config: Some(config), ..Default::default() };
        self.create(request).await
    }

    /// As [`Admin::create_topic`], for a topic that keeps its unread records only for these groups. It keeps all records for a
    /// group that has not run yet. `config` needs `keeps_unread`, unless there are no groups.
    ///
    /// # Errors
    /// Also `FEATURE_DISABLED`.
    pub async fn create_topic_for_groups(
        &self,
        name: impl Into<String>,
        config: v1::TopicConfig,
        groups: &[&str],
    ) -> Result<TopicId, AdminError> {
        let mut request =
            v1::CreateTopicRequest { name: name.into(), config: Some(config), ..Default::default() };
        named_groups::note(&mut request.kafka_settings, &groups.join(","));
        self.allow_groups(&groups.join(","))?;
        self.create(request).await
    }

    /// Checks that the cluster can name the groups of a topic. Controllers of version 0.3 would ignore the names.
    #[doc(hidden)]
    pub fn allow_groups(&self, names: &str) -> Result<(), AdminError> {
        let level = self.client.metadata().feature_level;
        match level.require(Feature::NamedGroups) {
            Err(detail) if !names.is_empty() => Err(AdminError::Refused(Refusal::new(*detail))),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    pub(crate) async fn create(&self, request: v1::CreateTopicRequest) -> Result<TopicId, AdminError> {
        let mut unknown = false;
        let sent = request.clone();
        let created = self
            .call_for(CREATE_ATTEMPT_MAX, &mut unknown, move |mut admin| {
                let request = sent.clone();
                async move { admin.create_topic(request).await }
            })
            .await;
        match created {
            Ok(created) => {
                self.visible(created.version).await;
                topic_id(&created.topic_id)
            }
            // An earlier attempt, whose answer was lost, may have created the topic.
            Err(AdminError::Refused(refusal)) if unknown && refusal.reason() == Reason::TopicExists => {
                let topic = self.describe_topic(&request.name).await?;
                let same = topic.config.as_ref().is_some_and(|found| {
                    let asked = request.config.as_ref();
                    asked.is_some_and(|a| {
                        (a.partitions == 0 || a.partitions == found.partitions)
                            && (a.replicas == 0 || a.replicas == found.replicas)
                    })
                });
                if same { topic_id(&topic.topic_id) } else { Err(AdminError::Refused(refusal)) }
            }
            Err(error) => Err(error),
        }
    }

    /// Deletes a topic and all its records. When the call returns, the topic is gone from this client's
    /// metadata, unless the metadata lags by more than 5 s. Each storage node frees the space when it learns
    /// of the deletion.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC` when the topic does not exist. `NO_QUORUM`: retry later.
    pub async fn delete_topic(&self, name: impl Into<String>) -> Result<(), AdminError> {
        let name = name.into();
        let mut unknown = false;
        let deleted = self
            .call(&mut unknown, move |mut admin| {
                let request = v1::DeleteTopicRequest { name: name.clone() };
                async move { admin.delete_topic(request).await }
            })
            .await;
        match deleted {
            Ok(deleted) => {
                self.visible(deleted.version).await;
                Ok(())
            }
            // An earlier attempt, whose answer was lost, has deleted the topic.
            Err(AdminError::Refused(refusal)) if unknown && refusal.reason() == Reason::UnknownTopic => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// All topics.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn list_topics(&self) -> Result<Vec<v1::TopicInfo>, AdminError> {
        let (mut topics, mut after): (Vec<v1::TopicInfo>, _) = (Vec::new(), bytes::Bytes::new());
        loop {
            let request = v1::ListTopicsRequest { in_parts: true, after_topic_id: after };
            let asking = |mut admin: AdminService| {
                let request = request.clone();
                async move { admin.list_topics(request).await }
            };
            let part = self.call(&mut false, asking).await?;
            after = part.topics.last().map(|last| last.topic_id.clone()).unwrap_or_default();
            topics.extend(part.topics);
            if !part.more || after.is_empty() {
                return Ok(topics);
            }
        }
    }

    /// Returns one topic with its partitions.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC` when the topic does not exist.
    pub async fn describe_topic(&self, name: impl Into<String>) -> Result<v1::TopicInfo, AdminError> {
        let name = name.into();
        let answer = self
            .call(&mut false, move |mut admin| {
                let request = v1::DescribeTopicRequest { name: name.clone() };
                async move { admin.describe_topic(request).await }
            })
            .await?;
        answer.topic.ok_or_else(|| AdminError::Malformed("the answer has no topic".to_owned()))
    }

    /// Returns the state of the controllers, the storage nodes and their volumes, and counts of unhealthy
    /// partitions.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn cluster_status(&self) -> Result<v1::ClusterStatusResponse, AdminError> {
        self.call(&mut false, |mut admin| async move {
            admin.cluster_status(v1::ClusterStatusRequest::default()).await
        })
        .await
    }

    /// Waits until each online storage node knows all changes so far, for at most 2 s. Returns the nodes that did not
    /// confirm in that time.
    ///
    /// Changes of topics, users, quotas and settings wait like this by themselves. Use this call after the cluster has
    /// changed something by itself, such as a leader.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn await_nodes(&self) -> Result<Vec<SpuId>, AdminError> {
        let ask = |mut admin: AdminService| async move { admin.await_nodes(v1::AwaitNodesRequest {}).await };
        Ok(self.call(&mut false, ask).await?.spus_behind.into_iter().map(SpuId).collect())
    }

    /// Returns the cluster state as one controller knows it, whether or not it leads. A controller that runs
    /// but no longer takes part in consensus also answers; the `failure` of its own entry gives the reason.
    ///
    /// # Errors
    /// `NoController` when it does not answer within the deadline.
    pub async fn status_of_controller(&self, address: &str) -> Result<v1::ClusterStatusResponse, AdminError> {
        let ask = |mut admin: AdminService| async move {
            admin.cluster_status(v1::ClusterStatusRequest { stale: true }).await
        };
        self.ask_only(address, ask).await
    }

    /// Asks one controller once, whether or not it leads.
    pub(crate) async fn ask_only<T, F, A>(&self, address: &str, ask: F) -> Result<T, AdminError>
    where
        T: Send + 'static,
        F: Fn(AdminService) -> A + Send + Sync,
        A: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let ask = untyped(ask);
        match self.ask(address.to_owned(), self.timeout.min(ATTEMPT_MAX), &ask).await {
            (_, Answer::Done(answer)) => Ok(typed(answer)),
            (_, Answer::Final(refusal)) => Err(AdminError::Refused(refusal)),
            (address, Answer::Again { failure, .. }) => {
                let attempts = vec![ControllerAttempt { address, failure }];
                Err(AdminError::NoController { outcome: Outcome::NotWritten, attempts })
            }
        }
    }

    /// Removes a storage node from the cluster. The node must be offline and hold no replica. With `dry_run`
    /// the call only checks this. If the node is started again, it joins as a new node.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`: the node does not exist. `EXPECTATION_FAILED`: the node runs, or partitions have
    /// replicas on it; drain it first.
    pub async fn remove_spu(&self, spu: SpuId, dry_run: bool) -> Result<(), AdminError> {
        let mut unknown = false;
        let request = v1::RemoveSpuRequest { spu_id: spu.0, dry_run };
        let removed =
            self.call(&mut unknown, move |mut admin| async move { admin.remove_spu(request).await }).await;
        match removed {
            Ok(removed) => {
                self.visible(removed.version).await;
                Ok(())
            }
            // An earlier attempt, whose answer was lost, has removed the node.
            Err(AdminError::Refused(refusal)) if unknown && refusal.reason() == Reason::InvalidArgument => {
                Ok(())
            }
            Err(error) => Err(error),
        }
    }

    /// Returns cluster events after the Raft index `after`, oldest first, at most `limit`. [`Admin::event_history`]
    /// reads up to the newest event, and tells if events were dropped.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn list_events(&self, after: u64, limit: u32) -> Result<Vec<v1::ClusterEvent>, AdminError> {
        let answer = self
            .call(&mut false, move |mut admin| async move {
                admin.list_events(v1::ListEventsRequest { after_index: after, limit }).await
            })
            .await?;
        Ok(answer.events)
    }

    /// Returns how many events of each kind there were, and the current alerts: one for each node or volume
    /// that is out of service. Every controller gives the same answer.
    ///
    /// # Errors
    /// [`AdminError`]; nothing was changed.
    pub async fn metrics(&self) -> Result<v1::MetricsResponse, AdminError> {
        let asking = |mut admin: AdminService| async move { admin.metrics(v1::MetricsRequest {}).await };
        self.call(&mut false, asking).await
    }

    /// Allocates a producer id that no other producer has.
    pub(crate) async fn init_producer(&self) -> Result<(ProducerId, ProducerEpoch), AdminError> {
        let answer =
            self.call(&mut false, |mut admin| async move {
                admin.init_producer(v1::InitProducerRequest {}).await
            })
            .await?;
        let epoch = i16::try_from(answer.producer_epoch).ok().filter(|epoch| *epoch >= 0);
        match epoch {
            Some(epoch) if answer.producer_id >= 0 => {
                Ok((ProducerId(answer.producer_id), ProducerEpoch(epoch)))
            }
            _ => Err(AdminError::Malformed("the producer id or epoch is out of range".to_owned())),
        }
    }

    pub(crate) async fn visible(&self, version: u64) {
        // The call succeeded even if the metadata lags.
        let _seen =
            self.client.wait_metadata(VISIBLE_MAX, |image| image.version >= MetadataVersion(version)).await;
    }

    /// Asks all controllers at once, leader or not, and returns the answer with the greatest `key`.
    pub(crate) async fn newest<T, F, A>(&self, ask: F, key: impl Fn(&T) -> u64) -> Result<T, AdminError>
    where
        T: Send + 'static,
        F: Fn(AdminService) -> A + Send + Sync,
        A: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        let limit = self.timeout.min(ATTEMPT_MAX);
        let controllers = self.client.shared.controllers();
        let ask = untyped(ask);
        let asked = controllers.into_iter().map(|address| self.ask(address, limit, &ask));
        let mut attempts = Vec::new();
        let mut best: Option<T> = None;
        for (address, answer) in futures::future::join_all(asked).await {
            match answer {
                Answer::Done(done) => {
                    let done = typed(done);
                    if best.as_ref().is_none_or(|best| key(best) < key(&done)) {
                        best = Some(done);
                    }
                }
                Answer::Final(refusal) => return Err(AdminError::Refused(refusal)),
                Answer::Again { failure, .. } => attempts.push(ControllerAttempt { address, failure }),
            }
        }
        best.ok_or(AdminError::NoController { outcome: Outcome::NotWritten, attempts })
    }

    pub(crate) async fn call<T, F, A>(&self, unknown: &mut bool, ask: F) -> Result<T, AdminError>
    where
        T: Send + 'static,
        F: Fn(AdminService) -> A + Send + Sync,
        A: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        self.call_for(ATTEMPT_MAX, unknown, ask).await
    }

    /// Asks the known leader first. If the leader does not help, asks every controller at once. This is safe
    /// because only a leader acts. Sets `unknown` when an attempt without an answer may have had an effect.
    async fn call_for<T, F, A>(
        &self,
        attempt_max: Duration,
        unknown: &mut bool,
        ask: F,
    ) -> Result<T, AdminError>
    where
        T: Send + 'static,
        F: Fn(AdminService) -> A + Send + Sync,
        A: Future<Output = Result<Response<T>, Status>> + Send + 'static,
    {
        self.repeat_boxed(attempt_max, unknown, &untyped(ask)).await.map(typed)
    }

    /// Keeps the code of the loop in this crate, as [`crate::services`] explains.
    fn repeat_boxed<'a>(
        &'a self,
        attempt_max: Duration,
        unknown: &'a mut bool,
        ask: &'a Ask<'a>,
    ) -> BoxFuture<'a, Result<AnyAnswer, AdminError>> {
        Box::pin(self.repeat(attempt_max, unknown, ask))
    }

    async fn repeat(
        &self,
        attempt_max: Duration,
        unknown: &mut bool,
        ask: &Ask<'_>,
    ) -> Result<AnyAnswer, AdminError> {
        let shared = &self.client.shared;
        let clock = &shared.host.clock;
        let began = clock.now();
        let deadline = began.saturating_add(self.timeout);
        let mut backoff =
            Backoff::new(Duration::from_millis(50), Duration::from_secs(1), &shared.host.random);
        let mut hindrances = Hindrances::default();
        let mut leaderless = Leaderless::new(shared.no_quorum_timeout);
        let mut hint = shared.images.borrow().controller_leader.clone().map(|(_, address)| address);
        loop {
            let targets = match hint.take().filter(|address| !address.is_empty()) {
                Some(leader) => vec![leader],
                None => shared.controllers(),
            };
            let asked_at = clock.now();
            let limit = deadline.saturating_sub(asked_at).min(attempt_max);
            let (mut attempts, mut said) = (Vec::new(), Vec::new());
            let mut asked: FuturesUnordered<_> =
                targets.into_iter().map(|address| self.ask(address, limit, ask)).collect();
            let alone = asked.len() == 1;
            while let Some((address, answer)) = asked.next().await {
                match answer {
                    Answer::Done(done) => return Ok(done),
                    Answer::Final(refusal) => return Err(AdminError::Refused(refusal)),
                    Answer::Again { failure, sent } => {
                        let refusal = failure.refusal();
                        *unknown |= refusal.map_or(sent, |r| r.outcome() == Outcome::Unknown);
                        hint = hint.or_else(|| leader_of(refusal, &address));
                        said.extend(refusal.cloned());
                        attempts.push(ControllerAttempt { address, failure });
                    }
                }
            }
            hindrances.add(attempts, limit < attempt_max);
            let gives_up = leaderless.answered(&said, asked_at, clock.now());
            if let Some(none_leads) = said.pop().filter(|_| gives_up && !*unknown) {
                return Err(AdminError::Refused(none_leads));
            }
            if gives_up || clock.now() >= deadline {
                let outcome = if *unknown { Outcome::Unknown } else { Outcome::NotWritten };
                return Err(hindrances.give_up(clock.now().saturating_sub(began), outcome));
            }
            // After an attempt at the leader alone, ask the other controllers almost at once.
            if hint.is_none() && !alone || hindrances.controllers() > shared.controllers().len() {
                let pause = backoff.next_pause().min(deadline.saturating_sub(clock.now()));
                clock.sleep(pause).await;
            } else if alone {
                clock.sleep(backoff.next_pause().min(Duration::from_millis(100))).await;
            }
        }
    }

    async fn ask(&self, address: String, limit: Duration, ask: &Ask<'_>) -> (String, Answer) {
        let again = |failure, sent| Answer::Again { failure, sent };
        let admin = match self.client.shared.connections.admin(&address) {
            Ok(admin) => admin,
            Err(invalid) => {
                let failure = ControllerFailure::ConnectionLost { why: invalid.to_string() };
                return (address, again(failure, false));
            }
        };
        let span = tracing::debug_span!("admin", controller = %address);
        let asking = ask(admin).instrument(span);
        let answer = match self.client.shared.host.clock.timeout(limit, asking).await {
            Err(_) => again(ControllerFailure::Unanswered, true),
            Ok(Ok(response)) => Answer::Done(response.into_inner()),
            Ok(Err(status)) => match ControllerFailure::of_status(&status) {
                ControllerFailure::Refused(refusal) if !passes(&refusal) => Answer::Final(refusal),
                ControllerFailure::ConnectionLost { .. } if status.code() == tonic::Code::Unimplemented => {
                    let why = format!("the controller at {address} is older and does not know this call");
                    let detail = ErrorDetail::not_written(Reason::UnsupportedProtocol, why);
                    Answer::Final(Refusal::new(detail))
                }
                failure => {
                    use ControllerFailure::{NotEncrypted, NotListening};
                    let sent = !matches!(failure, NotListening | NotEncrypted { .. });
                    again(failure, sent)
                }
            },
        };
        (address, answer)
    }
}

/// Returns whether another controller, or the same one a little later, may accept the same call. A change that timed out
/// may have been made. Only a read is repeated then: no majority confirmed it, so its leader may have been replaced.
fn passes(refusal: &Refusal) -> bool {
    let is_unsure = refusal.reason() == Reason::TimedOut && refusal.outcome() != Outcome::NotWritten;
    (passes_at_controllers(refusal.reason()) && !is_unsure) || refusal.is_login_delayed()
}

/// Address of the leader that a refusal names, unless that is the controller that refused.
fn leader_of(refusal: Option<&Refusal>, from: &str) -> Option<String> {
    let address = refusal?.detail().controller_address.clone();
    (!address.is_empty() && address != from).then_some(address)
}

fn topic_id(bytes: &[u8]) -> Result<TopicId, AdminError> {
    TopicId::from_slice(bytes).map_err(|invalid| AdminError::Malformed(invalid.to_string()))
}
