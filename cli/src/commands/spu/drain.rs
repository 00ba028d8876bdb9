//! `plimsoll spu drain`. With `--wait` it waits until nothing is left on the node.

use std::time::Duration;

use clap::Args;
use plimsoll_advice::duty::{Left, missing_room};
use plimsoll_client::{Client, SpuDuty, SpuId};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use serde::Serialize;

use super::DutyArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::given;
use crate::output::{print, say};
use crate::words;
use crate::words::counted;

/// Pause between two progress messages.
const PROGRESS: Duration = Duration::from_secs(10);
/// Largest number of partitions that a message names.
const NAMED: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    #[command(flatten)]
    duty: DutyArgs,
    /// Waits until the node is empty; ends with 1 if replicas can't be moved, or with 124 after --wait=TIME
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "36500d",
        value_parser = given::time)]
    wait: Option<Span>,
    /// Changes nothing; ends with 1 unless the node is drained and empty, or unknown, so that it may go for good
    #[arg(long, conflicts_with = "wait")]
    check: bool,
}

#[derive(Serialize)]
struct Drained {
    spu: u32,
    drained: bool,
}

pub(super) async fn run(args: DrainArgs, host: &Host) -> Outcome {
    let (id, connect, dry_run) = (SpuId(args.duty.spu), args.duty.connect.clone(), args.duty.change.dry_run);
    if args.check {
        let image = connect.connect(host).await?.metadata();
        check_empty(&Left::of(&image, id), id)?;
        let text = |_: &Drained| format!("storage node {id} has no replicas, and gets none\n");
        return print(args.duty.change, &Drained { spu: id.0, drained: true }, text);
    }
    super::set(args.duty, SpuDuty::Draining, false, host).await?;
    match args.wait {
        Some(limit) if !dry_run => wait(&connect.connect(host).await?, id, limit.0, host).await,
        Some(_) | None => Ok(()),
    }
}

async fn wait(client: &Client, id: SpuId, limit: Duration, host: &Host) -> Outcome {
    let clock = &host.clock;
    let began = clock.now();
    let until = began.saturating_add(limit);
    let (mut images, mut tell_at) = (client.watch_metadata(), began);
    loop {
        let image = images.borrow_and_update().clone();
        let left = Left::of(&image, id);
        let now = clock.now();
        if left.all == 0 {
            say(format!(
                "storage node {id} has no replicas left: you can stop it, and remove it with `plimsoll spu remove {id}`"
            ));
            return Ok(());
        }
        if left.duty != SpuDuty::Draining {
            let why = format!("storage node {id} is {} now: the drain was cancelled", words::duty(left.duty));
            return Err(Failure::new(Code::Failed, why));
        }
        let kept = format!("storage node {id} still has {}", counted(left.all, "replica"));
        if left.stuck.len() == left.all {
            let why = format!(
                "{kept}: no other serving node can take {}\nadd a node, or cancel the drain with `plimsoll spu online {id}`",
                named(&left.stuck)
            );
            return Err(Failure::new(Code::Failed, why));
        }
        if now >= until {
            let why = format!("{kept}; the drain continues");
            return Err(Failure::new(Code::TimedOut, why));
        }
        if now >= tell_at {
            let lacking = missing_room(client, id).await.map(|text| format!("; {text}")).unwrap_or_default();
            say(format!("{kept}{lacking}"));
            tell_at = now.saturating_add(PROGRESS);
        }
        // A change ends the wait at once. Otherwise look again when the next message is due.
        let pause = until.min(tell_at).saturating_sub(now);
        drop(clock.timeout(pause, images.changed()).await);
    }
}

fn named(partitions: &[String]) -> String {
    let (shown, more) = partitions.split_at(NAMED.min(partitions.len()));
    let more = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
    format!("{}{more}", shown.join(", "))
}

/// Fails if the node has replicas, or may get some.
fn check_empty(left: &Left, id: SpuId) -> Outcome {
    let why = match (left.all, left.duty) {
        (0, SpuDuty::Serving) => "may still get replicas".to_owned(),
        (0, _) => return Ok(()),
        (all, _) => format!("still has {}", counted(all, "replica")),
    };
    let why = format!("storage node {id} {why}\nempty it first with `plimsoll spu drain {id} --wait`");
    Err(Failure::new(Code::Failed, why))
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{
        MetadataImage, PartitionInfo, ReplicaAssignment, SpuInfo, SpuState, TopicId, TopicInfo,
    };

    use super::*;

    #[test]
    fn a_replica_is_stuck_when_every_other_node_has_one_or_does_not_serve() {
        let mut image = MetadataImage::empty();
        let node = |duty: SpuDuty| SpuInfo {
            state: SpuState::Online.into(),
            duty: duty.into(),
            ..Default::default()
        };
        image.spus.insert(SpuId(1), node(SpuDuty::Serving));
        image.spus.insert(SpuId(2), node(SpuDuty::Cordoned));
        image.spus.insert(SpuId(3), node(SpuDuty::Draining));
        let partition = |index, spus: &[u32]| PartitionInfo {
            index,
            replicas: spus
                .iter()
                .map(|spu| ReplicaAssignment { spu_id: *spu, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        let partitions = vec![partition(0, &[1, 3]), partition(1, &[3]), partition(2, &[1])];
        let topic = TopicInfo { name: "t".to_owned(), partitions, ..Default::default() };
        image.topics.insert(TopicId([1; 16]), topic);
        let left = Left::of(&image, SpuId(3));
        assert_eq!((left.all, left.stuck, left.duty), (2, vec!["t/0".to_owned()], SpuDuty::Draining));
        assert_eq!(Left::of(&image, SpuId(2)).all, 0);
        image.spus.insert(SpuId(4), node(SpuDuty::Serving));
        let may_go = [1, 2, 3, 4, 5].map(|id| check_empty(&Left::of(&image, SpuId(id)), SpuId(id)).is_ok());
        assert_eq!(may_go, [false, true, false, false, true]);
        let many: Vec<String> = (0..7).map(|index| format!("t/{index}")).collect();
        assert_eq!(named(&many), "t/0, t/1, t/2, t/3, t/4 and 2 more");
    }
}
