//! Finds damage before a reader needs the damaged records.
//!
//! A [thread](super::scrubber) reads the files. The worker checks each finding and marks the damage. Then the records are
//! fetched from other copies.

use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_proto::v1::{self, ErrorDetail, ScrubbedFile, ScrubbedState};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::scrub::SmallFiles;
use plimsoll_storage::volume::{DamagedRange, LogChange};
use tokio::sync::{mpsc, watch};

use super::Repairs;
use super::findings::{Finding, Scrubs};
use super::scrubber::{ScrubProgress, ScrubSettings};
use crate::replica::Completeness;
use crate::runtime::messages::work::{Plan, ScrubRequest, Work};
use crate::runtime::worker::logs::replica::Role;
use crate::runtime::worker::logs::{LocalLog, LocalLogs};

/// The worker's side of the scrubs of its volume.
#[derive(Debug)]
pub(crate) struct Scrubbing {
    /// Number of scrubs that operators have ordered.
    asked: watch::Sender<u64>,
    progress: watch::Receiver<ScrubProgress>,
    scrubs: Scrubs,
}

impl Scrubbing {
    /// Starts the thread that scrubs the volume on `disk`.
    pub(crate) fn start(
        host: &Host,
        disk: SharedDisk,
        worker: &mpsc::Sender<Work>,
        settings: ScrubSettings,
    ) -> Self {
        let (asked, progress) = super::scrubber::start(host, disk, worker, settings);
        Self { asked, progress, scrubs: Scrubs::default() }
    }

    /// Fills in the fields about the scrub.
    pub(crate) fn show(&self, logs: &LocalLogs, facts: &mut v1::VolumeFacts) {
        let (progress, ended_ms) = (*self.progress.borrow(), logs.volume().scrubbed_ms());
        (facts.scrubbed_bytes, facts.scrub_total_bytes) = (progress.read_bytes, progress.total_bytes);
        facts.scrub_ended_ms = ended_ms.map_or(0, |at| logs.context().cluster_ms().saturating_sub(at).max(1));
        facts.scrub_ended_at_ms = ended_ms.unwrap_or(0);
    }

    pub(crate) fn on_request(&mut self, logs: &mut LocalLogs, repairs: &Repairs, ask: ScrubRequest) {
        // Sending fails if the caller no longer waits. The same applies below.
        match ask {
            ScrubRequest::DueIn { interval, reply } => {
                let passed =
                    logs.volume().scrubbed_ms().map(|at| logs.context().cluster_ms().saturating_sub(at));
                let passed = Duration::from_millis(passed.unwrap_or(0));
                if logs.volume().scrubbed_ms().is_none() {
                    // A new directory has nothing to scrub yet. So the interval begins now.
                    let now_ms = logs.context().cluster_ms();
                    logs.volume_mut().scrub().end(now_ms);
                }
                let _ = reply.send(interval.saturating_sub(passed));
            }
            ScrubRequest::Plan { reply } => {
                self.scrubs.begin();
                self.find_known_damage(logs, repairs);
                let plan = Plan {
                    number: self.scrubs.number(),
                    segments: logs.volume_mut().scrub().segments(),
                    partitions: logs.volume().partitions(),
                };
                drop(reply.send(plan));
            }
            ScrubRequest::Bad { partition, offset, bytes, reply } => {
                let suspected = logs.volume_mut().scrub().suspect(&partition, offset, bytes);
                self.find_damage(logs, suspected.damage, false);
                let _ = reply.send(suspected);
            }
            ScrubRequest::Gone { segment } => {
                let damage = logs.volume_mut().scrub().suspect_gone(&segment);
                self.find_damage(logs, damage, true);
            }
            ScrubRequest::Indexes { segment, new } => match logs.volume_mut().scrub().reindex(&segment, *new)
            {
                Ok(false) => {}
                Ok(true) => {
                    self.find(Finding::of_file(segment.partition, ScrubbedFile::Index));
                    logs.context().tell(&segment.partition, "the node rebuilt damaged indexes of a segment");
                }
                Err(error) => logs.context().report_disk_error("the node can't rebuild an index", &error),
            },
            ScrubRequest::SmallFiles { partition, reply } => {
                logs.local(&partition).iter_mut().for_each(|local| self.scrub_small_files(local));
                let _ = reply.send(());
            }
            ScrubRequest::Ended => {
                self.scrubs.end();
                let now_ms = logs.context().cluster_ms();
                logs.volume_mut().scrub().end(now_ms);
            }
        }
    }

    /// Starts a scrub for an operator, or joins the running one.
    pub(crate) fn order(
        &mut self,
        logs: &LocalLogs,
        only_tell: bool,
    ) -> Result<v1::ScrubResponse, ErrorDetail> {
        let facts = logs.volume().facts();
        if facts.failure.is_some() {
            return Err(logs.context().place.failed(&facts));
        }
        if !only_tell && self.scrubs.begin() {
            self.asked.send_modify(|asked| *asked += 1);
        }
        let told = self.scrubs.told(|finding| state_of(logs, finding));
        let progress = *self.progress.borrow();
        // The thread may not have begun this scrub yet.
        let known = progress.number == told.number;
        let (read_bytes, total_bytes) =
            if known { (progress.read_bytes, progress.total_bytes) } else { (0, 0) };
        Ok(v1::ScrubResponse { read_bytes, total_bytes, ..told })
    }

    fn find(&mut self, finding: Finding) {
        self.scrubs.find(finding);
    }

    fn find_damage(&mut self, logs: &mut LocalLogs, damage: Option<DamagedRange>, gone: bool) {
        if let Some(DamagedRange { partition, from, to }) = damage {
            self.find(Finding { from, to, gone, ..Finding::of_file(partition, ScrubbedFile::Segment) });
        }
        logs.check_failed();
    }

    /// Adds known damage to the findings, because the scrub does not read files that are known to be missing.
    fn find_known_damage(&mut self, logs: &mut LocalLogs, repairs: &Repairs) {
        let known: Vec<DamagedRange> =
            repairs.partitions().flat_map(|partition| logs.volume().damaged(partition)).collect();
        for range in known {
            self.find_damage(logs, Some(range), false);
        }
    }

    /// Checks the small files of a log, and repairs them. In an offset store, a leader replaces bad batches
    /// from memory. A follower truncates them and fetches them from its leader.
    fn scrub_small_files(&mut self, local: &mut LocalLog<'_>) {
        let partition = &local.partition();
        let SmallFiles { checkpoint, offsets_gone, offsets_from } =
            local.volume_mut().scrub().check_small_files(partition);
        if checkpoint {
            self.find(Finding::of_file(*partition, ScrubbedFile::Checkpoint));
            local.context().tell(partition, "the node replaces a damaged checkpoint");
        }
        if offsets_gone {
            self.find(Finding { gone: true, ..Finding::of_file(*partition, ScrubbedFile::Offsets) });
            local
                .context()
                .tell(partition, "the node replaces a missing file with offsets of consumer groups");
        }
        let Some(bad) = offsets_from else { return };
        self.find(Finding::of_file(*partition, ScrubbedFile::Offsets));
        local.context().tell(partition, "the node replaces damaged offsets of consumer groups");
        if matches!(local.replica().role, Role::Leads(_)) {
            local.volume_mut().offset_stores_mut().renew(partition);
            return;
        }
        local.tell_doubts(Completeness::on_damaged_tail);
        if let Err(error) = local.change(LogChange::Truncate(bad)) {
            local.context().report_disk_error("the node can't remove damaged offsets", &error);
        }
    }
}

fn state_of(logs: &LocalLogs, finding: &Finding) -> ScrubbedState {
    let lacks = logs
        .volume()
        .damaged(&finding.partition)
        .find(|range| range.from < finding.to && finding.from < range.to);
    match lacks {
        None => ScrubbedState::Mended,
        Some(range) if logs.volume().is_lost(&finding.partition, range.from) => ScrubbedState::Lost,
        Some(_) => ScrubbedState::Damaged,
    }
}
