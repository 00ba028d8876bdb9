//! `plimsoll consume --group`: joins a group and prints the records that it gets. With `--dry-run` it reads
//! the same records without joining.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use plimsoll_advice::reset;
use plimsoll_client::{
    Client, ConsumeError, GroupConsumer, GroupError, Offset, OnTrimmed, PartitionId, Reason, StartAt, TopicId,
};
use plimsoll_host::Host;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::numbers::saturate;

use super::format::Printer;
use super::gaps::{self, Gaps};
use super::many::Consumers;
use super::start::{self, Start};
use crate::change::Cluster;
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::{self, say};
use crate::place::Place;
use crate::typed::Typed;

/// Largest number of records that are printed before a commit.
const COMMIT_EVERY: u64 = 10_000;
/// Pause between two checks whether the end is reached.
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Number of partitions that are asked for their ends at the same time.
const ENDS_AT_ONCE: usize = 32;

pub(super) struct GroupRun {
    pub(super) client: Client,
    pub(super) group: String,
    pub(super) topics: Vec<String>,
    pub(super) start: Start,
    pub(super) on_trimmed: OnTrimmed,
    pub(super) count: Option<u64>,
    pub(super) until_end: bool,
    pub(super) read_committed: bool,
    pub(super) cluster: Cluster,
}

/// Committed offsets of a group.
type Committed = BTreeMap<PartitionId, Offset>;

/// Reads the committed offsets of the group. Creates nothing if the group does not exist.
pub(super) async fn committed(client: &Client, group: &str) -> Result<Committed, GroupError> {
    let image = client.metadata();
    let is_named = image.topics.values().any(|topic| topic.waits_for(group));
    // The first group of a cluster creates this topic.
    if image.topic_by_name(OFFSETS_TOPIC).is_none() && !is_named {
        return Ok(Committed::new());
    }
    client.group(group).committed().await
}

/// Moves consumers to the offsets at which the group would continue, and reports it.
pub(super) fn go_on(
    client: &Client,
    consumers: &mut Consumers,
    committed: &Committed,
    group: &str,
    undo: Option<String>,
) -> Result<(), ConsumeError> {
    let (mut partitions, mut known) = (0, 0);
    for (topic, consumer) in consumers.each() {
        let topic_id = client.topic_id(topic);
        for index in consumer.assigned() {
            partitions += 1;
            let partition = topic_id.map(|topic_id| PartitionId { topic_id, index });
            if let Some(offset) = partition.and_then(|partition| committed.get(&partition)) {
                consumer.seek(index, StartAt::Offset(*offset))?;
                known += 1;
            }
        }
    }
    say(format!(
        "dry run: group {group} is not joined and nothing is committed; {known} of {partitions} partitions are read \
         from its committed offsets, the others as --from says\nundo: {}",
        undo.as_deref().unwrap_or("there is none")
    ));
    Ok(())
}

/// Commands that restore the offsets that the group had. If it had none, the command that deletes the group.
pub(super) fn undo(client: &Client, group: &str, topics: &[String], before: &Committed) -> Vec<Typed> {
    let known: Vec<_> = topics.iter().map(|topic| (topic.as_str(), client.topic_id(topic))).collect();
    undo_of(group, &known, before)
}

fn undo_of(group: &str, topics: &[(&str, Option<TopicId>)], before: &Committed) -> Vec<Typed> {
    if before.is_empty() {
        return vec![Typed::new("group delete", &[group])];
    }
    let mut commands = Vec::new();
    for (topic, topic_id) in topics {
        let mut back: BTreeMap<u64, Vec<u32>> = BTreeMap::new();
        for (partition, offset) in
            before.iter().filter(|(partition, _)| Some(partition.topic_id) == *topic_id)
        {
            back.entry(offset.get()).or_default().push(partition.index);
        }
        let reset = |(offset, partitions): (u64, Vec<u32>)| reset::command(group, topic, &partitions, offset);
        commands.extend(back.into_iter().map(reset));
    }
    commands
}

/// Partitions of these topics.
fn partitions(client: &Client, topics: &[String]) -> Vec<(String, PartitionId)> {
    let image = client.metadata();
    let of = |topic: &String| {
        let count = image.topic_by_name(topic).map_or(0, |info| info.partitions.len());
        let topic_id = client.topic_id(topic);
        let indexes = 0..saturate::<u32>(count);
        let known =
            indexes.filter_map(|index| Some((topic.clone(), PartitionId { topic_id: topic_id?, index })));
        known.collect::<Vec<_>>()
    };
    topics.iter().flat_map(of).collect()
}

/// Checks that the offset of `--from` exists in the partitions for which the group has no committed offset.
///
/// # Errors
/// A partition ends before that offset.
pub(super) async fn check(
    start: Start,
    client: &Client,
    host: &Host,
    topics: &[String],
    committed: &Committed,
) -> Outcome {
    let Start::Place(Place::Offset(offset)) = start else { return Ok(()) };
    let new =
        partitions(client, topics).into_iter().filter(|(_, partition)| !committed.contains_key(partition));
    let ends =
        start::ends(client, host, new.map(|(topic, partition)| (topic, partition.index)).collect()).await;
    match start::beyond(offset, &ends)?.first() {
        None => Ok(()),
        Some(((topic, index), end)) => {
            let why = format!(
                "--from: {topic}/{index} ends at {end}, before offset {offset}, and the group has no offset in it\n\
                 set one with `plimsoll group reset`, or start at earliest or latest"
            );
            Err(Failure::new(Code::NotFound, why))
        }
    }
}

/// Runs a member of the group. It flushes printed records before it commits them, so that the next member
/// never skips a record that was not printed. The member always leaves the group at the end, so that others
/// get its partitions at once.
pub(super) async fn run(args: GroupRun, mut printer: Printer, host: &Host) -> Outcome {
    let before = committed(&args.client, &args.group).await?;
    check(args.start, &args.client, host, &args.topics, &before).await?;
    let undo = args.cluster.typed(undo(&args.client, &args.group, &args.topics, &before));
    let ends = if args.until_end { Some(Ends::now(&args).await?) } else { None };
    let builder = args.client.group(args.group.clone()).topics(args.topics.clone());
    let builder = builder.start(args.start.at(host.clock.wall_ms())).on_trimmed(args.on_trimmed);
    let builder = if args.read_committed { builder.read_committed() } else { builder };
    let mut interrupts = Interrupts::listen()?;
    let building = builder.auto_commit(None).name("plimsoll consume").build();
    let Some(built) = interrupts.unless(building).await else { return Err(interrupts.ended("")) };
    let mut member = built?;
    // Print this at the start, because the command usually ends by a signal.
    let undo = undo.map(|undo| {
        format!("\nto read the same records again, stop the group's consumers and run the undo\nundo: {undo}")
    });
    say(format!("group {}: printed records count as read{}", args.group, undo.unwrap_or_default()));
    let printed = interrupts.unless(print(&mut member, &args, ends, &mut printer, host)).await;
    let failed = matches!(printed, Some(Err(_))) || printer.has_dropped_record();
    let leave = async {
        // After a failure it is not known which records were printed.
        let committed = if failed { Ok(()) } else { member.commit().await };
        let left = member.close().await;
        committed.and(left)
    };
    match (printed, interrupts.unless(leave).await) {
        (Some(Err(failure)), _) => Err(failure),
        (None, Some(Err(error))) => {
            Err(interrupts.ended(&format!("the last printed records may be read again: {error}")))
        }
        (None, _) | (_, None) => Err(interrupts.ended("")),
        (Some(Ok(lost)), Some(left)) => {
            left?;
            gaps::ended(lost)
        }
    }
}

/// Prints records. Before it waits, it flushes and commits all records that were delivered. Returns the
/// number of records that are lost.
async fn print(
    member: &mut GroupConsumer,
    args: &GroupRun,
    ends: Option<Ends>,
    printer: &mut Printer,
    host: &Host,
) -> Result<u64, Failure> {
    let mut gone = pin!(output::reader_gone());
    let mut gaps = Gaps::new([member.gaps()], args.topics.len() > 1);
    let (mut left, mut uncommitted) = (args.count, 0);
    while left != Some(0) {
        let next = match gaps.before(member.next()).now_or_never() {
            Some(next) => next,
            None => {
                printer.flush()?;
                if uncommitted > 0 {
                    member.commit().await?;
                    uncommitted = 0;
                }
                if let Some(ends) = &ends
                    && ends.reached(member, args).await?
                {
                    break;
                }
                tokio::select! {
                    next = gaps.before(member.next()) => next,
                    () = &mut gone => return Ok(0),
                    () = host.clock.sleep(LOOK_PAUSE), if ends.is_some() => continue,
                }
            }
        };
        let Some(record) = next else { break };
        let record = record?;
        printer.print(&record.topic, &record.record).await?;
        uncommitted += 1;
        if uncommitted >= COMMIT_EVERY {
            printer.flush()?;
            member.commit().await?;
            uncommitted = 0;
        }
        left = left.map(|left| left - 1);
    }
    printer.flush()?;
    Ok(member.lost_records())
}

/// End of each partition with records, at the start of the command.
struct Ends(BTreeMap<PartitionId, u64>);

impl Ends {
    async fn now(args: &GroupRun) -> Result<Self, GroupError> {
        let ask = |(_, partition)| async move {
            let ends = args.client.partition_ends(partition, None).await?;
            let end = ends.last_stable_offset.filter(|_| args.read_committed);
            Ok::<_, GroupError>((partition, end.unwrap_or(ends.high_watermark)))
        };
        let asked =
            stream::iter(partitions(&args.client, &args.topics)).map(ask).buffer_unordered(ENDS_AT_ONCE);
        let ends: BTreeMap<_, _> = asked.try_collect().await?;
        Ok(Self(ends.into_iter().filter(|(_, end)| *end > 0).collect()))
    }

    /// Returns whether this member has read its partitions to their ends, and every partition has its member.
    /// Other members read their own partitions.
    async fn reached(&self, member: &GroupConsumer, args: &GroupRun) -> Result<bool, GroupError> {
        let is_short = |partition: &PartitionId| {
            let at = member.position(partition).map(Offset::get);
            self.0.get(partition).is_some_and(|end| at.is_none_or(|at| at < *end))
        };
        if member.assigned().iter().any(is_short) {
            return Ok(false);
        }
        let described = match args.client.group(args.group.clone()).describe().await {
            Ok(described) => described,
            // No member has joined yet.
            Err(error) if error.reason() == Some(Reason::UnknownGroup) => return Ok(false),
            Err(error) => return Err(error),
        };
        let mine = described.members.iter().find(|other| other.member_id == member.member_id());
        let assigned =
            mine.map(|mine| mine.assigned.iter().map(|topic| topic.partitions.len()).sum::<usize>());
        let settled = described.members.iter().all(|member| !member.rebalancing);
        Ok(settled && assigned == Some(member.assigned().len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_undo_of_commits_brings_each_offset_back() {
        let (this, other) = (TopicId([1; 16]), TopicId([2; 16]));
        let at =
            |topic_id, index, offset| (PartitionId { topic_id, index }, Offset::new(offset).expect("small"));
        let undo = |before: &[(PartitionId, Offset)]| {
            let undo = undo_of("a b", &[("t", Some(this))], &before.iter().copied().collect());
            undo.iter().map(Typed::to_string).collect::<Vec<_>>()
        };
        assert_eq!(undo(&[]), ["plimsoll group delete 'a b'"]);
        let reset = "plimsoll group reset 'a b' --topic t";
        let found = undo(&[at(this, 0, 7), at(this, 1, 3), at(this, 2, 7), at(other, 0, 9)]);
        assert_eq!(
            found,
            [format!("{reset} --partition 1 --to 3"), format!("{reset} --partition 0 --partition 2 --to 7"),]
        );
        // The group stays, because it has an offset of the other topic. No command removes single offsets.
        assert!(undo(&[at(other, 0, 9)]).is_empty());
    }
}
