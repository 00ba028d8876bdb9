//! Writes an object into a mounted directory: whole or not at all, and durably.

#![expect(clippy::disallowed_methods, reason = "the store is no volume of the node")]

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use bytes::Bytes;

/// A deletion removes an empty folder, perhaps one that a write has just created. The write then creates it again.
const CREATIONS_MAX: u32 = 5;

/// Writes the file `name` below `root`. Creates the folders between them, but never `root`.
pub(super) fn write(root: &Path, name: &Path, parts: &[Bytes]) -> io::Result<()> {
    let (temporary, file) = create_temporary(root, name)?;
    fill(file, parts)
        .and_then(|()| fs::rename(&temporary, root.join(name)))
        .inspect_err(|_| drop(fs::remove_file(&temporary)))?;
    // Another write may have created a folder, and not have synced it yet.
    name.ancestors().skip(1).try_for_each(|folder| File::open(root.join(folder))?.sync_all())
}

/// The name ends in `#` and a number. A sweep knows the remains of a crash by that.
fn create_temporary(root: &Path, name: &Path) -> io::Result<(PathBuf, File)> {
    let (mut number, mut creations) = (1_u64, 0);
    loop {
        let path = root.join(format!("{}#{number}", name.display()));
        match File::create_new(&path) {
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
    for part in name.parent().into_iter().flatten() {
        folder.push(part);
        match fs::create_dir(&folder) {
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
