//! Reads for consumers. The worker finds the records, and the task of the caller copies and checks them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use plimsoll_proto::ids::{Offset, PartitionId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::ErrorDetail;
use tokio::sync::oneshot;

use super::NodeHandle;
use crate::runtime::messages::work::{Copier, Found, Offered, Work};
use crate::runtime::request::{FetchFrom, FetchJob, Fetched};
use crate::runtime::shared::memory::SHRUNK_BYTES;

/// Largest number of partitions in one message to a worker. Its other requests wait meanwhile.
const OFFERS_MAX: usize = 8192;

/// A read that [`NodeHandle::offers`] has begun.
#[derive(Debug)]
pub struct Offer(Offered);

/// A read that has not begun.
impl Default for Offer {
    fn default() -> Self {
        Self(Offered::Later)
    }
}

impl Offer {
    /// The ends of the partition without its records, if they are known.
    pub fn ends(&self) -> Option<Fetched> {
        match &self.0 {
            Offered::Ends(fetched) | Offered::Found(Found { fetched, .. }) => {
                Some(Fetched { batches: bytes::Bytes::new(), aborted: Vec::new(), ..*fetched })
            }
            Offered::Refused(_) | Offered::Later => None,
        }
    }

    /// True if the partition has records, but the partitions before it fill the answer.
    pub fn lacks_room(&self) -> bool {
        matches!(self.0, Offered::Ends(_))
    }
}

impl NodeHandle {
    /// Reads committed records. If there are none, waits up to `wait_max` for the first one. Records in the
    /// object store count as none until they are [downloaded](Fetched::awaits_download), and so do records that wait for
    /// memory. The batches hold their memory until they are dropped. Cancel safe.
    ///
    /// # Errors
    /// [`ErrorDetail`]; the session ends the stream with it.
    pub async fn fetch(&self, job: FetchJob) -> Result<Fetched, ErrorDetail> {
        self.peek(job).await.inspect(|fetched| self.count_fetched(&job, fetched))
    }

    /// As [`NodeHandle::fetch`], but the records do not count as traffic to consumers. A caller that sends some of them
    /// on counts these with [`NodeHandle::count_fetched`].
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`].
    pub async fn peek(&self, job: FetchJob) -> Result<Fetched, ErrorDetail> {
        self.accept(job, Offer::default()).await
    }

    /// Begins the reads of one request, with one message to each volume. Waits for no records. Of each volume, only the
    /// first `bytes_max` are offered.
    pub async fn offers(&self, jobs: &[FetchJob], bytes_max: usize) -> Vec<Offer> {
        let mut by_volume = BTreeMap::<VolumeId, Vec<usize>>::new();
        let routes = self.shared().routes.borrow().clone();
        for (at, job) in jobs.iter().enumerate() {
            if let Some(volume) = routes.by_partition.get(&job.partition) {
                by_volume.entry(*volume).or_default().push(at);
            }
        }
        let ask = |mut places: Vec<usize>| async {
            places.truncate(OFFERS_MAX);
            let (reply, answer) = oneshot::channel();
            let work = Work::Offer { jobs: places.iter().map(|at| jobs[*at]).collect(), bytes_max, reply };
            let offered = match self.route(&routes, &jobs[places[0]].partition) {
                Ok(worker) => self.ask(worker, work, answer, Duration::ZERO).await,
                Err(_) => Ok(Vec::new()),
            };
            let refuse_all =
                |why: ErrorDetail| places.iter().map(|_| Offered::Refused(why.clone().into())).collect();
            let offered = offered.unwrap_or_else(refuse_all);
            places.into_iter().zip(offered)
        };
        let mut offers: Vec<Offer> = jobs.iter().map(|_| Offer::default()).collect();
        for (at, offered) in join_all(by_volume.into_values().map(ask)).await.into_iter().flatten() {
            offers[at] = Offer(offered);
        }
        offers
    }

    /// As [`NodeHandle::peek`], for a read that has begun.
    ///
    /// # Errors
    /// As [`NodeHandle::fetch`].
    pub async fn accept(&self, job: FetchJob, offer: Offer) -> Result<Fetched, ErrorDetail> {
        self.read(job, offer).await.inspect_err(|refused| self.shared().meter.fetch_refused.count(refused))
    }

    /// Counts the result of a read as traffic to consumers.
    pub fn count_fetched(&self, job: &FetchJob, fetched: &Fetched) {
        self.count_sent(job.partition, fetched.batches.len(), fetched.records_from(job.from));
    }

    /// Counts bytes and records as traffic to consumers.
    pub(crate) fn count_sent(&self, partition: PartitionId, bytes: usize, records: u64) {
        if bytes > 0 {
            let bytes = saturate::<u64>(bytes);
            self.shared().meter.topics.gave(partition.topic_id, bytes, records);
        }
    }

    async fn read(&self, job: FetchJob, offer: Offer) -> Result<Fetched, ErrorDetail> {
        let deadline = self.clock().now() + job.wait_max;
        let found = match offer.0 {
            Offered::Found(found) => found,
            Offered::Refused(detail) => return Err(*detail),
            Offered::Ends(_) | Offered::Later => self.find(job, Copier::Caller, deadline).await?,
        };
        let from = found.fetched.next_offset;
        let fetched = match self.copy(found) {
            Some(fetched) => fetched,
            None => Box::pin(self.find(resumed(job, from), Copier::Worker, deadline)).await?.fetched,
        };
        let fetched = self.download(job, fetched, false, deadline).await?;
        if fetched.lacking_bytes == 0 || job.wait_max.is_zero() {
            return Ok(fetched);
        }
        let left = deadline.saturating_sub(self.clock().now());
        let memory = Box::pin(self.clock().timeout(left, self.memory().answers.take(fetched.lacking_bytes)));
        let Ok(_admitted) = memory.await else { return Ok(fetched) };
        let shrunk =
            FetchJob { bytes_max: job.bytes_max.min(SHRUNK_BYTES), ..resumed(job, fetched.next_offset) };
        let found = Box::pin(self.find(shrunk, Copier::WorkerWithMemory, deadline)).await?;
        Box::pin(self.download(shrunk, found.fetched, true, deadline)).await
    }

    async fn find(&self, job: FetchJob, copier: Copier, deadline: Duration) -> Result<Found, ErrorDetail> {
        let worker = self.worker_of(&job.partition)?;
        let (reply, answer) = oneshot::channel();
        self.ask(worker, Work::Fetch { job, copier, deadline, reply }, answer, job.wait_max).await?
    }

    /// `None` if the worker must read the records itself.
    fn copy(&self, Found { fetched, range }: Found) -> Option<Fetched> {
        let Some(range) = range else { return Some(fetched) };
        let answers = &self.memory().answers;
        let mut admitted = None;
        let (batches, next_offset) = range.read(|bytes| {
            drop(admitted.take());
            admitted = answers.try_take(bytes);
            admitted.is_some()
        })?;
        let next_offset = next_offset.max(fetched.next_offset);
        Some(Fetched { batches: answers.hold(batches), next_offset, ..fetched })
    }

    /// Adds the records if only the object store has them.
    async fn download(
        &self,
        job: FetchJob,
        fetched: Fetched,
        is_admitted: bool,
        deadline: Duration,
    ) -> Result<Fetched, ErrorDetail> {
        if fetched.lacking_bytes > 0 || !fetched.awaits_download(job.read_committed) {
            return Ok(fetched);
        }
        let downloaded = Box::pin(self.remote().complete(job, fetched.clone(), deadline)).await?;
        let answers = &self.memory().answers;
        let bytes = downloaded.batches.len();
        if !is_admitted && answers.try_take(bytes).is_none() {
            return Ok(Fetched { lacking_bytes: bytes, ..fetched });
        }
        Ok(Fetched { batches: answers.hold(downloaded.batches), ..downloaded })
    }
}

/// The job for a second try. A read from the latest offset stays where the first try has begun.
fn resumed(job: FetchJob, from: Offset) -> FetchJob {
    if job.from == FetchFrom::Latest { FetchJob { from: FetchFrom::Offset(from), ..job } } else { job }
}
