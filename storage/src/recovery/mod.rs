//! Opening a log after any crash or damage.
//!
//! ```text
//!   sealed, trusted by seal           | scanned: CRC of every batch
//!   ----------------------------------+---------------------------+---------
//!                              trusted end                   first bad byte
//!                                                                 |<- torn tail, cut
//! ```
//!
//! All records before the trusted end were certainly written. If the page cache has survived since the last
//! checkpoint, the trusted end is the log end of that checkpoint. Otherwise it is the durable end.
//!
//! Bad bytes beyond the trusted end are a torn tail and are cut. Three things are damage: bad bytes before
//! the trusted end, a missing file between two others, and a missing file before the first one. In case of
//! damage, the log start and the log end stay where the checkpoint has them. The damaged range becomes a hole
//! ([`crate::log::Hole`]) and is reported, and nothing is deleted.
//!
//! Opening needs no space: it creates no file and writes no data.

mod open;
mod scan;

use plimsoll_proto::ids::{LeaderEpoch, Offset, PartitionId};

pub(crate) use open::open_log;

use crate::fs::{Disk, DiskError};
use crate::log::{
    CHECKPOINT_MAGIC, Env, Epochs, Holes, LogSettings, Offsets, PartitionLog, Producers, RecoveredLog,
    Transactions,
};
use crate::segment::ActiveSegment;
use crate::slots::SlotFile;

/// Name of a log's checkpoint file.
pub(crate) const CHECKPOINT_NAME: &str = "checkpoint";
/// Directory of all partitions.
pub(crate) const PARTITIONS_DIR: &str = "partitions";

/// Directory of a partition.
pub(crate) fn dir_of(partition: PartitionId) -> String {
    format!("{PARTITIONS_DIR}/{partition}")
}

/// Creates a new, empty log, durable when this returns. After an error there is no log: its files are
/// removed, or the next try uses them.
///
/// # Errors
/// `OutOfSpace` if there is no room for its files. Nothing counts as created then.
pub(crate) fn create_log(
    env: &mut Env<'_>,
    partition: PartitionId,
    settings: LogSettings,
    producers_max: usize,
) -> Result<PartitionLog, DiskError> {
    let dir = dir_of(partition);
    let made = create_files(env.disk, &dir, env.wall_ms);
    if made.is_err() {
        let _ = crate::log::remove_partition_files(env.disk, &dir);
    }
    let (active, checkpoint) = made?;
    let mut log = PartitionLog::from_recovery(RecoveredLog {
        id: partition,
        dir,
        settings,
        offsets: Offsets::new(Offset::ZERO, Offset::ZERO, Offset::ZERO, Offset::ZERO),
        trimmed_by: None,
        sealed: std::collections::VecDeque::new(),
        cut: None,
        holes: Holes::default(),
        active,
        epochs: Epochs::default(),
        producers: Producers::new(producers_max),
        producers_max,
        transactions: Transactions::default(),
        checkpoint,
        cleaning: None,
        must_roll: false,
        has_traces: false,
    });
    log.checkpoint(env)?;
    log.sync(env)?;
    env.disk.sync_dir(PARTITIONS_DIR)?;
    Ok(log)
}

fn create_files(disk: &dyn Disk, dir: &str, wall_ms: u64) -> Result<(ActiveSegment, SlotFile), DiskError> {
    disk.create_dir(dir)?;
    let checkpoint = SlotFile::create(disk, format!("{dir}/{CHECKPOINT_NAME}"), CHECKPOINT_MAGIC)?;
    let active = ActiveSegment::create(disk, dir, Offset::ZERO, wall_ms)?;
    Ok((active, checkpoint))
}

/// The lowest possible epoch of a batch.
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch(0);
