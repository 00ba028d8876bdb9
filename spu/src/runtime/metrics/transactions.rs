//! Metrics of the transactions that hold readers back.

use std::time::Duration;

use plimsoll_host::metrics::{Family, Sheet, Value, gauge};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;

const OPEN: &[&str] = &["topic", "partition", "producer"];

const AGE: Family = gauge(
    "plimsoll_open_transaction_age_seconds",
    OPEN,
    "Age of the oldest open transaction of a partition led here, from 10 s on. Only the 16 oldest of a volume have a sample.",
);
const HELD: Family = gauge(
    "plimsoll_open_transaction_held_offsets",
    OPEN,
    "Offsets that this transaction keeps from readers of committed records, from retention and from compaction.",
);

pub(super) fn write(sheet: &mut Sheet<'_>, volumes: &[v1::VolumeFacts], image: &MetadataImage) {
    let mut family = |family, value: fn(&v1::OpenTransaction) -> Value| {
        sheet.family(family, |rows| {
            for open in volumes.iter().flat_map(|volume| &volume.open_transactions) {
                // A deleted topic has no name any more.
                if let Some(topic) =
                    TopicId::from_slice(&open.topic_id).ok().and_then(|id| image.topics.get(&id))
                {
                    rows.add(
                        &[&topic.name, &open.partition.to_string(), &open.producer_id.to_string()],
                        value(open),
                    );
                }
            }
        });
    };
    family(&AGE, |open| Duration::from_millis(open.age_ms).into());
    family(&HELD, |open| open.held_offsets.into());
}
