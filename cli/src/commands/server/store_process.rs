//! The process in which a controller keeps its metadata store. It is this program with a special first
//! argument. Help, completion and manual pages don't mention that argument.

use std::env::ArgsOs;

use plimsoll_controller::raft_runtime::metadata::{ServeError, StoreProgram, serve};

use super::signals::Signals;
use crate::exit::{Code, Failure, Outcome};

const FIRST_ARGUMENT: &str = "controller-store";

/// Starts this very program, even if another version is at its path by now (proc(5), `/proc/pid/exe`).
pub(super) fn store_program() -> StoreProgram {
    StoreProgram { path: "/proc/self/exe".into(), arguments: vec![FIRST_ARGUMENT.into()] }
}

/// Serves a store if this process was started for that. Blocks until the controller no longer needs it.
pub(crate) fn serve_store_if_asked(mut arguments: ArgsOs) -> Option<Outcome> {
    (arguments.nth(1)? == FIRST_ARGUMENT).then(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let entered = runtime.enter();
        // Ignore the signals that ask the controller to stop. They may reach all of its processes, and this
        // one must end after the controller.
        let _ignored = Signals::install()?;
        let served = serve(arguments.collect());
        drop(entered);
        Ok(served?)
    })
}

impl From<ServeError> for Failure {
    fn from(error: ServeError) -> Self {
        let code = match &error {
            ServeError::NotOfController => Code::Usage,
            ServeError::Disk { .. } | ServeError::Unusable(_) | ServeError::Connection(_) => Code::Failed,
        };
        Self::new(code, error.to_string())
    }
}
