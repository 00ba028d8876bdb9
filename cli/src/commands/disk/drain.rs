//! `plimsoll disk drain`. With `--wait` it waits until nothing is left on the volume.

use std::fmt;
use std::time::Duration;

use clap::Args;
use plimsoll_client::{
    Client, DrainVolumeResponse, MetadataImage, PartitionInfo, SpuId, VolumeId, VolumeInfo,
};
use plimsoll_host::Host;
use plimsoll_host::config::{ByteSize, Span};
use serde::Serialize;

use super::{Chosen, VolumeArgs};
use crate::change::{Change, ChangeArgs};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{print, say};
use crate::volume::Volume;
use crate::{given, words};

/// Pause between two progress messages.
const PROGRESS: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(super) struct DrainArgs {
    #[command(flatten)]
    volume: VolumeArgs,
    /// Waits until the volume is empty; ends with 124 after --wait=TIME
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "36500d",
        value_parser = given::time)]
    wait: Option<Span>,
    /// Changes nothing; ends with 1 unless the volume is drained and empty, so that it may be removed
    #[arg(long, conflicts_with = "wait")]
    check: bool,
    /// Ends the drain and its running moves; the volume gets replicas again
    #[arg(long, conflicts_with_all = ["wait", "check"])]
    cancel: bool,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

/// The state of a volume that an operator drains.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct DrainProgress {
    /// Replicas on the volume, with those that a move still fills.
    replicas_left: usize,
}

impl DrainProgress {
    /// `None` unless this volume is drained.
    pub(super) fn of_row(image: &MetadataImage, row: &Volume) -> Option<Self> {
        let volumes = &image.spus.get(&SpuId(row.spu))?.volumes;
        let volume = volumes.iter().find(|volume| words::hex(&volume.volume_id) == row.volume_id)?;
        Self::of(image, SpuId(row.spu), volume)
    }

    /// `None` unless this volume is drained. The controllers forget only empty volumes, so an unknown one has nothing left.
    fn of_chosen(image: &MetadataImage, chosen: &Chosen) -> Option<Self> {
        let mut volumes = image.spus.get(&chosen.spu).into_iter().flat_map(|spu| &spu.volumes);
        match volumes.find(|volume| volume.volume_id == chosen.volume_id) {
            Some(volume) => Self::of(image, chosen.spu, volume),
            None => Some(Self { replicas_left: 0 }),
        }
    }

    fn of(image: &MetadataImage, spu: SpuId, volume: &VolumeInfo) -> Option<Self> {
        let has_log_here = |partition: &&PartitionInfo| {
            let targets = partition.reassignment.iter().flat_map(|moving| &moving.to);
            let mut places = partition.replicas.iter().chain(targets);
            places.any(|place| place.spu_id == spu.0 && place.volume_id == volume.volume_id)
        };
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        volume.is_drained.then(|| Self { replicas_left: partitions.filter(has_log_here).count() })
    }
}

impl fmt::Display for DrainProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.replicas_left {
            0 => f.write_str("drained and empty"),
            left => write!(f, "draining: {} left", replicas(left)),
        }
    }
}

#[derive(Serialize)]
struct DrainDetail {
    spu: u32,
    volume: String,
    replicas: u32,
    /// Replicas on the drained volumes of the node that no other volume can take, and their size.
    unplaced_replicas: u32,
    missing_bytes: u64,
}

#[derive(Serialize)]
struct CheckedDrain {
    spu: u32,
    volume: String,
    drained: bool,
}

pub(super) async fn run(args: DrainArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let chosen = args.volume.choose(&client.metadata())?;
    let command = format!("plimsoll disk drain {}", args.volume.again());
    if args.check {
        check_empty(DrainProgress::of_chosen(&client.metadata(), &chosen), &chosen, &command)?;
        let checked = CheckedDrain { spu: chosen.spu.0, volume: chosen.path.clone(), drained: true };
        return print(args.change, &checked, |_| may_be_removed(&chosen) + "\n");
    }
    let answer = send(&client, &chosen, &args).await?;
    let (would, done, undo) = if args.cancel {
        ("end the drain of", "ended the drain of", command)
    } else {
        ("drain", "draining", command + " --cancel")
    };
    let is_change = answer.was_drained == args.cancel;
    let subject = match (is_change, args.cancel) {
        (true, _) => format!("{}, which has {}", name(&chosen), replicas(answer.replicas as usize)),
        (false, true) => format!("{}, which was not drained", name(&chosen)),
        (false, false) => format!("{}, which was drained already", name(&chosen)),
    } + &missing_room(&answer);
    let detail = DrainDetail {
        spu: chosen.spu.0,
        volume: chosen.path.clone(),
        replicas: answer.replicas,
        unplaced_replicas: answer.unplaced_replicas,
        missing_bytes: answer.missing_bytes,
    };
    Change::with(args.change, format!("{would} {subject}"), format!("{done} {subject}"), detail)
        .undo_all(is_change.then(|| undo.into()))
        .print(args.change)?;
    match args.wait {
        Some(limit) if !args.change.dry_run => wait(&client, &chosen, answer.version, limit.0, host).await,
        Some(_) | None => Ok(()),
    }
}

async fn send(client: &Client, chosen: &Chosen, args: &DrainArgs) -> Result<DrainVolumeResponse, Failure> {
    let admin = client.admin();
    let volume = volume_id(chosen)?;
    if args.cancel {
        return Ok(admin.cancel_volume_drain(chosen.spu, volume, args.change.dry_run).await?);
    }
    Ok(admin.drain_volume(chosen.spu, volume, args.change.dry_run).await?)
}

/// Waits until the volume is empty. The metadata shows the drain from `version` on.
async fn wait(client: &Client, chosen: &Chosen, version: u64, limit: Duration, host: &Host) -> Outcome {
    let clock = &host.clock;
    let until = clock.now().saturating_add(limit);
    let mut images = client.watch_metadata();
    let mut tell_at = clock.now().saturating_add(PROGRESS);
    loop {
        let image = images.borrow_and_update().clone();
        let left = match DrainProgress::of_chosen(&image, chosen) {
            Some(DrainProgress { replicas_left: 0 }) => {
                say(may_be_removed(chosen));
                return Ok(());
            }
            Some(progress) => format!("{} still has {}", name(chosen), replicas(progress.replicas_left)),
            None if image.version.0 < version => "the metadata does not show the drain yet".to_owned(),
            None => {
                return Err(Failure::new(
                    Code::Failed,
                    format!("the drain of {} was cancelled", name(chosen)),
                ));
            }
        };
        let now = clock.now();
        if now >= until {
            return Err(Failure::new(Code::TimedOut, format!("{left}; the drain continues")));
        }
        if now >= tell_at {
            let plan = client.admin().drain_volume(chosen.spu, volume_id(chosen)?, true).await;
            say(left + &plan.map(|plan| missing_room(&plan)).unwrap_or_default());
            tell_at = now.saturating_add(PROGRESS);
        }
        // A change ends the wait at once. Otherwise look again when the next message is due.
        drop(clock.timeout(until.min(tell_at).saturating_sub(now), images.changed()).await);
    }
}

/// Fails if the volume has replicas, or may get some. `command` drains it.
fn check_empty(progress: Option<DrainProgress>, chosen: &Chosen, command: &str) -> Outcome {
    let why = match progress {
        Some(DrainProgress { replicas_left: 0 }) => return Ok(()),
        Some(progress) => format!("still has {}", replicas(progress.replicas_left)),
        None => "is not drained".to_owned(),
    };
    Err(Failure::new(Code::Failed, format!("{} {why}\nempty it first with `{command} --wait`", name(chosen))))
}

fn volume_id(chosen: &Chosen) -> Result<VolumeId, Failure> {
    VolumeId::from_slice(&chosen.volume_id).map_err(|error| Failure::new(Code::Failed, error.to_string()))
}

fn may_be_removed(chosen: &Chosen) -> String {
    format!(
        "{} has no replicas, and gets none: you can restart the node without this data directory",
        name(chosen)
    )
}

/// The end of a sentence about the drain. Empty if every replica has a place.
fn missing_room(plan: &DrainVolumeResponse) -> String {
    let unplaced = replicas(plan.unplaced_replicas as usize);
    match (plan.unplaced_replicas, plan.missing_bytes) {
        (0, _) => String::new(),
        (_, 0) => format!("; no other volume can take {unplaced} now"),
        (_, bytes) => {
            format!(
                "; no other volume can take {unplaced} now, {} of room are missing",
                ByteSize::at_least(bytes)
            )
        }
    }
}

fn name(chosen: &Chosen) -> String {
    format!("volume {} of spu {}", chosen.path, chosen.spu)
}

fn replicas(count: usize) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{Reassignment, ReplicaAssignment, SpuInfo, TopicId, TopicInfo};

    use super::*;

    #[test]
    fn a_volume_may_go_only_if_it_is_drained_and_has_neither_a_replica_nor_a_future_one() {
        let volume =
            |id: u8| VolumeInfo { volume_id: vec![id; 16].into(), is_drained: id != 4, ..Default::default() };
        let place = |id: u8| vec![ReplicaAssignment { spu_id: 1, volume_id: vec![id; 16].into() }];
        let reassignment = Some(Reassignment { from: place(1), to: place(2), ..Default::default() });
        let partitions = vec![PartitionInfo { replicas: place(1), reassignment, ..Default::default() }];
        let mut image = MetadataImage::empty();
        image.spus.insert(SpuId(1), SpuInfo { volumes: (1..=4).map(volume).collect(), ..Default::default() });
        image.topics.insert(TopicId([1; 16]), TopicInfo { partitions, ..Default::default() });
        for (id, shown, may_go) in [
            (1, Some("draining: 1 replica left"), false),
            (2, Some("draining: 1 replica left"), false),
            (3, Some("drained and empty"), true),
            (4, None, false),
        ] {
            let chosen = Chosen { spu: SpuId(1), volume_id: volume(id).volume_id, path: "/a".to_owned() };
            let progress = DrainProgress::of_chosen(&image, &chosen);
            assert_eq!(progress.map(|progress| progress.to_string()).as_deref(), shown, "{id}");
            assert_eq!(check_empty(progress, &chosen, "drain").is_ok(), may_go, "{id}");
        }
    }
}
