//! `plimsoll cluster restore`: gives the data directories of a back-up a new cluster id. It needs no running server.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use plimsoll_client::ClusterId;
use plimsoll_controller::ControllerError;
use plimsoll_controller::raft_runtime::{DataDirError, StoppedController};
use plimsoll_host::Host;
use plimsoll_spu::{StartError, StoppedVolume};
use serde::Serialize;

use crate::change::{Change, ChangeArgs};
use crate::exit::{Code, Failure, Outcome};
use crate::output::write_document;
use crate::typed::Typed;

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Restored data directories on this machine, or folders that hold them
    #[arg(value_name = "DIR", required = true)]
    directories: Vec<PathBuf>,
    /// Id of the new cluster, 32 hexadecimal digits; the same on every machine [default: a random one]
    #[arg(long, value_name = "ID", value_parser = new_id)]
    new_id: Option<ClusterId>,
    #[command(flatten)]
    change: ChangeArgs,
}

fn new_id(text: &str) -> Result<ClusterId, String> {
    // Clients take zeros for a cluster that has no id yet.
    let id = text.parse::<ClusterId>().ok().filter(|id| *id != ClusterId([0; 16]));
    id.ok_or_else(|| "expected 32 hexadecimal digits that are not all 0".to_owned())
}

/// A locked data directory.
enum Owner {
    Controller(StoppedController),
    Spu(StoppedVolume),
}

impl Owner {
    /// `None` if this is no data directory.
    fn of(path: &Path) -> Result<Option<Self>, Failure> {
        let runs = || {
            let why =
                format!("a server runs on {}\nname the restored copy, or stop that server", path.display());
            Failure::new(Code::DirectoryTaken, why)
        };
        match StoppedController::open(path) {
            Ok(Some(controller)) => return Ok(Some(Self::Controller(controller))),
            Ok(None) => {}
            Err(DataDirError::Locked { .. }) => return Err(runs()),
            Err(error) => return Err(ControllerError::from(error).into()),
        }
        match StoppedVolume::open(path) {
            Err(StartError::Locked { .. }) => Err(runs()),
            volume => Ok(volume?.map(Self::Spu)),
        }
    }

    fn cluster_id(&self) -> ClusterId {
        match self {
            Self::Controller(controller) => controller.cluster_id(),
            Self::Spu(volume) => volume.cluster_id(),
        }
    }

    fn name(&self) -> String {
        match self {
            Self::Controller(controller) => format!("controller {}", controller.id()),
            Self::Spu(volume) => format!("spu {}", volume.spu_id()),
        }
    }

    fn change_cluster(self, id: ClusterId) -> Outcome {
        match self {
            Self::Controller(controller) => {
                Ok(controller.change_cluster(id).map_err(ControllerError::from)?)
            }
            Self::Spu(volume) => Ok(volume.change_cluster(id)?),
        }
    }
}

#[derive(Serialize)]
struct Restored {
    cluster_id: String,
    /// Absent if all directories had the new id already.
    former_cluster_id: Option<String>,
    directories: Vec<Directory>,
}

#[derive(Serialize)]
struct Directory {
    path: String,
    server: String,
}

pub(crate) fn run(args: &RestoreArgs, host: &Host) -> Outcome {
    let found = lock_all(&args.directories)?;
    let id = args.new_id.unwrap_or_else(|| ClusterId(host.random.id16()));
    let former = former_cluster(&found, id)?;
    let directory = |(path, owner): &(PathBuf, Owner)| Directory {
        path: path.display().to_string(),
        server: owner.name(),
    };
    let directories: Vec<Directory> = found.iter().map(directory).collect();
    let paths: Vec<&str> = directories.iter().map(|directory| directory.path.as_str()).collect();
    let command = |id: ClusterId| Typed::new("cluster restore", &paths).flag("--new-id", id);
    let (again, undo) = (command(id), former.map(command));
    for (_, owner) in found.into_iter().filter(|_| !args.change.dry_run) {
        owner.change_cluster(id).map_err(|failure| Failure {
            message: format!(
                "{}\nstart no server yet; remove the cause, then run `{again}`",
                failure.message
            ),
            ..failure
        })?;
    }
    let listed: Vec<String> =
        directories.iter().map(|found| format!("{} ({})", found.path, found.server)).collect();
    let listed = listed.join(", ");
    let (would, done) = match former {
        Some(former) => {
            let what = format!("{listed} from cluster {former} to the new cluster {id}");
            (format!("move {what}"), format!("moved {what}"))
        }
        None => {
            let what = format!("{listed} in cluster {id}, which is their cluster already");
            (format!("leave {what}"), format!("left {what}"))
        }
    };
    let former_cluster_id = former.map(|former| former.to_string());
    let restored = Restored { cluster_id: id.to_string(), former_cluster_id, directories };
    Change::with(args.change, would, done, restored).undo_all(undo).print(args.change)?;
    if args.new_id.is_none() && !args.change.dry_run && args.change.output.for_people() {
        write_document(&format!(
            "\non every other machine of the copy, run this before its servers start:\n  plimsoll cluster restore --new-id {id} DIR...\n"
        ))?;
    }
    Ok(())
}

/// Locks all data directories, so that a mistake in one of them changes none.
fn lock_all(given: &[PathBuf]) -> Result<Vec<(PathBuf, Owner)>, Failure> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    // Returns true for a data directory. A second lock on the same one would look like a running server.
    let mut lock = |path: &Path| {
        let real = path.canonicalize()?;
        if !seen.contains(&real) {
            let Some(owner) = Owner::of(path)? else { return Ok(false) };
            found.push((path.to_owned(), owner));
            seen.insert(real);
        }
        Ok::<_, Failure>(true)
    };
    for path in given {
        let mut any = path.is_dir() && lock(path)?;
        if path.is_dir() && !any {
            for inner in folders_in(path)? {
                any |= lock(&inner)?;
            }
        }
        if !any {
            let why = format!("{} is no data directory of a cluster, and holds none", path.display());
            return Err(Failure::new(Code::NotFound, why));
        }
    }
    Ok(found)
}

fn folders_in(path: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut folders = BTreeSet::new();
    for entry in std::fs::read_dir(path)? {
        // A link in a copy may still lead to a directory of the original, so it does not count.
        let entry = entry?;
        if entry.file_type()?.is_dir() && entry.file_name() != "lost+found" {
            folders.insert(entry.path());
        }
    }
    Ok(folders)
}

/// The cluster of the directories that do not have the id `new` yet.
fn former_cluster(found: &[(PathBuf, Owner)], new: ClusterId) -> Result<Option<ClusterId>, Failure> {
    let mut left =
        found.iter().map(|(path, owner)| (path.display(), owner.cluster_id())).filter(|(_, id)| *id != new);
    let Some((first, former)) = left.next() else { return Ok(None) };
    match left.find(|(_, id)| *id != former) {
        None => Ok(Some(former)),
        Some((path, other)) => Err(Failure::new(
            Code::DirectoryTaken,
            format!(
                "{first} belongs to cluster {former}, but {path} to cluster {other}\nname the directories of one back-up; to complete an earlier restore, give its id with --new-id"
            ),
        )),
    }
}
