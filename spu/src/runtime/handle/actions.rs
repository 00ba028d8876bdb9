//! The things that clients have done at this node, on their way into the events (`docs/design/security.md#who-did-it`).

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use plimsoll_proto::action::{ACTIONS_MAX, Action, signed};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::{Actor, ClusterEvent, CommittedOffset};
use prost::Message as _;
use tokio::sync::Notify;

/// Most actions that wait for the controllers, and most whose repeats are counted.
const KEPT_MAX: usize = 10_000;
/// Flink commits exactly as a reset does, and Kafka Streams deletes records every 30 s. So a connection makes only this many
/// such events for one subject, until it was quiet for a while.
const REPEATS_MAX: u32 = 5;
const QUIET: Duration = Duration::from_secs(3600);

/// The actions that the controllers do not have yet. They are only in memory, so a full disk stops none.
#[derive(Debug, Default)]
pub struct Actions {
    state: Mutex<State>,
    added: Notify,
}

#[derive(Debug, Default)]
struct State {
    waiting: VecDeque<ClusterEvent>,
    dropped: u64,
    /// By kind, subject and client: the number of actions, and the time of the last one.
    repeats: BTreeMap<Vec<u8>, (u32, Duration)>,
}

impl Actions {
    /// Notes that a client has done something.
    pub fn note(&self, actor: &Actor, event: ClusterEvent) {
        let mut state = self.state();
        if state.waiting.len() < KEPT_MAX {
            state.waiting.push_back(signed(event, actor));
        } else {
            state.dropped += 1;
        }
        self.added.notify_one();
    }

    /// Notes a commit of a client that is no member of the group. `before` has the offsets that the group had.
    pub fn note_reset(
        &self,
        actor: &Actor,
        group: &str,
        before: &[CommittedOffset],
        offsets: &[CommittedOffset],
        now: Duration,
    ) {
        let before: BTreeMap<_, _> =
            before.iter().map(|it| ((&it.topic_id, it.partition), it.offset)).collect();
        // A reader may see only some of the topics, so each gets an event of its own.
        let mut by_topic: BTreeMap<&[u8], Vec<&CommittedOffset>> = BTreeMap::new();
        for offset in offsets {
            by_topic.entry(&offset.topic_id).or_default().push(offset);
        }
        for of_topic in by_topic.values() {
            let each = of_topic.iter().map(|it| {
                let was = before.get(&(&it.topic_id, it.partition)).map(|old| format!(" (was {old})"));
                format!("partition {} at {}{}", it.partition, it.offset, was.unwrap_or_default())
            });
            let event = Action::OffsetsReset.in_group(group, each.collect::<Vec<_>>().join(", "));
            self.note_routine(actor, ClusterEvent { topic_id: of_topic[0].topic_id.clone(), ..event }, now);
        }
    }

    /// Notes something that programs may do all the time.
    pub fn note_routine(&self, actor: &Actor, event: ClusterEvent, now: Duration) {
        let key = signed(ClusterEvent { to: String::new(), ..event.clone() }, actor).encode_to_vec();
        if self.state().count_repeat(key, now) <= REPEATS_MAX {
            self.note(actor, event);
        }
    }

    /// Waits for actions, and takes as many as fit into one report.
    pub(crate) async fn take(&self) -> Vec<ClusterEvent> {
        while self.state().waiting.is_empty() {
            self.added.notified().await;
        }
        let mut state = self.state();
        let (dropped, count) = (std::mem::take(&mut state.dropped), state.waiting.len().min(ACTIONS_MAX - 1));
        state
            .waiting
            .drain(..count)
            .chain((dropped > 0).then(|| Action::Dropped.event(dropped.to_string())))
            .collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().ignore_poison()
    }
}

impl State {
    fn count_repeat(&mut self, key: Vec<u8>, now: Duration) -> u32 {
        if self.repeats.len() >= KEPT_MAX {
            self.repeats.clear();
        }
        let (count, last) = self.repeats.entry(key).or_default();
        (*count, *last) = (if now < *last + QUIET { count.saturating_add(1) } else { 1 }, now);
        *count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_job_that_keeps_committing_hides_no_reset_and_an_overflow_is_counted() {
        let (actions, minute) = (Actions::default(), Duration::from_secs(60));
        let [job, ann] = ["job", "ann"].map(|user| Actor { user: user.to_owned(), ..Actor::default() });
        let offsets = [CommittedOffset::default()];
        (0..1000).for_each(|step| actions.note_reset(&job, "g", &[], &offsets, step * minute));
        actions.note_reset(&ann, "g", &[], &offsets, 1000 * minute);
        actions.note_reset(&job, "g", &[], &offsets, 1100 * minute);
        let users: Vec<String> = actions.take().await.into_iter().map(|event| event.user).collect();
        assert_eq!(users, ["job", "job", "job", "job", "job", "ann", "job"]);

        (0..KEPT_MAX + 3).for_each(|_| actions.note(&ann, Action::GroupDeleted.event("")));
        assert_eq!(actions.take().await[ACTIONS_MAX - 1..], [Action::Dropped.event("3")]);
    }
}
