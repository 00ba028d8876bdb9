//! `plimsoll log export`: the records in the files of a log, such as those that a replica has set aside.

use std::ops::ControlFlow;
use std::path::Path;

use clap::Args;
use plimsoll_client::{ConsumedRecord, LeaderEpoch, Offset, PartitionId};
use plimsoll_host::Host;
use plimsoll_proto::batch::Decision;
use plimsoll_spu::offline::{LogFiles, Seen, SeenBatch, SetAside};

use super::format::{Amount, Head};
use super::outcomes::Outcomes;
use super::output::{Output, ToArgs};
use crate::commands::log::{WhereArgs, open};
use crate::exit::{Code, Failure, Outcome};
use crate::output::say;
use crate::words::counted;

/// Most gaps that get a line of their own.
const GAPS_TOLD: u64 = 20;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    #[command(flatten)]
    place: WhereArgs,
    /// Also exports the records of transactions whose end is not in these files
    #[arg(long)]
    undecided: bool,
    #[command(flatten)]
    to: ToArgs,
}

pub(crate) fn run(args: &ExportArgs, host: &Host) -> Outcome {
    args.to.check()?;
    let (found, logs) = open(&args.place)?;
    let directory = &args.place.directory;
    let name = directory.canonicalize()?.file_name().unwrap_or_default().to_string_lossy().into_owned();
    let set_aside = SetAside::named(&name);
    let (log, partition) =
        one_log(&logs, directory, set_aside.as_ref().map(|kept| kept.partition).or(name.parse().ok()))?;
    if args.to.change.dry_run {
        return args.to.tell(Amount::default());
    }
    let head = Head { partitions: partition.index.saturating_add(1), topic: String::new() };
    let output = Output::begin(&args.to, &head, host)?;
    let next = set_aside.as_ref().map(|kept| kept.from);
    let mut outcomes = Outcomes::default();
    found.walk(log, |seen| {
        if let Seen::Batch(batch) = seen
            && batch.sound.is_ok()
        {
            outcomes.note(&batch.header);
        }
        ControlFlow::Continue(())
    })?;
    let (partition, undecided) = (partition.index, args.undecided);
    let mut copy = Copying { output, partition, next, gaps: 0, outcomes, undecided, left_out: 0 };
    let mut done = Ok(());
    found.walk(log, |seen| {
        done = copy.take(&seen);
        if done.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    done?;
    if let Some(kept) = set_aside {
        copy.reach(kept.to);
    }
    copy.output.finish()?;
    if let Some(first) = log.base_offsets.first().filter(|first| first.get() > 0 && next.is_none()) {
        say(format!(
            "these files begin at offset {first}; earlier records are deleted, or only in the object store"
        ));
    }
    if copy.left_out > 0 {
        say(format!(
            "left out {} of transactions whose end is not in these files; --undecided keeps them",
            counted(copy.left_out, "record")
        ));
    }
    if copy.gaps > 0 {
        let why =
            format!("{} is damaged: the export has only the records that could be read", directory.display());
        return Err(Failure::new(Code::Failed, why));
    }
    Ok(())
}

/// The only log with records, and its partition. `named` is the partition in the name of the directory.
fn one_log<'a>(
    logs: &'a [LogFiles],
    directory: &Path,
    named: Option<PartitionId>,
) -> Result<(&'a LogFiles, PartitionId), Failure> {
    let directory = directory.display();
    let with_records: Vec<&LogFiles> = logs.iter().filter(|log| !log.is_store).collect();
    let why = match with_records[..] {
        [log] => match log.partition.or(named) {
            Some(partition) => return Ok((log, partition)),
            None => {
                format!("nothing in {directory} names its partition\ngive the directory its original name")
            }
        },
        [] => format!("{directory} holds only offsets of consumer groups"),
        _ => format!(
            "{directory} holds several partitions\nchoose one with --partition; `plimsoll log verify` lists them"
        ),
    };
    Err(Failure::new(Code::Usage, why))
}

/// Copies the sound batches of one log, and reports everything else.
struct Copying<'a> {
    output: Output<'a>,
    partition: u32,
    /// Offset at which the next batch must begin, if it is known.
    next: Option<Offset>,
    gaps: u64,
    outcomes: Outcomes,
    /// True if it copies the records of transactions without a marker. Otherwise it counts them.
    undecided: bool,
    left_out: u64,
}

impl Copying<'_> {
    fn take(&mut self, seen: &Seen<'_>) -> Outcome {
        match seen {
            Seen::Segment(_) => {}
            Seen::Bad(bad) => {
                self.gap(&format!("{} bytes at {} are no batch: {}", bad.bytes, bad.position, bad.error))
            }
            Seen::Batch(batch) => match &batch.sound {
                Ok(()) => return self.batch(batch),
                Err(error) => self.gap(&format!("the batch at byte {} is damaged: {error}", batch.position)),
            },
        }
        Ok(())
    }

    fn batch(&mut self, batch: &SeenBatch) -> Outcome {
        self.reach(batch.header.base_offset);
        self.next = Some(batch.header.end_offset());
        match self.outcomes.of(&batch.header) {
            _ if batch.header.control => return Ok(()),
            Some(Decision::Abort) => return Ok(()),
            None if !self.undecided => {
                self.left_out += u64::from(batch.header.record_count);
                return Ok(());
            }
            Some(Decision::Commit) | None => {}
        }
        let unreadable =
            |error| Failure::new(Code::Failed, format!("the batch at byte {}: {error}", batch.position));
        for record in batch.records().map_err(unreadable)? {
            let record = record.map_err(unreadable)?;
            self.output.push(&ConsumedRecord {
                partition: self.partition,
                offset: record.offset,
                key: record.key,
                value: record.value,
                headers: record.headers.into_iter().map(|header| (header.key, header.value)).collect(),
                timestamp_ms: record.timestamp_ms,
                leader_epoch: LeaderEpoch(0),
            })?;
        }
        Ok(())
    }

    /// Reports the offsets that are missing before `offset`.
    fn reach(&mut self, offset: Offset) {
        if let Some(next) = self.next.filter(|next| *next < offset) {
            self.gap(&format!("offsets {next} to {offset} are missing"));
        }
    }

    fn gap(&mut self, what: &str) {
        self.gaps += 1;
        if self.gaps <= GAPS_TOLD {
            say(what);
        }
    }
}
