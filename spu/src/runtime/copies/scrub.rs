//! Finds damage before a reader needs the damaged records.
//!
//! Each volume has a thread that reads its segments at a low rate and priority, beside the worker. The thread
//! asks the worker for the segments to read, and reports its findings. The worker checks each finding and
//! marks the damage. Then the records are fetched from other copies ([`super::repair`]).

use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::ids::{Offset, PartitionId};
use plimsoll_proto::v1::{self, ErrorDetail, ScrubbedFile, ScrubbedState};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::scrub::{
    NewIndexes, Scrubbed, SegmentScrub, SegmentToScrub, SmallFiles, Suspected, preload_small_files,
};
use plimsoll_storage::volume::DamagedRange;
use plimsoll_storage::volume::LogChange;
use tokio::sync::{mpsc, oneshot, watch};

use crate::runtime::copies::scrubbed::{Finding, Scrubs};
use crate::runtime::handle::NodeHandle;
use crate::runtime::replica::Role;
use crate::runtime::work::Work;
use crate::runtime::worker::Worker;

/// Bytes read at a time.
const STEP_BYTES: u64 = 256 << 10;
/// Bytes that the worker checks after a read error of the scrub: one step, and the batch in which it ends.
const UNREAD_BYTES: usize = 2 << 20;
/// Longest pause before the thread asks again whether a scrub is due.
const LOOK_AGAIN: Duration = Duration::from_secs(60);

/// Time and speed of the scrubs of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubSettings {
    /// Pause between the end of one scrub and the next. Default 7 days.
    pub interval: Duration,
    /// Bytes read per second. Default 16 MiB.
    pub bytes_a_second: u64,
}

impl Default for ScrubSettings {
    fn default() -> Self {
        Self { interval: Duration::from_secs(7 * 24 * 3600), bytes_a_second: 16 << 20 }
    }
}

/// Progress of a scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::runtime) struct Progress {
    /// Number of the scrub.
    number: u64,
    pub(in crate::runtime) read_bytes: u64,
    pub(in crate::runtime) total_bytes: u64,
}

/// The worker's side of the scrubs of its volume.
#[derive(Debug)]
pub(in crate::runtime) struct Scrubbing {
    /// Number of scrubs that operators have ordered.
    asked: watch::Sender<u64>,
    pub(in crate::runtime) progress: watch::Receiver<Progress>,
    scrubs: Scrubs,
}

/// Questions and findings of the scrub thread, for the worker.
#[derive(Debug)]
pub(in crate::runtime) enum Ask {
    /// Asks for the time until the next scrub.
    DueIn { interval: Duration, reply: oneshot::Sender<Duration> },
    /// Begins a scrub, and asks for the files to read.
    Plan { reply: oneshot::Sender<Plan> },
    /// There is no good batch at this offset, or the disk could not read `bytes` there.
    Bad { partition: PartitionId, offset: Offset, bytes: usize, reply: oneshot::Sender<Suspected> },
    /// The file of this segment is missing.
    Gone { segment: SegmentToScrub },
    /// The indexes of a segment are bad. `new` holds good ones.
    Indexes { segment: SegmentToScrub, new: Box<NewIndexes> },
    /// Asks the worker to check the small files of a log.
    SmallFiles { partition: PartitionId, reply: oneshot::Sender<()> },
    /// The scrub has read everything.
    Ended,
}

#[derive(Debug)]
pub(in crate::runtime) struct Plan {
    number: u64,
    segments: Vec<SegmentToScrub>,
    partitions: Vec<PartitionId>,
}

/// Starts the scrub thread of a volume. It ends with the worker.
pub(in crate::runtime) fn start(
    host: &Host,
    disk: SharedDisk,
    worker: &mpsc::Sender<Work>,
    settings: ScrubSettings,
) -> Scrubbing {
    let (asked, ordered) = watch::channel(0);
    let (shown, progress) = watch::channel(Progress::default());
    // The worker ends when its queue has no sender left. This weak sender does not keep it alive.
    let thread = Scrubber { host: host.clone(), disk, worker: worker.downgrade(), settings, shown };
    host.tasks.spawn_idle_thread("scrub", move || Box::pin(thread.run(ordered)));
    Scrubbing { asked, progress, scrubs: Scrubs::default() }
}

struct Scrubber {
    host: Host,
    disk: SharedDisk,
    worker: mpsc::WeakSender<Work>,
    settings: ScrubSettings,
    shown: watch::Sender<Progress>,
}

impl Scrubber {
    async fn run(self, mut ordered: watch::Receiver<u64>) {
        loop {
            let Some(due) = self.ask(|reply| Ask::DueIn { interval: self.settings.interval, reply }).await
            else {
                return;
            };
            if !due.is_zero() {
                tokio::select! {
                    () = self.host.clock.sleep(due.min(LOOK_AGAIN)) => continue,
                    asked = ordered.changed() => if asked.is_err() { return },
                }
            }
            if self.scrub(&mut ordered).await.is_none() {
                return;
            }
        }
    }

    /// Returns `None` if the worker is gone.
    async fn ask<T>(&self, ask: impl FnOnce(oneshot::Sender<T>) -> Ask) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.tell(ask(reply)).await?;
        answer.await.ok()
    }

    async fn tell(&self, ask: Ask) -> Option<()> {
        self.worker.upgrade()?.send(Work::Scrub(ask)).await.ok()
    }

    async fn scrub(&self, ordered: &mut watch::Receiver<u64>) -> Option<()> {
        let Plan { number, segments, partitions } = self.ask(|reply| Ask::Plan { reply }).await?;
        // This scrub serves all orders that came before it.
        ordered.mark_unchanged();
        let total_bytes = segments.iter().map(|segment| segment.size_bytes).sum();
        self.shown.send_replace(Progress { number, read_bytes: 0, total_bytes });
        for segment in segments {
            self.segment(segment).await?;
        }
        for partition in partitions {
            preload_small_files(self.disk.as_ref(), partition);
            self.ask(|reply| Ask::SmallFiles { partition, reply }).await?;
        }
        self.tell(Ask::Ended).await
    }

    async fn segment(&self, segment: SegmentToScrub) -> Option<()> {
        let before = self.shown.borrow().read_bytes;
        let mut scrub = SegmentScrub::new(self.disk.clone(), segment);
        loop {
            let begin = scrub.position();
            let found = scrub.step(STEP_BYTES);
            self.shown.send_modify(|shown| shown.read_bytes = before + scrub.position());
            let goes_on = match found {
                Ok(Scrubbed::More) => true,
                Ok(Scrubbed::Good(None)) => false,
                Ok(Scrubbed::Good(Some(new))) => {
                    self.tell(Ask::Indexes { segment, new }).await?;
                    false
                }
                Ok(Scrubbed::Gone) => {
                    self.tell(Ask::Gone { segment }).await?;
                    false
                }
                Ok(Scrubbed::Bad(offset)) => {
                    let suspected = self.bad(segment.partition, offset, 1).await?;
                    suspected.go_on.is_some_and(|at| scrub.go_on(at))
                }
                // The worker gets the same error, and decides whether the device has failed.
                Err(_) => {
                    self.bad(segment.partition, scrub.offset(), UNREAD_BYTES).await?;
                    false
                }
            };
            let read = scrub.position().saturating_sub(begin);
            let pause = read.saturating_mul(1_000_000) / self.settings.bytes_a_second.max(1);
            self.host.clock.sleep(Duration::from_micros(pause)).await;
            if !goes_on {
                self.shown.send_modify(|shown| shown.read_bytes = before + segment.size_bytes);
                return Some(());
            }
        }
    }

    async fn bad(&self, partition: PartitionId, offset: Offset, bytes: usize) -> Option<Suspected> {
        self.ask(|reply| Ask::Bad { partition, offset, bytes, reply }).await
    }
}

impl NodeHandle {
    /// Starts a scrub of a volume, unless one is running, and returns its progress and findings. With
    /// `only_tell` starts none.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT` if this node has no such volume; `VOLUME_FAILED` if it has failed or is stuck.
    pub async fn scrub(&self, volume_id: &[u8], only_tell: bool) -> Result<v1::ScrubResponse, ErrorDetail> {
        self.order(volume_id, |reply| crate::runtime::disk::orders::Order::Scrub { only_tell, reply }).await
    }
}

impl Worker {
    pub(in crate::runtime) fn on_scrub(&mut self, ask: Ask) {
        // Sending fails if the caller no longer waits. The same applies below.
        match ask {
            Ask::DueIn { interval, reply } => {
                let passed = self.volume.scrubbed_ms().map(|at| self.cluster_ms().saturating_sub(at));
                let passed = Duration::from_millis(passed.unwrap_or(0));
                if self.volume.scrubbed_ms().is_none() {
                    // A new directory has nothing to scrub yet. So the interval begins now.
                    self.scrub_ended();
                }
                let _ = reply.send(interval.saturating_sub(passed));
            }
            Ask::Plan { reply } => {
                self.copies.repairs.scrubbing.scrubs.begin();
                self.find_known_damage();
                let plan = Plan {
                    number: self.copies.repairs.scrubbing.scrubs.number(),
                    segments: self.volume.segments_to_scrub(),
                    partitions: self.volume.partitions(),
                };
                drop(reply.send(plan));
            }
            Ask::Bad { partition, offset, bytes, reply } => {
                let suspected = self.volume.suspect(&partition, offset, bytes);
                self.find_damage(suspected.damage, false);
                let _ = reply.send(suspected);
            }
            Ask::Gone { segment } => {
                let damage = self.volume.suspect_gone(&segment);
                self.find_damage(damage, true);
            }
            Ask::Indexes { segment, new } => match self.volume.reindex(&segment, *new) {
                Ok(false) => {}
                Ok(true) => {
                    self.find(Finding::of_file(segment.partition, ScrubbedFile::Index));
                    self.tell(&segment.partition, "the node rebuilt damaged indexes of a segment");
                }
                Err(error) => self.report_disk_error("the node can't rebuild an index", &error),
            },
            Ask::SmallFiles { partition, reply } => {
                self.scrub_small_files(&partition);
                let _ = reply.send(());
            }
            Ask::Ended => {
                self.copies.repairs.scrubbing.scrubs.end();
                self.scrub_ended();
            }
        }
    }

    /// Starts a scrub for an operator, or joins the running one.
    pub(in crate::runtime) fn order_scrub(
        &mut self,
        only_tell: bool,
    ) -> Result<v1::ScrubResponse, ErrorDetail> {
        let facts = self.volume.facts();
        if facts.failure.is_some() {
            return Err(self.place.failed(&facts));
        }
        if !only_tell && self.copies.repairs.scrubbing.scrubs.begin() {
            self.copies.repairs.scrubbing.asked.send_modify(|asked| *asked += 1);
        }
        let told = self.copies.repairs.scrubbing.scrubs.told(|finding| self.state_of(finding));
        let progress = *self.copies.repairs.scrubbing.progress.borrow();
        // The thread may not have begun this scrub yet.
        let known = progress.number == told.number;
        let (read_bytes, total_bytes) =
            if known { (progress.read_bytes, progress.total_bytes) } else { (0, 0) };
        Ok(v1::ScrubResponse { read_bytes, total_bytes, ..told })
    }

    fn state_of(&self, finding: &Finding) -> ScrubbedState {
        let lacks = self
            .volume
            .damaged(&finding.partition)
            .find(|range| range.from < finding.to && finding.from < range.to);
        match lacks {
            None => ScrubbedState::Mended,
            Some(range) if self.volume.is_lost(&finding.partition, range.from) => ScrubbedState::Lost,
            Some(_) => ScrubbedState::Damaged,
        }
    }

    fn find(&mut self, finding: Finding) {
        self.copies.repairs.scrubbing.scrubs.find(finding);
    }

    fn find_damage(&mut self, damage: Option<DamagedRange>, gone: bool) {
        if let Some(DamagedRange { partition, from, to }) = damage {
            self.find(Finding { from, to, gone, ..Finding::of_file(partition, ScrubbedFile::Segment) });
        }
        self.check_failed();
    }

    /// Adds known damage to the findings, because the scrub does not read files that are known to be missing.
    fn find_known_damage(&mut self) {
        let known: Vec<DamagedRange> =
            self.copies.repairs.damaged.keys().flat_map(|partition| self.volume.damaged(partition)).collect();
        for range in known {
            self.find_damage(Some(range), false);
        }
    }

    fn scrub_ended(&mut self) {
        let now_ms = self.cluster_ms();
        self.volume.scrub_ended(now_ms);
    }

    /// Checks the small files of a log, and repairs them. In an offset store, a leader replaces bad batches
    /// from memory. A follower truncates them and fetches them from its leader.
    fn scrub_small_files(&mut self, partition: &PartitionId) {
        let SmallFiles { checkpoint, offsets_gone, offsets_from } = self.volume.scrub_small_files(partition);
        if checkpoint {
            self.find(Finding::of_file(*partition, ScrubbedFile::Checkpoint));
            self.tell(partition, "the node replaces a damaged checkpoint");
        }
        if offsets_gone {
            self.find(Finding { gone: true, ..Finding::of_file(*partition, ScrubbedFile::Offsets) });
            self.tell(partition, "the node replaces a missing file with offsets of consumer groups");
        }
        let Some(bad) = offsets_from else { return };
        self.find(Finding::of_file(*partition, ScrubbedFile::Offsets));
        self.tell(partition, "the node replaces damaged offsets of consumer groups");
        let leads =
            self.replicas.get(partition).is_some_and(|replica| matches!(replica.role, Role::Leads(_)));
        if leads {
            self.volume.renew_offsets(partition);
            return;
        }
        self.copies.doubts.cache_lost.insert(*partition);
        self.replicas.entry(*partition).and_modify(|replica| replica.complete_at = None);
        if let Err(error) = self.change(partition, LogChange::Truncate(bad)) {
            self.report_disk_error("the node can't remove damaged offsets", &error);
        }
    }
}
