//! `plimsoll disk`: shows how full every volume is and the reason for its level. Its subcommands free space
//! and repair volumes.

mod drain;
mod groups;
mod orders;
mod reclaim;
mod replace;
#[cfg(test)]
mod screen_tests;
mod scrub;
mod topics;

use clap::{Args, Subcommand};
use plimsoll_advice::forecast::{Coming, forecast};
use plimsoll_advice::health::{self, Case, Finding, Looked, Subject};
use plimsoll_advice::reclaim::Chosen;
use plimsoll_client::{Client, MetadataImage, SpuId};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::hold::RUNAWAY_CODE;
use plimsoll_proto::numbers::saturate;
use serde::Serialize;

use crate::change::quoted;
use crate::commands::health::screen::{self, View};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::lags::{self, Lag};
use crate::output::{ShowArgs, print_wide, table};
use crate::uploads::Uploads;
use crate::volume::{Volume, gauge, gauge_of, scrubbed, volumes_of, why};
use crate::{sizes, width, words};
use drain::DrainProgress;
use topics::Taken;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct DiskArgs {
    #[command(subcommand)]
    command: Option<DiskCommand>,
    /// Shows this storage node only
    #[arg(long)]
    spu: Option<u32>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Debug, Subcommand)]
enum DiskCommand {
    /// Shows what reclaim would delete, and the changes that would free room; deletes nothing
    Plan(reclaim::PlanArgs),
    /// Deletes records as far as retention and the topics allow, until enough is free; there is no undo
    Reclaim(reclaim::ReclaimArgs),
    /// Lowers the read-only mark of a volume for some time; after that it is restored automatically
    Borrow(orders::BorrowArgs),
    /// Makes a volume act as if it were short of space, for some time; uses no space and deletes nothing
    Drill(orders::DrillArgs),
    /// Moves all replicas off one volume and keeps new ones away, so that its disk can be removed
    Drain(drain::DrainArgs),
    /// Declares the empty directory in the place of a lost disk to be a new disk; other copies then fill it
    Replace(replace::ReplaceArgs),
    /// Reads volumes to find damage, and shows the progress; damaged data is restored from other copies
    Scrub(scrub::ScrubArgs),
}

/// Chooses a volume.
#[derive(Clone, Debug, Args)]
struct VolumeArgs {
    /// Number of the storage node
    #[arg(long)]
    spu: u32,
    /// The volume, by its path or the beginning of its id; needed only if the node has several
    #[arg(long, value_name = "PATH|ID")]
    volume: Option<String>,
}

impl VolumeArgs {
    /// These flags as text, for an undo command.
    fn again(&self) -> String {
        let volume =
            self.volume.as_ref().map(|volume| format!(" --volume {}", quoted(volume))).unwrap_or_default();
        format!("--spu {}{volume}", self.spu)
    }

    fn choose(&self, image: &MetadataImage) -> Result<Chosen, Failure> {
        let mut found = chosen(image, Some(self.spu), self.volume.as_deref())?;
        if found.len() == 1 {
            return Ok(found.remove(0));
        }
        let paths: Vec<String> = found.iter().map(|chosen| quoted(&chosen.path)).collect();
        let why =
            format!("spu {} has several volumes; choose one with --volume: {}", self.spu, paths.join(", "));
        Err(Failure::new(Code::Usage, why))
    }
}

/// Finds the chosen volumes in the metadata; at least one.
fn chosen(image: &MetadataImage, spu: Option<u32>, volume: Option<&str>) -> Result<Vec<Chosen>, Failure> {
    if let Some(spu) = spu.filter(|spu| !image.spus.contains_key(&SpuId(*spu))) {
        let why =
            format!("storage node {spu} does not exist\nlist the storage nodes with `plimsoll spu list`");
        return Err(Failure::new(Code::NotFound, why));
    }
    // Every id begins with an empty text, so this would choose all volumes.
    if volume == Some("") {
        let why =
            "--volume is empty; give a path, or the beginning of an id as `plimsoll disk -o wide` shows it";
        return Err(Failure::new(Code::Usage, why));
    }
    let meant = |chosen: &Chosen| {
        volume.is_none_or(|text| chosen.path == text || words::hex(&chosen.volume_id).starts_with(text))
    };
    let found: Vec<Chosen> = image
        .spus
        .iter()
        .filter(|(id, _)| spu.is_none_or(|spu| id.0 == spu))
        .flat_map(|(id, info)| {
            info.volumes.iter().map(|volume| Chosen {
                spu: *id,
                volume_id: volume.volume_id.clone(),
                path: volume.path.clone(),
            })
        })
        .filter(meant)
        .collect();
    match (found.is_empty(), volume) {
        (false, _) => Ok(found),
        (true, Some(text)) => {
            let why = format!("no volume has the path or id '{text}'\nlist the volumes with `plimsoll disk`");
            Err(Failure::new(Code::NotFound, why))
        }
        (true, None) => Err(Failure::new(Code::NotFound, "no storage node is registered")),
    }
}

#[derive(Serialize)]
struct Disks {
    /// The findings of `cluster health` about these volumes.
    findings: Vec<Finding>,
    volumes: Vec<Row>,
    /// Topics by the space that they use, the largest first.
    topics: Vec<Taken>,
    /// Consumer groups that have not read everything in these topics, those that are the furthest behind first.
    groups: Vec<Lag>,
    /// Absent unless a volume holds a topic with remote storage.
    remote_storage: Option<Uploads>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    volume: Volume,
    /// Replicas on this volume that are not in sync.
    replicas_behind: u32,
    /// Reaction of the cluster to a lack of space, now and later at the present rate.
    next: Vec<Coming>,
    /// Absent unless an operator drains this volume.
    drain: Option<DrainProgress>,
}

impl Row {
    /// Describes the drain of the volume, its replicas that are behind, and the reason for its level.
    fn why(&self) -> String {
        let drain = self.drain.map(|drain| drain.to_string());
        let level = Some(why(&self.volume)).filter(|why| !why.is_empty());
        let behind = Some(self.replicas_behind).filter(|behind| *behind > 0);
        let behind = behind.map(|behind| format!("{} behind", words::counted(behind, "replica")));
        drain.into_iter().chain(behind).chain(level).collect::<Vec<_>>().join(", ")
    }
}

pub(crate) async fn run(args: DiskArgs, host: &Host) -> Outcome {
    match args.command {
        None => show(args, host).await,
        Some(DiskCommand::Plan(args)) => reclaim::plan(args, host).await,
        Some(DiskCommand::Reclaim(args)) => reclaim::reclaim(args, host).await,
        Some(DiskCommand::Borrow(args)) => orders::borrow(args, host).await,
        Some(DiskCommand::Drill(args)) => orders::drill(args, host).await,
        Some(DiskCommand::Drain(args)) => drain::run(args, host).await,
        Some(DiskCommand::Replace(args)) => replace::replace(args, host).await,
        Some(DiskCommand::Scrub(args)) => scrub::scrub(args, host).await,
    }
}

async fn show(args: DiskArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let Looked { status, findings, .. } = Box::pin(health::look(&client, host)).await?;
    let image = client.metadata();
    if let Some(spu) = args.spu {
        chosen(&image, Some(spu), None)?;
    }
    let mut volumes: Vec<Volume> = status.spus.iter().flat_map(volumes_of).collect();
    volumes.retain(|volume| args.spu.is_none_or(|spu| spu == volume.spu));
    volumes.sort_by(|a, b| (a.spu, &a.path).cmp(&(b.spu, &b.path)));
    let (sizes, lags) = tokio::join!(sizes::ask(&client, host, None), lags::ask(&client, host));
    let mut groups = lags.each;
    let topics = topics::taken(&sizes, &volumes, &image);
    groups.retain(|lag| topics.iter().any(|topic| topic.topic == lag.topic));
    let missing =
        sizes.missing(|spu| volumes.iter().any(|volume| volume.spu == spu.0 && volume.replicas > 0));
    let mut forecast = forecast(&status);
    let row = |volume: Volume| Row {
        replicas_behind: behind(&client, &volume),
        next: forecast.remove(&(volume.spu, volume.volume_id.clone())).unwrap_or_default(),
        drain: DrainProgress::of_row(&image, &volume),
        volume,
    };
    let volumes = volumes.into_iter().map(row).collect();
    let now_ms = host.clock.wall_ms();
    let remote_storage = Uploads::of(&status, args.spu);
    let disks = Disks { findings: of_disks(&findings, args.spu), volumes, topics, groups, remote_storage };
    print_wide(args.show, &disks, |disks, wide| disks.text(View::new(wide, now_ms)) + &missing)
}

/// The findings about the volumes of one node or of all, about topics that fill them, and about nodes whose figures are old.
fn of_disks(findings: &[Finding], spu: Option<u32>) -> Vec<Finding> {
    let is_shown = |code: &str, case: &Case| match case.subject {
        Subject::Volume(id, _) => spu.is_none_or(|spu| spu == id),
        Subject::Node(id) => code == health::Code::SpuOffline.name() && spu.is_none_or(|spu| spu == id),
        _ => code == RUNAWAY_CODE,
    };
    findings.iter().filter_map(|finding| finding.about(|case| is_shown(finding.code, case))).collect()
}

impl Disks {
    fn text(&self, view: View) -> String {
        let View { wide, columns, now_ms } = view;
        let mut text = screen::list(&self.findings, view);
        if !text.is_empty() {
            text.push('\n');
        }
        let volumes = table_of(&self.volumes, if wide { Layout::Wide } else { Layout::Usual });
        text += &if width::fits(&volumes, columns) { volumes } else { narrow_table(&self.volumes, columns) };
        text += &topics::table_of(&self.topics, now_ms, wide);
        if let Some(uploads) = &self.remote_storage {
            text += &width::fitted(&format!("remote storage: {uploads}\n"), columns, 2);
        }
        text + &groups::table_of(&self.groups, wide)
    }
}

/// Replicas on this volume that their leaders do not count as in sync.
fn behind(client: &Client, volume: &Volume) -> u32 {
    let image = client.metadata();
    let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let behind = partitions.filter(|partition| {
        let here = partition.replicas.iter().any(|replica| {
            replica.spu_id == volume.spu && words::hex(&replica.volume_id) == volume.volume_id
        });
        here && !partition.in_sync.contains(&volume.spu)
    });
    saturate::<u32>(behind.count())
}

/// Explains the letters in a gauge.
const MARKS: &str = "marks: r reclaim, t throttle, o read-only; passed marks are capital letters\n";

/// Width of a gauge in the narrow table, in cells.
const NARROW_CELLS: u64 = 14;

/// The least room that a table needs to show a column.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Layout {
    Narrow,
    Usual,
    Wide,
}

/// The cells of a row, each with its heading.
fn cells(row: &Row, layout: Layout) -> Vec<(&'static str, String)> {
    let volume = &row.volume;
    // A volume that has not reported, or is not mounted, has no figures.
    let known = |shown: String| if volume.capacity_bytes > 0 { shown } else { "-".to_owned() };
    let bytes = |bytes| known(ByteSize(bytes).to_string());
    let own_bytes = volume.others_bytes.map_or(volume.used_bytes, |others| {
        volume.capacity_bytes.saturating_sub(volume.free_bytes).saturating_sub(others)
    });
    let inodes = if volume.capacity_inodes == 0 { "-".to_owned() } else { volume.free_inodes.to_string() };
    let used = if layout == Layout::Narrow { gauge_of(volume, NARROW_CELLS) } else { gauge(volume) };
    let cells = [
        (Layout::Narrow, "spu", volume.spu.to_string()),
        (Layout::Usual, "volume", volume.path.clone()),
        (Layout::Narrow, "level", volume.level.unwrap_or("unknown").to_owned()),
        (Layout::Narrow, "used", used),
        (Layout::Narrow, "free", bytes(volume.free_bytes)),
        (Layout::Usual, "plimsoll", bytes(own_bytes)),
        (Layout::Usual, "other files", volume.others_bytes.map_or_else(|| "-".to_owned(), bytes)),
        (Layout::Narrow, "capacity", bytes(volume.capacity_bytes)),
        (Layout::Usual, "growth", known(format!("{}/s", words::signed_bytes(volume.fill_bytes_per_s)))),
        (Layout::Narrow, "full in", known(crate::volume::full_in(volume))),
        (Layout::Wide, "leads", known(format!("{} of {}", volume.leaders, volume.replicas))),
        (Layout::Wide, "refusals", known(volume.refused_total.to_string())),
        (Layout::Wide, "inodes free", inodes),
        (Layout::Wide, "pending", bytes(volume.pending_bytes)),
        (Layout::Wide, "preallocated", bytes(volume.preallocated_unused_bytes)),
        (Layout::Wide, "r at", bytes(volume.marks.reclaim_enter_bytes)),
        (Layout::Wide, "t at", bytes(volume.marks.throttle_enter_bytes)),
        (Layout::Wide, "o at", bytes(volume.marks.read_only_enter_bytes)),
        (Layout::Wide, "o until", bytes(volume.marks.read_only_exit_bytes)),
        (Layout::Wide, "stops", known(volume.replica_stops_total.to_string())),
        (Layout::Wide, "scrubbed", known(scrubbed(volume))),
        (Layout::Wide, "id", volume.volume_id.chars().take(8).collect()),
        (Layout::Usual, "note", row.why()),
    ];
    cells
        .into_iter()
        .filter(|(least, ..)| *least <= layout)
        .map(|(_, heading, cell)| (heading, cell))
        .collect()
}

fn table_of(volumes: &[Row], layout: Layout) -> String {
    let (headings, rows): (Vec<Vec<&str>>, Vec<Vec<String>>) =
        volumes.iter().map(|row| cells(row, layout).into_iter().unzip()).unzip();
    headings.first().map_or_else(
        || "no storage node is registered\n".to_owned(),
        |headings| table(headings, &rows) + MARKS,
    )
}

/// For a narrow terminal. Each path has a line of its own, with its note.
fn narrow_table(volumes: &[Row], columns: Option<usize>) -> String {
    let mut lines: Vec<String> =
        table_of(volumes, Layout::Narrow).split_inclusive('\n').map(str::to_owned).collect();
    for (line, row) in lines.iter_mut().skip(1).zip(volumes) {
        let why = row.why();
        let colon = if why.is_empty() { "" } else { ": " };
        *line += &width::fitted(&format!("     {}{colon}{why}\n", row.volume.path), columns, 7);
    }
    lines.concat()
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{SpuInfo, VolumeInfo};

    use super::*;

    #[test]
    fn a_full_volume_is_readable_in_80_columns() {
        let row = |spu: u32, path: &str| {
            let mut volume = crate::samples::volume(0);
            (volume.spu, volume.path) = (spu, path.to_owned());
            (volume.level, volume.reason) = (Some("read-only"), Some("disk full: bytes".to_owned()));
            (volume.free_bytes, volume.capacity_bytes) = (1023 << 30, 1023 << 40);
            volume.time_to_full_ms = Some(3_599_000);
            Row { volume, replicas_behind: 3, next: Vec::new(), drain: None }
        };
        let mut rows = [row(1, "/var/lib/plimsoll/data"), row(12, "/srv/b")];
        rows[1].volume.level = Some("throttle");
        assert!(!width::fits(&table_of(&rows, Layout::Usual), Some(80)), "else this would not be needed");
        let text = narrow_table(&rows, Some(80));
        assert!(width::fits(&text, Some(80)), "{text}");
        for word in [
            "read-only",
            "/var/lib/plimsoll/data: 3 replicas behind, disk full: bytes",
            "59 min 59 s",
            "1023GiB",
        ] {
            assert!(text.contains(word), "it lacks {word}:\n{text}");
        }
    }

    #[test]
    fn volumes_are_chosen_by_node_path_and_id() {
        let mut image = MetadataImage::empty();
        let volume = |id: u8, path: &str| VolumeInfo {
            volume_id: vec![id; 16].into(),
            path: path.to_owned(),
            ..Default::default()
        };
        let two = SpuInfo { volumes: vec![volume(1, "/a"), volume(2, "/b")], ..Default::default() };
        let one = SpuInfo { volumes: vec![volume(3, "/a")], ..Default::default() };
        image.spus.insert(SpuId(1), two);
        image.spus.insert(SpuId(2), one);
        let count = |spu, volume| chosen(&image, spu, volume).map(|found| found.len()).map_err(|f| f.code);
        assert_eq!(count(None, None), Ok(3));
        assert_eq!(count(None, Some("/a")), Ok(2));
        assert_eq!(count(Some(1), Some("0202")), Ok(1));
        assert_eq!(count(Some(1), Some("/c")), Err(4));
        assert_eq!(count(Some(9), None), Err(4));
        assert_eq!(count(Some(2), Some("")), Err(2));
        let args = |spu, volume: Option<&str>| VolumeArgs { spu, volume: volume.map(str::to_owned) };
        assert_eq!(args(1, None).choose(&image).expect_err("two").code, 2);
        assert_eq!(args(2, None).choose(&image).expect("one").path, "/a");
        assert_eq!(args(1, Some("/b")).again(), "--spu 1 --volume /b");
        assert_eq!(args(1, Some("/b c")).again(), "--spu 1 --volume '/b c'");
    }
}
