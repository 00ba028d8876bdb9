//! `plimsoll topic export`: the committed records of a topic. Those of aborted and open transactions would count after an
//! import, so they are left out.

use clap::Args;
use futures::{StreamExt as _, stream};
use plimsoll_client::{Client, Consumer, PartitionId, StartAt};
use plimsoll_host::Host;

use super::format::{Amount, Head};
use super::output::{Output, ToArgs};
use crate::commands::consume::gaps::{self, Gaps};
use crate::commands::consume::tell_events;
use crate::connect::ConnectArgs;
use crate::exit::Outcome;
use crate::interrupts::Interrupts;
use crate::known;
use crate::output::say;

/// Number of partitions that are asked for their ends at the same time.
const ENDS_AT_ONCE: usize = 32;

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
    let builder = client.consumer(args.topic.clone()).start(StartAt::Earliest).read_committed().until_end();
    let built = builder.partitions(args.partitions.iter().copied()).build().await;
    let mut consumer = built.map_err(|error| known::suggest(&client, &args.topic, error.into()))?;
    if args.to.change.dry_run {
        return args.to.tell(Amount::default());
    }
    tell_open_transactions(&client, &args.topic, consumer.assigned()).await;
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

/// Names the partitions in which an open transaction keeps records out of the export.
async fn tell_open_transactions(client: &Client, topic: &str, partitions: Vec<u32>) {
    let Some(topic_id) = client.topic_id(topic) else { return };
    let tell = |index| async move {
        if let Ok(ends) = client.partition_ends(PartitionId { topic_id, index }, None).await
            && let Some(open) = ends.last_stable_offset.filter(|stable| *stable < ends.high_watermark)
        {
            say(format!(
                "partition {index}: a transaction is open at offset {open}, so the export has no records from there on"
            ));
        }
    };
    stream::iter(partitions).for_each_concurrent(ENDS_AT_ONCE, tell).await;
}

async fn copy(consumer: &mut Consumer, output: &mut Output<'_>) -> Outcome {
    let mut gaps = Gaps::new([consumer.gaps()], false);
    while let Some(record) = gaps.before(consumer.next()).await {
        output.push(&record?)?;
    }
    Ok(())
}
