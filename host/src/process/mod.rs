//! Controllers and storage nodes as processes of this machine.
//!
//! A [`ServerTemplate`] makes the command line of each [`Server`], also for `plimsoll cluster start --local`. The test kit
//! of the SDK, tests, chaos runs and benchmarks describe their cluster in a [`ClusterPlan`], and get its [`Servers`].

mod certificates;
mod freeze;
mod plan;
mod ports;
mod server;
mod servers;
mod spawner;
mod template;

use std::io;
use std::path::PathBuf;

pub use certificates::Certificates;
pub use freeze::freeze;
pub use plan::{ClusterPlan, ServerPlace, ServerPlan};
pub use ports::{free_address, free_port, free_ports};
pub use server::{Ended, Server, last_lines};
pub use servers::{NotOnline, Servers, index};
pub use template::{Role, ServerTemplate, numbered};

/// Returns the `plimsoll` binary that the variable `PLIMSOLL_BINARY` names, or the one beside this program.
///
/// # Errors
/// There is none. The message tells how to build it.
pub fn find_binary() -> io::Result<PathBuf> {
    if let Some(path) = std::env::var_os("PLIMSOLL_BINARY") {
        return Ok(PathBuf::from(path));
    }
    let program = std::env::current_exe()?;
    // Cargo puts a test program one folder below the binaries.
    let mut beside = program.ancestors().skip(1).take(2).map(|folder| folder.join("plimsoll"));
    beside.find(|path| path.is_file()).ok_or_else(|| {
        let why = format!(
            "there is no plimsoll binary beside {}; build it with `cargo build -p plimsoll-cli`",
            program.display()
        );
        io::Error::new(io::ErrorKind::NotFound, why)
    })
}
