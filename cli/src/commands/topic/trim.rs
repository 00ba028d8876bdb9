//! `plimsoll topic trim`.

use std::time::Duration;

use clap::{ArgGroup, Args};
use plimsoll_advice::trim::{Records, TopicTrim};
use plimsoll_host::Host;

use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::known;
use crate::place::{PLACES, Place};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("records").required(true).args(["before", "read", "all"]))]
pub(crate) struct TrimArgs {
    name: String,
    #[arg(long, value_name = "PLACE", help = format!("Deletes the records before this place: {PLACES}"))]
    before: Option<Place>,
    /// Deletes the records that all groups have read; none if no group reads the topic
    #[arg(long)]
    read: bool,
    /// Deletes all records, and keeps the topic
    #[arg(long)]
    all: bool,
    /// Trims only this partition; repeat it for more
    #[arg(long = "partition", value_name = "NUMBER")]
    partitions: Vec<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

pub(super) async fn trim(args: TrimArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let records = match args.before {
        Some(place) => Records::Before(place),
        None if args.all => Records::Before(Place::Latest),
        None => Records::Read,
    };
    let trim = TopicTrim { topic: args.name, partitions: args.partitions, records };
    let planned = Box::pin(trim.plan(&client, host, Duration::MAX)).await;
    let planned = planned.map_err(|error| known::suggest(&client, &trim.topic, error.into()))?;
    if args.change.dry_run {
        planned.check(&client).await?;
    } else {
        planned.make(&client).await?;
    }
    Change::told(args.change, planned.told, planned.trimmed).print(args.change)
}
