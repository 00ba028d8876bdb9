//! `plimsoll mirror recopy`: saves the records that only this side may have in export files, and deletes their topics.

use std::path::{Path, PathBuf};

use clap::Args;
use plimsoll_host::Host;
use plimsoll_mirror::OwnRecords;
use serde::Serialize;

use super::SourceArgs;
use crate::change::{Change, ChangeArgs};
use crate::commands::export::ExportFile;
use crate::exit::{Code, Failure, Outcome};
use crate::interrupts::Interrupts;
use crate::output::say;
use crate::words::counted;

#[derive(Debug, Args)]
pub(crate) struct RecopyArgs {
    /// Saves the records that only this side may have in this folder, as one export for each topic
    #[arg(long, value_name = "FOLDER")]
    save_in: Option<PathBuf>,
    /// Deletes these records, too
    #[arg(long, conflicts_with = "save_in")]
    discard: bool,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    change: ChangeArgs,
}

#[derive(Serialize)]
struct Recopied {
    topic: String,
    /// Number of its records behind the point at which the two sides parted.
    only_here: u64,
    /// The file with these records.
    saved_in: Option<PathBuf>,
}

#[derive(Serialize)]
struct RecopiedTopics {
    topics: Vec<Recopied>,
}

pub(super) async fn run(args: RecopyArgs, host: &Host) -> Outcome {
    if args.source.topics.is_none() {
        return Err(Failure::new(Code::Usage, "name the topics with --topics"));
    }
    let all = args.source.mirror(host, args.source.selection()).await?.own_records().await?;
    let files = all.iter().map(|own| args.file_for(own)).collect::<Result<Vec<_>, _>>()?;
    let mut interrupts = Interrupts::listen()?;
    let mut topics = Vec::new();
    for (own, file) in all.into_iter().zip(files) {
        let done = interrupts.unless(Box::pin(make_way(own, file, args.change.dry_run))).await;
        match done.unwrap_or_else(|| Err(interrupts.ended(""))) {
            Ok(done) => topics.push(done),
            Err(failure) => {
                topics
                    .iter()
                    .filter(|_| !args.change.dry_run)
                    .for_each(|done| say(format!("deleted {}", done.text())));
                return Err(failure);
            }
        }
    }
    let what = topics.iter().map(Recopied::text).collect::<Vec<_>>().join("; ");
    let [would, done] =
        ["delete", "deleted"].map(|verb| format!("{verb} {what}; `plimsoll mirror run` then copies afresh"));
    Change::with(args.change, would, done, RecopiedTopics { topics }).print(args.change)
}

impl RecopyArgs {
    /// `None` if there is nothing to save. The name has the id of the topic, so that the next drill gets another file.
    fn file_for(&self, own: &OwnRecords) -> Result<Option<PathBuf>, Failure> {
        if own.is_empty() || self.discard {
            return Ok(None);
        }
        let Some(folder) = self.save_in.as_deref().filter(|folder| folder.is_dir()) else {
            let why = format!(
                "topic {} may have the only copy of some records\ngive an existing folder to --save-in, or use --discard",
                own.topic
            );
            return Err(Failure::new(Code::Usage, why));
        };
        let file = folder.join(format!("{:.200}-{:.8}.export", own.topic, own.topic_id.to_string()));
        if file.symlink_metadata().is_ok() {
            return Err(Failure::new(
                Code::Failed,
                format!("{} already exists\nname another folder", file.display()),
            ));
        }
        Ok(Some(file))
    }
}

async fn make_way(mut own: OwnRecords, file: Option<PathBuf>, dry_run: bool) -> Result<Recopied, Failure> {
    let failed = |file: &Path, error| {
        Failure::new(
            Code::Failed,
            format!("the export to {} failed, so its topic stays: {error}", file.display()),
        )
    };
    let mut only_here = 0;
    // A dry run creates the file, too, to find out whether it can. The file goes when it is dropped unfinished.
    let mut export = match &file {
        Some(file) => {
            Some((file, ExportFile::create(file, &own.topic, own.partitions).map_err(|it| failed(file, it))?))
        }
        None => None,
    };
    export.take_if(|_| dry_run);
    while let Some(record) = own.next().await? {
        only_here += 1;
        if let Some((file, export)) = &mut export {
            export.push(&record).map_err(|it| failed(file, it))?;
        }
    }
    if let Some((file, export)) = export.filter(|_| only_here > 0) {
        export.finish().map_err(|it| failed(file, it))?;
    }
    let topic = own.topic.clone();
    own.delete_topic(dry_run).await?;
    Ok(Recopied { topic, only_here, saved_in: file.filter(|_| only_here > 0) })
}

impl Recopied {
    fn text(&self) -> String {
        let Self { topic, only_here, saved_in } = self;
        let records = counted(*only_here, "record");
        match (only_here, saved_in) {
            (0, _) => format!("topic {topic} here, which has no records of its own"),
            (_, Some(file)) => {
                format!("topic {topic} here, after saving {records} of its own in {}", file.display())
            }
            (_, None) => format!("topic {topic} here, with {records} of its own"),
        }
    }
}
