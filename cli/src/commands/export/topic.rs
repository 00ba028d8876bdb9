//! `plimsoll topic export`: the committed records of a topic.

use clap::Args;
use plimsoll_client::{Consumer, StartAt};
use plimsoll_host::Host;

use super::format::{Amount, Head};
use super::output::{Output, ToArgs};
use crate::commands::consume::gaps::{self, Gaps};
use crate::commands::consume::tell_events;
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::interrupts::Interrupts;
use crate::known;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    topic: String,
    /// Exports this partition only; repeat it for more
    #[arg(long = "partition")]
    partitions: Vec<u32>,
    #[command(flatten)]
    to: ToArgs,
    #[command(flatten)]
    connect: ConnectArgs,
}

pub(crate) async fn run(args: ExportArgs, host: &Host) -> Outcome {
    args.to.check()?;
    let client = args.connect.connect_for_records(host).await?;
    let builder = client.consumer(args.topic.clone()).start(StartAt::Earliest).until_end();
    let built = builder.partitions(args.partitions.iter().copied()).build().await;
    let mut consumer = built.map_err(|error| known::suggest(&client, &args.topic, error.into()))?;
    if args.to.change.dry_run {
        return args.to.tell(Amount::default());
    }
    tell_events(&consumer, None, host);
    let partitions = consumer.assigned().last().map_or(0, |last| last + 1);
    // A signal must remove an unfinished file. A write to a pipe may block, so there the signal ends the process at once.
    let interrupts = args.to.file().map(|_| Interrupts::listen()).transpose()?;
    let mut output = Output::begin(&args.to, &Head { partitions, topic: args.topic.clone() }, host)?;
    let copying = copy(&mut consumer, &mut output);
    match interrupts {
        Some(mut interrupts) => {
            interrupts.unless(copying).await.ok_or_else(|| interrupts.ended("no file was written"))??;
        }
        None => copying.await?,
    }
    output.finish()?;
    gaps::ended(consumer.lost_records())
}

async fn copy(consumer: &mut Consumer, output: &mut Output<'_>) -> Outcome {
    let mut gaps = Gaps::new([consumer.gaps()], false);
    while let Some(record) = gaps.before(consumer.next()).await {
        output.push(&record?)?;
    }
    Ok(())
}
