//! `plimsoll topic add-replicas`, and notes about replicas that wait for room or for their node.

use std::collections::BTreeSet;

use clap::Args;
use plimsoll_client::{TopicConfig, TopicInfo};
use plimsoll_host::Host;
use plimsoll_proto::copies::{default_replicas, fewest, members};
use plimsoll_proto::group::is_internal;
use plimsoll_proto::settings::minimum;
use serde::Serialize;

use super::after;
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::known;
use crate::output::say;
use crate::typed::Typed;
use crate::words::counted;

#[derive(Debug, Args)]
pub(crate) struct AddReplicasArgs {
    /// Name of the topic; several get the same number
    #[arg(value_name = "NAME", required_unless_present = "all")]
    names: Vec<String>,
    /// Takes all topics that have fewer copies, also the internal topic of consumer groups
    #[arg(long, conflicts_with = "names")]
    all: bool,
    /// New number of copies of each partition; default one for each node, at most 3
    #[arg(long, value_name = "TOTAL", value_parser = clap::value_parser!(u32).range(1..))]
    to: Option<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Many {
    topics: Vec<Raised>,
}

#[derive(Serialize)]
struct Raised {
    topic: String,
    before: u32,
    replicas: u32,
    /// New replicas of all partitions together.
    added: u32,
}

pub(super) async fn add(args: AddReplicasArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let (admin, image) = (client.admin(), client.metadata());
    let mut wanted: Vec<(String, Option<u32>)> =
        args.names.iter().map(|name| (name.clone(), args.to)).collect();
    if args.all {
        let total = args.to.unwrap_or_else(|| default_replicas(members(image.spus.values())));
        let few = admin.list_topics().await?.into_iter().filter(|topic| fewest(topic) < total);
        // Moves may have left single partitions with fewer replicas than their topic's number.
        wanted.extend(few.map(|topic| (topic.name, topic.config.map(|config| config.replicas.max(total)))));
        wanted.sort();
    }
    // If one of several topics can't get more replicas, change none.
    let mut answers = Vec::new();
    for (name, total) in &wanted {
        let checked = admin.add_replicas(name.clone(), *total, true).await;
        answers.push(checked.map_err(|error| known::suggest(&client, name, error.into()))?);
    }
    let names: Vec<String> = wanted.iter().map(|(name, _)| name.clone()).collect();
    for (at, (name, total)) in wanted.into_iter().enumerate().filter(|_| !args.change.dry_run) {
        let added = admin.add_replicas(name, total, false).await;
        answers[at] = added.map_err(|error| after(error.into(), "changed", &names[..at]))?;
    }
    let topics: Vec<Raised> = names
        .into_iter()
        .zip(answers)
        .map(|(topic, answer)| Raised {
            topic,
            before: answer.before,
            replicas: answer.total,
            added: answer.added,
        })
        .collect();
    for raised in &topics {
        let keeps_minimum = |topic: &&TopicInfo| {
            minimum::is_own(
                &topic.config.unwrap_or_default(),
                &topic.kafka_settings,
                topic.inherited.as_ref(),
            )
        };
        let config = image.topic_by_name(&raised.topic).filter(keeps_minimum).and_then(|topic| topic.config);
        if let Some(note) = config.and_then(|config| low_minimum(raised, config, args.change)) {
            say(note);
        }
    }
    let (would, done) = (told("add", &topics), told("added", &topics));
    Change::with(args.change, would, done, Many { topics }).print(args.change)
}

fn told(verb: &str, topics: &[Raised]) -> String {
    if topics.is_empty() {
        return format!("{verb} no replicas: no topic has too few");
    }
    let one = |raised: &Raised| {
        let Raised { topic, before, replicas, added } = raised;
        format!("{} to topic {topic}: copies {before} -> {replicas}", counted(*added, "replica"))
    };
    format!("{verb} {}", topics.iter().map(one).collect::<Vec<_>>().join("; "))
}

/// A higher minimum would refuse producers until the new replicas have caught up, so the command leaves it to the user.
fn low_minimum(raised: &Raised, config: TopicConfig, change: ChangeArgs) -> Option<String> {
    let (name, usual) = (&raised.topic, raised.replicas.saturating_sub(1));
    (raised.replicas > raised.before && config.min_in_sync < usual && !is_internal(name)).then(|| {
        let alter = change.for_cluster(Typed::new("topic alter", &[name]).flag("--min-in-sync", usual));
        format!(
            "plimsoll: topic {name} keeps min-in-sync {}; when the new copies are in sync, raise it with `{alter}`",
            config.min_in_sync
        )
    })
}

/// Says which replicas of new partitions wait, and what clients get meanwhile. The first `old` partitions are not new.
pub(crate) fn tell(topic: &TopicInfo, old: usize) {
    for note in waiting(topic, old) {
        say(format!("plimsoll: {note}"));
    }
}

fn waiting(topic: &TopicInfo, old: usize) -> Vec<String> {
    let new = || topic.partitions.iter().skip(old);
    let outside = new().flat_map(|partition| {
        partition.replicas.iter().map(|replica| replica.spu_id).filter(|spu| !partition.in_sync.contains(spu))
    });
    let outside: Vec<String> = outside.collect::<BTreeSet<u32>>().iter().map(u32::to_string).collect();
    let Some(in_sync) = new().map(|partition| partition.in_sync.len()).min().filter(|_| !outside.is_empty())
    else {
        return Vec::new();
    };
    let (name, minimum) = (&topic.name, topic.config.unwrap_or_default().min_in_sync);
    let mut notes = vec![format!(
        "topic {name}: the replicas on spu {} wait for room or for their node, and then join by themselves",
        outside.join(", ")
    )];
    if u32::try_from(in_sync).is_ok_and(|in_sync| in_sync < minimum) {
        notes.push(format!(
            "until {minimum} copies are in sync, writes with acks=all are refused and consumers get no records; to work with {in_sync}, alter the topic with --min-in-sync {in_sync}"
        ));
        notes.push(
            "consumer groups can't commit while `plimsoll cluster health` shows __offsets below its minimum"
                .to_owned(),
        );
    } else {
        notes.push(format!("meanwhile producers and consumers work as usual, with {in_sync} in sync"));
    }
    notes
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{PartitionInfo, ReplicaAssignment};

    use super::*;

    #[test]
    fn the_notes_name_the_waiting_replicas_and_what_producers_get() {
        let replicas = [1, 2, 3].map(|spu_id| ReplicaAssignment { spu_id, ..Default::default() }).to_vec();
        let notes = |in_sync: &[u32], old: usize| {
            let topic = TopicInfo {
                config: Some(TopicConfig { replicas: 3, min_in_sync: 2, ..Default::default() }),
                partitions: vec![PartitionInfo {
                    replicas: replicas.clone(),
                    in_sync: in_sync.to_vec(),
                    ..Default::default()
                }],
                ..Default::default()
            };
            waiting(&topic, old).join("\n")
        };
        assert_eq!((notes(&[1, 2, 3], 0), notes(&[1], 1)), (String::new(), String::new()));
        let one = notes(&[1, 3], 0);
        assert!(one.contains("spu 2 wait") && one.contains("as usual") && !one.contains("refused"), "{one}");
        let two = notes(&[3], 0);
        assert!(
            two.contains("spu 1, 2 wait") && two.contains("refused") && two.contains("--min-in-sync 1"),
            "{two}"
        );
    }
}
