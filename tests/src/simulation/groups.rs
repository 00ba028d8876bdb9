//! A consumer group that works during the faults. An acknowledged offset must never be lost or go back, and
//! the group must read every record below a committed offset.

mod progress;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_client::{Client, GroupConsumer, GroupError, GroupEvent};
use plimsoll_host::Host;
use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::Reason;

use super::observer::{Observer, PARTITIONS, Problem, TOPIC};
use super::servers::controllers;
use super::timeline::Sign;
use super::told::{Phase, Shared};

use progress::Progress;

pub(super) const GROUP: &str = "g";
/// Number of members. Each runs on its own host.
pub(super) const MEMBERS: usize = 2;
/// Longest time that a member waits for an answer. Many faults last longer, so some commits have an unknown
/// outcome.
const CALL_MAX: Duration = Duration::from_secs(2);
/// If a member is silent for this long, its partitions go to other members.
const SESSION: Duration = Duration::from_secs(3);
/// A member stays for this time, plus a random part of [`STAYS_MORE`].
const STAYS: Duration = Duration::from_secs(2);
const STAYS_MORE: Duration = Duration::from_secs(6);
/// If a member reads no record for this long, it gives its partitions to other members.
const IDLE_MAX: Duration = Duration::from_secs(2);
/// Longest time that a member stops working. After it, the member commits the records that it got before.
const STILL_MAX: Duration = Duration::from_secs(6);
/// Pause between two commits of a member.
const COMMIT_EVERY: Duration = Duration::from_millis(300);
/// Pause before a retry.
const AGAIN: Duration = Duration::from_millis(200);
/// Pause between two checks of the committed offsets.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Longest time after the faults until all members have left, and then until a last member has read
/// everything.
const END_MAX: Duration = Duration::from_secs(30);

/// The facts about the consumer group.
#[derive(Default)]
pub(super) struct GroupFacts {
    progress: Progress,
    /// Number of hosts whose members have left for good.
    members_left: usize,
}

/// Runs members of the group, one after the other, until the producers are done. Each member joins, reads,
/// commits, sometimes stops working for a while, and leaves.
pub(super) async fn take_part(host: Host, told: Shared) -> Result<(), Problem> {
    while told.borrow().main.id.is_none() {
        host.clock.sleep(Duration::from_millis(10)).await;
    }
    let client = connect(&host, &told).await;
    while let (Some(client), false) = (&client, is_over(&told)) {
        let before = told.borrow().group.progress.acknowledged().clone();
        let joined = host.clock.now();
        told.borrow_mut().seen.sign(joined, Sign::Joining);
        match join(client, IDLE_MAX).await {
            Ok(consumer) => Member { host: &host, told: &told, consumer, before }.stay(joined).await,
            Err(error) => {
                told.borrow_mut().line(host.clock.now(), format!("no member: {error}"));
                host.clock.sleep(AGAIN).await;
            }
        }
    }
    told.borrow_mut().group.members_left += 1;
    Ok(())
}

fn is_over(told: &Shared) -> bool {
    told.borrow().phase >= Phase::Drain
}

/// Connects to the cluster. `None` if the run ended before the cluster answered.
async fn connect(host: &Host, told: &Shared) -> Option<Client> {
    while !is_over(told) {
        let settings = Client::builder().controllers(controllers()).host(host.clone()).call_timeout(CALL_MAX);
        match settings.build().await {
            Ok(client) => return Some(client),
            Err(_) => host.clock.sleep(AGAIN).await,
        }
    }
    None
}

async fn join(client: &Client, idle_max: Duration) -> Result<GroupConsumer, GroupError> {
    let settings = client.group(GROUP).topics([TOPIC]).auto_commit(None);
    settings.session_timeout(SESSION).idle_max(idle_max).build().await
}

struct Member<'a> {
    host: &'a Host,
    told: &'a Shared,
    consumer: GroupConsumer,
    /// Offsets that were acknowledged before the member joined. The member must not start below them.
    before: BTreeMap<u32, u64>,
}

impl Member<'_> {
    async fn stay(mut self, joined: Duration) {
        let (clock, random) = (self.host.clock.clone(), self.host.random.clone());
        let until = clock.now() + STAYS + random.jitter(STAYS_MORE);
        let mut still_at = (random.below(2) == 0).then(|| clock.now() + random.jitter(STAYS));
        let mut commit_at = clock.now() + COMMIT_EVERY;
        let mut events = self.consumer.events();
        let (mut delivered, mut lost) = (BTreeMap::new(), BTreeSet::new());
        while !is_over(self.told) && clock.now() < until {
            let next = clock.timeout(Duration::from_millis(100), self.consumer.next()).await;
            while let Ok(event) = events.try_recv() {
                self.record_signs(&event, joined, &mut lost);
                forget_given_up(event, &mut delivered);
            }
            match next {
                Ok(Some(Ok(record))) => {
                    let (partition, offset) = (record.record.partition, record.record.offset.get());
                    self.note_delivered(partition, offset);
                    delivered.insert(partition, offset + 1);
                }
                Ok(Some(Err(error))) => return self.line(format!("a member ended: {error}")),
                Ok(None) => return self.line("a member ended"),
                Err(_) => {}
            }
            if still_at.take_if(|at| clock.now() >= *at).is_some() {
                self.line("a member stands still");
                clock.sleep(random.jitter(STILL_MAX)).await;
                commit_at = clock.now();
            }
            if clock.now() >= commit_at {
                self.commit(&delivered).await;
                commit_at = clock.now() + COMMIT_EVERY;
            }
        }
        let left = self.consumer.close().await;
        self.told.borrow_mut().line(clock.now(), format!("a member leaves: {left:?}"));
    }

    /// `lost` collects the partitions that the member has lost.
    fn record_signs(&self, event: &GroupEvent, joined: Duration, lost: &mut BTreeSet<PartitionId>) {
        let (at, seen) = (self.host.clock.now(), &mut self.told.borrow_mut().seen);
        if let GroupEvent::Lost(partitions) = event {
            lost.extend(partitions);
        } else if let GroupEvent::Assigned(partitions) = event {
            seen.sign(at, Sign::Assigned { joined });
            if !lost.is_disjoint(partitions) {
                seen.sign(at, Sign::Regained);
            }
        }
    }

    fn note_delivered(&self, partition: u32, offset: u64) {
        let mut told = self.told.borrow_mut();
        if let Some(broken) = told.group.progress.delivered(partition, offset, &self.before) {
            told.broken(self.host.clock.now(), broken);
        }
    }

    async fn commit(&mut self, delivered: &BTreeMap<u32, u64>) {
        let result = self.consumer.commit().await;
        let at = self.host.clock.now();
        let mut told = self.told.borrow_mut();
        match result {
            Ok(()) => {
                told.line(at, format!("committed {delivered:?}"));
                delivered
                    .iter()
                    .for_each(|(partition, offset)| told.group.progress.acked(*partition, *offset));
            }
            // Offsets have their own allocated blocks on every disk, so a full disk must not stop a commit.
            // Only a copy-on-write disk needs new blocks.
            Err(error)
                if !told.plan.copy_on_write
                    && matches!(error.reason(), Some(Reason::DiskFull | Reason::OffsetsFull)) =>
            {
                told.broken(at, format!("a commit met a full disk: {error}"));
            }
            Err(error) => told.line(at, format!("not committed: {error}")),
        }
    }

    fn line(&self, what: impl std::fmt::Display) {
        self.told.borrow_mut().line(self.host.clock.now(), what);
    }
}

/// Removes the partitions that the member had to give up. It must no longer commit them.
fn forget_given_up(event: GroupEvent, delivered: &mut BTreeMap<u32, u64>) {
    if let GroupEvent::Revoked(partitions) | GroupEvent::Lost(partitions) = event {
        delivered.retain(|index, _| partitions.iter().all(|partition| partition.index != *index));
    }
}

/// Checks the committed offsets during the whole run. Never returns.
pub(super) async fn watch(observer: &Observer) {
    if !observer.told.borrow().plan.grouped {
        return std::future::pending().await;
    }
    loop {
        observer.host.clock.sleep(LOOK_EVERY).await;
        if observer.told.borrow().phase < Phase::Drain {
            drop(look(observer).await);
        }
    }
}

/// Reads the committed offsets. Each must be at least as high as the offset that was acknowledged before the
/// question.
async fn look(observer: &Observer) -> Result<BTreeMap<u32, u64>, GroupError> {
    let before = observer.told.borrow().group.progress.acknowledged().clone();
    let found = observer.client.group(GROUP).committed().await?;
    let found = found.into_iter().map(|(partition, offset)| (partition.index, offset.get())).collect();
    for broken in progress::missing(&before, &found) {
        observer.told.borrow_mut().broken(observer.host.clock.now(), broken);
    }
    Ok(found)
}

/// Judges the group after the faults. A last member reads to the end and commits, and no record may have been
/// left out.
pub(super) async fn judge(observer: &Observer) -> Result<(), Problem> {
    if !observer.told.borrow().plan.grouped {
        return Ok(());
    }
    let clock = &observer.host.clock;
    let until = clock.now() + END_MAX;
    while observer.told.borrow().group.members_left < MEMBERS {
        if clock.now() > until {
            return Err("members of the group do not leave although nothing is in the way".into());
        }
        clock.sleep(AGAIN).await;
    }
    let found = look(observer).await.map_err(|error| format!("offsets after the faults: {error}"))?;
    if let Some(broken) = observer.told.borrow().group.progress.left_out(&found).into_iter().next() {
        return Err(broken.into());
    }
    let last = async {
        read_to_the_end(observer).await.map_err(|error| format!("a member after the faults: {error}"))
    };
    match clock.timeout(END_MAX, last).await {
        Ok(read) => read?,
        Err(_) => return Err("a member does not reach the end after the faults".into()),
    }
    let found = look(observer).await.map_err(|error| format!("offsets in the end: {error}"))?;
    let ends = observer.told.borrow().main.ends.clone();
    let all = ends.iter().all(|(partition, end)| found.get(partition).copied().unwrap_or(0) == end.get());
    if !all {
        return Err(format!("{found:?} is committed in the end, not {ends:?}").into());
    }
    observer.line(format!("the group has read up to {found:?}"));
    Ok(())
}

async fn read_to_the_end(observer: &Observer) -> Result<(), Problem> {
    let before = observer.told.borrow().group.progress.acknowledged().clone();
    let ends = observer.told.borrow().main.ends.clone();
    let mut missing: BTreeSet<u32> = (0..PARTITIONS).collect();
    // A question for the lag can wait for a connection that a fault has left dead. The member must not count as idle then.
    let consumer = join(&observer.client, END_MAX).await?;
    let mut member = Member { host: &observer.host, told: &observer.told, consumer, before };
    let mut delivered = BTreeMap::new();
    loop {
        let lag = member.consumer.lag().await?;
        for (partition, lag) in lag {
            if lag == 0 {
                missing.remove(&partition.index);
            }
        }
        if missing.is_empty() {
            break;
        }
        while let Ok(next) = observer.host.clock.timeout(AGAIN, member.consumer.next()).await {
            let record = next.ok_or("it ended")??;
            let (partition, offset) = (record.record.partition, record.record.offset.get());
            member.note_delivered(partition, offset);
            delivered.insert(partition, offset + 1);
        }
    }
    member.commit(&delivered).await;
    observer.line(format!("a last member read up to {delivered:?} of {ends:?}"));
    member.consumer.close().await?;
    Ok(())
}
