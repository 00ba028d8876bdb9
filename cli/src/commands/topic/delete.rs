//! `plimsoll topic delete`.

use clap::Args;
use plimsoll_advice::allowed;
use plimsoll_client::Reason;
use plimsoll_host::Host;
use plimsoll_proto::access::Resource;
use plimsoll_proto::v1::Operation;
use serde::Serialize;
use serde_json::Value;

use super::after;
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Outcome};
use crate::words::counted;
use crate::{known, loss};

#[derive(Debug, Args)]
pub(crate) struct DeleteArgs {
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Skips topics that do not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Deleted {
    /// The name if the command names one topic and deletes it. Otherwise a list.
    deleted: Value,
    held: loss::Held,
}

pub(super) async fn delete(args: DeleteArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    // Look at all topics first, so that a wrong name deletes none.
    let mut names: Vec<String> = Vec::new();
    let mut partitions = 0;
    let mut held = loss::Held::default();
    let mut groups = String::new();
    for name in &args.names {
        match known::one(&client, name).await {
            Ok(topic) => {
                loss::check_unprotected(&topic)?;
                partitions += topic.partitions.len();
                if topic.is_mirrored() {
                    crate::output::warn(vec![format!(
                        "topic {name} is mirrored: its mirror copies it again, unless it runs with --exclude"
                    )]);
                }
            }
            Err(failure) if args.if_exists && failure.code == Code::NotFound as u8 => continue,
            Err(failure) => return Err(failure),
        }
        if args.change.dry_run {
            allowed(&client, Operation::Delete, Resource::Topic(name)).await?;
        }
        let loss = loss::loss(&client, host, name, None).await;
        held = held.and(loss.lost);
        groups += &loss.groups_in_words();
        names.push(name.clone());
    }
    if !args.change.dry_run {
        for (at, name) in names.iter().enumerate() {
            match client.admin().delete_topic(name.clone()).await {
                Ok(_) => {}
                // Somebody else was quicker.
                Err(error) if args.if_exists && error.reason() == Some(Reason::UnknownTopic) => {}
                Err(error) => {
                    return Err(after(known::suggest(&client, name, error.into()), "deleted", &names[..at]));
                }
            }
        }
    }
    let what = format!("{} {}", if names.len() == 1 { "topic" } else { "topics" }, names.join(" "));
    let (would, done) = if names.is_empty() {
        let why = format!("nothing: there is no topic {}", args.names.join(" or "));
        (format!("delete {why}"), format!("deleted {why}"))
    } else {
        let would = format!(
            "delete {what} with {} and all records: {held}{groups}",
            counted(partitions, "partition")
        );
        // Programs have the amounts in `held`.
        let amounts = if args.change.output.for_people() { format!(" with {held}") } else { String::new() };
        (would, format!("deleted {what}{amounts}"))
    };
    let deleted = match (args.names.as_slice(), names.as_slice()) {
        ([_], [one]) => one.as_str().into(),
        (_, many) => many.into(),
    };
    Change::with(args.change, would, done, Deleted { deleted, held }).print(args.change)
}
