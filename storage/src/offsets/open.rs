//! Creating and opening a store. Opening needs no space.

use std::collections::VecDeque;

use bytes::Bytes;
use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::checkpoint::{Checkpoint, MAGIC};
use super::extend::write_zeros;
use super::record::{self, Entry};
use super::ring::{Found, Walk};
use super::salvage::{Start, find_start};
use super::sizing::Sizing;
use super::store::{OffsetStore, wide};
use super::table::OffsetsTable;
use crate::fs::{Disk, DiskError, DiskFile, OpenMode};
use crate::log::{CheckpointFile, Cuts, Epochs};
use crate::recovery::{CHECKPOINT_NAME, PARTITIONS_DIR, dir_of};
use crate::segment::{BLOCK_BYTES, parse_name};
use crate::slots::SlotFile;

/// Name of the ring's file.
pub(crate) const AREA_NAME: &str = "offsets-area";
/// Size of the smallest store.
const AREA_BYTES_MIN: u64 = 64 << 10;

/// An opened store, and the damage that was found.
pub(crate) struct OpenedStore {
    pub(crate) area: OffsetStore,
    /// Offsets that should be in the store but are missing. An empty range if nobody knows how many are missing.
    pub(crate) damaged: Option<(Offset, Offset)>,
}

/// True if the directory of a partition holds a store, or the remains of one.
pub(crate) fn is_store(disk: &dyn Disk, dir: &str) -> Result<bool, DiskError> {
    let entries = disk.list(dir)?;
    if entries.iter().any(|entry| entry.name == AREA_NAME) {
        return Ok(true);
    }
    if entries.iter().any(|entry| parse_name(&entry.name).is_some()) {
        return Ok(false);
    }
    match SlotFile::open(disk, format!("{dir}/{CHECKPOINT_NAME}"), MAGIC) {
        Ok((_, payload)) => Ok(payload.is_some()),
        Err(DiskError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Opens a store. `None` if its creation never finished, or if its deletion was completed just now. Needs no
/// space.
///
/// # Errors
/// The error of the disk.
pub(crate) fn open_store(
    disk: &dyn Disk,
    partition: PartitionId,
    distrust: bool,
) -> Result<Option<OpenedStore>, DiskError> {
    let dir = dir_of(partition);
    let (checkpoint, payload) = match SlotFile::open(disk, format!("{dir}/{CHECKPOINT_NAME}"), MAGIC) {
        Err(DiskError::NotFound { .. }) => {
            (SlotFile::absent(format!("{dir}/{CHECKPOINT_NAME}"), MAGIC), None)
        }
        other => other?,
    };
    let known = payload.and_then(|bytes| Checkpoint::decode(&bytes)).filter(|c| c.partition == partition);
    disk.overwrites(&format!("{dir}/{AREA_NAME}"));
    let file = match disk.open(&format!("{dir}/{AREA_NAME}"), OpenMode::Write) {
        Err(DiskError::NotFound { .. }) => None,
        other => Some(other?),
    };
    let is_deleted = known.as_ref().is_some_and(|checkpoint| checkpoint.deleted);
    let ring = match &file {
        Some(file) if !is_deleted => {
            // A crash during a growth may have left a part of a block.
            read_all(file.as_ref(), file.len()? / BLOCK_BYTES * BLOCK_BYTES)?
        }
        Some(_) | None => Bytes::new(),
    };
    let is_lost = known.is_none();
    let known = known.filter(|checkpoint| !checkpoint.deleted);
    let known = known.or_else(|| find_start(&ring).map(|start| salvaged(partition, start)));
    let (Some(known), Some(file)) = (known, file) else {
        crate::log::remove_partition_files(disk, &dir)?;
        return Ok(None);
    };
    let mut area = OffsetStore {
        id: partition,
        file: file.into(),
        size: wide(ring.len()),
        sizing: Sizing::new(wide(ring.len())),
        snapshots: Vec::new(),
        checkpoint: CheckpointFile::new(checkpoint),
        cuts: Cuts::default(),
        log_start: known.log_start,
        high_watermark: known.log_start,
        durable_end: known.log_start,
        batches: VecDeque::new(),
        tail: (known.position, known.chain),
        used_bytes: 0,
        epochs: known.epochs.clone(),
        table: OffsetsTable::default(),
        sync_failed: None,
        rewrite: distrust,
        damaged: false,
        snapshot_due: false,
        changed: is_lost,
        kept_head: None,
        is_head_in_job: false,
        last_block: None,
    };
    area.scan(&ring);
    let end = area.log_end();
    area.epochs.truncate_above(end);
    area.high_watermark = known.high_watermark.clamp(area.log_start, end);
    area.durable_end = known.durable_end.min(end);
    // Without its checkpoint, the store may lack offsets behind its end.
    let damaged = (is_lost || end < known.durable_end).then_some((end, known.durable_end.max(end)));
    area.damaged = damaged.is_some();
    Ok(Some(OpenedStore { area, damaged }))
}

/// Size of a new store whose settings ask for `bytes`.
pub(super) fn first_size(bytes: u64) -> u64 {
    bytes.max(AREA_BYTES_MIN).next_multiple_of(BLOCK_BYTES)
}

/// A checkpoint with what the ring tells.
fn salvaged(partition: PartitionId, start: Start) -> Checkpoint {
    Checkpoint {
        partition,
        deleted: false,
        log_start: start.offset,
        position: start.position,
        chain: start.chain,
        high_watermark: start.offset,
        durable_end: start.offset,
        epochs: Epochs::default(),
    }
}

pub(super) fn read_all(file: &dyn DiskFile, size: u64) -> Result<Bytes, DiskError> {
    let length = usize::try_from(size).map_err(|_| DiskError::Unknown { errno: 0, operation: "read" })?;
    let mut ring = vec![0; length];
    let mut at = 0;
    while at < length {
        match file.read_at(&mut ring[at..], wide(at))? {
            0 => break,
            read => at += read,
        }
    }
    Ok(ring.into())
}

impl OffsetStore {
    /// Creates a new, empty store of `size` bytes (rounded up to blocks), durable when this returns.
    ///
    /// # Errors
    /// `OutOfSpace` if there is no room. Nothing counts as created then.
    pub(crate) fn create(disk: &dyn Disk, partition: PartitionId, size: u64) -> Result<Self, DiskError> {
        let dir = dir_of(partition);
        let size = first_size(size);
        let made = Self::create_files(disk, partition, &dir, size);
        if made.is_err() {
            let _ = crate::log::remove_partition_files(disk, &dir);
        }
        made
    }

    fn create_files(
        disk: &dyn Disk,
        partition: PartitionId,
        dir: &str,
        size: u64,
    ) -> Result<Self, DiskError> {
        disk.create_dir(dir)?;
        let checkpoint = SlotFile::create(disk, format!("{dir}/{CHECKPOINT_NAME}"), MAGIC)?;
        let path = format!("{dir}/{AREA_NAME}");
        let file = match disk.open(&path, OpenMode::CreateNew) {
            Err(DiskError::AlreadyExists { .. }) => disk.open(&path, OpenMode::Write)?,
            other => other?,
        };
        disk.overwrites(&path);
        file.allocate(0, size)?;
        write_zeros(file.as_ref(), 0, size)?;
        file.sync_data()?;
        disk.sync_dir(dir)?;
        let chain = crc32c::crc32c(partition.to_string().as_bytes());
        let mut area = Self {
            id: partition,
            file: file.into(),
            size,
            sizing: Sizing::new(size),
            snapshots: Vec::new(),
            checkpoint: CheckpointFile::new(checkpoint),
            cuts: Cuts::default(),
            log_start: Offset::ZERO,
            high_watermark: Offset::ZERO,
            durable_end: Offset::ZERO,
            batches: VecDeque::new(),
            tail: (0, chain),
            used_bytes: 0,
            epochs: Epochs::default(),
            table: OffsetsTable::default(),
            sync_failed: None,
            rewrite: false,
            damaged: false,
            snapshot_due: false,
            changed: true,
            kept_head: None,
            is_head_in_job: false,
            last_block: None,
        };
        area.write_checkpoint(disk)?;
        disk.sync_dir(PARTITIONS_DIR)?;
        Ok(area)
    }

    fn scan(&mut self, ring: &Bytes) {
        self.tail = visit_counted(ring, self.tail, self.log_start, |found, header, entries| {
            if let Some(epoch) = header.leader_epoch {
                self.epochs.wrote(epoch, header.base_offset);
            }
            self.take(&header, found.position, found.chain_before, entries);
        });
    }
}

/// Visits the valid batches: each continues the chain and the log. Returns the position behind them, and the
/// chain there.
pub(super) fn visit_counted(
    ring: &Bytes,
    (position, chain): (u64, u32),
    log_start: Offset,
    mut visit: impl FnMut(Found, BatchHeader, Vec<Entry>),
) -> (u64, u32) {
    let mut walk = Walk::new(ring, position, chain);
    let (mut next, mut is_first) = (log_start, true);
    let mut end = walk.end();
    while let Some(found) = walk.next() {
        let Ok(header) = BatchHeader::parse(&found.batch) else { break };
        let continues = if is_first {
            header.base_offset <= next && header.end_offset() > next
        } else {
            header.base_offset == next
        };
        let Ok(entries) = record::decode(&found.batch) else { break };
        if !continues || header.size_bytes != found.batch.len() {
            break;
        }
        (next, is_first) = (header.end_offset(), false);
        visit(found, header, entries);
        end = walk.end();
    }
    end
}
