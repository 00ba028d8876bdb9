//! Memory that this process may still use, and how short it is.
//!
//! ```text
//!   files of the kernel --> Texts --> limits (pure) --> Judge (pure, takes the time) --> Assessment
//! ```
//!
//! A process has several limits: the memory of the machine, and one for each control group above it. Each
//! limit has its own stalls. A stall counts only together with its own limit: a machine with 21 GiB of 24 GiB
//! free stalled for 6 % of the time, because another group read its files again and again.
//!
//! Clean page cache counts as free, because the kernel gives it up at once.

mod groups;
mod judge;
mod limits;
mod parts;

use std::sync::{Arc, Mutex};

use plimsoll_proto::locks::IgnorePoison as _;

pub use judge::{Assessment, Judge, MemoryLevel};
pub use limits::{GroupTexts, Limit, LimitOf, Stalls, Texts, limits};
pub(crate) use parts::STEP_BYTES;
pub use parts::{Arrival, MemoryPart, MemoryParts, SMALL_BYTES, SMALL_CONTENT_BYTES, Share};

use crate::OpenFiles;

/// Access to the memory figures of one machine. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Memory(Files);

#[derive(Clone, Debug)]
enum Files {
    None,
    Kernel { mounts: Arc<str> },
    Simulated(SimulatedMemory),
}

/// Memory files of a simulated machine. Clones belong to the same machine.
#[derive(Clone, Debug, Default)]
pub struct SimulatedMemory(Arc<Mutex<Texts>>);

impl SimulatedMemory {
    /// Replaces the texts of all files.
    pub fn set(&self, texts: Texts) {
        *self.0.lock().ignore_poison() = texts;
    }
}

impl Memory {
    /// The files of this machine's kernel.
    pub fn real() -> Self {
        Self(Files::Kernel { mounts: read("/proc/self/mountinfo").into() })
    }

    /// A machine that tells nothing about its memory. The level is always `ok`.
    pub fn untold() -> Self {
        Self(Files::None)
    }

    /// A simulated machine.
    pub fn simulated(files: &SimulatedMemory) -> Self {
        Self(Files::Simulated(files.clone()))
    }

    /// False if there is nothing to watch.
    pub fn is_told(&self) -> bool {
        !matches!(self.0, Files::None)
    }

    /// Files and connections that this process has open. `None` if the machine is simulated, because their number
    /// differs from run to run.
    pub(crate) fn open_files(&self) -> Option<OpenFiles> {
        match self.0 {
            Files::Kernel { .. } => OpenFiles::count(),
            Files::None | Files::Simulated(_) => None,
        }
    }

    /// Reads all files now. Blocks for about 0.1 ms; much longer if the machine is out of memory.
    pub fn read(&self) -> Texts {
        match &self.0 {
            Files::None => Texts::default(),
            Files::Simulated(files) => files.0.lock().ignore_poison().clone(),
            Files::Kernel { mounts } => Texts {
                meminfo: read("/proc/meminfo"),
                pressure: read("/proc/pressure/memory"),
                zfs_cache: read("/proc/spl/kstat/zfs/arcstats"),
                // Somebody may move the process to another group while it runs.
                groups: groups::of(&read("/proc/self/cgroup"), mounts).into_iter().map(group).collect(),
            },
        }
    }
}

fn group(group: groups::Group) -> GroupTexts {
    let file = |name: &str| read(&format!("{}/{name}", group.dir));
    let (limit, usage) = match group.version {
        groups::Version::One => ("memory.limit_in_bytes", "memory.usage_in_bytes"),
        groups::Version::Two => ("memory.max", "memory.current"),
    };
    GroupTexts {
        limit: file(limit),
        high: file("memory.high"),
        usage: file(usage),
        stat: file("memory.stat"),
        pressure: file("memory.pressure"),
        name: group.name,
    }
}

/// Returns the text of a file of the kernel. Empty if this machine does not have it.
fn read(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn this_machine_tells_its_memory() {
        let limits = limits(&Memory::real().read());
        assert!(limits.iter().any(|limit| limit.of == LimitOf::Machine), "{limits:?}");
        assert!(limits.iter().all(|limit| limit.available <= limit.bytes), "{limits:?}");
    }

    #[test]
    fn a_machine_without_these_files_is_never_short() {
        let memory = Memory::untold();
        let assessment = Judge::default().judge(&limits(&memory.read()), Duration::ZERO);
        assert_eq!((assessment.level, assessment.tightest, memory.is_told()), (MemoryLevel::Ok, None, false));
    }
}
