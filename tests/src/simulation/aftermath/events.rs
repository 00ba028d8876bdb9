//! Judges the decisions of the cluster in the aftermath by its events, as an operator sees them.

use std::collections::BTreeMap;
use std::time::Duration;

use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::ClusterEvent;

use super::workloads::{CAPPED, KEYED, RUNAWAY};
use crate::simulation::observer::{Observer, Problem};

/// The planner is at rest if it begins no move for this long. It looks several times in a second.
const REST: Duration = Duration::from_secs(3);
/// While nobody writes, a partition needs at most one move for each of its three replicas, and one that makes room.
const MOVES_MAX: usize = 4;
const EVENTS_MAX: u32 = 10_000;

/// The events from one moment on.
pub(super) struct Events<'a> {
    observer: &'a Observer,
    after_index: u64,
}

impl<'a> Events<'a> {
    pub(super) fn from_now(observer: &'a Observer) -> Self {
        Self { observer, after_index: observer.client.metadata().version.0 }
    }

    async fn of_kind(&self, kind: &str) -> Result<Vec<ClusterEvent>, Problem> {
        let mut events = self.observer.client.admin().list_events(self.after_index, EVENTS_MAX).await?;
        events.retain(|event| event.kind == kind);
        Ok(events)
    }

    fn topic_of(&self, event: &ClusterEvent) -> String {
        let image = self.observer.client.metadata();
        let topic = TopicId::from_slice(&event.topic_id).ok().and_then(|id| image.topics.get(&id));
        topic.map(|topic| topic.name.clone()).unwrap_or_default()
    }

    /// Promise 20: only the topics that this phase has flooded may be stopped, whatever else has taken the room.
    pub(super) async fn check_blame(&self) -> Result<(), Problem> {
        for event in self.of_kind("topic_state").await?.iter().filter(|event| event.to == "stopped") {
            let topic = self.topic_of(event);
            if ![CAPPED, KEYED, RUNAWAY].contains(&topic.as_str()) {
                return Err(
                    format!("s{} has stopped topic '{topic}', which got no flood", event.spu_id).into()
                );
            }
        }
        Ok(())
    }

    /// Waits until the planner begins no more moves. Nobody may write meanwhile.
    pub(super) async fn await_rest(&self) -> Result<(), Problem> {
        let mut seen = 0;
        loop {
            self.observer.host.clock.sleep(REST).await;
            let started = self.of_kind("reassignment_started").await?;
            let mut moves = BTreeMap::<_, Vec<_>>::new();
            for event in &started {
                let step = format!("{} -> {} ({})", event.from, event.to, event.reason);
                moves.entry((self.topic_of(event), event.partition)).or_default().push(step);
            }
            if let Some(((topic, index), steps)) = moves.iter().find(|(_, steps)| steps.len() > MOVES_MAX) {
                return Err(format!("the planner does not rest, and moves {topic}/{index}: {steps:?}").into());
            }
            if std::mem::replace(&mut seen, started.len()) == started.len() {
                return Ok(());
            }
        }
    }
}
