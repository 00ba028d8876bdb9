//! The mount of a data directory. It shows if the kernel may still have data that an earlier process wrote
//! there, and if the host still has the disk.

use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use plimsoll_proto::numbers::saturate;
use rustix::fs::{self as sys, AtFlags, Mode, OFlags, StatxFlags};
use rustix::io::{Errno, retry_on_intr};

/// The current boot, and the filesystem as it is mounted now.
///
/// A killed process loses nothing, because its writes are in the page cache. The page cache lives as long as
/// both the boot and the mounted filesystem.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct MountIdentity {
    /// `/proc/sys/kernel/random/boot_id`.
    pub boot_id: String,
    /// Id of the mounted filesystem if the kernel names it, with [`MountIdentity::FILESYSTEM`] set. Else the
    /// id of the mount.
    pub mount_id: u64,
    /// Tells filesystems apart that share a `mount_id`, such as each tmpfs. Not stored.
    pub instance: u64,
}

impl MountIdentity {
    /// Set in ids that name a filesystem. Ids of mounts are smaller.
    pub const FILESYSTEM: u64 = 1 << 63;

    /// True if data that was written at `earlier` and never synced is still there.
    ///
    /// The id of a mount does not tell this: each start of a systemd service and of a container has its own
    /// mount namespace, where the same filesystem has another mount id. The filesystem must have been mounted
    /// all the time.
    ///
    /// If a filesystem was unmounted and mounted again within one boot, the data counts as lost. An orderly
    /// unmount writes everything, but two other cases look the same from here: a device that went away and
    /// came back, and a filesystem that was shut down after an error. In both cases the unsynced records are
    /// gone. Assuming a loss by mistake costs a replica one catch-up. Missing a loss would cost acknowledged
    /// records.
    ///
    /// Earlier versions noted the id of the mount only. Within one boot that is no reason to assume a loss.
    pub fn has_cache_of(&self, earlier: &Self) -> bool {
        let names_filesystem = |id: u64| id & Self::FILESYSTEM != 0;
        let only_mount_noted = !names_filesystem(earlier.mount_id) && names_filesystem(self.mount_id);
        let same_boot = !self.boot_id.is_empty() && self.boot_id == earlier.boot_id;
        same_boot && (self.mount_id == earlier.mount_id || only_mount_noted)
    }

    /// Reads the identity of an open directory.
    pub(super) fn of(dir: &OwnedFd) -> Result<Self, Errno> {
        let mount_id = match filesystem_id(dir) {
            Some(id) => id,
            None => mount_id(dir, Path::new(""))? & !Self::FILESYSTEM,
        };
        Ok(Self { boot_id: boot_id(), mount_id, instance: instance(dir).unwrap_or(0) })
    }
}

/// Returns an empty text if /proc is not mounted. Then nothing distinguishes one boot from another.
fn boot_id() -> String {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id")
        .map(|text| text.trim().to_owned())
        .unwrap_or_default()
}

/// `STATX_MNT_ID_UNIQUE` of linux/stat.h (since 6.8): ids that are never reused while the host is up.
const STATX_MNT_ID_UNIQUE: u32 = 0x4000;

/// The mount of `path`, seen from `dir`. If the path is empty, the mount of `dir` itself. Needs no file
/// descriptor.
pub(super) fn mount_id(dir: impl AsFd, path: &Path) -> Result<u64, Errno> {
    let ask = |mask| retry_on_intr(|| sys::statx(&dir, path, AtFlags::EMPTY_PATH, mask));
    let found = ask(StatxFlags::from_bits_retain(STATX_MNT_ID_UNIQUE))?;
    if found.stx_mask & STATX_MNT_ID_UNIQUE != 0 {
        return Ok(found.stx_mnt_id);
    }
    let found = ask(StatxFlags::MNT_ID)?;
    // Plain mount ids are reused. The device number distinguishes most of these cases.
    let device = (u64::from(found.stx_dev_major) << 32) | u64::from(found.stx_dev_minor);
    Ok(found.stx_mnt_id ^ device.rotate_left(20))
}

// Magics of linux/magic.h.
const TMPFS: u64 = 0x0102_1994;
const RAMFS: u64 = 0x8584_58F6;
const OVERLAY: u64 = 0x794C_7630;

/// Id of the filesystem as it is mounted now. `None` if the kernel does not name it.
///
/// ext4, xfs, f2fs and btrfs have a directory in sysfs from the moment they are mounted until nobody holds
/// them any more. The inode number of that directory is never reused while the host is up, and every mount
/// namespace sees the same number. (Measured on Linux 6.18: the same in a new namespace, another one after
/// unmounting and mounting again.)
fn filesystem_id(dir: &OwnedFd) -> Option<u64> {
    // Magics of linux/magic.h.
    let folder = match u64::try_from(sys::fstatfs(dir).ok()?.f_type).ok()? {
        // tmpfs and ramfs consist of page cache only: a file that is found there was not lost. The cache of
        // an overlay belongs to the filesystem below. That filesystem can't be seen from here, but it stays
        // mounted longer than the container.
        TMPFS | RAMFS | OVERLAY => return Some(MountIdentity::FILESYSTEM),
        0xEF53 => format!("/sys/fs/ext4/{}", block_device(dir)?),
        0x5846_5342 => format!("/sys/fs/xfs/{}", block_device(dir)?),
        0xF2F5_2010 => format!("/sys/fs/f2fs/{}", block_device(dir)?),
        0x9123_683E => format!("/sys/fs/btrfs/{}", btrfs_uuid(dir)?),
        _ => return None,
    };
    let found = sys::stat(folder).ok()?;
    Some(MountIdentity::FILESYSTEM | found.st_ino)
}

/// A number that differs between the filesystems for which [`filesystem_id`] has only one id. `None` for all others.
fn instance(dir: &OwnedFd) -> Option<u64> {
    let filesystem = sys::fstatfs(dir).ok()?;
    match u64::try_from(filesystem.f_type).ok()? {
        TMPFS | RAMFS => Some(sys::fstat(dir).ok()?.st_dev),
        // Each overlay is a device of its own, also if several write to one disk. It shows the size of that disk.
        OVERLAY => Some(filesystem.f_blocks),
        _ => None,
    }
}

/// The kernel's name of the underlying device, such as `sda1` or `dm-0`. Not from `/sys/dev/block`, which podman hides.
fn block_device(dir: &OwnedFd) -> Option<String> {
    let device = sys::fstat(dir).ok()?.st_dev;
    let numbers = [sys::major(device), sys::minor(device)].map(|number| number.to_string());
    // Each line has the major number, the minor number, the size and the name.
    let devices = std::fs::read_to_string("/proc/partitions").ok()?;
    let line = devices.lines().find(|line| line.split_whitespace().take(2).eq(&numbers))?;
    line.split_whitespace().nth(3).map(str::to_owned)
}

/// The UUID of a btrfs, which is its name in sysfs. The first word of `f_fsid` is the first word of the UUID,
/// combined with the third (`btrfs_statfs` of the kernel). The rest depends on the subvolume.
fn btrfs_uuid(dir: &OwnedFd) -> Option<String> {
    const WORD: u128 = 0xFFFF_FFFF;
    let id = u128::from(sys::fstatvfs(dir).ok()?.f_fsid) & WORD;
    let names = std::fs::read_dir("/sys/fs/btrfs").ok()?;
    names.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).find(|name| {
        let uuid = u128::from_str_radix(&name.replace('-', ""), 16);
        uuid.is_ok_and(|uuid| (uuid >> 96) ^ ((uuid >> 32) & WORD) == id)
    })
}

/// Detects that the host has unmounted a filesystem that the mount namespace of this process still holds.
///
/// A service or container may have a private view of the host's mounts. A data directory can be a mount of
/// its own there (`ReadWritePaths=` of systemd makes it one). Then `umount` on the host succeeds, but the
/// filesystem lives on for this process alone. Nobody else would find the data that this process writes, and
/// the operator believes that the disk can be pulled.
///
/// Such a mount follows the host's mount (`master:` in mountinfo, see mount_namespaces(7)) until the host's
/// mount is gone.
#[derive(Debug)]
pub(super) struct HostMount {
    /// Kept open, so that a check needs no new file descriptor.
    mountinfo: OwnedFd,
    mount: String,
}

impl HostMount {
    /// Returns `None` if the mount does not follow a mount of the host. Then there is nothing to detect.
    pub(super) fn of(dir: &OwnedFd) -> Option<Self> {
        let id = retry_on_intr(|| sys::statx(dir, "", AtFlags::EMPTY_PATH, StatxFlags::MNT_ID)).ok()?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        let mountinfo =
            retry_on_intr(|| sys::open("/proc/thread-self/mountinfo", flags, Mode::empty())).ok()?;
        let host = Self { mountinfo, mount: id.stx_mnt_id.to_string() };
        (host.follows() == Some(true)).then_some(host)
    }

    /// True if the host has unmounted the filesystem. False again once the host has mounted it again.
    pub(super) fn is_gone(&self) -> bool {
        // Twice, because the table may change while it is read in pieces.
        self.follows() == Some(false) && self.follows() == Some(false)
    }

    fn follows(&self) -> Option<bool> {
        let mut table = Vec::new();
        let mut piece = [0; 16 * 1024];
        loop {
            let read = retry_on_intr(|| {
                rustix::io::pread(&self.mountinfo, &mut piece, saturate::<u64>(table.len()))
            });
            match read.ok()? {
                0 => break,
                taken => table.extend_from_slice(piece.get(..taken)?),
            }
        }
        follows_a_host(&String::from_utf8_lossy(&table), &self.mount)
    }
}

/// True if the filesystem of `mount` is mounted anywhere as a follower of another mount. `None` if the table
/// does not contain `mount`. After the host has mounted the filesystem again, the new mount follows and the
/// old one does not.
fn follows_a_host(mountinfo: &str, mount: &str) -> Option<bool> {
    // 36 35 98:0 /mnt1 /mnt2 rw,noatime master:1 - ext3 /dev/root rw,errors=continue (proc_pid_mountinfo(5))
    let device = |line: &str| line.split(' ').nth(2).map(str::to_owned);
    let own = mountinfo.lines().find(|line| line.split(' ').next() == Some(mount)).and_then(device)?;
    let mut of_device = mountinfo.lines().filter(|line| device(line).as_deref() == Some(own.as_str()));
    Some(of_device.any(|line| {
        line.split(' ').skip(6).take_while(|field| *field != "-").any(|field| field.starts_with("master:"))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_is_there_while_boot_and_filesystem_last() {
        const FS: u64 = MountIdentity::FILESYSTEM;
        let at = |boot: &str, mount_id| MountIdentity { boot_id: boot.to_owned(), mount_id, instance: 0 };
        let now = at("b", FS | 7);
        for (earlier, kept, why) in [
            (at("b", FS | 7), true, "a killed process, in whatever namespace"),
            (at("b", FS | 8), false, "mounted again, or copied from another disk"),
            (at("a", FS | 7), false, "another boot"),
            (at("b", 7), true, "an earlier version noted the mount, which tells nothing"),
            (at("a", 7), false, "an earlier version, another boot"),
        ] {
            assert_eq!(now.has_cache_of(&earlier), kept, "{why}");
        }
        let unnamed = at("b", 7);
        assert!(unnamed.has_cache_of(&at("b", 7)) && !unnamed.has_cache_of(&at("b", 8)));
        assert!(!unnamed.has_cache_of(&now), "what can't be told counts as lost");
        assert!(!at("", FS).has_cache_of(&at("", FS)), "neither do boots without a name");
    }

    /// Lines of a service with `ReadWritePaths=` below a disk: after its start, after the host unmounted the
    /// disk, and after the host mounted it again.
    #[test]
    fn a_mount_follows_the_host_until_it_is_unmounted_there() {
        let root = "60 1 254:0 / / rw,relatime shared:1 master:9 - ext4 /dev/vda rw\n";
        let started = "94 93 7:0 / /srv/a rw shared:4 master:2 - ext4 /dev/loop0 rw\n\
                       95 94 7:0 /data /srv/a/data rw shared:5 master:2 - ext4 /dev/loop0 rw\n";
        let unmounted = started.replace(" master:2", "");
        let again = format!("{unmounted}96 93 7:0 / /srv/a rw shared:6 master:2 - ext4 /dev/loop0 rw\n");
        assert_eq!(follows_a_host(&format!("{root}{started}"), "95"), Some(true));
        assert_eq!(follows_a_host(&format!("{root}{unmounted}"), "95"), Some(false));
        assert_eq!(follows_a_host(&format!("{root}{again}"), "95"), Some(true));
        assert_eq!(follows_a_host(root, "95"), None);
    }
}
