//! Producers that write more than the disks take. Refused records do not matter to them.

use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use plimsoll_client::{Acks, CleanupPolicy, Outcome, Record, TopicConfig};

use super::plan::MIB;
use crate::simulation::observer::{MIN_IN_SYNC, Observer, Problem};

pub(super) const CAPPED: &str = "capped";
pub(super) const KEYED: &str = "keyed";
pub(super) const RUNAWAY: &str = "runaway";
pub(super) const LIMIT_BYTES: u64 = MIB;
/// The limit, and the most by which a replica may exceed it (`docs/reference/retention.md`).
pub(super) const CAPPED_BYTES: u64 = LIMIT_BYTES + (256 << 10);
pub(super) const RECORD_BYTES: u64 = 30 << 10;
/// Records that a producer has in flight.
const WINDOW: usize = 16;
/// The same for the runaway topic. A follower that refuses it still gets these. They must fit into a quarter of the last room of the
/// smallest disk, which is about 125 KB (`docs/design/disk-levels.md#the-last-room`).
const RUNAWAY_WINDOW: usize = 2;
const RUNAWAY_BATCH_BYTES: u32 = 40 << 10;
/// A producer stops when a record has no acknowledgement after this time.
const PATIENCE: Duration = Duration::from_secs(4);

pub(super) fn topics(has_store: bool) -> [(&'static str, TopicConfig); 3] {
    let min_in_sync = u32::try_from(MIN_IN_SYNC).expect("small");
    let plain = TopicConfig {
        partitions: 1,
        replicas: 3,
        min_in_sync,
        batch_bytes_max: 128 << 10,
        ..Default::default()
    };
    let keyed = TopicConfig {
        cleanup_policy: CleanupPolicy::Compact.into(),
        delete_retention_ms: Some(300),
        max_compaction_lag_ms: 1000,
        ..plain
    };
    [
        (CAPPED, TopicConfig { retention_bytes: LIMIT_BYTES, ..plain }),
        (KEYED, keyed),
        (
            RUNAWAY,
            TopicConfig {
                partitions: 3,
                remote_storage: has_store,
                batch_bytes_max: RUNAWAY_BATCH_BYTES,
                ..plain
            },
        ),
    ]
}

/// Numbers of records.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Written {
    pub(super) acknowledged: u64,
    /// Also counts those with an unknown outcome.
    pub(super) at_most: u64,
}

/// Sends the records until one fails.
pub(super) async fn write(
    observer: &Observer,
    topic: &str,
    acks: Acks,
    records: impl Iterator<Item = Record>,
) -> Result<Written, Problem> {
    let producer = observer.client.producer(topic).acks(acks).deadline(PATIENCE).build().await?;
    let (mut records, mut waiting) = (records.fuse(), FuturesUnordered::new());
    let (mut written, mut has_failed) = (Written::default(), false);
    let window = if topic == RUNAWAY { RUNAWAY_WINDOW } else { WINDOW };
    loop {
        while waiting.len() < window
            && !has_failed
            && let Some(record) = records.next()
        {
            match producer.send(record).await {
                Ok(delivery) => waiting.push(delivery),
                Err(_) => has_failed = true,
            }
        }
        let Some(result) = waiting.next().await else { break };
        written.acknowledged += u64::from(result.is_ok());
        written.at_most += u64::from(!result.as_ref().is_err_and(|it| it.outcome() == Outcome::NotWritten));
        has_failed |= result.is_err();
    }
    observer.line(format!("{topic}: {written:?}"));
    Ok(written)
}

/// A text that takes a whole record.
pub(super) fn bulky(number: u64) -> String {
    format!("{number:.<width$}", width = usize::try_from(RECORD_BYTES).expect("small"))
}
