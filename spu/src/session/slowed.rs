//! Requests of a stream that wait, because a volume holds back an earlier batch of their partition.
//!
//! A volume that is short of room takes one batch of a partition after the other, each after a delay. The delays of
//! different partitions run at the same time, also if the partitions share a stream.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use plimsoll_proto::v1::ProduceRequest;

/// An idempotent producer has five batches of a partition in flight, and the volume holds the first one.
const BEHIND_MAX: usize = 4;

/// The topic id and the index of a partition, as a request names them.
pub(super) type Named = (Bytes, u32);

pub(super) fn named(request: &ProduceRequest) -> Named {
    (request.topic_id.clone(), request.partition)
}

pub(super) struct Slowed {
    behind: BTreeMap<Named, Vec<ProduceRequest>>,
    delays: FuturesUnordered<BoxFuture<'static, Named>>,
    bytes: usize,
    bytes_max: usize,
}

impl Slowed {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { behind: BTreeMap::new(), delays: FuturesUnordered::new(), bytes: 0, bytes_max }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.behind.is_empty()
    }

    /// True while no more requests may be read from the stream.
    pub(super) fn is_full(&self) -> bool {
        self.bytes > self.bytes_max || self.behind.values().any(|requests| requests.len() > BEHIND_MAX)
    }

    /// Lets the next requests of a partition wait until `delay` is over.
    pub(super) fn begin(&mut self, partition: Named, delay: impl Future<Output = ()> + Send + 'static) {
        self.behind.entry(partition.clone()).or_default();
        self.delays.push(Box::pin(async move {
            delay.await;
            partition
        }));
    }

    /// Keeps a request if it has to wait. Otherwise gives it back.
    pub(super) fn pass(&mut self, request: ProduceRequest) -> Option<ProduceRequest> {
        let Some(requests) = self.behind.get_mut(&named(&request)) else { return Some(request) };
        self.bytes += request.batch.len();
        requests.push(request);
        None
    }

    /// Waits for the end of a delay. Returns the requests that waited for it, in their order. Cancel safe.
    pub(super) async fn next(&mut self) -> Option<Vec<ProduceRequest>> {
        let requests = self.behind.remove(&self.delays.next().await?)?;
        self.bytes -= requests.iter().map(|request| request.batch.len()).sum::<usize>();
        Some(requests)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn request(partition: u32, request_id: u64, bytes: usize) -> ProduceRequest {
        ProduceRequest { partition, request_id, batch: vec![0; bytes].into(), ..Default::default() }
    }

    #[test]
    fn only_the_same_partition_waits_and_keeps_its_order() {
        let mut slowed = Slowed::new(100);
        let (end, delay) = tokio::sync::oneshot::channel::<()>();
        slowed.begin(named(&request(0, 0, 1)), delay.map(drop));
        let behind: Vec<_> = (1..=5).map(|id| request(0, id, 1)).collect();
        for waits in &behind {
            assert!(!slowed.is_full());
            assert_eq!(slowed.pass(waits.clone()), None);
            assert_eq!(slowed.pass(request(1, 9, 1)), Some(request(1, 9, 1)));
        }
        assert!(slowed.is_full());
        assert_eq!(slowed.next().now_or_never(), None);
        drop(end);
        assert_eq!(slowed.next().now_or_never(), Some(Some(behind)));
        assert!(slowed.is_empty() && !slowed.is_full());
    }

    #[test]
    fn the_bytes_of_all_partitions_have_a_limit() {
        let mut slowed = Slowed::new(100);
        for partition in 0..3 {
            assert!(!slowed.is_full());
            slowed.begin(named(&request(partition, 0, 0)), async {});
            assert_eq!(slowed.pass(request(partition, 1, 50)), None);
        }
        assert!(slowed.is_full());
        assert!(slowed.next().now_or_never().is_some());
        assert!(!slowed.is_full());
    }
}
