//! `plimsoll events`: events that the controllers committed about the cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use plimsoll_client::{AdminError, Client, ClusterEvent, MetadataImage};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use crate::commands::topic::milliseconds;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, one_line, print, reader_gone, table, write_document};
use crate::words::hex;
use crate::{given, known};

const FOLLOW_PAUSE: Duration = Duration::from_millis(500);
const PAGE: u32 = 1000;

/// Kinds of events, as the controllers name them.
const KINDS: [&str; 21] = [
    "cluster_restored",
    "controllers_changed",
    "feature_level_raised",
    "in_sync_changed",
    "leader_changed",
    "mark_lowered",
    "mark_restored",
    "object_store_state",
    "partitions_added",
    "reassignment_cancelled",
    "reassignment_finished",
    "reassignment_started",
    "spu_duty",
    "spu_registered",
    "spu_removed",
    "spu_state",
    "topic_altered",
    "topic_created",
    "topic_deleted",
    "unclean_election",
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
    /// Only events of this storage node
    #[arg(long, value_name = "NUMBER")]
    spu: Option<u32>,
    /// Only events of this kind; repeat it for several
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = clap::builder::PossibleValuesParser::new(KINDS))]
    kind: Vec<String>,
    /// Only events that are not older than this, such as 1h
    #[arg(long, value_name = "TIME", value_parser = given::time)]
    since: Option<Span>,
}

impl Filter {
    fn is_any(&self) -> bool {
        self.topic.is_some() || self.spu.is_some() || !self.kind.is_empty() || self.since.is_some()
    }

    fn takes(&self, event: &Event, now_ms: u64) -> bool {
        let since = self.since.map_or(0, |span| now_ms.saturating_sub(milliseconds(span)));
        self.topic.as_ref().is_none_or(|name| event.topic.as_ref() == Some(name))
            && self.spu.is_none_or(|spu| event.spu == Some(spu))
            && (self.kind.is_empty() || self.kind.contains(&event.kind))
            && event.time_ms >= since
    }
}

#[derive(Serialize)]
struct Events {
    events: Vec<Event>,
}

#[derive(Serialize)]
pub(crate) struct Event {
    index: u64,
    ordinal: u32,
    time_ms: u64,
    kind: String,
    spu: Option<u32>,
    volume_id: Option<String>,
    /// Path of the volume on that node, if known.
    volume: Option<String>,
    topic_id: Option<String>,
    /// Name of the topic, if known.
    topic: Option<String>,
    partition: Option<u32>,
    from: String,
    to: String,
    reason: String,
}

/// Names for the ids in events.
#[derive(Debug, Default)]
pub(crate) struct Names {
    topics: BTreeMap<Bytes, String>,
    volumes: BTreeMap<Bytes, String>,
}

impl Names {
    pub(crate) fn of(image: &MetadataImage) -> Self {
        let volumes = image.spus.values().flat_map(|spu| &spu.volumes);
        Self {
            topics: image.topics.values().map(|topic| (topic.topic_id.clone(), topic.name.clone())).collect(),
            volumes: volumes.map(|volume| (volume.volume_id.clone(), volume.path.clone())).collect(),
        }
    }

    /// Adds names to an event. The name of a deleted topic is known only from the topic's own events, so
    /// events must be passed in order.
    pub(crate) fn name(&mut self, event: ClusterEvent) -> Event {
        let told = match event.kind.as_str() {
            "topic_created" => Some(&event.to),
            "topic_deleted" => Some(&event.from),
            _ => None,
        };
        if let Some(name) = told {
            self.topics.insert(event.topic_id.clone(), name.clone());
        }
        let (topic, volume) = (self.topics.get(&event.topic_id), self.volumes.get(&event.volume_id));
        let (topic, volume) = (topic.cloned(), volume.cloned());
        Event { topic, volume, ..Event::from(event) }
    }
}

impl From<ClusterEvent> for Event {
    fn from(event: ClusterEvent) -> Self {
        let id = |bytes: &[u8]| (!bytes.is_empty()).then(|| hex(bytes));
        let topic_id = id(&event.topic_id);
        Self {
            index: event.index,
            ordinal: event.ordinal,
            time_ms: event.time_ms,
            partition: (topic_id.is_some() && !event.kind.starts_with("topic_")).then_some(event.partition),
            kind: event.kind,
            spu: (event.spu_id > 0).then_some(event.spu_id),
            volume_id: id(&event.volume_id),
            volume: None,
            topic_id,
            topic: None,
            from: event.from,
            to: event.to,
            reason: event.reason,
        }
    }
}

impl Event {
    /// Subject of the event, such as "orders/0 spu 1" or "spu 1 /data". An id without a name is shortened.
    fn subject(&self) -> String {
        let short = |id: &Option<String>| id.as_ref().map(|id| id.chars().take(8).collect::<String>());
        let topic = self.topic.clone().or_else(|| short(&self.topic_id).map(|id| format!("topic {id}")));
        let mut subject = Vec::new();
        subject.extend(topic.map(|topic| match self.partition {
            Some(partition) => format!("{topic}/{partition}"),
            None => topic,
        }));
        subject.extend(self.spu.map(|spu| format!("spu {spu}")));
        let volume = || short(&self.volume_id).map(|id| format!("volume {id}"));
        subject.extend(self.volume.clone().or_else(volume));
        subject.join(" ")
    }

    pub(crate) fn row(&self) -> Vec<String> {
        let change = match (self.from.is_empty(), self.to.is_empty()) {
            (true, true) => String::new(),
            (true, false) => self.to.clone(),
            _ => format!("{} -> {}", self.from, self.to),
        };
        vec![
            format!("{}.{}", self.index, self.ordinal),
            utc(self.time_ms),
            self.kind.clone(),
            self.subject(),
            change,
            self.reason.clone(),
        ]
    }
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
    if let Some(topic) =
        args.filter.topic.as_ref().filter(|topic| !names.topics.values().any(|name| name == *topic))
    {
        let why = format!("no event mentions topic {topic}\nlist the topics with `plimsoll topic list`");
        return Err(known::suggest(&client, topic, Failure::new(Code::NotFound, why)));
    }
    print(args.show, &Events { events }, |events| {
        let rows: Vec<Vec<String>> = events.events.iter().map(Event::row).collect();
        table(&["event", "time", "kind", "subject", "change", "reason"], &rows)
    })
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
                event.row().join("  ").trim_end().to_owned() + "\n"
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

/// Milliseconds since 1970 as UTC (days to civil date: Howard Hinnant, "chrono-compatible low-level date
/// algorithms").
fn utc(ms: u64) -> String {
    let (days, rest) = (ms / 86_400_000, ms % 86_400_000);
    let z = days + 719_468;
    let (era, day_of_era) = (z / 146_097, z % 146_097);
    let year_of_era = (day_of_era - day_of_era / 1460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted + 2) / 5 + 1;
    let month = if shifted < 10 { shifted + 3 } else { shifted - 9 };
    let year = year_of_era + era * 400 + u64::from(month <= 2);
    let (hour, minute, second) = (rest / 3_600_000, rest / 60_000 % 60, rest / 1000 % 60);
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{:03}Z", rest % 1000)
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn times() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_827_696_789, "2000-02-29T12:34:56.789Z"),
            (1_735_689_599_999, "2024-12-31T23:59:59.999Z"),
        ] {
            assert_eq!(utc(ms), text);
        }
    }
}
