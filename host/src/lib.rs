//! Services of the operating system for every process, each behind a replaceable type: time, tasks,
//! randomness, network, and the figures of memory. Also certificates, the gate that tells who calls a server and what
//! the caller may do, the log budget, retries, configuration, and servers as child processes.
//!
//! This crate knows nothing of partitions or disks, and of topics only that rules name them.
//!
//! Start at [`Host`]. A real process uses [`Host::real`]. A simulation builds the parts itself, so that a
//! whole cluster runs in one thread and the same seed gives the same run.
//!
//! Without the feature `server`, only what the SDK needs is built.

#![cfg_attr(
    not(feature = "server"),
    allow(
        dead_code,
        unused_imports,
        unreachable_pub,
        reason = "modules that the SDK shares have parts that only servers call"
    )
)]

pub mod clock;
pub mod config;
#[cfg(feature = "server")]
pub mod gate;
pub mod log_budget;
#[cfg(feature = "server")]
pub mod logging;
pub mod memory;
#[cfg(feature = "server")]
pub mod metrics;
pub mod net;
#[cfg(feature = "server")]
pub mod oidc;
mod open_files;
mod percentile;
#[cfg(feature = "server")]
pub mod process;
pub mod random;
pub mod retry;
pub mod tasks;
pub mod text;
pub mod tls;

pub use clock::{Clock, Elapsed, WallSteps};
#[cfg(feature = "server")]
pub use gate::{AccessNow, Gate, GateLayer, Permit};
pub use memory::Memory;
pub use net::{BindError, Certificate, ChannelOptions, Network, Peer, Probe, STREAMS_PER_CHANNEL_MAX};
#[cfg(feature = "server")]
pub use net::{Health, HttpUrl, Listener, PostError, ServerOptions, server, with_reflection};
pub use open_files::OpenFiles;
pub use percentile::percentile;
pub use random::Random;
pub use tasks::{MigrationTarget, Shortcut, Task, TaskGroup, Tasks, Thread};
pub use tls::{HandshakeError, Tls, TlsError, TlsFiles, WebAuthorities};

/// Time, tasks, randomness, network and memory figures of one process, passed in at its start. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Host {
    /// Time.
    pub clock: Clock,
    /// Tasks and threads.
    pub tasks: Tasks,
    /// Randomness.
    pub random: Random,
    /// Connections and listeners.
    pub network: Network,
    /// Figures of the machine's memory.
    pub memory: Memory,
}

impl Host {
    /// The operating system's time, threads, randomness and network.
    pub fn real() -> Self {
        let random = Random::from_system();
        Self {
            clock: Clock::real(),
            tasks: Tasks::threads(),
            network: Network::real(),
            memory: Memory::real(),
            random,
        }
    }

    /// Encrypts all connections with these certificates. Takes new ones when the files change. Call it inside a
    /// tokio runtime.
    ///
    /// # Errors
    /// [`TlsError`] names the file and the remedy.
    pub fn with_tls(self, files: TlsFiles) -> Result<Self, TlsError> {
        Ok(self.with_loaded_tls(Tls::load(files)?))
    }

    /// As [`Host::with_tls`], with files that were read already.
    #[must_use]
    pub fn with_loaded_tls(self, tls: Tls) -> Self {
        tls.follow(&self.clock, &self.tasks);
        Self { network: self.network.with_tls(tls), ..self }
    }
}
