//! The destination of an export: a new file, or standard output.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};

use clap::Args;
use plimsoll_client::ConsumedRecord;
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use serde::Serialize;

use super::format::{Amount, Head, Writer};
use super::{Progress, named};
use crate::change::ChangeArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::files::Unfinished;
use crate::output::{on_terminal, one_line, print, say};
use crate::typed::quoted;
use crate::words::counted;

/// Flags of every export.
#[derive(Debug, Args)]
pub(super) struct ToArgs {
    /// Writes this new file; without it, or with -, standard output
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Shows no progress, even on a terminal
    #[arg(long)]
    quiet: bool,
    #[command(flatten)]
    pub(super) change: ChangeArgs,
}

/// The summary of an export.
#[derive(Serialize)]
struct Exported {
    dry_run: bool,
    /// Absent for standard output.
    file: Option<String>,
    records: u64,
    bytes: u64,
    undo: Option<String>,
}

impl ToArgs {
    pub(super) fn file(&self) -> Option<&Path> {
        named(self.file.as_deref())
    }

    /// Checks that the export would replace no file and reach no terminal.
    pub(super) fn check(&self) -> Outcome {
        match self.file() {
            Some(file) if file.symlink_metadata().is_ok() => {
                let why = format!("{} already exists\nremove it, or name another --file", file.display());
                Err(Failure::new(Code::Failed, why))
            }
            None if on_terminal() && !self.change.dry_run => {
                let why =
                    "an export is not text for a terminal\ngive --file FILE, or pipe it into another command";
                Err(Failure::new(Code::Usage, why))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Prints the summary. It goes to standard error if the export itself took standard output.
    pub(super) fn tell(&self, Amount { records, bytes }: Amount) -> Outcome {
        let file = self.file().map(|file| file.display().to_string());
        let undo = file.as_deref().map(|file| match file.starts_with('-') {
            true => format!("rm -- {}", quoted(file)),
            false => format!("rm {}", quoted(file)),
        });
        let exported = Exported { dry_run: self.change.dry_run, file, records, bytes, undo };
        if exported.file.is_some() || exported.dry_run {
            return print(self.change, &exported, text);
        }
        let output = self.change.output;
        let summary = if output.for_people() { text(&exported) } else { one_line(output.output, &exported)? };
        say(summary.trim_end());
        Ok(())
    }

    /// The reader of a pipe that closes early has not got the export, so that is an error, too.
    fn failed(&self, error: &io::Error) -> Failure {
        let to = self.file().map_or_else(|| "standard output".to_owned(), |file| file.display().to_string());
        Failure::new(Code::Failed, format!("the export to {to} failed: {error}"))
    }
}

fn text(exported: &Exported) -> String {
    let to = exported.file.as_deref().unwrap_or("standard output");
    let undo = exported.undo.as_ref().map(|undo| format!("undo: {undo}\n")).unwrap_or_default();
    if exported.dry_run {
        return format!("would export the records to {to}; nothing was written\n{undo}");
    }
    format!("exported {}, {}, to {to}\n{undo}", counted(exported.records, "record"), ByteSize(exported.bytes))
}

/// An export that is being written. A file gets its name only from [`ExportFile::finish`].
pub(crate) struct ExportFile {
    writer: Writer<File>,
    unfinished: Option<Unfinished>,
}

impl ExportFile {
    /// A new file for the records of a topic, which only its owner may read.
    pub(crate) fn create(path: &Path, topic: &str, partitions: u32) -> io::Result<Self> {
        Self::begin(Some(path), &Head { partitions, topic: topic.to_owned() })
    }

    /// Without a path, it writes to standard output.
    fn begin(path: Option<&Path>, head: &Head) -> io::Result<Self> {
        let (unfinished, file) = match path {
            Some(path) => Unfinished::create(path).map(|(unfinished, file)| (Some(unfinished), file))?,
            None => (None, File::from(io::stdout().as_fd().try_clone_to_owned()?)),
        };
        Ok(Self { writer: Writer::begin(file, head)?, unfinished })
    }

    pub(crate) fn push(&mut self, record: &ConsumedRecord) -> io::Result<()> {
        super::warn_of_omitted_headers(record);
        self.writer.push(record)
    }

    /// Ends the export, and syncs it if it is a file.
    pub(crate) fn finish(self) -> io::Result<Amount> {
        let (file, amount) = self.writer.finish()?;
        if file.metadata()?.is_file() {
            file.sync_all()?;
        }
        self.unfinished.map_or(Ok(()), Unfinished::finish)?;
        Ok(amount)
    }
}

/// The export of a command, with its progress and its summary.
pub(super) struct Output<'a> {
    to: &'a ToArgs,
    file: ExportFile,
    progress: Progress,
}

impl<'a> Output<'a> {
    pub(super) fn begin(to: &'a ToArgs, head: &Head, host: &Host) -> Result<Self, Failure> {
        let file = ExportFile::begin(to.file(), head).map_err(|error| to.failed(&error))?;
        Ok(Self { to, file, progress: Progress::new(host, to.quiet) })
    }

    pub(super) fn push(&mut self, record: &ConsumedRecord) -> Outcome {
        self.file.push(record).map_err(|error| self.to.failed(&error))?;
        let Amount { records, bytes } = self.file.writer.amount();
        self.progress.show(|| format!("{} exported, {}", counted(records, "record"), ByteSize(bytes)));
        Ok(())
    }

    /// Ends the export, and prints the summary.
    pub(super) fn finish(self) -> Outcome {
        let Self { to, file, progress } = self;
        let finished = file.finish();
        drop(progress);
        to.tell(finished.map_err(|error| to.failed(&error))?)
    }
}
