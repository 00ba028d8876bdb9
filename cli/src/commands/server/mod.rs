//! Runs servers: settings from file, environment and flags, then signals and an orderly stop.

mod console;
mod controller;
mod heap;
mod http;
mod journal_links;
mod keys;
mod libraries;
mod limits;
mod secured;
mod settings;
mod show;
mod sign_on;
mod signals;
mod spu;
mod standalone;
mod store_process;

pub(crate) use console::{CONSOLE_AT, ConsoleArgs, run as run_console};
pub(crate) use controller::ControllerRunArgs;
pub(crate) use http::HTTP_LISTEN;
pub(crate) use limits::FILES_WANTED;
pub(crate) use plimsoll_kafka::KAFKA_LISTEN;
pub(crate) use spu::SpuRunArgs;
pub(crate) use standalone::StandaloneArgs;
pub(crate) use store_process::serve_store_if_asked;

pub(crate) use show::{ConfigCommand, run as run_config};

pub(crate) use controller::run as run_controller;
pub(crate) use spu::run as run_spu;
pub(crate) use standalone::run as run_standalone;

use std::time::Duration;

use clap::{Args, ValueEnum};
use plimsoll_host::logging;

use crate::exit::Outcome;

/// A killed process keeps its port and directories for a moment. The next process waits this long for them.
const KILLED_WAIT_MAX: Duration = Duration::from_secs(1);

/// Flags for logs, on every server. Logs go to standard error and never block the server.
#[derive(Clone, Debug, Args)]
pub(crate) struct LogArgs {
    /// Filter for log lines, such as warn or plimsoll_spu=debug; PLIMSOLL_LOG overrides it [default: info; warn for
    /// `standalone` on a terminal]
    #[arg(long = "log", value_name = "FILTER")]
    filter: Option<String>,
    /// Format of log lines
    #[arg(long, value_enum, default_value_t, env = "PLIMSOLL_LOG_FORMAT")]
    log_format: LogFormat,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    /// For people
    #[default]
    Text,
    /// One JSON object per line
    Json,
}

impl LogArgs {
    /// Starts logging, raises the limits of the process, and releases the libraries that it never calls.
    fn init(&self) -> Outcome {
        self.init_or("info")
    }

    /// As [`LogArgs::init`], with another default for the filter.
    fn init_or(&self, filter: &str) -> Outcome {
        let format = match self.log_format {
            LogFormat::Text => logging::Format::Text,
            LogFormat::Json => logging::Format::Json,
        };
        logging::init(self.filter.as_deref().unwrap_or(filter), format)?;
        limits::raise_open_files();
        libraries::release_unused();
        Ok(())
    }
}
