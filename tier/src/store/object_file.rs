//! Writes an object into a mounted directory: whole or not at all, and durably.
//!
//! The folder of a cluster is as private as a data directory: it is made for its owner only. The operator may open it to
//! a group, so the umask decides what the group may do with the files in it.

#![expect(clippy::disallowed_methods, reason = "the store is no volume of the node")]

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Once;

use bytes::Bytes;

/// A deletion removes an empty folder, perhaps one that a write has just created. The write then creates it again.
const CREATIONS_MAX: u32 = 5;

/// Writes the file `name` below `root`. Creates the folders between them, but never `root`.
pub(super) fn write(root: &Path, name: &Path, parts: &[Bytes]) -> io::Result<()> {
    shut_out_others(root, name);
    let (temporary, file) = create_temporary(root, name)?;
    fill(file, parts)
        .and_then(|()| fs::rename(&temporary, root.join(name)))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // Another write may have created a folder, and not have synced it yet.
    name.ancestors().skip(1).try_for_each(|folder| File::open(root.join(folder))?.sync_all())
}

/// Version 0.3 left the folder of a cluster open to all users. A node writes a claim at each start, and so comes here.
fn shut_out_others(root: &Path, name: &Path) {
    static WARNED: Once = Once::new();
    let Some(folder) = name.parent().and_then(|folders| folders.iter().next()) else { return };
    let folder = root.join(folder);
    if fs::metadata(&folder).is_ok_and(|found| found.permissions().mode() & 0o007 != 0)
        && let Err(error) = fs::set_permissions(&folder, Permissions::from_mode(0o700))
    {
        // Some mounts have fixed modes. To refuse the write would close nothing, and end the back-up.
        WARNED.call_once(|| tracing::warn!(%error, "other users can read {}", folder.display()));
    }
}

/// The name ends in `#` and a number. A sweep knows the remains of a crash by that.
fn create_temporary(root: &Path, name: &Path) -> io::Result<(PathBuf, File)> {
    let (mut number, mut creations) = (1_u64, 0);
    loop {
        let path = root.join(format!("{}#{number}", name.display()));
        match File::options().write(true).create_new(true).mode(0o660).open(&path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            Err(error) if error.kind() == ErrorKind::NotFound && creations < CREATIONS_MAX => {
                creations += 1;
                create_folders(root, name)?;
            }
            created => return Ok((path, created?)),
        }
    }
}

fn create_folders(root: &Path, name: &Path) -> io::Result<()> {
    let mut folder = root.to_owned();
    for (depth, part) in name.parent().into_iter().flatten().enumerate() {
        folder.push(part);
        match DirBuilder::new().mode(if depth == 0 { 0o700 } else { 0o770 }).create(&folder) {
            Err(error) if matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {}
            created => created?,
        }
    }
    Ok(())
}

/// Also closes the file: some network mounts send the bytes, and report their errors, only then.
fn fill(mut file: File, parts: &[Bytes]) -> io::Result<()> {
    parts.iter().try_for_each(|part| file.write_all(part))?;
    file.sync_all()?;
    Ok(nix::unistd::close(file)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_users_can_read_nothing_of_a_cluster() {
        let root = std::env::temp_dir().join(format!("plimsoll-object-modes-{}", std::process::id()));
        fs::create_dir(&root).unwrap();
        let set =
            |name: &str, mode| fs::set_permissions(root.join(name), Permissions::from_mode(mode)).unwrap();
        let mode = |name: &str| fs::metadata(root.join(name)).unwrap().permissions().mode() & 0o777;
        let put = || write(&root, Path::new("cluster/claims/1"), &[Bytes::from_static(b"x")]).unwrap();
        set("", 0o755);
        put();
        assert_eq!(
            (mode("cluster"), mode("cluster/claims") & 0o007, mode("cluster/claims/1") & 0o007),
            (0o700, 0, 0)
        );
        // As version 0.3 left it, and as an operator has opened it to a group.
        for (before, after) in [(0o755, 0o700), (0o750, 0o750)] {
            set("cluster", before);
            put();
            assert_eq!(mode("cluster"), after);
        }
        assert_eq!(mode(""), 0o755, "the directory itself is the operator's");
        fs::remove_dir_all(&root).unwrap();
    }
}
