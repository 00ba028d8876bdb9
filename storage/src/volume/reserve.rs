//! Creates the spare files that the physical reserve has given away.

use plimsoll_proto::disk::DiskLevel;

use super::Volume;
use super::context::Context;
use super::jobs::{JobKind, Task};
use crate::fs::{Disk, DiskError};
use crate::space::PhysicalReserve;

pub(crate) fn refill(cx: &mut Context) {
    if cx.space.level() == DiskLevel::Normal
        && !cx.space.reserve().is_complete()
        && let Some(copy) = cx.space.reserve().lend()
    {
        cx.jobs.push(Refill(copy));
    }
}

struct Refill(PhysicalReserve);

impl Task for Refill {
    fn kind(&self) -> JobKind {
        JobKind::Make
    }

    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        self.0.replenish(disk).map(drop)
    }

    fn finish(self: Box<Self>, volume: &mut Volume, result: Result<(), DiskError>) -> Result<(), DiskError> {
        *volume.cx.space.reserve() = self.0;
        result
    }
}
