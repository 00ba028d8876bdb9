//! `plimsoll produce --dry-run`: reads and checks every line, but sends no records.

use plimsoll_advice::allowed;
use plimsoll_client::{MetadataImage, ProduceErrorKind, Record};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::access::Resource;
use plimsoll_proto::batch::{HEADER_BYTES, NewRecord};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::Operation;
use serde::Serialize;

use super::input::Input;
use super::{Keyless, ProduceArgs};
use crate::change::Change;
use crate::exit::{Code, Failure, Outcome};
use crate::words::counted;

/// Result of the check.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct Checked {
    topic: String,
    /// Records that can be sent.
    records: u64,
    /// Size of their keys and values.
    bytes: u64,
    /// Number of lines that can't be sent.
    failed: u64,
    /// The first error, with its line number.
    first_error: Option<String>,
}

/// Limits that records must keep.
pub(crate) struct Limits {
    partitions: u32,
    batch_bytes_max: usize,
    needs_keys: bool,
}

/// Reason for which a record can't be sent.
pub(crate) struct Wrong {
    pub(crate) code: Code,
    pub(crate) why: String,
}

impl Limits {
    pub(crate) fn of(image: &MetadataImage, topic: &str) -> Result<Self, Failure> {
        let unknown = || {
            let why = ProduceErrorKind::UnknownTopic(topic.to_owned());
            Failure::new(Code::NotFound, format!("{why}\nlist the topics with `plimsoll topic list`"))
        };
        let topic = image.topic_by_name(topic).ok_or_else(unknown)?;
        let bytes = topic.config.as_ref().map_or(0, |config| config.batch_bytes_max);
        Ok(Self {
            partitions: saturate::<u32>(topic.partitions.len()),
            // Controllers set it for every topic.
            batch_bytes_max: usize::try_from(bytes).ok().filter(|bytes| *bytes > 0).unwrap_or(usize::MAX),
            needs_keys: topic.config.as_ref().is_some_and(|config| config.needs_keys),
        })
    }

    pub(crate) fn check(&self, record: &Record) -> Result<(), Wrong> {
        let wrong = |code, kind: ProduceErrorKind| Err(Wrong { code, why: kind.to_string() });
        let headers: Vec<_> =
            record.headers.iter().map(|(key, value)| (key.as_str(), value.as_deref())).collect();
        let encoded = NewRecord {
            key: record.key.as_deref(),
            value: record.value.as_deref(),
            headers: &headers,
            timestamp_ms: record.timestamp_ms.unwrap_or(0),
        };
        let (bytes, limit) = (encoded.bytes_max().saturating_add(HEADER_BYTES), self.batch_bytes_max);
        if bytes > limit {
            return wrong(Code::Failed, ProduceErrorKind::RecordTooLarge { bytes, limit });
        }
        if self.needs_keys && record.key.is_none() {
            let why = "the record has no key, but the topic has cleanup.policy=compact";
            return wrong(Code::Failed, ProduceErrorKind::Invalid(why.to_owned()));
        }
        let partitions = self.partitions;
        match record.partition.filter(|partition| *partition >= partitions) {
            Some(partition) => {
                wrong(Code::NotFound, ProduceErrorKind::UnknownPartition { partition, partitions })
            }
            None => Ok(()),
        }
    }
}

pub(super) async fn run(args: &ProduceArgs, host: &Host, input: &mut Input) -> Outcome {
    let client = args.connect.connect(host).await?;
    let limits = Limits::of(&client.metadata(), &args.topic)?;
    allowed(&client, Operation::Produce, Resource::Topic(&args.topic)).await?;
    let mut checked = Checked { topic: args.topic.clone(), ..Checked::default() };
    let mut first_code = None;
    let mut keyless = Keyless::default();
    while let Some(line) = input.next(args.format).await? {
        let number = line.number;
        let record = args.record(&line, &mut keyless).map_err(|why| Wrong { code: Code::Failed, why });
        match record.and_then(|record| limits.check(&record).map(|()| record)) {
            Ok(record) => {
                let bytes =
                    record.key.map_or(0, |key| key.len()) + record.value.map_or(0, |value| value.len());
                checked.records += 1;
                checked.bytes += saturate::<u64>(bytes);
            }
            Err(Wrong { code, why }) => {
                checked.failed += 1;
                first_code.get_or_insert(code);
                checked.first_error.get_or_insert_with(|| format!("line {number}: {why}"));
            }
        }
    }
    keyless.end(checked.records);
    let failed = counted(checked.failed, "line");
    let first_error = checked.first_error.clone().unwrap_or_default();
    let would = format!(
        "send {} of {} to topic {}, and {failed} cannot be sent",
        counted(checked.records, "record"),
        ByteSize(checked.bytes),
        checked.topic
    );
    Change::with(args.change, would, "", checked).print(args.change)?;
    first_code.map_or(Ok(()), |code| Err(Failure::new(code, first_error)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_and_partition_are_what_the_producer_looks_at() {
        let limits = Limits { partitions: 2, batch_bytes_max: 200, needs_keys: false };
        let why = |record: Record| limits.check(&record).map_err(|wrong| (wrong.code, wrong.why));
        assert_eq!(why(Record::new("v").key("k").partition(1)), Ok(()));
        let (code, partition) = why(Record::new("v").partition(2)).expect_err("there are two");
        assert_eq!(code, Code::NotFound);
        assert!(partition.contains("partition 2 does not exist; the topic has 2"), "{partition}");
        let (code, large) = why(Record::new(vec![b'x'; 200])).expect_err("no room for what is around it");
        assert_eq!(code, Code::Failed);
        assert!(large.starts_with("RECORD_TOO_LARGE") && large.contains("200"), "{large}");
        let headers = Record::new("").header("h", vec![b'x'; 200]);
        assert!(why(headers).is_err(), "headers count");
        let keyed = Limits { needs_keys: true, ..limits };
        assert!(keyed.check(&Record::new("v").key("k")).is_ok());
        assert!(keyed.check(&Record::new("v")).is_err_and(|wrong| wrong.why.contains("no key")));
    }

    #[test]
    fn a_topic_that_is_not_there_is_code_4() {
        let refused = Limits::of(&MetadataImage::empty(), "t").err().expect("no topic");
        assert_eq!(refused.code, 4);
    }
}
