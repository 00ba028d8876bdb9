//! Files and connections that this process has open. The kernel counts both against one limit.

use rustix::io::Errno;
use rustix::process::{Resource, getrlimit};

use crate::Host;

/// Number of open files and connections, and the limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OpenFiles {
    /// Files and connections that are open.
    pub open: u64,
    /// Most that may be open. `None` without a limit.
    pub most: Option<u64>,
    /// True if a port refuses connections because of that limit. Each port has only a share of it.
    pub refuses_connections: bool,
    /// The setting whose limit has lately made a port refuse a connection.
    pub refusing_setting: Option<&'static str>,
}

impl OpenFiles {
    /// Counts those of the process of this host. `None` if the machine is simulated, or the kernel does not tell them.
    pub fn of(host: &Host) -> Option<Self> {
        let refuses_connections = host.network.connections().lack_descriptors();
        let refusing_setting = host.network.connections().refusing_setting();
        Some(Self { refuses_connections, refusing_setting, ..host.memory.open_files()? })
    }

    /// Counts those of this process. `None` if the kernel does not tell them.
    ///
    /// Linux before 6.2 takes milliseconds if there are thousands, because it does not tell the number as the size of
    /// the folder.
    pub(crate) fn count() -> Option<Self> {
        let folder = "/proc/self/fd";
        let most = getrlimit(Resource::Nofile).current;
        let told = std::fs::metadata(folder).ok()?.len();
        if told > 0 {
            return Some(Self { open: told, most, ..Self::default() });
        }
        let open = match std::fs::read_dir(folder) {
            Ok(entries) => u64::try_from(entries.count()).ok()?,
            // To count them takes a file, too.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::MFILE) => most?,
            Err(_) => return None,
        };
        Some(Self { open, most, ..Self::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_open_files_and_a_limit() {
        let files = OpenFiles::count().expect("Linux tells them");
        assert!(files.open > 2 && files.most.is_none_or(|most| most >= files.open), "{files:?}");
    }
}
