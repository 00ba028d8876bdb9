//! A byte limit that can be changed while the node runs: the file `byte-limit` in the data directory.
//!
//! The file holds one size, such as `200MiB`, and overrides the setting of the same name. The node reads it
//! with every sample of the free space. So a change takes effect within a second, and it survives a restart.
//! Without the file the setting counts. A file without a valid size (torn, empty, too small) changes nothing.

use plimsoll_host::config::ByteSize;
use plimsoll_storage::fs::{Disk, DiskError, OpenMode};

/// Name of the file in the data directory.
const FILE: &str = "byte-limit";
/// No size needs this many characters. A longer file is ignored.
const LENGTH_MAX: usize = 64;
/// Smallest limit, as for the setting.
const LIMIT_MIN: u64 = 16 << 20;

/// The limit of one volume, as last read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ByteLimit {
    configured: Option<u64>,
    in_force: Option<u64>,
}

impl ByteLimit {
    /// Begins with the limit from the settings.
    pub(crate) fn new(configured: Option<u64>) -> Self {
        Self { configured, in_force: configured }
    }

    /// Reads the file. Returns the limit that counts now.
    pub(crate) fn read(&mut self, disk: &dyn Disk) -> Option<u64> {
        let mut text = [0; LENGTH_MAX];
        match disk.open(FILE, OpenMode::Read).and_then(|file| file.read_at(&mut text, 0)) {
            Ok(length) => {
                if let Some(limit) = parse(text.get(..length).unwrap_or_default()) {
                    self.in_force = Some(limit);
                }
            }
            Err(DiskError::NotFound { .. }) => self.in_force = self.configured,
            // The last limit stays. If the disk is at fault, the samples of its space will show it.
            Err(_) => {}
        }
        self.in_force
    }
}

fn parse(bytes: &[u8]) -> Option<u64> {
    // If the text fills the buffer, the file may be longer.
    let text = plimsoll_host::text::of_file(bytes).ok().filter(|_| bytes.len() < LENGTH_MAX)?;
    let limit: ByteSize = text.strip_suffix('\n')?.trim().parse().ok()?;
    (limit.0 >= LIMIT_MIN).then_some(limit.0)
}

#[cfg(test)]
mod tests {
    use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};

    use super::*;

    #[test]
    fn the_file_wins_and_what_it_cannot_mean_changes_nothing() {
        let disk = MemoryDisk::new(MemoryDiskSettings::plain(64 << 20));
        let mut limit = ByteLimit::new(Some(32 << 20));
        assert_eq!(limit.read(&disk), Some(32 << 20));
        for (text, then) in [
            ("20MiB\n", 20 << 20),
            ("", 20 << 20),
            // Without a line end, this may be the beginning of a longer size.
            ("30MiB", 20 << 20),
            ("much\n", 20 << 20),
            ("1MiB\n", 20 << 20),
            ("48000000\n", 48_000_000),
            ("\u{feff}1.5Gi\r\n", 3 << 29),
        ] {
            // Each text gets a new file, as if the operator had renamed it over the old one.
            if disk.open(FILE, OpenMode::Read).is_ok() {
                disk.remove_file(FILE).expect("it is there");
            }
            let file = disk.open(FILE, OpenMode::CreateNew).expect("room");
            file.write_at(text.as_bytes(), 0).expect("room");
            assert_eq!(limit.read(&disk), Some(then), "{text:?}");
        }
        disk.remove_file(FILE).expect("it is there");
        assert_eq!(limit.read(&disk), Some(32 << 20));
    }
}
