//! Requests that would wait for the disk. A job does that instead, and the worker takes other work meanwhile.

use tokio::sync::oneshot;

use super::copies::scrub::Ask;
use super::refusal;
use super::work::Work;
use super::worker::Worker;

/// Largest number of postponed requests. The worker refuses further ones of clients and other nodes.
const POSTPONED_MAX: usize = 1024;

impl Worker {
    /// Does the work, now or when its job has ended. Returns the reply of an order to stop.
    pub(super) fn take_work(&mut self, work: Work) -> Option<oneshot::Sender<()>> {
        if !self.must_wait(&work) {
            return self.on_work(work);
        }
        let is_full = self.pending.postponed.len() >= POSTPONED_MAX;
        let busy = || refusal::busy("requests wait for the disk of this volume");
        // Sending fails if the caller no longer waits.
        match work {
            Work::ListOffsets { reply, .. } if is_full => drop(reply.send(Err(busy()))),
            Work::Fetch { reply, .. } if is_full => drop(reply.send(Err(busy()))),
            Work::ReadCopy { reply, .. } if is_full => drop(reply.send(Err(busy()))),
            // The node itself has only one request of each other kind at a time.
            work => self.pending.postponed.push(work),
        }
        None
    }

    /// Looks at the postponed requests again.
    pub(super) fn resume_postponed(&mut self) {
        for work in std::mem::take(&mut self.pending.postponed) {
            self.take_work(work);
        }
    }

    /// Begins the job that a request needs, if there is none yet.
    fn must_wait(&mut self, work: &Work) -> bool {
        match work {
            Work::Fetch { job, .. } => self.pending.creating.contains(&job.partition),
            Work::ListOffsets { job, .. } => {
                self.pending.creating.contains(&job.partition)
                    || job.timestamp_ms.is_some_and(|time| self.volume.search_soon(&job.partition, time))
            }
            Work::ReadCopy { partition, from, bytes_max, .. } => {
                self.volume.read_soon(partition, *from, *bytes_max)
            }
            Work::Found { lacking, .. } => self.volume.is_lent(&lacking.partition),
            Work::RunNoted { .. } => self.volume.is_saving_runs(),
            Work::Scrub(Ask::Bad { partition, .. }) => self.volume.is_lent(partition),
            _ => false,
        }
    }
}
