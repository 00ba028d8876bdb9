//! One disk of a run, and how full it is.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use super::filesystem::Filesystem;
use super::{images, mounts, program};

/// The kind of the disks of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum DiskKind {
    /// A separate filesystem for each volume.
    Tmpfs,
    /// A folder for each volume on a shared filesystem, with a byte limit in the server. Not a real disk.
    Simulated,
}

impl DiskKind {
    /// Text for people.
    pub fn describe(self) -> &'static str {
        match self {
            Self::Tmpfs => "tmpfs",
            Self::Simulated => "simulated",
        }
    }
}

/// Description of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeSpec {
    /// Its size.
    pub bytes: u64,
    /// Number of inodes. `None` leaves it to the kernel.
    pub inodes: Option<u64>,
    /// Its filesystem.
    pub filesystem: Filesystem,
    /// Blocks reserved for another user, in percent of all blocks (ext4).
    pub reserved_percent: u32,
}

impl VolumeSpec {
    /// A tmpfs with the kernel's default number of inodes.
    pub const fn of_bytes(bytes: u64) -> Self {
        Self { bytes, inodes: None, filesystem: Filesystem::Tmpfs, reserved_percent: 0 }
    }

    /// Selects another filesystem.
    pub const fn on(self, filesystem: Filesystem) -> Self {
        Self { filesystem, ..self }
    }

    /// Sets the number of inodes.
    pub const fn with_inodes(self, inodes: u64) -> Self {
        Self { inodes: Some(inodes), ..self }
    }

    /// Reserves blocks for another user.
    pub const fn reserving(self, percent: u32) -> Self {
        Self { reserved_percent: percent, ..self }
    }
}

/// Space of a filesystem in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Size of the filesystem.
    pub capacity_bytes: u64,
    /// Free bytes for processes without privileges (`f_bavail`).
    pub free_bytes: u64,
    /// Free inodes. `None` if the filesystem does not count them.
    pub free_inodes: Option<u64>,
}

/// `part` of `whole`, from 0 to 1.
#[expect(clippy::cast_precision_loss, reason = "a share for a gauge; 52 bits are plenty")]
pub fn share(part: u64, whole: u64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

/// Returns the space of the filesystem of `path`.
///
/// # Errors
/// The error of `statvfs(2)`.
pub fn space(path: &Path) -> anyhow::Result<Space> {
    let stat = rustix::fs::statvfs(path).with_context(|| format!("statvfs {}", path.display()))?;
    Ok(Space {
        capacity_bytes: stat.f_blocks.saturating_mul(stat.f_frsize),
        free_bytes: stat.f_bavail.saturating_mul(stat.f_frsize),
        free_inodes: (stat.f_files > 0).then_some(stat.f_favail),
    })
}

/// The disk of one volume.
#[derive(Clone, Debug)]
pub struct Disk {
    folder: PathBuf,
    data: PathBuf,
    bytes: u64,
    kind: DiskKind,
    filesystem: Filesystem,
    /// The image file and its mount point, for filesystems in images.
    image: Option<(PathBuf, PathBuf)>,
}

impl Disk {
    pub(crate) fn new(folder: PathBuf, data: PathBuf, bytes: u64, kind: DiskKind) -> Self {
        Self { folder, data, bytes, kind, filesystem: Filesystem::Tmpfs, image: None }
    }

    pub(super) fn in_image(self, filesystem: Filesystem, file: PathBuf, mount: PathBuf) -> Self {
        Self { filesystem, image: Some((file, mount)), ..self }
    }

    /// Its filesystem.
    pub fn filesystem(&self) -> Filesystem {
        self.filesystem
    }

    /// Short name, such as `disk-2`.
    pub fn name(&self) -> &str {
        let mount = self.image.as_ref().map_or(&self.folder, |(_, mount)| mount);
        mount.file_name().and_then(|name| name.to_str()).unwrap_or("a disk")
    }

    /// The mount point. [`Disk::folder`] may be below it.
    pub fn mount(&self) -> &Path {
        self.image.as_ref().map_or(&self.folder, |(_, mount)| mount)
    }

    /// The tmpfs that holds the image of this disk, if it has one.
    pub fn below(&self) -> Option<&Path> {
        self.image.as_ref().and_then(|(file, _)| file.parent())
    }

    /// Enlarges the disk while it is mounted.
    ///
    /// # Errors
    /// [`super::Missing`] if this machine does not allow it.
    pub fn grow(&self, bytes: u64) -> anyhow::Result<()> {
        match (self.filesystem, &self.image) {
            (Filesystem::BtrfsQuota, _) => images::limit(&self.folder, bytes),
            (_, None) => mounts::resize_tmpfs(&self.folder, bytes),
            (filesystem, Some((file, mount))) => {
                images::resize_file(file, bytes)?;
                images::grow(file, mount, filesystem)
            }
        }
    }

    /// Makes the disk smaller while it is mounted. Only tmpfs and btrfs quotas support this.
    ///
    /// # Errors
    /// The error of the kernel; [`super::Missing`] for other filesystems.
    pub fn shrink(&self, bytes: u64) -> anyhow::Result<()> {
        match self.filesystem {
            Filesystem::BtrfsQuota => images::limit(&self.folder, bytes),
            Filesystem::Tmpfs => mounts::resize_tmpfs(&self.folder, bytes),
            Filesystem::Ext4 | Filesystem::Xfs | Filesystem::Thin => Err(super::Missing::because(format!(
                "{} cannot shrink while it is mounted",
                self.filesystem.describe()
            ))),
        }
    }

    /// Drops all data that is not synced, as in a power failure. No file of the disk may be open.
    ///
    /// # Errors
    /// [`super::Missing`] if the filesystem can't be shut down; errors of unmounting and mounting.
    pub fn lose_power(&self) -> anyhow::Result<()> {
        let Some((file, mount)) = &self.image else {
            return Err(super::Missing::because("a tmpfs has nothing but its cache"));
        };
        program::run_if_able("xfs_io", &["-x", "-c", "shutdown", images::text(mount)?])?;
        mounts::unmount_now(mount)?;
        images::mount_image(file, mount, self.filesystem)
    }

    /// Causes an error in the filesystem, so that the kernel makes it read-only (ext4, `errors=remount-ro`).
    ///
    /// # Errors
    /// [`super::Missing`] if the kernel does not support this.
    pub fn turn_read_only(&self) -> anyhow::Result<()> {
        let device = mounts::device_of(self.mount()).unwrap_or_default();
        let name = device.rsplit('/').next().unwrap_or_default();
        let trigger = format!("/sys/fs/ext4/{name}/trigger_fs_error");
        let file = rustix::fs::open(&trigger, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty());
        let file = file.map_err(|errno| super::Missing::because(format!("{trigger}: {errno}")))?;
        // The kernel returns an error, because the filesystem is already read-only then.
        match rustix::io::write(&file, b"chaos") {
            Ok(_) | Err(Errno::ROFS) => Ok(()),
            Err(errno) => Err(errno).with_context(|| trigger),
        }
    }

    /// Mounts a read-only filesystem again, so that it is writable. No file of the disk may be open.
    ///
    /// # Errors
    /// The errors of unmounting, checking and mounting.
    pub fn repair(&self) -> anyhow::Result<()> {
        self.repair_after(|| Ok(()))
    }

    /// As [`Disk::repair`]. Calls `prepare` when the filesystem is unmounted.
    ///
    /// # Errors
    /// Also that of `prepare`.
    pub fn repair_after(&self, prepare: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
        let Some((file, mount)) = &self.image else { anyhow::bail!("a tmpfs is never repaired") };
        mounts::unmount_now(mount)?;
        prepare()?;
        // Status 1 means that errors were found and corrected (e2fsck(8)).
        if let Err(error) = program::run("fsck.ext4", &["-f", "-y", images::text(file)?])
            && !format!("{error:#}").contains("exit status: 1")
        {
            return Err(error);
        }
        images::mount_image(file, mount, self.filesystem)
    }

    /// The mount point. Foreign files go here.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The data directory of a server, on this disk.
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Size of the disk without foreign files.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Tells whether the disk is real or simulated.
    pub fn kind(&self) -> DiskKind {
        self.kind
    }

    /// Free space of the disk. For a simulated disk this is its size without the used blocks; it does not
    /// count the space that a foreign writer takes.
    ///
    /// # Errors
    /// The error of `statvfs(2)`.
    pub fn space(&self) -> anyhow::Result<Space> {
        match self.kind {
            // For a subvolume, `statvfs` does not show the quota.
            DiskKind::Tmpfs if self.filesystem == Filesystem::BtrfsQuota => {
                let used = blocks_below(&self.folder);
                Ok(Space {
                    capacity_bytes: self.bytes,
                    free_bytes: self.bytes.saturating_sub(used),
                    free_inodes: None,
                })
            }
            DiskKind::Tmpfs => space(&self.folder),
            DiskKind::Simulated => {
                let limit = self.limit_bytes();
                Ok(Space {
                    capacity_bytes: self.bytes,
                    free_bytes: limit.saturating_sub(blocks_below(&self.data)),
                    free_inodes: None,
                })
            }
        }
    }

    fn limit_file(&self) -> PathBuf {
        self.data.join("byte-limit")
    }

    /// The present limit of a simulated disk.
    fn limit_bytes(&self) -> u64 {
        let text = std::fs::read_to_string(self.limit_file()).unwrap_or_default();
        text.trim().parse().unwrap_or(self.bytes)
    }

    /// Tells the server the new size of a simulated disk.
    pub(crate) fn set_limit_bytes(&self, limit_bytes: u64) -> anyhow::Result<()> {
        let new = self.folder.join("byte-limit.new");
        let flags = OFlags::CREATE | OFlags::TRUNC | OFlags::WRONLY | OFlags::CLOEXEC;
        let file = rustix::fs::open(&new, flags, Mode::RUSR | Mode::WUSR)
            .with_context(|| format!("create {}", new.display()))?;
        rustix::io::write(&file, format!("{limit_bytes}\n").as_bytes()).context("write a byte limit")?;
        rustix::fs::rename(&new, self.limit_file()).context("rename a byte limit")
    }
}

/// Bytes of all blocks below a folder. Files that are deleted in the meantime do not count.
fn blocks_below(folder: &Path) -> u64 {
    /// Unit of `st_blocks`, for every filesystem (stat(2)).
    const BLOCK_BYTES: u64 = 512;
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        let Ok(found) = entry.metadata() else { continue };
        bytes += if found.is_dir() { blocks_below(&entry.path()) } else { found.blocks() * BLOCK_BYTES };
    }
    bytes
}
