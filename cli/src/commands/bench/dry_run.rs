//! `plimsoll bench produce --dry-run`: checks everything and asks the leaders, but sends no records.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use plimsoll_advice::allowed;
use plimsoll_client::{Client, GroupError, PartitionId, Record};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::access::Resource;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use super::BenchProduceArgs;
use crate::change::Change;
use crate::commands::produce::Limits;
use crate::exit::{Code, Failure, Outcome};
use crate::words::counted;

/// Number of leaders that are asked at the same time.
const ASKED_AT_ONCE: usize = 8;

/// The records that would be sent.
#[derive(Debug, Serialize)]
struct Planned {
    topic: String,
    partitions: u32,
    records: u64,
    record_bytes: u64,
    /// Size of all values together.
    bytes: u64,
    /// Absent if there is no limit.
    records_per_s: Option<u64>,
    /// Bytes per second at that rate.
    bytes_per_s: Option<u64>,
    acks: &'static str,
}

pub(super) async fn run(args: &BenchProduceArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    args.settings.check(&client, &args.topic).await?;
    let limits = Limits::of(&client.metadata(), &args.topic)?;
    allowed(&client, Operation::Produce, Resource::Topic(&args.topic)).await?;
    let mut largest = Record::new(vec![0; saturate::<usize>(args.size.0)]);
    if let Some(keys) = args.keys {
        largest = largest.key((keys.min(args.records) - 1).to_string());
    }
    limits.check(&largest).map_err(|wrong| Failure::new(wrong.code, wrong.why))?;
    let partitions = reach_leaders(&client, &args.topic).await?;
    let planned = Planned {
        topic: args.topic.clone(),
        partitions,
        records: args.records,
        record_bytes: args.size.0,
        bytes: args.records.saturating_mul(args.size.0),
        records_per_s: args.rate,
        bytes_per_s: args.rate.map(|rate| rate.saturating_mul(args.size.0)),
        acks: args.settings.acks(),
    };
    Change::with(args.change, text(&planned), "", planned).print(args.change)
}

fn text(planned: &Planned) -> String {
    let pace = match (planned.records_per_s, planned.bytes_per_s) {
        (Some(records), Some(bytes)) => format!("at {records} records/s, {}/s", ByteSize(bytes)),
        _ => "as fast as possible".to_owned(),
    };
    format!(
        "send {} of {}, {} in all, to {} of topic {}, {pace}, with --acks {}",
        counted(planned.records, "record"),
        ByteSize(planned.record_bytes),
        ByteSize(planned.bytes),
        counted(planned.partitions, "partition"),
        planned.topic,
        planned.acks,
    )
}

/// Asks the leader of each partition for its end, which changes nothing. Returns the number of partitions.
async fn reach_leaders(client: &Client, topic: &str) -> Result<u32, Failure> {
    let image = client.metadata();
    let count = image.topic_by_name(topic).map_or(0, |topic| topic.partitions.len());
    let count = saturate::<u32>(count);
    let topic_id = client.topic_id(topic);
    let partitions = topic_id
        .into_iter()
        .flat_map(|topic_id| (0..count).map(move |index| PartitionId { topic_id, index }));
    let ask = |partition: PartitionId| async move {
        let told = client.partition_ends(partition, None).await;
        told.map(drop).map_err(|error| unreached(topic, partition.index, error))
    };
    stream::iter(partitions.map(ask)).buffered(ASKED_AT_ONCE).try_collect::<()>().await?;
    Ok(count)
}

fn unreached(topic: &str, index: u32, error: GroupError) -> Failure {
    match error {
        GroupError::TimedOut { waited, last, .. } => {
            let why = last.map(|last| format!("; {last}")).unwrap_or_default();
            let waited = waited.as_millis();
            let text = format!("the leader of {topic}/{index} did not answer within {waited} ms{why}");
            Failure::new(Code::TimedOut, text)
        }
        error => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_told_in_records_and_bytes() {
        let mut planned = Planned {
            topic: "t".to_owned(),
            partitions: 3,
            records: 1000,
            record_bytes: 2048,
            bytes: 2_048_000,
            records_per_s: Some(512),
            bytes_per_s: Some(1 << 20),
            acks: "leader",
        };
        assert_eq!(
            text(&planned),
            "send 1000 records of 2KiB, 1.9MiB in all, to 3 partitions of topic t, at 512 records/s, 1MiB/s, with --acks leader"
        );
        (planned.records_per_s, planned.bytes_per_s) = (None, None);
        assert!(text(&planned).contains("topic t, as fast as possible, with"), "{}", text(&planned));
    }
}
