//! The identity of a directory, and the way in which its last run ended.
//!
//! The file `volume` (two slots, see [`crate::slots`]): cluster id 16, SPU id 4, volume id 16, end of the last
//! run 1 (0 = still running or crashed, 1 = clean, 2 = the device failed; 16 more while a loss of the page
//! cache is not reported yet, 32 more while no cluster has accepted the directory), id of the mounted
//! filesystem 8 (see [`MountIdentity`]), boot id as text. All integers are big-endian.
//!
//! The byte 255 and the feature level (4) follow, except in files of version 0.1. That byte is no text, so version 0.1 refuses
//! the directory before it changes it. The rest of the payload lists the smallest sizes of topics at the level throttle: topic id 16, size 8.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Buf, BufMut};
use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::ids::{ClusterId, SpuId, TopicId, VolumeId};

use super::{OpenError, Volume};
use crate::fs::{Disk, DiskError, MountIdentity, OpenMode};
use crate::recovery::PARTITIONS_DIR;
use crate::slots::SlotFile;

const MAGIC: [u8; 4] = *b"PLVI";
const FILE: &str = "volume";
const BOOT_ID_BYTES_MAX: usize = 256;
const CLEAN: u8 = 1;
const FAILED: u8 = 2;
/// Flag in the byte for the end of the last run.
const LOSS_UNTOLD: u8 = 16;
/// Flag in the byte for the end of the last run. Older versions read such a directory as if its run had
/// crashed. That is harmless, because it is empty.
const UNTAKEN: u8 = 32;
/// Ends the boot id if a feature level follows.
const LEVEL_FOLLOWS: u8 = 255;

/// Identity of a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeIdentity {
    /// The cluster.
    pub cluster_id: ClusterId,
    /// The node.
    pub spu_id: SpuId,
    /// The volume in this directory.
    pub volume_id: VolumeId,
}

/// Reads the identity of a directory without locking or changing it. `None` if the directory is fresh, or if
/// no cluster can rely on it yet.
///
/// # Errors
/// [`OpenError::BadIdentity`] for a directory with partitions but no readable identity; `NewerLevel`; `Disk`.
pub fn read_identity(disk: &dyn Disk) -> Result<Option<VolumeIdentity>, OpenError> {
    Ok(IdentityFile::open(disk)?.1.map(|state| state.identity))
}

/// True if the directory holds a volume at a feature level that this release runs at. Opening an older one raises its
/// level, after which its own version refuses it.
///
/// # Errors
/// As [`read_identity`].
pub fn is_migrated(disk: &dyn Disk) -> Result<bool, OpenError> {
    Ok(IdentityFile::open(disk)?.1.is_some_and(|state| state.feature_level >= FeatureLevel::OLDEST))
}

/// Returns the volume that an earlier run began to create in a directory that [`read_identity`] regards as
/// fresh. That run may have ended just after its cluster had heard of the volume.
///
/// # Errors
/// `Disk`: there may be such a volume, so the directory must not get another identity.
pub fn begun_volume(disk: &dyn Disk) -> Result<Option<VolumeIdentity>, OpenError> {
    let opened = SlotFile::open_or_absent(disk, FILE, MAGIC);
    let (_, payload) = opened.map_err(|error| OpenError::Disk { directory: disk.label(), error })?;
    Ok(payload.and_then(|payload| RunState::decode(&payload)).map(|state| state.identity))
}

/// Gives the volume in a directory to another cluster, durably. Does nothing in a fresh directory. The caller holds the
/// lock of the directory.
///
/// # Errors
/// As [`read_identity`].
pub fn change_cluster(disk: &dyn Disk, cluster_id: ClusterId) -> Result<(), OpenError> {
    let (mut file, Some(mut state)) = IdentityFile::open(disk)? else { return Ok(()) };
    state.identity.cluster_id = cluster_id;
    // Both slots, so that damage to one of them can't bring the former cluster back.
    let written = file.write(disk, &state).and_then(|()| file.write(disk, &state));
    written.map_err(|error| OpenError::Disk { directory: disk.label(), error })
}

/// Content of the identity file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RunState {
    pub(super) identity: VolumeIdentity,
    /// The last run closed the volume in order, with everything synced.
    pub(super) clean: bool,
    /// The device failed, in the last run or before. Logs still hold records that no sync has covered since.
    pub(super) failed: bool,
    /// A loss of the page cache was found, in the last run or before. The owner has not confirmed since then
    /// that the controllers know of it.
    pub(super) loss_untold: bool,
    /// The controllers accepted a registration of the node with this directory, so its cluster may rely on
    /// the directory.
    pub(super) taken: bool,
    /// Boot and mounted filesystem of the last run.
    pub(super) mount: MountIdentity,
    /// The files of the directory may use the formats of this level.
    pub(super) feature_level: FeatureLevel,
    /// The sizes from which the growth of topics counts.
    pub(super) smallest_sizes: BTreeMap<TopicId, u64>,
}

impl RunState {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        out.put_slice(&self.identity.cluster_id.0);
        out.put_u32(self.identity.spu_id.0);
        out.put_slice(&self.identity.volume_id.0);
        let untold = if self.loss_untold { LOSS_UNTOLD } else { 0 };
        let untaken = if self.taken { 0 } else { UNTAKEN };
        out.put_u8(untaken + untold + if self.failed { FAILED } else { u8::from(self.clean) });
        out.put_u64(self.mount.mount_id);
        let boot = self.mount.boot_id.as_bytes();
        out.put_slice(&boot[..boot.len().min(BOOT_ID_BYTES_MAX)]);
        out.put_u8(LEVEL_FOLLOWS);
        out.put_u32(self.feature_level.to_wire());
        for (topic, bytes) in self.smallest_sizes.iter().take(Volume::SMALLEST_SIZES_MAX) {
            out.put_slice(&topic.0);
            out.put_u64(*bytes);
        }
        out
    }

    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let from = &mut bytes;
        let mut cluster = [0; 16];
        let mut volume = [0; 16];
        from.try_copy_to_slice(&mut cluster).ok()?;
        let spu_id = SpuId(from.try_get_u32().ok()?);
        from.try_copy_to_slice(&mut volume).ok()?;
        let end = from.try_get_u8().ok()?;
        let (loss_untold, taken) = (end & LOSS_UNTOLD != 0, end & UNTAKEN == 0);
        let end = end & !(LOSS_UNTOLD | UNTAKEN);
        let mount_id = from.try_get_u64().ok()?;
        let mut parts = from.splitn(2, |byte| *byte == LEVEL_FOLLOWS);
        let boot_id = std::str::from_utf8(parts.next()?).ok()?.to_owned();
        let mut rest = parts.next().unwrap_or(&[0; 4]);
        let level = rest.try_get_u32().ok()?;
        let next_size = || {
            let mut topic = [0; 16];
            rest.try_copy_to_slice(&mut topic).ok()?;
            Some((TopicId(topic), rest.try_get_u64().ok()?))
        };
        Some(Self {
            identity: VolumeIdentity { cluster_id: ClusterId(cluster), spu_id, volume_id: VolumeId(volume) },
            clean: end == CLEAN,
            failed: end == FAILED,
            loss_untold,
            taken,
            mount: MountIdentity { boot_id, mount_id, instance: 0 },
            feature_level: FeatureLevel::from_wire(level),
            smallest_sizes: std::iter::from_fn(next_size).collect(),
        })
    }
}

/// The identity file. Writing it again needs no space.
#[derive(Debug)]
pub(super) struct IdentityFile {
    slots: SlotFile,
    /// The file exists: it was found or created.
    is_made: bool,
}

impl IdentityFile {
    /// Opens and reads the file. `None` if the directory is fresh.
    ///
    /// A directory also counts as fresh if it is empty and no cluster has accepted it. A new node may have
    /// been started by mistake with the id of another node, or with the controllers of another cluster. It
    /// can then be started again with the right ones.
    pub(super) fn open(disk: &dyn Disk) -> Result<(Self, Option<RunState>), OpenError> {
        let failed = |error| OpenError::Disk { directory: disk.label(), error };
        let bad = |why| OpenError::BadIdentity { directory: disk.label(), why };
        let (slots, payload) = SlotFile::open_or_absent(disk, FILE, MAGIC).map_err(failed)?;
        let is_empty = || match disk.list(PARTITIONS_DIR) {
            Err(DiskError::NotFound { .. }) => Ok(true),
            other => other.map(|partitions| partitions.is_empty()).map_err(failed),
        };
        let Some(payload) = payload else {
            return if is_empty()? {
                Ok((Self { slots, is_made: false }, None))
            } else {
                Err(bad("missing or damaged, but the directory has partitions"))
            };
        };
        match RunState::decode(&payload) {
            Some(RunState { feature_level: level, .. }) if !level.is_supported() => {
                Err(OpenError::NewerLevel { directory: disk.label(), level })
            }
            Some(state) if !state.taken && is_empty()? => Ok((Self { slots, is_made: true }, None)),
            Some(state) => Ok((Self { slots, is_made: true }, Some(state))),
            None => Err(bad("in the format of another version")),
        }
    }

    /// Writes and syncs the state. If somebody removed the file, it is not created again: otherwise an empty
    /// directory would be taken for this volume.
    ///
    /// # Errors
    /// `NotFound` if the file existed before; else the error of the disk.
    pub(super) fn write(&mut self, disk: &dyn Disk, state: &RunState) -> Result<(), DiskError> {
        if self.is_made {
            drop(disk.open(FILE, OpenMode::Read)?);
        }
        self.slots.write(disk, &state.encode())?;
        self.is_made = true;
        Ok(())
    }
}

/// The state of this run, and whether the identity file has it.
#[derive(Debug)]
pub(crate) struct RunRecord {
    file: IdentityFile,
    state: RunState,
    /// The file has `state`. Logs are not written before that.
    is_written: bool,
    /// The device failed in this run. `state.failed` also stays set after an earlier one, for as long as a log is idle.
    has_failed: bool,
    /// The device refused the record of its failure; the next attempt is due at this time.
    retry_at: Duration,
}

impl RunRecord {
    pub(super) fn begin(file: IdentityFile, state: RunState) -> Self {
        Self { file, state, is_written: false, has_failed: false, retry_at: Duration::ZERO }
    }

    pub(super) fn state(&self) -> &RunState {
        &self.state
    }

    pub(crate) fn feature_level(&self) -> FeatureLevel {
        self.state.feature_level
    }

    pub(crate) fn is_written(&self) -> bool {
        self.is_written
    }

    /// Makes the next write due.
    pub(crate) fn outdate(&mut self) {
        self.is_written = false;
    }

    /// Writes the file, unless it is up to date.
    pub(crate) fn write(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        if !self.is_written {
            self.file.write(disk, &self.state)?;
            self.is_written = true;
        }
        Ok(())
    }

    /// Records that the device failed, so that the next run does not trust data that no sync covers. Returns true once
    /// that is durable. Needs no space.
    ///
    /// While the device refuses, a call tries again only after `pause`. If the device never accepts, it also refuses the
    /// record of the next run, and nothing is appended then.
    pub(crate) fn write_failure(&mut self, disk: &dyn Disk, now: Duration, pause: Duration) -> bool {
        self.has_failed = true;
        if !self.state.failed || (!self.is_written && now >= self.retry_at) {
            self.state.failed = true;
            self.retry_at = now + pause;
            // An error adds nothing: the device is already known to have failed.
            self.is_written = self.file.write(disk, &self.state).is_ok();
        }
        self.is_written
    }

    /// Lets the next [`Self::write_failure`] try at once.
    pub(crate) fn end_pause(&mut self) {
        self.retry_at = Duration::ZERO;
    }

    /// Must be called once all uncertain data is rewritten or cut. A crash after that is an ordinary crash.
    pub(crate) fn forget_failure(&mut self) {
        (self.state.failed, self.is_written) = (false, false);
    }

    /// Notes that the controllers know of this volume. They also know of its loss, unless `is_loss_open`.
    pub(crate) fn registered(&mut self, is_loss_open: bool) {
        let loss_untold = self.state.loss_untold && is_loss_open;
        if self.state.loss_untold != loss_untold || !self.state.taken {
            (self.state.loss_untold, self.state.taken, self.is_written) = (loss_untold, true, false);
        }
    }

    /// Lets the next start rely on the page cache of this mount.
    pub(crate) fn trust_page_cache(&mut self, mount: MountIdentity) {
        (self.state.mount, self.is_written) = (mount, false);
    }

    /// Until the run is recorded, the file must keep its account of the former run. A failed device gets only the note of its failure.
    fn may_rewrite(&self) -> bool {
        self.is_written && !self.has_failed
    }

    pub(crate) fn raise_feature_level(
        &mut self,
        disk: &dyn Disk,
        level: FeatureLevel,
    ) -> Result<(), DiskError> {
        if level > self.state.feature_level && level.is_supported() && self.may_rewrite() {
            let raised = RunState { feature_level: level, ..self.state.clone() };
            self.file.write(disk, &raised)?;
            self.state = raised;
        }
        Ok(())
    }

    pub(crate) fn smallest_sizes(&self) -> &BTreeMap<TopicId, u64> {
        &self.state.smallest_sizes
    }

    /// After an error, the next write of the file has the list.
    pub(crate) fn store_smallest_sizes(
        &mut self,
        disk: &dyn Disk,
        smallest_sizes: &BTreeMap<TopicId, u64>,
    ) -> Result<(), DiskError> {
        self.state.smallest_sizes.clone_from(smallest_sizes);
        if self.may_rewrite() { self.file.write(disk, &self.state) } else { Ok(()) }
    }

    /// Records the end of the run.
    pub(crate) fn end(&mut self, disk: &dyn Disk, clean: bool, failed: bool) -> Result<(), DiskError> {
        (self.state.clean, self.state.failed) = (clean, failed);
        self.file.write(disk, &self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::memory::{MemoryDisk, MemoryDiskSettings};
    use crate::volume::tests::opened;

    fn payload(disk: &MemoryDisk) -> Vec<u8> {
        SlotFile::open_or_absent(disk, FILE, MAGIC).expect("readable").1.expect("written").to_vec()
    }

    /// Builds that know no levels read everything from this position on as the text of the boot id.
    const BOOT_ID_AT: usize = 45;

    #[test]
    fn a_directory_of_the_first_level_is_raised_when_it_opens_on_a_full_disk() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let (mut volume, _) = opened(&disk);
        let run = &mut volume.cx.run;
        let without_level = RunState { taken: true, ..run.state.clone() }.encode();
        run.file.slots.write(&disk, &without_level[..without_level.len() - 5]).expect("written");
        drop(volume);
        assert!(std::str::from_utf8(&payload(&disk)[BOOT_ID_AT..]).is_ok());
        assert!(!is_migrated(&disk).expect("readable"));

        disk.take_all_bytes();
        let (mut volume, _) = opened(&disk);
        assert!(is_migrated(&disk).expect("readable"));
        assert!(std::str::from_utf8(&payload(&disk)[BOOT_ID_AT..]).is_err());
        volume.raise_feature_level(FeatureLevel::NEWEST).expect("written");
        volume.raise_feature_level(FeatureLevel::OLDEST).expect("ignored");
        drop(volume);
        assert_eq!(opened(&disk).0.feature_level(), FeatureLevel::NEWEST);
    }

    #[test]
    fn smallest_sizes_are_stored_on_a_full_disk_and_survive_a_crash() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let (mut volume, _) = opened(&disk);
        volume.cx.run.state.taken = true;
        volume.cx.run.state.mount.boot_id = "b".repeat(BOOT_ID_BYTES_MAX);
        volume.raise_feature_level(FeatureLevel::NEWEST).expect("written");
        disk.take_all_bytes();
        let smallest_sizes: BTreeMap<_, _> = (0..=255).map(|id| (TopicId([id; 16]), u64::from(id))).collect();
        volume.store_smallest_sizes(&smallest_sizes).expect("it needs no room");
        drop(volume);
        assert!(
            opened(&disk)
                .0
                .smallest_sizes()
                .iter()
                .eq(smallest_sizes.iter().take(Volume::SMALLEST_SIZES_MAX))
        );
    }

    #[test]
    fn a_directory_of_a_higher_level_is_refused() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(1 << 20));
        let (mut volume, _) = opened(&disk);
        let feature_level = FeatureLevel::from_wire(FeatureLevel::NEWEST.to_wire() + 1);
        let run = &mut volume.cx.run;
        run.file.write(&disk, &RunState { feature_level, ..run.state.clone() }).expect("written");
        drop(volume);
        let refused = read_identity(&disk).expect_err("too new");
        assert!(
            matches!(refused, OpenError::NewerLevel { level, .. } if level == feature_level),
            "{refused}"
        );
    }
}
