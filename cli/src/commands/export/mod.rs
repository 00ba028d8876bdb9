//! Exports and imports: records byte for byte, through a file or a pipe. `docs/contributing/formats.md` describes the format.

mod format;
pub(crate) mod import;
pub(crate) mod log;
mod outcomes;
mod output;
pub(crate) mod topic;

use std::io::IsTerminal as _;
use std::path::Path;
use std::time::Duration;

use plimsoll_client::ConsumedRecord;
use plimsoll_host::{Clock, Host};
use plimsoll_proto::batch::omitted_headers;

pub(crate) use self::output::ExportFile;
use crate::output::{progress, progress_done, say};

/// Pause between two progress messages.
const PROGRESS_EVERY: Duration = Duration::from_millis(500);

/// The file that `--file` names. `None` for standard input or output.
fn named(file: Option<&Path>) -> Option<&Path> {
    file.filter(|file| *file != Path::new("-"))
}

/// The line of progress on a terminal. Dropping this erases the line.
struct Progress {
    clock: Clock,
    /// Time of the next message. `None` if there are no messages.
    due: Option<Duration>,
}

impl Progress {
    fn new(host: &Host, quiet: bool) -> Self {
        let is_shown = !quiet && std::io::stderr().is_terminal();
        Self { clock: host.clock.clone(), due: is_shown.then_some(Duration::ZERO) }
    }

    fn show(&mut self, text: impl FnOnce() -> String) {
        if self.due.is_some_and(|due| self.clock.now() >= due) {
            self.due = Some(self.clock.now() + PROGRESS_EVERY);
            progress(&text());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        progress_done();
    }
}

/// Tells that the copy of a record lacks some of its headers, if it does.
fn warn_of_omitted_headers(record: &ConsumedRecord) {
    let omitted = omitted_headers(&record.headers);
    if omitted > 0 {
        say(format!(
            "plimsoll: partition {}, offset {}: the record has too many headers; the last {omitted} are left out",
            record.partition, record.offset
        ));
    }
}
