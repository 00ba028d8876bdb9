//! Consuming one topic.

mod aborted;
mod beyond;
mod builder;
mod chunk;
mod coverage;
mod end;
mod gap;
mod owed;
mod partitions;
mod reader;
mod retry;
mod settings;
mod source;
#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::Stream;
use plimsoll_proto::ids::Offset;
use tokio::sync::broadcast;

use self::chunk::Chunk;
use self::gap::Gaps;
use self::partitions::{Arrived, Partitions, offset_of};
use crate::error::ConsumeError;
use crate::record::ConsumedRecord;

pub use self::builder::ConsumerBuilder;
pub use self::gap::Gap;
pub use self::settings::{ConsumerEvent, OnTrimmed, StartAt};

/// Reads the committed records of a topic, in order within each partition. It continues across leader
/// changes, node restarts and trimming.
///
/// It is a [`Stream`]; [`Consumer::next`] does the same without the trait. Both are cancel safe: no record is
/// lost when the future is dropped. The stream ends after an error and, with
/// [`until_end`](ConsumerBuilder::until_end), after the last record.
///
/// # Isolation
/// The consumer never delivers records beyond the high watermark, which
/// is the end of the records that every in-sync copy has. A record that was read can't disappear again as
/// long as one of these copies stays intact.
///
/// By default, it also delivers the records of open and aborted transactions: see
/// [`read_committed`](ConsumerBuilder::read_committed). The marker that ends a transaction takes an offset, and is never delivered.
///
/// ```
/// use plimsoll_client::{Client, StartAt};
///
/// # include!(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/doc/cluster.rs"));
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// #     with_cluster(1, |cluster| example(cluster.client))
/// # }
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// # let producer = client.producer("flights").build().await?;
/// # producer.send(plimsoll_client::Record::new("EWR-IAH")).await?.await?;
/// # let mut read = 0;
/// let mut consumer = client.consumer("flights").start(StartAt::Earliest).until_end().build().await?;
/// while let Some(record) = consumer.next().await {
///     let record = record?;
///     println!("{}/{}: {:?}", record.partition, record.offset, record.value);
/// #   read += 1;
/// }
/// # assert_eq!(read, 1);
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    partitions: Partitions,
    current: Option<(u32, Chunk)>,
    gaps: Gaps,
    /// Number of partitions of the topic when the consumer was built.
    count: u32,
    failed: bool,
}

impl Consumer {
    pub(crate) fn new(partitions: Partitions, count: u32) -> Self {
        Self { partitions, current: None, gaps: Gaps::new(), count, failed: false }
    }

    /// Returns the next record of any partition, or `None` at the end. Cancel safe.
    pub async fn next(&mut self) -> Option<Result<ConsumedRecord, ConsumeError>> {
        std::future::poll_fn(|context| self.poll_record(context)).await
    }

    /// Returns a receiver of events, above all about trimmed records. The first receiver gets all events
    /// since the consumer was built, later ones only new events. A receiver that lags by more than 1024
    /// events misses the oldest.
    pub fn events(&self) -> broadcast::Receiver<ConsumerEvent> {
        self.partitions.events()
    }

    /// Number of records that were trimmed before the consumer read them, in all partitions since the
    /// consumer was built. Includes lost records. The consumer reads ahead, so some of these records may come
    /// after those delivered so far.
    pub fn trimmed_records(&self) -> u64 {
        self.partitions.trimmed_records()
    }

    /// Number of records missing from what [`Consumer::next`] has delivered so far, because no copy has them
    /// any more. With [`OnTrimmed::Fail`] the consumer ends with an error instead; see
    /// [`ConsumeError::is_lost`].
    pub fn lost_records(&self) -> u64 {
        self.gaps.lost_records()
    }

    /// Returns a receiver of gaps: ranges of trimmed or lost records. A gap is reported when
    /// [`Consumer::next`] has delivered everything before it. A receiver that lags by more than 1024 gaps
    /// misses the oldest; [`Consumer::lost_records`] counts all of them.
    pub fn gaps(&self) -> broadcast::Receiver<Gap> {
        self.gaps.sender().subscribe()
    }

    /// Sends gaps to the listeners of a group member from now on.
    pub(crate) fn tell_gaps(&mut self, sender: broadcast::Sender<Gap>) {
        self.gaps.tell(sender);
    }

    /// The partitions that the consumer reads, paused ones included, in ascending order.
    pub fn assigned(&self) -> Vec<u32> {
        self.partitions.assigned()
    }

    /// Offset of the next record that [`Consumer::next`] will return from a partition. Store it to continue
    /// there later. `None` when the consumer does not read the partition, or does not know the start offset
    /// yet.
    pub fn position(&self, partition: u32) -> Option<Offset> {
        self.partitions.position(partition)
    }

    /// Starts to read a partition at `start`. If the consumer already reads the partition, it continues at
    /// `start`.
    ///
    /// # Errors
    /// `UnknownPartition`; nothing was changed.
    pub fn assign(&mut self, partition: u32, start: StartAt) -> Result<(), ConsumeError> {
        let count = self.count.max(self.partitions.source().partitions());
        if partition >= count {
            return Err(ConsumeError::UnknownPartition { partition, partitions: count });
        }
        self.forget(partition);
        self.partitions.start(partition, start, None);
        Ok(())
    }

    /// Stops reading a partition. Returns the position that was reached, if it is known.
    pub fn revoke(&mut self, partition: u32) -> Option<Offset> {
        self.forget(partition);
        self.partitions.stop(partition).and_then(offset_of)
    }

    /// Continues at another position in a partition. After this call, no record from the old position is
    /// returned. A paused partition stays paused.
    ///
    /// # Errors
    /// `UnknownPartition` when the consumer does not read the partition: see [`Consumer::assign`].
    pub fn seek(&mut self, partition: u32, to: StartAt) -> Result<(), ConsumeError> {
        self.forget(partition);
        if self.partitions.seek(partition, to) {
            Ok(())
        } else {
            Err(ConsumeError::UnknownPartition { partition, partitions: self.count })
        }
    }

    /// Pauses a partition until [`Consumer::resume`]: the consumer neither fetches nor returns its records.
    /// Records that were read ahead are dropped and read again later. Has no effect when the consumer does
    /// not read the partition.
    pub fn pause(&mut self, partition: u32) {
        self.forget(partition);
        self.partitions.pause(partition);
    }

    /// Ends a pause. The partition continues after the last returned record.
    pub fn resume(&mut self, partition: u32) {
        self.partitions.resume(partition);
    }

    /// Drops records of a partition that are decoded but not returned yet.
    fn forget(&mut self, partition: u32) {
        self.current.take_if(|(of, _)| *of == partition);
    }

    fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<ConsumedRecord, ConsumeError>>> {
        loop {
            if let Some((partition, chunk)) = &mut self.current {
                if let Some(record) = chunk.next() {
                    self.partitions.delivered(&record);
                    return Poll::Ready(Some(Ok(record)));
                }
                let (partition, next) = (*partition, chunk.next);
                self.partitions.passed(partition, next);
                self.current = None;
            }
            if self.failed || self.partitions.all_ended() {
                return Poll::Ready(None);
            }
            // The channel never closes: the consumer itself holds a sender, for future readers.
            let Some(item) = ready!(self.partitions.items.poll_recv(context)) else {
                return Poll::Ready(None);
            };
            match self.partitions.arrived(item) {
                Arrived::Chunk(partition, chunk) => self.current = Some((partition, chunk)),
                Arrived::Gap(gap) => self.gaps.note(gap),
                Arrived::Nothing => {}
                Arrived::Failed(error) => {
                    self.failed = true;
                    return Poll::Ready(Some(Err(error)));
                }
            }
        }
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.poll_record(context)
    }
}
