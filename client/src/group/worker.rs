//! A member of a share group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::{FuturesUnordered, StreamExt as _};
use plimsoll_host::Task;
use plimsoll_proto::ids::{PartitionId, SpuId, TopicId};
use plimsoll_proto::v1;
use tokio::sync::watch;

use super::job::{self, Job, Verdict};
use super::{GroupError, calls};
use crate::connections::Connections;
use crate::services::{Attempt, QueueService};
use crate::{AdminError, Client, LastCause, Outcome};

/// Longest time for which a node holds a request that waits for records.
const POLL: Duration = Duration::from_secs(1);
/// A node may wait 10 s for the coordinator.
const ANSWER_MAX: Duration = Duration::from_secs(12);
const AGAIN: Duration = Duration::from_millis(200);

/// Takes single records from topics, together with the other workers of its group. Each record is delivered at least once, in
/// no fixed order. Created by [`Group::worker`](crate::Group::worker).
///
/// ```no_run
/// use std::time::Duration;
///
/// use plimsoll_client::{Client, Verdict, Worker};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let worker: Worker = client.group("mailers").worker(["mails"]).await?;
/// let jobs = worker.take(10, Duration::from_secs(30)).await?;
/// jobs.iter().for_each(|job| println!("{:?}", job.record.value));
/// worker.settle(&jobs, Verdict::Accept).await?;
/// worker.close().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Worker {
    client: Client,
    beat: v1::QueueHeartbeatRequest,
    assigned: watch::Receiver<Vec<v1::TopicPartitions>>,
    beating: Task,
}

async fn send_beat(
    client: &Client,
    beat: &v1::QueueHeartbeatRequest,
) -> Result<v1::QueueHeartbeatResponse, GroupError> {
    calls::call_service(client, &beat.group, Connections::queue, |mut queue| {
        let beat = beat.clone();
        async move { queue.queue_heartbeat(beat).await }
    })
    .await
}

impl Worker {
    pub(super) fn join(
        client: Client,
        group: String,
        topics: Vec<String>,
    ) -> BoxFuture<'static, Result<Self, GroupError>> {
        Box::pin(async move {
            let member_id = format!("{:032x}", u128::from_be_bytes(client.shared.host.random.id16()));
            let beat = v1::QueueHeartbeatRequest {
                group,
                member_id,
                topics,
                client: client.shared.client_id.clone(),
            };
            let first = send_beat(&client, &beat).await?;
            let ((tell, assigned), mut interval_ms) = (watch::channel(first.assigned), first.interval_ms);
            let (own_client, own_beat) = (client.clone(), beat.clone());
            let beating = client.shared.host.tasks.spawn("worker heartbeats", async move {
                loop {
                    own_client.shared.host.clock.sleep(Duration::from_millis(interval_ms.into())).await;
                    // Workers may share partitions, so an old assignment does no harm.
                    if let Ok(answer) = send_beat(&own_client, &own_beat).await {
                        interval_ms = answer.interval_ms;
                        tell.send_replace(answer.assigned);
                    }
                }
            });
            Ok(Self { client, beat, assigned, beating })
        })
    }

    /// Locks up to `records_max` records. Returns none if none came within `wait`, also because nodes are away. The worker
    /// fetches nothing ahead. If the call is cancelled, records may stay locked until their time is over.
    ///
    /// # Errors
    /// A refusal that does not pass by itself, such as `PERMISSION_DENIED`.
    pub async fn take(&self, records_max: u32, wait: Duration) -> Result<Vec<Job>, GroupError> {
        let clock = &self.client.shared.host.clock;
        let deadline = clock.now().saturating_add(wait);
        loop {
            let (leaders, poll) = (self.by_leader(), deadline.saturating_sub(clock.now()).clamp(AGAIN, POLL));
            let chosen = if leaders.len() > 1 {
                self.first_with_records(&leaders, poll).await
            } else {
                leaders.first()
            };
            let answer = match chosen {
                Some(leader) => {
                    self.ask(
                        leader,
                        records_max.max(1),
                        if leaders.len() > 1 { Duration::ZERO } else { poll },
                    )
                    .await
                }
                None => Err(no_answer(LastCause::NoLeader, Outcome::NotWritten)),
            };
            match answer {
                Ok(answer) if !answer.partitions.is_empty() => return jobs(&answer),
                Ok(_) => {}
                Err(GroupError::Refused(refusal)) if !calls::passes(&refusal) => {
                    return Err(GroupError::Refused(refusal));
                }
                Err(_) => calls::pause(&self.client, AGAIN).await,
            }
            if clock.now() >= deadline {
                return Ok(Vec::new());
            }
        }
    }

    /// Asks all nodes without locking anything. Each gets a head start now and then, so that the nearest one can't always win.
    async fn first_with_records<'a>(
        &self,
        leaders: &'a [LedPartitions],
        wait: Duration,
    ) -> Option<&'a LedPartitions> {
        let (host, mut asked) = (&self.client.shared.host, FuturesUnordered::new());
        let favoured = host.random.below(8 * leaders.len() as u64);
        for (leader, place) in leaders.iter().zip(0..) {
            asked.push(async move {
                if favoured < leaders.len() as u64 && favoured != place {
                    host.clock.sleep(AGAIN / 10).await;
                }
                self.ask(leader, 0, wait).await.ok().map(|_| leader)
            });
        }
        while let Some(answered) = asked.next().await {
            if answered.is_some() {
                return answered;
            }
        }
        leaders.first()
    }

    fn by_leader(&self) -> Vec<LedPartitions> {
        let (image, mut leaders) = (self.client.metadata(), BTreeMap::<SpuId, Vec<_>>::new());
        for topic in self.assigned.borrow().iter() {
            let Ok(topic_id) = TopicId::from_slice(&topic.topic_id) else { continue };
            let known = topic
                .partitions
                .iter()
                .filter_map(|index| image.partition(&PartitionId { topic_id, index: *index }));
            for info in known.filter(|info| !image.is_down(info)) {
                let one =
                    v1::TopicPartitions { topic_id: topic.topic_id.clone(), partitions: vec![info.index] };
                leaders.entry(SpuId(info.leader)).or_default().push(one);
            }
        }
        leaders.into_iter().map(|(spu, partitions)| LedPartitions { spu, partitions }).collect()
    }

    async fn ask(
        &self,
        led: &LedPartitions,
        records_max: u32,
        wait: Duration,
    ) -> Result<v1::TakeRecordsResponse, GroupError> {
        let request = v1::TakeRecordsRequest {
            group: self.beat.group.clone(),
            member_id: self.beat.member_id.clone(),
            partitions: led.partitions.clone(),
            records_max,
            wait_ms_max: wait.as_millis().try_into().unwrap_or(u32::MAX),
            client_id: self.beat.client.clone(),
        };
        self.call(led.spu, |node| node.take_records(request)).await
    }

    /// Answers jobs. When the call returns, the answers are on the disk of every in-sync copy. That needs no free space.
    ///
    /// # Errors
    /// [`GroupError::Lost`] if a lock has ended, for example because its time was over. After any error, the jobs may be
    /// delivered again; go on with [`Worker::take`].
    pub async fn settle(&self, jobs: &[Job], verdict: Verdict) -> Result<(), GroupError> {
        let mut all = BTreeMap::<PartitionId, Vec<v1::SettledRange>>::new();
        for (partition, offset) in
            jobs.iter().map(|job| (job.partition, job.record.offset.get())).collect::<BTreeSet<_>>()
        {
            let ranges = all.entry(partition).or_default();
            match ranges.last_mut() {
                Some(last) if last.to == offset => last.to += 1,
                Some(_) | None => ranges.push(v1::SettledRange {
                    from: offset,
                    to: offset + 1,
                    settlement: verdict.to_wire().into(),
                }),
            }
        }
        let calls = all.into_iter().map(|(id, ranges)| {
            let leader = SpuId(self.client.metadata().partition(&id).map_or(0, |info| info.leader));
            let request = v1::SettleRecordsRequest {
                topic_id: id.topic_id.to_bytes(),
                partition: id.index,
                ranges,
                ..self.release()
            };
            self.call(leader, |node| node.settle_records(request))
        });
        join_all(calls).await.into_iter().try_for_each(|result| result.map(drop))
    }

    /// Releases the jobs without an answer, and leaves the group. If a worker is only dropped, its locks and its session expire.
    pub async fn close(self) {
        self.beating.abort();
        join_all(
            self.by_leader()
                .into_iter()
                .map(|led| self.call(led.spu, |node| node.settle_records(self.release()))),
        )
        .await;
        drop(
            send_beat(&self.client, &v1::QueueHeartbeatRequest { topics: Vec::new(), ..self.beat.clone() })
                .await,
        );
    }

    fn release(&self) -> v1::SettleRecordsRequest {
        v1::SettleRecordsRequest {
            group: self.beat.group.clone(),
            member_id: self.beat.member_id.clone(),
            ..Default::default()
        }
    }

    /// Makes one attempt. Locks end with their leader, so no other node could help.
    async fn call<T>(
        &self,
        spu: SpuId,
        ask: impl FnOnce(&mut QueueService) -> Attempt<'_, T>,
    ) -> Result<T, GroupError> {
        let (shared, address) = (&self.client.shared, self.client.spu_address(spu).unwrap_or_default());
        let mut node = shared
            .connections
            .queue(&address)
            .map_err(|_| no_answer(LastCause::NoLeader, Outcome::NotWritten))?;
        match shared.host.clock.timeout(ANSWER_MAX, ask(&mut node)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => Err(calls::refusal_of(&status).map_or_else(
                || no_answer(LastCause::of_status(spu, &address, &status), Outcome::Unknown),
                calls::refused,
            )),
            Err(_) => Err(no_answer(LastCause::Unanswered { spu }, Outcome::Unknown)),
        }
    }
}

/// The partitions of a worker that one node leads.
struct LedPartitions {
    spu: SpuId,
    partitions: Vec<v1::TopicPartitions>,
}

fn no_answer(cause: LastCause, outcome: Outcome) -> GroupError {
    GroupError::TimedOut { waited: ANSWER_MAX, outcome, last: Some(cause) }
}

fn jobs(answer: &v1::TakeRecordsResponse) -> Result<Vec<Job>, GroupError> {
    let (mut all, malformed) = (Vec::new(), |why| GroupError::Admin(AdminError::Malformed(why)));
    for locked in &answer.partitions {
        let topic_id = TopicId::from_slice(&locked.topic_id).map_err(|error| malformed(error.to_string()))?;
        let some = job::decode(
            PartitionId { topic_id, index: locked.partition },
            locked,
            Duration::from_millis(answer.lock_ms.into()),
        );
        all.extend(some.map_err(|error| malformed(error.to_string()))?);
    }
    Ok(all)
}
