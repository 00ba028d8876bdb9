//! Fetches records that replicas on one local volume lack from other copies, or else from the back-up.

use std::time::Duration;

use plimsoll_host::{ChannelOptions, Host};
use plimsoll_proto::backup::copy_of;
use plimsoll_proto::ids::{Offset, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::topic::MESSAGE_BYTES_MAX;
use plimsoll_proto::v1::{self, peer_client::PeerClient};
use plimsoll_storage::log::{Cleaned, Copied};
use plimsoll_tier::{BLOCK_BYTES, ReadError, Wanted};

use crate::replica::{cleaned_from_wire, may_copy};
use crate::runtime::{Lacking, NodeHandle, RepairAnswer};

/// Wanted size of one answer in bytes. A larger batch comes whole.
const BYTES_MAX: u32 = 1 << 20;
/// Wanted size in bytes if the end of a range is of use only as a whole.
const WHOLE_BYTES_MAX: u32 = 16 << 20;
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Longest wait for the object store. The repairs of other logs wait meanwhile.
const STORE_MAX: Duration = Duration::from_secs(30);
/// Largest rate in bytes per second. Consumers and followers come first.
const BYTES_A_SECOND: u64 = 64 << 20;
/// Pause before the volume is asked again for missing records.
const LOOK_AGAIN: Duration = Duration::from_millis(200);

/// Fetches until the task is dropped.
pub(super) async fn repair_volume(host: Host, node: NodeHandle, volume: VolumeId) {
    loop {
        let pause = match node.repair().lacking(volume).await {
            Ok(Some(lacking)) => {
                let found = ask(&host, &node, &lacking).await;
                let pause = pause_after(&found);
                node.repair().found(volume, lacking, found).await;
                pause
            }
            Ok(None) | Err(_) => LOOK_AGAIN,
        };
        host.clock.sleep(pause).await;
    }
}

/// Returns the pause that keeps the rate at [`BYTES_A_SECOND`].
fn pause_after(found: &RepairAnswer) -> Duration {
    let bytes = match found {
        RepairAnswer::Batches(copied) => saturate::<u64>(copied.batches.len()),
        RepairAnswer::Trimmed(_) | RepairAnswer::Nowhere(_) | RepairAnswer::Unanswered => 0,
    };
    Duration::from_micros(bytes.saturating_mul(1_000_000) / BYTES_A_SECOND)
}

/// Asks the other copies one after another, until one of them has the wanted records.
async fn ask(host: &Host, node: &NodeHandle, lacking: &Lacking) -> RepairAnswer {
    let request = v1::ReadCopyRequest {
        cluster_id: node.cluster_id().to_bytes(),
        topic_id: lacking.partition.topic_id.to_bytes(),
        partition: lacking.partition.index,
        from: lacking.from.get(),
        bytes_max: if lacking.whole { WHOLE_BYTES_MAX } else { BYTES_MAX },
    };
    let (mut all_answered, mut all_trimmed) = (true, !lacking.others.is_empty());
    let (mut next, mut log_start) = (None::<u64>, u64::MAX);
    for (_, address) in &lacking.others {
        let answer = match address {
            Some(address) => read_copy(node, address, request.clone()).await,
            None => None,
        };
        // The records of another copy must not bring deleted keys back. One of the two will clean or start afresh.
        let fits = |answer: &v1::ReadCopyResponse| {
            answer.batches.is_empty()
                || may_copy(lacking.cleaned, cleaned_from_wire(answer.cleaned), lacking.from)
        };
        let Some(answer) = answer.filter(fits) else {
            all_answered = false;
            continue;
        };
        if !answer.batches.is_empty() {
            return RepairAnswer::Batches(Copied::from_wire(answer.batches, answer.appended_ms));
        }
        all_trimmed &= answer.log_start > lacking.from.get();
        log_start = log_start.min(answer.log_start);
        if answer.next_offset > 0 {
            next = Some(next.map_or(answer.next_offset, |next| next.min(answer.next_offset)));
        }
    }
    let offset = |offset| Offset::new(offset).unwrap_or(Offset::MAX);
    match (all_answered, all_trimmed) {
        (false, _) => RepairAnswer::Unanswered,
        (true, true) => RepairAnswer::Trimmed(offset(log_start)),
        (true, false) => match Box::pin(host.clock.timeout(STORE_MAX, ask_backup(node, lacking))).await {
            Ok(RepairAnswer::Nowhere(in_store)) => {
                RepairAnswer::Nowhere(next.map(offset).into_iter().chain(in_store).min())
            }
            Ok(answer) => answer,
            Err(_) => RepairAnswer::Unanswered,
        },
    }
}

async fn ask_backup(node: &NodeHandle, lacking: &Lacking) -> RepairAnswer {
    let (image, partition) = (node.metadata(), lacking.partition);
    let copy = copy_of(&image, &partition).filter(|copy| !copy.is_empty() && lacking.from.get() < copy.end);
    let (Some(copy), Some(tier)) = (copy, node.remote().tier()) else { return RepairAnswer::Nowhere(None) };
    if lacking.from < copy.start_offset() {
        return RepairAnswer::Nowhere(Some(copy.start_offset()));
    }
    let of_copy =
        Cleaned { dropped_to: Offset::new(copy.dropped_to).unwrap_or(Offset::MAX), ..Cleaned::default() };
    if !may_copy(lacking.cleaned, of_copy, lacking.from) {
        // Its old values would bring deleted keys back.
        return RepairAnswer::Nowhere(None);
    }
    tier.reader.forget(partition);
    let (mut batches, mut from, mut appended_ms) = (Vec::new(), lacking.from.get(), 0);
    let bytes_max = if lacking.whole { WHOLE_BYTES_MAX } else { 1 };
    while from < lacking.to.get().min(copy.end)
        && u32::try_from(batches.len()).is_ok_and(|bytes| bytes < bytes_max)
    {
        match tier
            .reader
            .read(partition, copy, Wanted { from, limit: copy.end, bytes_max: BLOCK_BYTES })
            .await
        {
            Ok(records) if records.next_offset > from => {
                batches.extend_from_slice(&records.batches);
                from = records.next_offset;
                appended_ms = records.appended_ms.max(appended_ms);
            }
            Err(ReadError::Gap { to }) if batches.is_empty() => {
                return RepairAnswer::Nowhere(Offset::new(to).ok().filter(|_| to < copy.end));
            }
            Ok(_) | Err(ReadError::Gap { .. }) => break,
            Err(ReadError::Store(_)) => return RepairAnswer::Unanswered,
        }
    }
    if batches.is_empty() {
        return RepairAnswer::Nowhere(None);
    }
    RepairAnswer::Batches(Copied { batches: batches.into(), appended_ms: Some(appended_ms) })
}

async fn read_copy(
    node: &NodeHandle,
    address: &str,
    request: v1::ReadCopyRequest,
) -> Option<v1::ReadCopyResponse> {
    let channel = node.host().network.channel(address, &ChannelOptions::default()).ok()?;
    let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let answer = super::await_records(node, ANSWER_MAX, client.read_copy(request)).await.ok()?;
    match answer {
        Ok(answer) => Some(answer.into_inner()),
        // The node says that it has no copy. That counts as an answer.
        Err(status) => v1::ErrorDetail::from_status(&status)
            .filter(|detail| detail.reason() == v1::Reason::UnknownPartition)
            .map(|_| v1::ReadCopyResponse::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_takes_at_most_64_mib_a_second() {
        let answers = (0..64).map(|_| RepairAnswer::Batches(Copied::from_wire(vec![0; 1 << 20].into(), 0)));
        let pauses: Duration = answers.map(|found| pause_after(&found)).sum();
        assert_eq!(pauses, Duration::from_secs(1));
        assert_eq!(pause_after(&RepairAnswer::Unanswered), Duration::ZERO);
    }
}
