//! Reads a Produce request, the only one that is large: its batches stay where they are in the frame.

use bytes::{Buf, Bytes};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::{Broken, TopicRef};

/// First version with compact lengths and tagged fields.
const COMPACT: i16 = 9;
/// First version with the ids of topics in the place of their names.
pub(crate) const PRODUCE_IDS: i16 = 13;

/// A Produce request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Produce {
    pub(crate) transactional_id: Option<StrBytes>,
    pub(crate) acks: i16,
    pub(crate) timeout_ms: i32,
    /// Topics with their partitions, in the order of the request.
    pub(crate) topics: Vec<(TopicRef, Vec<Records>)>,
}

/// The batch for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Records {
    pub(crate) partition: i32,
    pub(crate) batch: Bytes,
}

/// Reads versions 3 to 13.
pub(crate) fn produce(body: &mut Bytes, version: i16) -> Result<Produce, Broken> {
    let mut reader = Reader { rest: body, compact: version >= COMPACT, has_ids: version >= PRODUCE_IDS };
    reader.produce().ok_or_else(|| Broken::Malformed("a produce request ends too early".to_owned()))
}

/// `None` means that the bytes end too early, or that a text is not UTF-8.
struct Reader<'a> {
    rest: &'a mut Bytes,
    compact: bool,
    has_ids: bool,
}

impl Reader<'_> {
    fn produce(&mut self) -> Option<Produce> {
        let transactional_id = self.text()?;
        let acks = self.rest.try_get_i16().ok()?;
        let timeout_ms = self.rest.try_get_i32().ok()?;
        let topics = self.list(|this| {
            let topic = this.topic()?;
            let partitions = this.list(Self::records)?;
            Some((topic, partitions))
        })?;
        Some(Produce { transactional_id, acks, timeout_ms, topics })
    }

    fn topic(&mut self) -> Option<TopicRef> {
        match self.has_ids {
            true => {
                Some(TopicRef { id: Uuid::from_u128(self.rest.try_get_u128().ok()?), ..TopicRef::default() })
            }
            false => self.text()?.map(TopicRef::named),
        }
    }

    fn records(&mut self) -> Option<Records> {
        let partition = self.rest.try_get_i32().ok()?;
        let length = if self.compact { self.compact_length()? } else { self.rest.try_get_i32().ok()? };
        Some(Records { partition, batch: self.bytes(length)?.unwrap_or_default() })
    }

    /// The list grows with its elements, not with the length that it claims.
    fn list<T>(&mut self, mut element: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let length = if self.compact { self.compact_length()? } else { self.rest.try_get_i32().ok()? };
        let mut all = Vec::new();
        for _ in 0..length {
            all.push(element(self)?);
            self.skip_tags()?;
        }
        Some(all)
    }

    fn text(&mut self) -> Option<Option<StrBytes>> {
        let length =
            if self.compact { self.compact_length()? } else { i32::from(self.rest.try_get_i16().ok()?) };
        match self.bytes(length)? {
            Some(bytes) => StrBytes::from_utf8(bytes).ok().map(Some),
            None => Some(None),
        }
    }

    /// A negative length stands for no bytes at all.
    fn bytes(&mut self, length: i32) -> Option<Option<Bytes>> {
        let Ok(length) = usize::try_from(length) else { return Some(None) };
        (length <= self.rest.len()).then(|| Some(self.rest.split_to(length)))
    }

    /// Compact lengths are one larger than what they count.
    fn compact_length(&mut self) -> Option<i32> {
        i32::try_from(i64::from(self.varint()?) - 1).ok()
    }

    fn varint(&mut self) -> Option<u32> {
        let mut value = 0;
        for group in 0..5 {
            let byte = self.rest.try_get_u8().ok()?;
            value |= u32::from(byte & 0x7f) << (group * 7);
            if byte < 0x80 {
                return Some(value);
            }
        }
        None
    }

    fn skip_tags(&mut self) -> Option<()> {
        if !self.compact {
            return Some(());
        }
        for _ in 0..self.varint()? {
            let _tag = self.varint()?;
            let length = i32::try_from(self.varint()?).ok()?;
            self.bytes(length)??;
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::messages::ProduceRequest;
    use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::wire::text::topic;

    fn encoded(version: i16) -> Bytes {
        let data = |index: i32, batch: &'static [u8]| {
            PartitionProduceData::default().with_index(index).with_records(Some(Bytes::from_static(batch)))
        };
        let topics = vec![
            TopicProduceData::default()
                .with_name(topic("a"))
                .with_partition_data(vec![data(0, b"first"), data(7, b"second")]),
            TopicProduceData::default().with_name(topic("b")).with_partition_data(vec![data(1, b"")]),
        ];
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(500_000).with_topic_data(topics);
        let mut bytes = BytesMut::new();
        request.encode(&mut bytes, version).expect("good");
        bytes.freeze()
    }

    #[test]
    fn every_version_is_read_as_it_was_written() {
        for version in 3..=12 {
            let read = produce(&mut encoded(version), version).expect("good");
            assert_eq!((&read.transactional_id, read.acks, read.timeout_ms), (&None, -1, 500_000));
            let batches: Vec<_> = read
                .topics
                .iter()
                .flat_map(|(topic, all)| {
                    all.iter().map(move |one| (topic.name.as_str(), one.partition, &one.batch[..]))
                })
                .collect();
            assert_eq!(batches, [("a", 0, &b"first"[..]), ("a", 7, b"second"), ("b", 1, b"")]);
        }
    }

    #[test]
    fn requests_that_end_early_are_refused() {
        for version in [3, 9] {
            let whole = encoded(version);
            // Only the tags of the request itself may be missing: nothing reads them.
            let needed = whole.len() - usize::from(version >= COMPACT);
            for length in 0..needed {
                assert!(produce(&mut whole.slice(..length), version).is_err(), "{length} of {needed}");
            }
        }
    }
}
