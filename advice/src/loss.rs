//! Counts the records that a deletion would remove, before it happens. No command brings them back.

use std::time::Duration;

use futures::{StreamExt as _, stream};
use plimsoll_client::{Client, ListOffsetsResponse, PartitionId};
use plimsoll_host::Host;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::share::share;
use serde::Serialize;

/// Number of partitions that are asked at the same time.
const AT_ONCE: usize = 32;
/// Timeout for one partition. A live leader answers in milliseconds; do not wait for a dead one.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// Number of records, and their size in one copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Held {
    pub records: u64,
    pub bytes: u64,
    /// Number of partitions whose leader did not answer. Their records are not counted.
    pub partitions_unknown: u32,
}

/// Records that a topic will keep.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Keeps {
    /// Time in milliseconds since 1970. Older records are deleted.
    pub since_ms: Option<i64>,
    /// Size that each partition keeps.
    pub bytes: Option<u64>,
    /// Size that all partitions together keep.
    pub topic_bytes: Option<u64>,
}

/// All records of a topic, and those that it would lose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// Upper limit of the loss. A partition may exceed its limits a little, so some records may stay longer.
    #[serde(flatten)]
    pub lost: Held,
    pub of_records: u64,
    pub of_bytes: u64,
}

/// All records of a topic. None if the topic does not exist.
pub async fn held(client: &Client, host: &Host, topic: &str) -> Held {
    loss(client, host, topic, Keeps::default()).await.all()
}

/// Counts the records that a topic would lose if it kept only `keeps`.
pub async fn loss(client: &Client, host: &Host, topic: &str, keeps: Keeps) -> Loss {
    let image = client.metadata();
    let partitions = image.topic_by_name(topic).map_or(0, |info| info.partitions.len());
    let Some(topic_id) = client.topic_id(topic) else { return Loss::default() };
    let ask = |index| async move {
        let asked = client.partition_ends(PartitionId { topic_id, index }, keeps.since_ms);
        let ends = host.clock.timeout(ANSWER_MAX, asked).await.ok()?.ok()?;
        let bytes = ends.bytes.saturating_add(ends.remote.map_or(0, |remote| remote.evicted_bytes));
        Some(ListOffsetsResponse { bytes, ..ends })
    };
    let answers = stream::iter(0..u32::try_from(partitions).unwrap_or(u32::MAX)).map(ask);
    let answers: Vec<Option<ListOffsetsResponse>> = answers.buffer_unordered(AT_ONCE).collect().await;
    let shared = keeps.topic_bytes.map(|limit| share(limit, answers.iter().flatten().map(|ends| ends.bytes)));
    let keeps = Keeps { bytes: keeps.bytes.into_iter().chain(shared).min(), ..keeps };
    answers.iter().fold(Loss::default(), |loss, ends| loss.and(ends.as_ref(), keeps))
}

impl Loss {
    /// All records of the topic.
    fn all(self) -> Held {
        Held { records: self.of_records, bytes: self.of_bytes, ..self.lost }
    }

    /// Adds another partition.
    fn and(mut self, ends: Option<&ListOffsetsResponse>, keeps: Keeps) -> Self {
        let Some(ends) = ends else {
            self.lost.partitions_unknown += 1;
            return self;
        };
        let records = ends.high_watermark.saturating_sub(ends.log_start);
        // If there is no record since that time, all records are older.
        let kept_from = ends.offset_at_timestamp.unwrap_or(ends.high_watermark);
        let old = keeps.since_ms.map_or(0, |_| kept_from.saturating_sub(ends.log_start)).min(records);
        let beyond = keeps.bytes.map_or(0, |kept| ends.bytes.saturating_sub(kept));
        // An estimate: it assumes that all records have the same size.
        let lost = old.max(part(records, beyond, ends.bytes));
        self.lost.records = self.lost.records.saturating_add(lost);
        self.lost.bytes = self.lost.bytes.saturating_add(part(ends.bytes, lost, records));
        self.of_records = self.of_records.saturating_add(records);
        self.of_bytes = self.of_bytes.saturating_add(ends.bytes);
        self
    }
}

/// `of * share / whole`, rounded up; 0 if `whole` is 0.
fn part(of: u64, share: u64, whole: u64) -> u64 {
    if whole == 0 {
        return 0;
    }
    let part = (u128::from(of) * u128::from(share.min(whole))).div_ceil(u128::from(whole));
    u64::try_from(part).unwrap_or(u64::MAX)
}

impl Held {
    /// Sum of both.
    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records.saturating_add(other.records),
            bytes: self.bytes.saturating_add(other.bytes),
            partitions_unknown: self.partitions_unknown.saturating_add(other.partitions_unknown),
        }
    }
}

impl std::fmt::Display for Held {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} records, {}", self.records, ByteSize(self.bytes))?;
        match self.partitions_unknown {
            0 => Ok(()),
            unknown => write!(f, ", and the records of {unknown} partitions whose leader does not answer"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends(log_start: u64, high_watermark: u64, bytes: u64, since: Option<u64>) -> ListOffsetsResponse {
        ListOffsetsResponse {
            log_start,
            high_watermark,
            bytes,
            offset_at_timestamp: since,
            ..Default::default()
        }
    }

    #[test]
    fn what_is_too_old_and_what_is_too_much_goes() {
        let (age, size) =
            (Keeps { since_ms: Some(1), ..Keeps::default() }, |bytes| Keeps { bytes, ..Keeps::default() });
        for (keeps, ends, lost) in [
            (age, ends(10, 110, 1000, Some(60)), (50, 500)),
            (age, ends(10, 110, 1000, None), (100, 1000)),
            (age, ends(10, 110, 1000, Some(10)), (0, 0)),
            (size(Some(250)), ends(10, 110, 1000, None), (75, 750)),
            (size(Some(5000)), ends(10, 110, 1000, None), (0, 0)),
            (size(Some(0)), ends(10, 110, 1000, None), (100, 1000)),
            (Keeps { bytes: Some(250), ..age }, ends(10, 110, 1000, Some(20)), (75, 750)),
            (Keeps::default(), ends(10, 110, 1000, None), (0, 0)),
            (size(Some(0)), ends(7, 7, 0, None), (0, 0)),
        ] {
            let found = Loss::default().and(Some(&ends), keeps);
            assert_eq!((found.lost.records, found.lost.bytes), lost, "{keeps:?} of {ends:?}");
            assert_eq!(
                (found.of_records, found.of_bytes),
                (ends.high_watermark - ends.log_start, ends.bytes)
            );
        }
    }

    #[test]
    fn a_partition_that_is_not_known_is_told() {
        let known = Loss::default().and(Some(&ends(0, 5, 2048, None)), Keeps::default());
        let text = known.and(None, Keeps::default()).all().to_string();
        assert_eq!(text, "5 records, 2KiB, and the records of 1 partitions whose leader does not answer");
    }
}
