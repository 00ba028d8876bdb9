//! Requests that would wait for the disk. A job does that instead, and the worker takes other work meanwhile.

use plimsoll_proto::batch::Marker;

use super::logs::LocalLogs;
use super::records::appends::is_with_job;
use crate::runtime::messages::work::{MarkerWork, ScrubRequest, Work};
use crate::runtime::refusal;

/// Largest number of postponed requests. The worker refuses further ones of clients and other nodes.
const POSTPONED_MAX: usize = 1024;

/// The requests that wait for a job.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    requests: Vec<Work>,
}

impl Postponed {
    /// Returns the request if the worker can do it now. Otherwise keeps it, or refuses it.
    pub(crate) fn admit(&mut self, logs: &mut LocalLogs, work: Work) -> Option<Work> {
        if !must_wait(logs, &work) {
            return Some(work);
        }
        let is_full = self.requests.len() >= POSTPONED_MAX;
        let busy = || refusal::busy("requests wait for the disk of this volume");
        // Sending fails if the caller no longer waits.
        match work {
            Work::ListOffsets { reply, .. } if is_full => drop(reply.send(Err(busy()))),
            Work::Fetch { reply, .. } if is_full => drop(reply.send(Err(busy()))),
            Work::ReadCopy { reply, .. } if is_full => drop(reply.send(Err(busy()))),
            Work::Marker(MarkerWork { reply, .. }) if is_full => drop(reply.send(Err(busy()))),
            // The node itself has only one request of each other kind at a time.
            work => self.requests.push(work),
        }
        None
    }

    /// Returns all requests, so that the worker can try them again.
    pub(crate) fn take_all(&mut self) -> Vec<Work> {
        std::mem::take(&mut self.requests)
    }
}

/// Begins the job that a request needs, if there is none yet.
fn must_wait(logs: &mut LocalLogs, work: &Work) -> bool {
    match work {
        Work::Fetch { job, .. } => logs.due().is_being_created(&job.partition),
        Work::ListOffsets { job, .. } => {
            logs.due().is_being_created(&job.partition)
                || job.timestamp_ms.is_some_and(|time| logs.volume_mut().search_soon(&job.partition, time))
        }
        Work::ReadCopy { partition, from, bytes_max, .. } => {
            logs.volume_mut().read_soon(partition, *from, *bytes_max)
        }
        Work::ReadUpload { partition, offsets, .. } => {
            logs.volume_mut().read_soon(partition, offsets.start, plimsoll_tier::BLOCK_BYTES)
        }
        Work::Marker(MarkerWork { partition, .. }) => {
            let (now, wall_ms) = (logs.now(), logs.context().cluster_ms());
            is_with_job(logs, partition)
                || logs.leader(partition).is_some_and(|leader| leader.holds_batches(now))
                || (logs.leader(partition).is_some()
                    && logs.volume_mut().prepare_soon(partition, Marker::BYTES, now, wall_ms))
        }
        Work::EpochEnd { partition, .. } => logs.volume().is_lent(partition),
        Work::RepairAnswer { lacking, .. } => logs.volume().is_lent(&lacking.partition),
        Work::RunStored { .. } => logs.volume().is_saving_runs(),
        Work::Scrub(ScrubRequest::Bad { partition, .. }) => logs.volume().is_lent(partition),
        _ => false,
    }
}
