//! Cuts, repairs and other changes of a log that wait for the device. An errand does them.
//!
//! The errand gets the log itself, and does the same steps that the owner would do. Meanwhile a copy of the log's former
//! state answers questions about it. Any call that needs the log itself first waits for the rework, or does it.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use plimsoll_proto::batch::BatchHeader;
use plimsoll_proto::disk::{DiskLevel, WriteClass};
use plimsoll_proto::ids::{Offset, PartitionId};

use super::errands::{ErrandKind, Finished, Work};
use super::prepare::Preparation;
use super::set_aside::copy_and_truncate;
use super::write::verified_headers;
use super::{Entry, Volume, VolumeEvent};
use crate::fs::{Disk, DiskError};
use crate::log::{
    AppendError, AppendFailure, Appended, Aside, Copied, Env, LogErrand, PartitionLog, ReadBuffers, Removal,
    SetAside, TrimmedBy,
};
use crate::segment::ReadHandles;
use crate::space::reclaim::Deletion;

/// A change of a log that takes long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rework {
    /// As [`Volume::truncate_tail`].
    Truncate(Offset),
    /// As [`Volume::set_aside`].
    SetAside(Offset),
    /// As [`Volume::trim_head`]. It takes long only if no record stays.
    Trim(Offset),
    /// As [`Volume::skip`].
    Skip(Offset),
    /// As [`Volume::sync`], for an offsets area that takes no records until then.
    Sync,
}

pub(super) enum Step {
    Truncate(Offset),
    SetAside {
        to: Offset,
        room_bytes: u64,
        kept: Option<SetAside>,
    },
    /// `events` tell of the trim, if it succeeds.
    Trim {
        to: Offset,
        by: TrimmedBy,
        events: Vec<VolumeEvent>,
    },
    Skip(Offset),
    Mend {
        copied: Copied,
        headers: Vec<BatchHeader>,
        takes: u64,
        aside: Aside,
    },
    Prepare(Preparation),
    /// Frees what an idle log does not need.
    Rest,
    /// Frees only the unused blocks of a log.
    GiveBack,
}

impl Step {
    fn keeps_records(&self) -> bool {
        matches!(self, Self::Prepare(_)) || self.frees_blocks()
    }

    fn frees_blocks(&self) -> bool {
        matches!(self, Self::Rest | Self::GiveBack)
    }
}

enum Outcome {
    Changed(Result<(), DiskError>),
    Mended(Result<Appended, AppendFailure>),
}

/// Upkeep waits for space.
fn of_upkeep(result: Result<(), DiskError>) -> Outcome {
    Outcome::Changed(if matches!(result, Err(DiskError::OutOfSpace { .. })) { Ok(()) } else { result })
}

/// A log together with all that its rework needs, on any thread.
struct Bench {
    log: PartitionLog,
    step: Step,
    now: Duration,
    wall_ms: u64,
    capacity_bytes: u64,
    removals: Vec<Removal>,
    outcome: Option<Outcome>,
}

impl Bench {
    fn work(&mut self, disk: &dyn Disk) -> Outcome {
        let env = &mut Env {
            disk,
            handles: &mut ReadHandles::new(1),
            buffers: &mut ReadBuffers::default(),
            spares: None,
            now: self.now,
            wall_ms: self.wall_ms,
            capacity_bytes: self.capacity_bytes,
            extra_max: 0,
            ahead: None,
            removals: Some(&mut self.removals),
        };
        match &mut self.step {
            Step::Truncate(to) => Outcome::Changed(self.log.truncate_tail(env, *to)),
            Step::SetAside { to, room_bytes, kept } => {
                Outcome::Changed(copy_and_truncate(&mut self.log, env, (*to, *room_bytes), kept))
            }
            Step::Trim { to, by, .. } => Outcome::Changed(self.log.trim_head(env, *to, *by).map(drop)),
            Step::Skip(to) => Outcome::Changed(self.log.skip(env, *to)),
            Step::Mend { copied, headers, aside, .. } => {
                Outcome::Mended(self.log.mend(env, aside, copied, headers))
            }
            Step::Prepare(needed) => {
                needed.run(&mut self.log, env);
                Outcome::Changed(Ok(()))
            }
            Step::Rest => of_upkeep(self.log.rest(env)),
            Step::GiveBack => of_upkeep(self.log.give_back(env)),
        }
    }
}

/// The owner and the errand share the bench. It is empty when the owner has taken the log back.
#[derive(Clone)]
pub(super) struct SharedBench(Arc<Mutex<Option<Bench>>>);

impl SharedBench {
    /// Blocks for as long as the disk takes.
    pub(super) fn run(&self, disk: &dyn Disk) {
        if let Some(bench) = self.0.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            bench.outcome = Some(bench.work(disk));
        }
    }
}

/// A log's state while an errand has it.
pub(super) struct Away {
    bench: SharedBench,
    /// Results of syncs and checkpoints that have come meanwhile.
    ended: Vec<(LogErrand, Result<(), DiskError>)>,
    /// The high watermark, if the owner has set it meanwhile.
    pub(super) high_watermark: Offset,
    /// The earliest cluster time that was set meanwhile.
    time_set_ms: Option<u64>,
    /// Bytes that the rework will free.
    frees: u64,
    pub(super) keeps_records: bool,
    /// Deletions that retention has decided meanwhile.
    pub(super) deletions: Vec<Deletion>,
}

impl Entry {
    /// Applies the result of a sync or a checkpoint, at the latest when the log is back.
    pub(super) fn end_errand(&mut self, errand: LogErrand, result: Result<(), DiskError>) {
        match &mut self.away {
            Some(away) => away.ended.push((errand, result)),
            None => self.log.end_errand(&errand, &result),
        }
    }

    /// As [`PartitionLog::bound_times`], and again when the log is back.
    pub(super) fn bound_times(&mut self, now_ms: u64) {
        self.log.bound_times(now_ms);
        if let Some(away) = &mut self.away {
            away.time_set_ms = Some(away.time_set_ms.map_or(now_ms, |before| before.min(now_ms)));
        }
    }
}

impl Volume {
    /// Lets an errand do a rework. [`Volume::take_finished`] tells its result. Returns false if the caller must use the
    /// call that [`Rework`] names instead.
    pub fn rework_soon(&mut self, partition: &PartitionId, rework: Rework) -> bool {
        if !self.reworks_elsewhere(partition) {
            return false;
        }
        if self.is_offsets_area(partition) {
            return self.begin_area_rework(partition, rework);
        }
        let step = match rework {
            Rework::Truncate(to) => Step::Truncate(to),
            Rework::SetAside(to) => match self.room_to_set_aside() {
                0 => return false,
                room_bytes => Step::SetAside { to, room_bytes, kept: None },
            },
            Rework::Trim(to) if self.empties(partition, to) => {
                Step::Trim { to, by: TrimmedBy::OtherCopy, events: Vec::new() }
            }
            Rework::Trim(_) | Rework::Sync => return false,
            Rework::Skip(to) => Step::Skip(to),
        };
        self.begin_rework(partition, step);
        true
    }

    /// As [`Volume::rework_soon`], for [`Volume::mend`].
    pub fn mend_soon(&mut self, partition: &PartitionId, copied: impl Into<Copied>) -> bool {
        let copied = copied.into();
        let batches = &copied.batches;
        let is_possible = self.reworks_elsewhere(partition) && !self.is_offsets_area(partition);
        let headers = is_possible.then(|| verified_headers(batches));
        let Some(Ok(headers)) = headers else { return false };
        let takes = u64::try_from(self.mend_takes(partition, batches, &headers)).unwrap_or(u64::MAX);
        if self.check_room(WriteClass::FollowerCatchUp, takes, Duration::MAX).is_err() {
            return false;
        }
        let mut aside = self.aside.clone();
        aside.bytes_max = self.aside_bytes_max();
        self.begin_rework(partition, Step::Mend { copied, headers, takes, aside });
        true
    }

    /// True while an errand has the log. [`Volume::log`] then shows its state from before.
    pub fn is_reworked(&self, partition: &PartitionId) -> bool {
        self.logs.get(partition).is_some_and(|entry| entry.away.is_some())
            || self.areas.get(partition).is_some_and(|entry| entry.away.is_some())
    }

    pub(super) fn reworks_elsewhere(&self, partition: &PartitionId) -> bool {
        self.hands_out_reworks() && self.log(partition).is_some() && !self.is_reworked(partition)
    }

    /// On a full volume the owner does the reworks, because only it has the spare files. No append waits then.
    pub(super) fn hands_out_reworks(&self) -> bool {
        self.errands.wanted && self.sensor.view().level < DiskLevel::ReadOnly
    }

    /// True if a trim would leave no record in the log.
    pub(super) fn empties(&self, partition: &PartitionId, to: Offset) -> bool {
        self.log(partition).is_some_and(|log| to >= log.log_end && to > log.log_start)
    }

    pub(super) fn begin_rework(&mut self, partition: &PartitionId, step: Step) {
        let (now, wall_ms) = (self.time.now, self.time.ms());
        let capacity_bytes = self.sensor.marks().shape().capacity_bytes;
        let Some(entry) = self.logs.get_mut(partition) else { return };
        let keeps_records = step.keeps_records();
        let kind = if keeps_records {
            ErrandKind::Prepare
        } else {
            // The last handle of a removed file frees its blocks, so the owner keeps none.
            self.handles.close_partition(*partition);
            ErrandKind::Create
        };
        self.errands.resting += usize::from(step.frees_blocks());
        self.open_logs -= usize::from(entry.log.is_open());
        let log = entry.log.clone();
        let frees = if matches!(step, Step::Trim { .. }) { log.disk_bytes() } else { 0 };
        self.errands.being_emptied += frees;
        entry.log.close_file();
        let bench = Bench { log, step, now, wall_ms, capacity_bytes, removals: Vec::new(), outcome: None };
        let bench = SharedBench(Arc::new(Mutex::new(Some(bench))));
        let (ended, high_watermark, time_set_ms) = (Vec::new(), Offset::ZERO, None);
        entry.away = Some(Away {
            bench: bench.clone(),
            ended,
            high_watermark,
            time_set_ms,
            frees,
            keeps_records,
            deletions: Vec::new(),
        });
        self.errands.waiting.push(Work::Rework { partition: *partition, bench, kind });
    }

    pub(super) fn end_rework(&mut self, partition: &PartitionId, bench: &SharedBench) {
        let away = self.logs.get_mut(partition).and_then(|entry| entry.away.as_mut());
        let Some(away) = away.filter(|away| Arc::ptr_eq(&away.bench.0, &bench.0)) else { return };
        let deletions = std::mem::take(&mut away.deletions);
        self.finish_rework(partition);
        if !self.is_locked(partition) && self.sensor.view().level < DiskLevel::Failed {
            self.carry_out(*partition, &deletions, None);
        }
    }

    /// Waits for the rework of a log, if there is one. Does it here if its errand has not begun.
    pub fn finish_rework(&mut self, partition: &PartitionId) {
        self.finish_area_rework(partition);
        let Some(away) = self.logs.get_mut(partition).and_then(|entry| entry.away.take()) else { return };
        let taken = away.bench.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut bench = taken.expect("only the owner empties the bench");
        let outcome = bench.outcome.take().unwrap_or_else(|| bench.work(self.disk.as_ref()));
        let Bench { mut log, step, mut removals, .. } = bench;
        away.ended.iter().for_each(|(errand, result)| log.end_errand(errand, result));
        log.set_high_watermark(away.high_watermark);
        away.time_set_ms.into_iter().for_each(|ms| log.bound_times(ms));
        let is_free = away.frees.saturating_sub(removals.iter().map(Removal::bytes).sum());
        self.errands.being_emptied -= away.frees;
        self.running_reclaim.bytes_to_come = self.running_reclaim.bytes_to_come.saturating_sub(is_free);
        self.with_log(partition, |former, env| {
            log.configure(former.settings().clone());
            *former = log;
            env.removals.iter_mut().for_each(|waiting| waiting.append(&mut removals));
        });
        self.errands.resting -= usize::from(step.frees_blocks());
        let keeps_records = step.keeps_records();
        let result = self.reworked(partition, step, outcome);
        let finished = if keeps_records {
            Finished::Prepared(*partition)
        } else {
            Finished::Reworked(*partition, result)
        };
        self.errands.finished.push(finished);
    }

    fn reworked(&mut self, partition: &PartitionId, step: Step, outcome: Outcome) -> Result<(), AppendError> {
        if let Step::SetAside { kept, .. } = step {
            self.kept.add(kept);
        }
        match (step, outcome) {
            (Step::Mend { takes, aside, .. }, Outcome::Mended(mended)) => {
                self.aside.merge(aside);
                self.end_append(partition, takes, mended).map(drop)
            }
            (_, Outcome::Changed(Err(error))) => {
                self.note_failure(&error, 0);
                Err(AppendError::Temporary(error))
            }
            (Step::Trim { events, .. }, _) => {
                self.events.extend(events);
                self.retention.has_shrunk();
                self.look_again();
                Ok(())
            }
            (
                Step::Truncate(_)
                | Step::SetAside { .. }
                | Step::Skip(_)
                | Step::Mend { .. }
                | Step::Prepare(_)
                | Step::Rest
                | Step::GiveBack,
                _,
            ) => Ok(()),
        }
    }
}
