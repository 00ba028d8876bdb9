//! An answer in pieces, so that its records go to the socket without a copy.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::Range;

use bytes::buf::UninitSlice;
use bytes::{BufMut, Bytes, BytesMut};
use kafka_protocol::protocol::buf::ByteBufMut;
use plimsoll_host::memory::MemoryPart;
use tokio::io::{AsyncWrite, AsyncWriteExt as _};

/// Fewer bytes of records are copied. That is cheaper than one more piece.
const SHARED_BYTES_MIN: usize = 2048;

/// The bytes of an answer.
#[derive(Debug, Default)]
pub(crate) struct Pieces {
    /// All bytes except the shared records.
    own: BytesMut,
    /// Records, each with the length of `own` before them.
    shared: Vec<(usize, Bytes)>,
    /// Records that the encoder has yet to write, in its order.
    expected: VecDeque<Bytes>,
}

impl From<BytesMut> for Pieces {
    fn from(own: BytesMut) -> Self {
        Self { own, ..Self::default() }
    }
}

impl Pieces {
    /// Prepares for the encoding of an answer with these records behind `start`.
    pub(super) fn for_records<'a>(start: BytesMut, records: impl Iterator<Item = &'a Bytes>) -> Self {
        let expected = records.filter(|records| records.len() >= SHARED_BYTES_MIN).cloned().collect();
        Self { expected, ..start.into() }
    }

    /// Writes the length of all other bytes into the first four. `None` if it is too large.
    pub(super) fn put_length(&mut self) -> Option<()> {
        let length = u32::try_from(self.size().checked_sub(4)?).ok()?;
        self.own.get_mut(..4)?.copy_from_slice(&length.to_be_bytes());
        Some(())
    }

    pub(crate) fn size(&self) -> usize {
        self.own.len() + self.shared.iter().map(|(_, records)| records.len()).sum::<usize>()
    }

    fn slices(&self) -> Vec<IoSlice<'_>> {
        let (mut slices, mut from) = (Vec::with_capacity(2 * self.shared.len() + 1), 0);
        for (to, records) in &self.shared {
            slices.extend([IoSlice::new(&self.own[from..*to]), IoSlice::new(records)]);
            from = *to;
        }
        slices.push(IoSlice::new(&self.own[from..]));
        slices
    }

    /// Writes all bytes, unless the client stalls while `memory` is short. Not cancel safe.
    pub(crate) async fn write_to(
        &self,
        write: &mut (impl AsyncWrite + Unpin),
        memory: &MemoryPart,
    ) -> io::Result<()> {
        let mut slices = self.slices();
        let mut rest = &mut slices[..];
        while !rest.is_empty() {
            match memory.unless_stalled(write.write_vectored(rest)).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => IoSlice::advance_slices(&mut rest, written),
            }
        }
        Ok(())
    }
}

// SAFETY: the three required methods are those of `own`, which keeps the promises of the trait.
unsafe impl BufMut for Pieces {
    fn remaining_mut(&self) -> usize {
        self.own.remaining_mut()
    }

    unsafe fn advance_mut(&mut self, count: usize) {
        // SAFETY: the caller has filled that many bytes of `chunk_mut`, which are those of `own`.
        unsafe { self.own.advance_mut(count) }
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        self.own.chunk_mut()
    }

    /// The encoder hands over records as a slice. Its address and length tell which shared bytes it shows.
    fn put_slice(&mut self, bytes: &[u8]) {
        if self.expected.front().is_some_and(|records| std::ptr::eq(&records[..], bytes)) {
            self.shared.extend(self.expected.pop_front().map(|records| (self.own.len(), records)));
        } else {
            self.own.extend_from_slice(bytes);
        }
    }
}

/// Positions count only `own`. The encoders of messages do not use them.
impl ByteBufMut for Pieces {
    fn offset(&self) -> usize {
        self.own.offset()
    }

    fn seek(&mut self, offset: usize) {
        self.own.seek(offset);
    }

    fn range(&mut self, range: Range<usize>) -> &mut [u8] {
        self.own.range(range)
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::FetchResponse;
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::protocol::Encodable as _;
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn large_records_are_not_copied_and_arrive_in_their_places() {
        let records =
            [(1, 5000), (2, 10), (3, 0), (4, SHARED_BYTES_MIN)].map(|(fill, bytes)| vec![fill; bytes]);
        let partitions = records.map(|records| PartitionData::default().with_records(Some(records.into())));
        let topic = FetchableTopicResponse::default().with_partitions(partitions.into());
        let answer = FetchResponse::default().with_responses(vec![topic.clone(), topic]);
        for version in 4..=12 {
            let records = answer.responses.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.records);
            let (mut expected, mut pieces) = (BytesMut::new(), Pieces::for_records(BytesMut::new(), records));
            answer.encode(&mut expected, version).unwrap();
            answer.encode(&mut pieces, version).unwrap();
            assert_eq!(expected.len() - pieces.own.len(), 2 * (5000 + SHARED_BYTES_MIN));
            // Each write takes only a part.
            let (mut ours, mut theirs) = tokio::io::duplex(777);
            let mut arrived = Vec::new();
            let writing = async move { pieces.write_to(&mut ours, &MemoryPart::new(1)).await };
            tokio::try_join!(writing, theirs.read_to_end(&mut arrived)).unwrap();
            assert!(arrived == expected, "version {version}");
        }
    }
}
