//! Downloads the copy of a log for a replica that lacks its records, and is about to lead.

use std::time::Duration;

use plimsoll_proto::ids::Offset;
use plimsoll_tier::{BLOCK_BYTES, Led as _, ReadError, StoreError, Tier, Wanted};

use crate::runtime::{CopyRead, LedPartition, RefillStep};

const MOMENT: Duration = Duration::from_millis(5);
const PAUSE: Duration = Duration::from_millis(250);

/// Returns when the replica leads.
pub(super) async fn run(tier: &Tier, led: &LedPartition) {
    let (mut last_read, mut has_read) = (None, false);
    loop {
        match led.refill(last_read.take()).await {
            RefillStep::Done => return,
            RefillStep::Again => led.node.clock().sleep(MOMENT).await,
            RefillStep::Wait => led.node.clock().sleep(PAUSE).await,
            RefillStep::Read(from) => {
                if !std::mem::replace(&mut has_read, true) {
                    tier.reader.forget(led.partition);
                }
                last_read = Box::pin(tier.store.persist(|| read(tier, led, from))).await;
            }
        }
    }
}

async fn read(tier: &Tier, led: &LedPartition, from: Offset) -> Result<Option<CopyRead>, StoreError> {
    let log = led.committed().unwrap_or_default();
    let wanted = Wanted { from: from.get(), limit: log.end, bytes_max: BLOCK_BYTES };
    let records = match tier.reader.read(led.partition, &log, wanted).await {
        Ok(records) => Some(Ok(records)),
        Err(ReadError::Gap { to }) => Offset::new(to).ok().map(Err),
        Err(ReadError::Store(error)) => return Err(error),
    };
    Ok(records.map(|records| CopyRead { from, records }))
}
