//! Files outside the logs that may hold the only copy of some records.
//!
//! | files | stay until |
//! |---|---|
//! | records that a replica has set aside | an operator removes them |
//! | damaged bytes that a repair has replaced | their log is whole again, or room gets short |

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::PartitionId;

use super::Volume;
use super::context::Context;
use super::jobs::{JobKind, Task};
use crate::fs::{Disk, DiskError, only_failure};
use crate::log::{DamagedFiles, SetAside};

/// Pause between two looks at the records that are set aside.
const LOOK_EVERY: Duration = Duration::from_secs(2);

pub(crate) struct KeptFiles {
    set_aside: BTreeSet<SetAside>,
    /// `None` while a job looks at the files.
    look_at: Option<Duration>,
    damaged: DamagedFiles,
}

impl KeptFiles {
    pub(crate) fn open(disk: &dyn Disk) -> Result<Self, DiskError> {
        let set_aside = SetAside::find_all(disk)?.into_iter().collect();
        Ok(Self { set_aside, look_at: Some(Duration::ZERO), damaged: DamagedFiles::open(disk)? })
    }

    pub(crate) fn set_aside(&self) -> impl Iterator<Item = &SetAside> {
        self.set_aside.iter()
    }

    pub(crate) fn add_set_aside(&mut self, records: Option<SetAside>) {
        self.set_aside.extend(records);
    }

    pub(crate) fn damaged_bytes(&self) -> u64 {
        self.damaged.bytes()
    }

    /// Adds the files that a repair has added to its [list](damaged_files_for_repair).
    pub(crate) fn add_damaged(&mut self, files: DamagedFiles) {
        self.damaged.merge(files);
    }
}

/// True while the volume has room for the old bytes of damaged logs.
fn has_room(cx: &Context) -> bool {
    cx.space.level() == DiskLevel::Normal
}

/// Returns the list to which one repair adds the bytes that it replaces.
pub(crate) fn damaged_files_for_repair(cx: &Context) -> DamagedFiles {
    let mut files = cx.kept.damaged.clone();
    files.bytes_max = if has_room(cx) { cx.space.extra_max() } else { 0 };
    files
}

/// Removes the old bytes of the logs that lack no records. If room is short, removes all of them.
pub(crate) fn remove_damaged_files(cx: &mut Context, lacks_records: impl Fn(&PartitionId) -> bool) {
    let has_room = has_room(cx);
    let stays = |partition: &PartitionId| has_room && lacks_records(partition);
    if cx.space.level() < DiskLevel::ReadOnly {
        cx.kept.damaged.give_away(stays).into_iter().for_each(|path| cx.jobs.push(RemoveFile(path)));
    } else {
        cx.kept.damaged.retain(cx.disk.as_ref(), stays);
    }
}

/// Lets a job find out which records an operator has removed.
pub(crate) fn look_for_removed(cx: &mut Context) {
    let (kept, now) = (&mut cx.kept, cx.time.now());
    if !kept.set_aside.is_empty() && kept.look_at.take_if(|at| *at <= now).is_some() {
        cx.jobs.push(FindRemoved(kept.set_aside.iter().copied().collect()));
    }
}

struct RemoveFile(String);

impl Task for RemoveFile {
    fn kind(&self) -> JobKind {
        JobKind::Remove
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        // The next start finds a file that is left.
        only_failure(disk.remove_file(&self.0))
    }
}

/// Keeps only those records of its list that an operator has removed.
struct FindRemoved(Vec<SetAside>);

impl Task for FindRemoved {
    fn kind(&self) -> JobKind {
        JobKind::Read
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.0.retain(|records| records.is_removed(disk));
        Ok(())
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        let Context { kept, time, .. } = &mut volume.cx;
        kept.set_aside.retain(|records| !self.0.contains(records));
        kept.look_at = Some(time.now() + LOOK_EVERY);
        result
    }
}
