//! Signals that a server handles.

use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::exit::Failure;

/// SIGXFSZ on Linux (x86, ARM, RISC-V): a write beyond RLIMIT_FSIZE. By default it kills the process.
const SIGXFSZ: i32 = 25;

/// SIGTERM and SIGINT, which ask for an orderly stop.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Handles the signals from now on. A write beyond the file size limit no longer ends the process. It
    /// fails with an error (EFBIG), which the storage layer classifies. That handler stays even when its
    /// listener is dropped.
    pub(super) fn install() -> Result<Self, Failure> {
        drop(signal(SignalKind::from_raw(SIGXFSZ))?);
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// Waits until a signal asks for a stop. Cancel safe.
    pub(super) async fn stop_asked(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}
