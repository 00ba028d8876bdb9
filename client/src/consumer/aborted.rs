//! Tells which batches of an answer belong to aborted transactions. Pure.

use std::collections::BTreeMap;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::v1::AbortedTransaction;

/// The aborted transactions that a node lists with its batches: the offset of the marker, by producer id and first offset.
#[derive(Debug, Default)]
pub(super) struct Aborted(BTreeMap<(i64, u64), u64>);

impl Aborted {
    pub(super) fn new(listed: &[AbortedTransaction]) -> Self {
        Self(listed.iter().map(|it| ((it.producer_id, it.first_offset), it.marker_offset)).collect())
    }

    pub(super) fn contains(&self, batch: &BatchHeader) -> bool {
        let Some(producer) = batch.producer.filter(|_| batch.transactional) else { return false };
        let (id, offset) = (producer.id.0, batch.base_offset.get());
        // The transactions of one producer do not overlap, so only the last one that began can contain the batch.
        self.0.range((id, 0)..=(id, offset)).next_back().is_some_and(|(_, marker)| offset <= *marker)
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, ProducerSequence, Sequence};
    use plimsoll_proto::ids::{Offset, ProducerEpoch, ProducerId};

    use super::*;

    #[test]
    fn only_batches_of_the_producer_between_start_and_marker_are_aborted() {
        let listed = [(7, 10, 20), (7, 30, 40), (9, 0, 50)];
        let listed = listed.map(|(producer_id, first_offset, marker_offset)| AbortedTransaction {
            producer_id,
            first_offset,
            marker_offset,
        });
        let mut builder = BatchBuilder::new(Compression::None);
        builder.push(&NewRecord::default()).unwrap();
        let plain = BatchHeader::parse(&builder.build().unwrap()).unwrap();
        for (id, offset, transactional, aborted) in [
            (7, 9, true, false),
            (7, 10, true, true),
            (7, 19, true, true),
            (7, 19, false, false),
            (7, 21, true, false),
            (7, 35, true, true),
            (8, 35, true, false),
            (9, 25, true, true),
        ] {
            let producer =
                Some(ProducerSequence { id: ProducerId(id), epoch: ProducerEpoch(0), base: Sequence::ZERO });
            let batch =
                BatchHeader { producer, transactional, base_offset: Offset::new(offset).unwrap(), ..plain };
            assert_eq!(Aborted::new(&listed).contains(&batch), aborted, "{id} at {offset}");
        }
    }
}
