//! Takes the samples for the timeline of a node, and answers questions about it.

use std::sync::{MutexGuard, Weak};
use std::time::Duration;

use futures::future::join_all;
use plimsoll_host::Clock;
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;
use tokio::sync::oneshot;

use super::{Inner, NodeHandle};
use crate::runtime::messages::WorkerHandle;
use crate::runtime::messages::work::{Order, Work};
use crate::runtime::meter::timeline::{Period, Sample, TICK, Timeline};

/// The answer does not wait longer for the writers that a busy volume knows.
const WRITERS_WAIT_MAX: Duration = Duration::from_millis(500);

/// A node that has just started does not know the offsets of groups yet. An earlier sample would show a false lag of zero.
const FIRST_SAMPLE_MIN: Duration = Duration::from_secs(10);
/// If a sample is later than this, the process has stood still.
const LATE_MAX: Duration = Duration::from_secs(3);

/// Takes a sample at each tick, until the node is gone.
pub(super) async fn take_samples(node: Weak<Inner>, clock: Clock) {
    // The time of day only chooses the moments, so that the points of all nodes cover the same times.
    let tick_ms = millis(TICK);
    let wall_ms = clock.wall_ms();
    let mut tick = wall_ms / tick_ms;
    let until_tick = Duration::from_millis(tick_ms - wall_ms % tick_ms);
    let mut due = clock.now() + until_tick;
    if until_tick < FIRST_SAMPLE_MIN {
        clock.sleep(until_tick + TICK).await;
    }
    loop {
        let wakes_at = due.max(clock.now());
        clock.sleep_until(wakes_at).await;
        let Some(inner) = node.upgrade() else { return };
        let ticks = 1 + millis(clock.now().saturating_sub(due)) / tick_ms;
        let mut sample = sample(&inner);
        if clock.now() > wakes_at + LATE_MAX {
            // Other replicas have led meanwhile, and have counted these lags.
            let image = inner.shared.image();
            let is_alone = |id: &TopicId| {
                image.topics.get(id).and_then(|it| it.config).is_some_and(|it| it.replicas == 1)
            };
            sample.lags.retain(|(_, topic), _| is_alone(topic));
        }
        timeline(&inner).note(tick, ticks, sample);
        tick += ticks;
        due += Duration::from_millis(ticks * tick_ms);
    }
}

fn sample(node: &Inner) -> Sample {
    let mut sample = Sample { byte_totals: node.shared.meter.topics.byte_totals(), ..Sample::default() };
    for worker in node.workers.values() {
        let survey = worker.view.borrow().survey.clone();
        for (group_and_topic, lag) in survey.groups.iter().filter(|(_, lag)| lag.records > 0) {
            let [records, ms] = sample.lags.entry(group_and_topic.clone()).or_default();
            *records = records.saturating_add(lag.records);
            *ms = millis(lag.time).max(*ms);
        }
    }
    sample
}

fn timeline(node: &Inner) -> MutexGuard<'_, Timeline> {
    node.timeline.lock().ignore_poison()
}

/// The past of a node, for operators.
#[derive(Clone, Copy)]
pub(crate) struct TimelineHandle<'a> {
    node: &'a NodeHandle,
    period: Period,
}

impl<'a> TimelineHandle<'a> {
    pub(crate) fn new(node: &'a NodeHandle, whole_day: bool) -> Self {
        Self { node, period: if whole_day { Period::Day } else { Period::Hour } }
    }

    /// Returns the traffic of all topics together.
    pub(crate) fn of_node(self) -> v1::ListTimelineResponse {
        timeline(&self.node.inner).traffic(self.period, None)
    }

    /// Returns the traffic of a topic, and its writers. Cancel safe.
    pub(crate) async fn of_topic(self, topic: TopicId) -> v1::ListTimelineResponse {
        let asked = self.node.workers().values().map(|worker| self.writers(worker, topic));
        let writers = join_all(asked).await.into_iter().flatten().flatten().collect();
        v1::ListTimelineResponse { writers, ..timeline(&self.node.inner).traffic(self.period, Some(topic)) }
    }

    /// Returns the lag of a group in the topics that the caller sees.
    pub(crate) fn of_group(self, group: &str, is_seen: impl Fn(TopicId) -> bool) -> v1::ListTimelineResponse {
        timeline(&self.node.inner).lag(self.period, group, is_seen)
    }

    async fn writers(self, worker: &WorkerHandle, topic: TopicId) -> Option<Vec<v1::TopicWriter>> {
        let (reply, answer) = oneshot::channel();
        let asked =
            self.node.ask(worker, Work::Order(Order::Writers { topic, reply }), answer, Duration::ZERO);
        self.node.clock().timeout(WRITERS_WAIT_MAX, Box::pin(asked)).await.ok()?.ok()?.ok()
    }
}
