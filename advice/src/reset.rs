//! Sets the offsets at which a group without members continues.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_client::{Client, ListOffsetsResponse, Offset, PartitionId, Reason, TopicId};
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::queue::{Mark, OffsetMetadata as _};
use plimsoll_proto::v1::{CommittedOffset, Operation};
use serde::Serialize;

use crate::groups::name_of;
use crate::place::Place;
use crate::typed::Typed;
use crate::words::counted;
use crate::{ChangeSummary, PlanError, stops};

pub struct Wanted {
    pub group: String,
    /// Without it, every topic with a committed offset.
    pub topic: Option<String>,
    /// Partitions of that topic; empty for all.
    pub partitions: Vec<u32>,
    pub to: NewOffset,
}

/// The new offset of a group in each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewOffset {
    At(Place),
    /// This many offsets behind the committed one; before it if negative. Partitions without a commit stay so.
    Shifted(i64),
}

#[derive(Serialize)]
pub struct ResetTo {
    topic: String,
    partition: u32,
    from: Option<u64>,
    to: u64,
}

/// The new offsets of a group, and those from which they were worked out.
pub struct PlannedReset {
    pub told: ChangeSummary,
    pub changes: Vec<ResetTo>,
    group: String,
    before: BTreeMap<PartitionId, Offset>,
    offsets: BTreeMap<PartitionId, Offset>,
}

impl PlannedReset {
    /// Fails if the caller lacks a permission to make it.
    pub async fn check(&self, client: &Client) -> Result<(), PlanError> {
        crate::allowed(client, Operation::Group, Resource::Group(&self.group)).await?;
        for topic in self.changes.iter().map(|change| &change.topic).collect::<BTreeSet<_>>() {
            crate::allowed(client, Operation::Consume, Resource::Topic(topic)).await?;
        }
        Ok(())
    }

    /// Refuses if the group has committed since the plan, because the plan and its undo would then be wrong.
    pub async fn make(&self, client: &Client) -> Result<(), PlanError> {
        let group = client.group(self.group.clone());
        let now = group.committed().await?;
        if self.offsets.keys().any(|partition| now.get(partition) != self.before.get(partition)) {
            let why = format!(
                "the offsets of group {} have changed since the dry run; nothing was reset",
                self.group
            );
            return Err(PlanError::Refused(why));
        }
        Ok(group.reset(self.offsets.clone()).await?)
    }
}

/// Changes nothing. Waits for a leader no longer than `wait_max`.
pub async fn plan(
    client: &Client,
    host: &Host,
    args: &Wanted,
    wait_max: Duration,
) -> Result<PlannedReset, PlanError> {
    let group = client.group(args.group.clone());
    // Refuse at once while the group is in use, even with `--dry-run`.
    let stored = match group.describe().await {
        Ok(described) if !described.members.is_empty() => {
            let members = described.members.len();
            let why = format!("group {} has {}; stop them first", args.group, counted(members, "member"));
            return Err(PlanError::Refused(why));
        }
        Ok(described) => Some(described.offsets),
        Err(error) if error.reason() == Some(Reason::UnknownGroup) && args.topic.is_some() => None,
        Err(error) => return Err(error.into()),
    };
    let is_new = stored.is_none();
    let committed = group.committed().await?;
    let mut offsets = BTreeMap::new();
    let mut changes = Vec::new();
    let now_ms = host.clock.wall_ms();
    let mut at_end = 0;
    for partition in partitions(client, args, &committed)? {
        let place = match (args.to, committed.get(&partition)) {
            (NewOffset::At(place), _) => place,
            (NewOffset::Shifted(by), Some(from)) => {
                Place::Offset(Offset::new(from.get().saturating_add_signed(by)).unwrap_or(Offset::MAX))
            }
            (NewOffset::Shifted(_), None) => continue,
        };
        let topic = name_of(client, partition.topic_id);
        let Ok(Ok(ends)) =
            host.clock.timeout(wait_max, client.partition_ends(partition, place.time_ms(now_ms))).await
        else {
            let why = format!(
                "the leader of {topic}/{} does not answer; nothing was reset\n`plimsoll cluster health` tells why",
                partition.index
            );
            return Err(PlanError::Unanswered(why));
        };
        let to = target(&ends, place)?;
        at_end += usize::from(place.time_ms(now_ms).is_some() && ends.offset_at_timestamp.is_none());
        offsets.insert(partition, to);
        changes.push(ResetTo {
            topic,
            partition: partition.index,
            from: committed.get(&partition).map(|offset| offset.get()),
            to: to.get(),
        });
    }
    if matches!(args.to, NewOffset::Shifted(_)) && changes.is_empty() {
        return Err(PlanError::Refused(format!(
            "group {} has committed no offset there, so there is none to shift",
            args.group
        )));
    }
    let mut what = text(&args.group, &changes, is_new);
    if let NewOffset::At(place) = args.to {
        what += &place.understood(now_ms);
    }
    if at_end > 0 {
        let partitions = counted(at_end, "partition");
        what += &format!(
            "\n  the group continues at the end of {partitions} with no record of that time or later"
        );
    }
    let repeated: u64 = stored.iter().flatten().filter_map(|stored| done_behind(stored, &offsets)).sum();
    if repeated > 0 {
        what +=
            &format!("\n  the queue forgets that {repeated} later jobs are done, and delivers them again");
    }
    let after = committed.iter().chain(&offsets).map(|(partition, offset)| (*partition, *offset)).collect();
    what += &Box::pin(stops::after_offsets(client, host, &args.group, &committed, after)).await;
    let undo =
        if is_new { vec![Typed::new("group delete", &[&args.group])] } else { undo(&args.group, &changes) };
    let would = format!("reset {what}");
    let told = ChangeSummary { done: would.clone(), would, deletes: None, undo };
    Ok(PlannedReset { told, changes, group: args.group.clone(), before: committed, offsets })
}

/// The jobs of a queue that are done, and lie behind both its old and its new start.
fn done_behind(stored: &CommittedOffset, starts: &BTreeMap<PartitionId, Offset>) -> Option<u64> {
    let partition =
        PartitionId { topic_id: TopicId::from_slice(&stored.topic_id).ok()?, index: stored.partition };
    let skipped = saturate::<usize>(starts.get(&partition)?.get().saturating_sub(stored.offset));
    let done = stored.queue_state()?.marks().iter().skip(skipped).filter(|mark| **mark == Mark::Done).count();
    Some(saturate::<u64>(done))
}

fn text(group: &str, changes: &[ResetTo], is_new: bool) -> String {
    let mut text = format!("group {group} in {}", counted(changes.len(), "partition"));
    for change in changes {
        let from = change.from.map_or_else(|| "nothing".to_owned(), |from| from.to_string());
        text.push_str(&format!("\n  {}/{}: {from} -> {}", change.topic, change.partition, change.to));
    }
    let new = changes.iter().filter(|change| change.from.is_none()).count();
    if new > 0 && !is_new {
        text.push_str(&format!("\n  {new} had no offset; the undo leaves their new offsets"));
    }
    text
}

/// Commands that restore the old offsets: one command for all partitions of a topic that had the same offset.
/// If an old offset was trimmed since, or never existed, the nearest existing one is used.
fn undo(group: &str, changes: &[ResetTo]) -> Vec<Typed> {
    let mut back: BTreeMap<(&str, u64), Vec<u32>> = BTreeMap::new();
    for change in changes {
        if let Some(from) = change.from.filter(|from| *from != change.to) {
            back.entry((&change.topic, from)).or_default().push(change.partition);
        }
    }
    back.into_iter().map(|((topic, from), partitions)| command(group, topic, &partitions, from)).collect()
}

/// Command that sets partitions of a topic to an offset.
pub fn command(group: &str, topic: &str, partitions: &[u32], to: u64) -> Typed {
    let reset = Typed::new("group reset", &[group]).flag("--topic", topic);
    partitions.iter().fold(reset, |reset, index| reset.flag("--partition", index)).flag("--to", to)
}

/// The partitions to reset.
fn partitions(
    client: &Client,
    args: &Wanted,
    committed: &BTreeMap<PartitionId, Offset>,
) -> Result<Vec<PartitionId>, PlanError> {
    let Some(name) = &args.topic else {
        let image = client.metadata();
        return Ok(committed
            .keys()
            .filter(|partition| image.partition(partition).is_some())
            .copied()
            .collect());
    };
    let unknown = || {
        let why = format!("topic '{name}' does not exist\nlist the topics with `plimsoll topic list`");
        PlanError::NotFound(why)
    };
    let topic_id = client.topic_id(name).ok_or_else(unknown)?;
    let image = client.metadata();
    let count = image.topics.get(&topic_id).map_or(0, |topic| topic.partitions.len());
    let count = saturate::<u32>(count);
    if let Some(wrong) = args.partitions.iter().find(|index| **index >= count) {
        let why = format!("partition {wrong} does not exist; topic {name} has {count}");
        return Err(PlanError::NotFound(why));
    }
    let wanted = |index: &u32| args.partitions.is_empty() || args.partitions.contains(index);
    Ok((0..count).filter(wanted).map(|index| PartitionId { topic_id, index }).collect())
}

/// The new offset of a partition, limited to offsets that exist.
fn target(ends: &ListOffsetsResponse, to: Place) -> Result<Offset, PlanError> {
    let offset = match to {
        Place::Earliest => ends.log_start,
        Place::Latest => ends.high_watermark,
        Place::Offset(offset) => offset.get().clamp(ends.log_start, ends.high_watermark),
        Place::At(_) | Place::Ago(_) => ends.offset_at_timestamp.unwrap_or(ends.high_watermark),
    };
    Offset::new(offset).map_err(|error| PlanError::Refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shifted_queue_repeats_the_jobs_that_are_done_behind_its_new_start() {
        let partition = PartitionId { topic_id: TopicId([1; 16]), index: 0 };
        let marks = vec![Mark::Waits(1), Mark::Done, Mark::Waits(0), Mark::Done];
        let state = plimsoll_proto::queue::QueueState::new(1).next(100, marks, Default::default());
        let stored = CommittedOffset {
            topic_id: partition.topic_id.to_bytes(),
            offset: 10,
            metadata: state.to_string(),
            ..Default::default()
        };
        for (start, repeated) in [(11, 2), (12, 1), (14, 0)] {
            let starts = [(partition, Offset::new(start).expect("small"))].into();
            assert_eq!(done_behind(&stored, &starts), Some(repeated));
        }
    }

    #[test]
    fn what_was_committed_comes_back_by_the_undo() {
        let change =
            |topic: &str, partition, from, to| ResetTo { topic: topic.to_owned(), partition, from, to };
        let changes = [
            change("t", 0, Some(5), 0),
            change("t", 1, Some(7), 0),
            change("t", 2, Some(5), 0),
            change("t", 3, None, 0),
            change("t", 4, Some(0), 0),
            change("u", 0, Some(5), 9),
        ];
        let expected = [
            "plimsoll group reset 'two words' --topic t --partition 0 --partition 2 --to 5",
            "plimsoll group reset 'two words' --topic t --partition 1 --to 7",
            "plimsoll group reset 'two words' --topic u --partition 0 --to 5",
        ];
        let undone = |group, changes| undo(group, changes).iter().map(Typed::to_string).collect::<Vec<_>>();
        assert_eq!(undone("two words", &changes), expected);
        let text = text("two words", &changes, false);
        assert!(text.contains("  t/1: 7 -> 0\n"), "{text}");
        assert!(text.ends_with("  1 had no offset; the undo leaves their new offsets"), "{text}");
        assert!(undo("g", &changes[3..5]).is_empty());
    }
}
