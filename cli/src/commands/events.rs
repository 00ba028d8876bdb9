//! `plimsoll events`: events that the controllers committed about the cluster.

use std::time::Duration;

use clap::Args;
pub(crate) use plimsoll_advice::events::{Event, Names};
use plimsoll_client::{AdminError, Client};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use plimsoll_proto::action::Action;
use serde::Serialize;

use crate::commands::topic::milliseconds;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, one_cell, one_line, print, reader_gone, table, write_document};
use crate::{given, known};

const FOLLOW_PAUSE: Duration = Duration::from_millis(500);
const PAGE: u32 = 1000;
const CELL_CHARACTERS_MAX: usize = 100;

/// Kinds of events, as the controllers name them, beside those of an [`Action`].
const KINDS: [&str; 35] = [
    "access_changed",
    "maintenance_changed",
    "partition_released",
    "quotas_changed",
    "settings_changed",
    "cluster_restored",
    "controllers_changed",
    "feature_level_raised",
    "in_sync_changed",
    "leader_changed",
    "mark_lowered",
    "mark_restored",
    "moves_state",
    "object_store_state",
    "backup_state",
    "mirror_state",
    "topic_promoted",
    "partitions_added",
    "reassignment_cancelled",
    "reassignment_finished",
    "reassignment_started",
    "replica_relocated",
    "spu_duty",
    "spu_memory",
    "spu_registered",
    "spu_removed",
    "spu_state",
    "topic_altered",
    "topic_created",
    "topic_deleted",
    "topic_state",
    "unclean_election",
    "volume_drain",
    "volume_removed",
    "volume_state",
];

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Shows events after this index in the controllers' log
    #[arg(long, default_value_t = 0)]
    after: u64,
    /// Shows at most this many events
    #[arg(long, default_value_t = PAGE, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    /// Shows new events as they happen, one per line; with -o json one object each, with a field `version`
    #[arg(long, conflicts_with_all = ["limit", "watch"])]
    follow: bool,
    #[command(flatten)]
    filter: Filter,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

/// Chooses events. Without any filter, all are shown.
#[derive(Clone, Debug, Default, Args)]
struct Filter {
    /// Only events of this topic, which may be deleted
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Only events that this user has caused
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only events of this storage node
    #[arg(long, value_name = "NUMBER")]
    spu: Option<u32>,
    /// Only events of this kind; repeat it for several
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(KINDS.into_iter().chain(Action::KINDS)))]
    kind: Vec<String>,
    /// Only events that are not older than this, such as 1h
    #[arg(long, value_name = "TIME", value_parser = given::time)]
    since: Option<Span>,
}

impl Filter {
    fn is_any(&self) -> bool {
        self.topic.is_some()
            || self.user.is_some()
            || self.spu.is_some()
            || !self.kind.is_empty()
            || self.since.is_some()
    }

    fn takes(&self, event: &Event, now_ms: u64) -> bool {
        let since = self.since.map_or(0, |span| now_ms.saturating_sub(milliseconds(span)));
        self.topic.as_ref().is_none_or(|name| event.topic.as_ref() == Some(name))
            && (self.user.is_none() || self.user == event.user)
            && self.spu.is_none_or(|spu| event.spu == Some(spu))
            && (self.kind.is_empty() || self.kind.contains(&event.kind))
            && event.time_ms >= since
    }
}

#[derive(Serialize)]
struct Events {
    events: Vec<Event>,
}

pub(crate) async fn run(args: EventsArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let mut names = Names::of(&client.metadata());
    if args.follow {
        return follow(&client, args, names, host).await;
    }
    let events = if args.filter.is_any() {
        filtered(&client, &args, &mut names, host).await?
    } else {
        let events = client.admin().list_events(args.after, args.limit).await?;
        events.into_iter().map(|event| names.name(event)).collect()
    };
    if let Some(topic) = args.filter.topic.as_ref().filter(|topic| !names.knows(topic)) {
        let why = format!("no event mentions topic {topic}\nlist the topics with `plimsoll topic list`");
        return Err(known::suggest(&client, topic, Failure::new(Code::NotFound, why)));
    }
    print(args.show, &Events { events }, |events| {
        let rows: Vec<Vec<String>> = events.events.iter().map(short_row).collect();
        table(&["event", "time", "kind", "subject", "change", "reason", "by"], &rows)
    })
}

/// One long list of permissions would widen all rows. `-o json` has the whole text.
fn short_row(event: &Event) -> Vec<String> {
    let cut = |cell: String| match cell.char_indices().nth(CELL_CHARACTERS_MAX) {
        Some((at, _)) if event.address.is_some() && cell == event.to => format!("{}...", &cell[..at]),
        _ => cell,
    };
    event.row().into_iter().map(cut).collect()
}

/// Searches all events that the controllers keep, until it has found as many as requested.
async fn filtered(
    client: &Client,
    args: &EventsArgs,
    names: &mut Names,
    host: &Host,
) -> Result<Vec<Event>, AdminError> {
    let (admin, now_ms) = (client.admin(), host.clock.wall_ms());
    let limit = usize::try_from(args.limit).unwrap_or(usize::MAX);
    let (mut found, mut after) = (Vec::new(), args.after);
    while found.len() < limit {
        let page = admin.list_events(after, PAGE).await?;
        let Some(last) = page.last() else { break };
        after = last.index;
        let named = page.into_iter().map(|event| names.name(event));
        found.extend(named.filter(|event| args.filter.takes(event, now_ms)));
    }
    found.truncate(limit);
    Ok(found)
}

async fn follow(client: &Client, args: EventsArgs, mut names: Names, host: &Host) -> Outcome {
    let (admin, mut after) = (client.admin(), args.after);
    loop {
        for event in admin.list_events(after, PAGE).await? {
            after = after.max(event.index);
            let event = names.name(event);
            if !args.filter.takes(&event, host.clock.wall_ms()) {
                continue;
            }
            let line = if args.show.output.for_people() {
                one_cell(&event.row().join("  ")).trim_end().to_owned() + "\n"
            } else {
                one_line(args.show.output.output, &event)?
            };
            write_document(&line)?;
        }
        tokio::select! {
            () = host.clock.sleep(FOLLOW_PAUSE) => {}
            () = reader_gone() => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use plimsoll_client::ClusterEvent;

    use super::*;

    #[test]
    fn events_name_topics_also_those_that_are_gone() {
        let id = Bytes::from_static(&[7; 16]);
        let event = |kind: &str, from: &str, to: &str| ClusterEvent {
            kind: kind.to_owned(),
            topic_id: id.clone(),
            partition: 3,
            from: from.to_owned(),
            to: to.to_owned(),
            ..Default::default()
        };
        let mut names = Names::default();
        let subject = |names: &mut Names, event| names.name(event).subject();
        assert_eq!(subject(&mut names, event("leader_changed", "1", "2")), "topic 07070707/3");
        assert_eq!(subject(&mut names, event("topic_created", "", "orders")), "orders");
        let led = ClusterEvent { spu_id: 2, ..event("leader_changed", "1", "2") };
        assert_eq!(subject(&mut names, led.clone()), "orders/3 spu 2");
        let takes = |filter: Filter, names: &mut Names| filter.takes(&names.name(led.clone()), 10);
        assert!(takes(Filter::default(), &mut names));
        assert!(takes(
            Filter { topic: Some("orders".to_owned()), spu: Some(2), ..Default::default() },
            &mut names
        ));
        assert!(!takes(Filter { topic: Some("order".to_owned()), ..Default::default() }, &mut names));
        assert!(!takes(Filter { spu: Some(1), ..Default::default() }, &mut names));
        assert!(!takes(Filter { kind: vec!["spu_state".to_owned()], ..Default::default() }, &mut names));
        let recent = Filter { since: Some(Span(Duration::from_millis(5))), ..Default::default() };
        assert!(!takes(recent, &mut names), "it happened 10 ms ago");
    }
}
