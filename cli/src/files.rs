//! Files of the command line outside of data directories: profiles, muted codes, process ids, exports. Also makes data directories.

use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use crate::exit::{Code, Failure};

/// Directory with the settings of this user: `$XDG_CONFIG_HOME/plimsoll`, else `~/.config/plimsoll` (XDG Base
/// Directory Specification).
///
/// # Errors
/// Exit code 7 if neither variable is set.
pub(crate) fn config_dir() -> Result<PathBuf, Failure> {
    let given = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let base = given("XDG_CONFIG_HOME")
        .filter(|path| path.is_absolute())
        .or_else(|| given("HOME").map(|home| home.join(".config")));
    base.map(|base| base.join("plimsoll")).ok_or_else(|| {
        let why = "neither XDG_CONFIG_HOME nor HOME names a directory for settings\nset one of them";
        Failure::new(Code::Configuration, why)
    })
}

/// Writes a whole file and replaces the old one in one step. Creates its folder.
#[expect(clippy::disallowed_methods, reason = "settings and process ids; no records")]
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let next = path.with_extension("next");
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).open(&next)?;
    file.write_all(text.as_bytes())?;
    std::fs::rename(&next, path)
}

/// Creates a new file for its owner only. Fails if the file exists, so that a mistake overwrites nothing.
#[expect(clippy::disallowed_methods, reason = "reports for people; no records")]
pub(crate) fn create_new(path: &Path) -> io::Result<std::fs::File> {
    OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)
}

/// Writes a file that only its owner may read, from its first byte on. Creates its folder. Replaces a file only with
/// `force`, in one step.
#[expect(clippy::disallowed_methods, reason = "keys of certificates; no records")]
pub(crate) fn write_secret(path: &Path, text: &str, force: bool) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder)?;
    }
    let next = if force { path.with_extension("next") } else { path.to_owned() };
    if force {
        // Left from a command that was interrupted.
        remove(&next)?;
    }
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&next)?;
    file.write_all(text.as_bytes())?;
    if force { std::fs::rename(&next, path) } else { Ok(()) }
}

/// A file that gets its name only when it is complete. Dropping this before then removes the file.
pub(crate) struct Unfinished {
    path: PathBuf,
    partial: PathBuf,
}

impl Unfinished {
    /// Creates the file beside `path`, for its owner only.
    #[expect(clippy::disallowed_methods, reason = "output that somebody names; not a data directory")]
    pub(crate) fn create(path: &Path) -> io::Result<(Self, std::fs::File)> {
        let mut partial = path.as_os_str().to_owned();
        partial.push(format!(".{}.partial", std::process::id()));
        // In a container, a process that was killed may have had the same id.
        remove(partial.as_ref())?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&partial)?;
        Ok((Self { path: path.to_owned(), partial: partial.into() }, file))
    }

    /// Gives the file its name, durably. The caller has synced its content.
    #[expect(clippy::disallowed_methods, reason = "output that somebody names; not a data directory")]
    pub(crate) fn finish(self) -> io::Result<()> {
        if self.path.symlink_metadata().is_ok() {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        std::fs::rename(&self.partial, &self.path)?;
        let folder = self.path.parent().filter(|folder| !folder.as_os_str().is_empty());
        open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        drop(remove(&self.partial));
    }
}

/// Makes the data directory of a server, which only its owner may read. An existing one stays as it is.
pub(crate) fn make_data_dir(path: &Path) -> Result<(), Failure> {
    let parents = path.parent().map_or(Ok(()), std::fs::create_dir_all);
    let made = parents.and_then(|()| DirBuilder::new().recursive(true).mode(0o700).create(path));
    made.map_err(|error| {
        let mut why = format!("{}: {error}", path.display());
        let seen = path.ancestors().find_map(|part| Some((part, part.metadata().ok()?.uid())));
        if let Some((part, owner)) = seen.filter(|_| error.kind() == io::ErrorKind::PermissionDenied) {
            why += &format!(
                "; {} belongs to user {owner}, so give it to the user of the server",
                part.display()
            );
        }
        Failure::new(Code::Failed, why)
    })
}

/// Opens a file for reading.
#[expect(clippy::disallowed_methods, reason = "input that somebody names; not a data directory")]
pub(crate) fn open(path: &Path) -> io::Result<std::fs::File> {
    std::fs::File::open(path)
}

/// Removes a file. Succeeds if the file does not exist.
#[expect(clippy::disallowed_methods, reason = "process ids of local processes; no records")]
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
