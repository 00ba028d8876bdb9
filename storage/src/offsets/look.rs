//! Reads the files of a store for inspection. Nothing is written, and nothing is trusted.

use bytes::Bytes;
use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::ids::{Offset, PartitionId};

use super::checkpoint::{Checkpoint, MAGIC};
use super::open::{AREA_NAME, read_all, visit_counted};
use super::ring::HEAD_BYTES;
use super::salvage::{Start, find_start};
use crate::fs::{Disk, DiskError, OpenMode};
use crate::recovery::CHECKPOINT_NAME;
use crate::slots::SlotFile;

/// Most attempts to read the files. They are read again if their node has written a checkpoint in the
/// meantime.
const READS_MAX: u32 = 5;

/// The files of a store.
pub(crate) struct AreaFiles {
    pub(crate) checkpoint: AreaCheckpoint,
    /// Size of the ring, and the bytes that it occupies on disk.
    pub(crate) size_bytes: u64,
    pub(crate) allocated_bytes: u64,
    /// The valid batches and their positions.
    pub(crate) batches: Vec<(u64, BatchHeader, Bytes)>,
}

/// Content of a store's checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AreaCheckpoint {
    /// There is no checkpoint yet, or the store is being deleted. The next start removes the store.
    Unfinished,
    /// It is missing, or none of its slots is valid. The next start finds the log without it.
    Lost,
    Valid {
        partition: PartitionId,
        log_start: Offset,
        durable_end: Offset,
    },
}

impl AreaFiles {
    /// Reads the files in the directory `dir`. Without a ring, the store counts as unfinished.
    ///
    /// # Errors
    /// The error of the disk.
    pub(crate) fn read(disk: &dyn Disk, dir: &str) -> Result<Self, DiskError> {
        let file = match disk.open(&format!("{dir}/{AREA_NAME}"), OpenMode::Read) {
            Err(DiskError::NotFound { .. }) => return Ok(Self::none()),
            other => other?,
        };
        let (size_bytes, allocated_bytes) = (file.len()?, file.allocated_bytes()?);
        let mut read = 0;
        let (known, ring) = loop {
            let known = checkpoint(disk, dir)?;
            let ring = read_all(file.as_ref(), size_bytes)?;
            read += 1;
            // A running node may overwrite everything before the log start of its checkpoint.
            if read == READS_MAX || checkpoint(disk, dir)? == known {
                break (known, ring);
            }
        };
        let start = match &known {
            Read::Valid(known) if known.deleted => None,
            Read::Valid(known) => {
                Some(Start { position: known.position, chain: known.chain, offset: known.log_start })
            }
            Read::Nothing | Read::Invalid => find_start(&ring),
        };
        let mut batches = Vec::new();
        if let Some(start) = start {
            visit_counted(&ring, (start.position, start.chain), start.offset, |found, header, _| {
                batches.push((found.position + HEAD_BYTES, header, found.batch));
            });
        }
        let checkpoint = match known {
            Read::Valid(known) if known.deleted => AreaCheckpoint::Unfinished,
            Read::Valid(known) => AreaCheckpoint::Valid {
                partition: known.partition,
                log_start: known.log_start,
                durable_end: known.durable_end,
            },
            Read::Nothing if batches.is_empty() => AreaCheckpoint::Unfinished,
            Read::Nothing | Read::Invalid => AreaCheckpoint::Lost,
        };
        Ok(Self { checkpoint, size_bytes, allocated_bytes, batches })
    }

    fn none() -> Self {
        Self {
            checkpoint: AreaCheckpoint::Unfinished,
            size_bytes: 0,
            allocated_bytes: 0,
            batches: Vec::new(),
        }
    }

    /// Start and end of the log.
    pub(crate) fn ends(&self) -> (Offset, Offset) {
        let start = match self.checkpoint {
            AreaCheckpoint::Valid { log_start, .. } => log_start,
            AreaCheckpoint::Unfinished | AreaCheckpoint::Lost => {
                self.batches.first().map_or(Offset::ZERO, |(_, header, _)| header.base_offset)
            }
        };
        (start, self.batches.last().map_or(start, |(_, header, _)| header.end_offset()))
    }
}

#[derive(PartialEq, Eq)]
enum Read {
    Nothing,
    Invalid,
    Valid(Box<Checkpoint>),
}

fn checkpoint(disk: &dyn Disk, dir: &str) -> Result<Read, DiskError> {
    let path = format!("{dir}/{CHECKPOINT_NAME}");
    let payload = match SlotFile::open(disk, path.clone(), MAGIC) {
        Ok((_, payload)) => payload,
        Err(DiskError::NotFound { .. }) => return Ok(Read::Nothing),
        Err(error) => return Err(error),
    };
    match payload.and_then(|bytes| Checkpoint::decode(&bytes)) {
        Some(known) => Ok(Read::Valid(Box::new(known))),
        None if SlotFile::is_blank(disk.open(&path, OpenMode::Read)?.as_ref())? => Ok(Read::Nothing),
        None => Ok(Read::Invalid),
    }
}
