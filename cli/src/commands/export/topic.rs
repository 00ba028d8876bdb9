//! `plimsoll topic export`: the committed records of a topic. Those of aborted and open transactions would count after an
//! import, so they are left out.

use std::sync::Arc;

use clap::Args;
use futures::{StreamExt as _, stream};
use plimsoll_client::{Client, ConsumeError, Consumer, MetadataImage, Offset, PartitionId, StartAt, TopicId};
use plimsoll_host::Host;
use tokio::sync::watch;

use super::format::{Amount, Head};
use super::output::{Output, ToArgs};
use crate::commands::consume::gaps::{self, Gaps};
use crate::commands::consume::tell_events;
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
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
    /// Goes on if records are deleted before they are read, for example by retention; the export then lacks them
    #[arg(long)]
    allow_trimmed: bool,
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
    let topic_id =
        client.topic_id(&args.topic).ok_or_else(|| ConsumeError::UnknownTopic(args.topic.clone()))?;
    let image = client.metadata();
    fix_starts(&client, topic_id, &mut consumer).await?;
    tell_events(&consumer, None, host);
    let partitions = consumer.assigned().last().map_or(0, |last| last + 1);
    // A signal must remove an unfinished file. A write to a pipe may block, so there the signal ends the process at once.
    let interrupts = args.to.file().map(|_| Interrupts::listen()).transpose()?;
    let mut output = Output::begin(&args.to, &Head { partitions, topic: args.topic.clone() }, host)?;
    let exported = consumer.assigned().into_iter().map(|index| PartitionId { topic_id, index }).collect();
    let copying = async {
        tokio::select! {
            biased;
            failure = lossy_election(&image, client.watch_metadata(), exported) => Err(failure),
            copied = copy(&mut consumer, &mut output, args.allow_trimmed) => copied,
        }
    };
    match interrupts {
        Some(mut interrupts) => {
            interrupts.unless(copying).await.ok_or_else(|| interrupts.ended("no file was written"))??;
        }
        None => copying.await?,
    }
    output.finish()?;
    gaps::ended(consumer.lost_records())
}

/// Sets each partition to its present start, so that a trim before the first fetch is a gap, too. Names the partitions in which
/// an open transaction keeps records out of the export.
async fn fix_starts(client: &Client, topic_id: TopicId, consumer: &mut Consumer) -> Outcome {
    let ask =
        |index| async move { (index, client.partition_ends(PartitionId { topic_id, index }, None).await) };
    let mut answers = stream::iter(consumer.assigned()).map(ask).buffer_unordered(ENDS_AT_ONCE);
    while let Some((index, ends)) = answers.next().await {
        let ends = ends?;
        consumer.seek(index, StartAt::Offset(Offset::new(ends.log_start).unwrap_or_default()))?;
        if let Some(open) = ends.last_stable_offset.filter(|stable| *stable < ends.high_watermark) {
            say(format!(
                "partition {index}: a transaction is open at offset {open}, so the export has no records from there on"
            ));
        }
    }
    Ok(())
}

async fn copy(consumer: &mut Consumer, output: &mut Output<'_>, allow_trimmed: bool) -> Outcome {
    let mut gaps = Gaps::new([consumer.gaps()], false);
    loop {
        let next = gaps.before(consumer.next()).await;
        if gaps.has_trimmed() && !allow_trimmed {
            let why = "the export is incomplete: records were deleted before they were read\n\
                       export to a faster destination, raise the retention of the topic, or add --allow-trimmed";
            return Err(Failure::new(Code::Failed, why));
        }
        let Some(record) = next else { return Ok(()) };
        output.push(&record?)?;
    }
}

/// Waits for an election that may have lost records of these partitions. Other records then take their offsets, without a gap.
async fn lossy_election(
    before: &MetadataImage,
    mut images: watch::Receiver<Arc<MetadataImage>>,
    partitions: Vec<PartitionId>,
) -> Failure {
    let epoch =
        |image: &MetadataImage, partition| image.partition(partition).map_or(0, |info| info.lossy_epoch);
    if images.wait_for(|now| partitions.iter().any(|it| epoch(now, it) > epoch(before, it))).await.is_err() {
        // The client no longer follows the metadata. Then the consumer reports the error.
        std::future::pending::<()>().await;
    }
    Failure::new(
        Code::Failed,
        "the export is incomplete: an election may have lost records meanwhile\nexport again",
    )
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use plimsoll_proto::v1::{PartitionInfo, TopicInfo};

    use super::*;

    #[test]
    fn only_a_new_lossy_election_ends_an_export() {
        let topic_id = TopicId([1; 16]);
        let image = |lossy_epoch| {
            let partitions = vec![PartitionInfo { lossy_epoch, ..PartitionInfo::default() }];
            let topics = [(topic_id, TopicInfo { partitions, ..TopicInfo::default() })].into_iter().collect();
            Arc::new(MetadataImage { topics, ..MetadataImage::empty() })
        };
        for (epoch, ends) in [(3, false), (4, true)] {
            let (_sender, images) = watch::channel(image(epoch));
            let partitions = vec![PartitionId { topic_id, index: 0 }];
            assert_eq!(lossy_election(&image(3), images, partitions).now_or_never().is_some(), ends);
        }
    }
}
