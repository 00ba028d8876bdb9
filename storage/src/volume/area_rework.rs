//! Reworks of offsets areas. They follow the rules of [other reworks](super::rework).

use std::sync::{Arc, Mutex, PoisonError};

use plimsoll_proto::ids::{Offset, PartitionId};

use super::areas::AreaEntry;
use super::errands::{Finished, Work};
use super::{Rework, Volume};
use crate::fs::{Disk, DiskError};
use crate::log::{AppendError, LogErrand};
use crate::offsets::{AreaLog, Extension};

struct Bench {
    area: AreaLog,
    rework: Rework,
    outcome: Option<Result<(), DiskError>>,
}

impl Bench {
    fn work(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        match self.rework {
            Rework::Truncate(to) => self.area.truncate_tail(disk, to),
            Rework::Trim(to) => self.area.trim_head(disk, to),
            Rework::Sync => self.area.sync().map(drop),
            Rework::Skip(_) | Rework::SetAside(_) => unreachable!("only for logs with segments"),
        }
    }
}

/// The owner and the errand share the bench. It is empty when the owner has taken the area back.
#[derive(Clone)]
pub(super) struct AreaBench(Arc<Mutex<Option<Bench>>>);

impl AreaBench {
    /// Blocks for as long as the disk takes.
    pub(super) fn run(&self, disk: &dyn Disk) {
        if let Some(bench) = self.0.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            bench.outcome = Some(bench.work(disk));
        }
    }
}

/// An area's state while an errand has it.
pub(super) struct AreaAway {
    bench: AreaBench,
    /// Results of syncs and checkpoints that have come meanwhile.
    ended: Vec<(LogErrand, Result<(), DiskError>)>,
    /// The same for extensions of the file.
    pub(super) extended: Vec<(Extension, Result<(), DiskError>)>,
    /// The high watermark, if the owner has set it meanwhile.
    pub(super) high_watermark: Offset,
}

impl AreaEntry {
    /// Applies the result of a sync or a checkpoint, at the latest when the area is back.
    pub(super) fn end_errand(&mut self, errand: LogErrand, result: Result<(), DiskError>) {
        match &mut self.away {
            Some(away) => away.ended.push((errand, result)),
            None => self.area.end_errand(&errand, &result),
        }
    }
}

impl Volume {
    /// Returns an area for a change. Waits for its rework first.
    pub(super) fn area_mut(&mut self, partition: &PartitionId) -> Option<&mut AreaEntry> {
        self.finish_area_rework(partition);
        let level = self.feature_level();
        let entry = self.areas.get_mut(partition)?;
        entry.area.set_feature_level(level);
        Some(entry)
    }

    pub(super) fn begin_area_rework(&mut self, partition: &PartitionId, rework: Rework) -> bool {
        let Some(entry) = self.areas.get_mut(partition) else { return false };
        match rework {
            // Most trims let the area take records meanwhile.
            Rework::Trim(to) if entry.area.may_trim_beside(to, false) => return false,
            Rework::Skip(_) | Rework::SetAside(_) => return false,
            Rework::Truncate(_) | Rework::Trim(_) | Rework::Sync => {}
        }
        let bench = Bench { area: entry.area.clone(), rework, outcome: None };
        let bench = AreaBench(Arc::new(Mutex::new(Some(bench))));
        let (ended, extended) = (Vec::new(), Vec::new());
        entry.away = Some(AreaAway { bench: bench.clone(), ended, extended, high_watermark: Offset::ZERO });
        self.errands.waiting.push(Work::AreaRework { partition: *partition, bench });
        true
    }

    pub(super) fn end_area_rework(&mut self, partition: &PartitionId, bench: &AreaBench) {
        let away = self.areas.get(partition).and_then(|entry| entry.away.as_ref());
        if away.is_some_and(|away| Arc::ptr_eq(&away.bench.0, &bench.0)) {
            self.finish_area_rework(partition);
        }
    }

    pub(super) fn finish_area_rework(&mut self, partition: &PartitionId) {
        let Some(entry) = self.areas.get_mut(partition) else { return };
        let Some(away) = entry.away.take() else { return };
        let taken = away.bench.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let mut bench = taken.expect("only the owner empties the bench");
        let outcome = bench.outcome.take().unwrap_or_else(|| bench.work(self.disk.as_ref()));
        bench.area.take_sizing_of(&entry.area);
        entry.area = bench.area;
        away.extended.iter().for_each(|(extension, result)| entry.area.end_extension(extension, result));
        away.ended.iter().for_each(|(errand, result)| entry.area.end_errand(errand, result));
        entry.area.set_high_watermark(away.high_watermark);
        let result = self.noted(outcome).map_err(AppendError::Temporary);
        self.errands.finished.push(Finished::Reworked(*partition, result));
    }
}
