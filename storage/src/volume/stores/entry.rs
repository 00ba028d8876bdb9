//! An offset store, and its loan to an exclusive job. Loans follow the rules of [those of logs](crate::volume::logs::exclusive).

use plimsoll_proto::ids::Offset;

use crate::fs::{Disk, DiskError};
use crate::log::LogJob;
use crate::offsets::{Extension, OffsetStore};
use crate::volume::handoff::{Handoff, Work};

/// The changes that an exclusive job can make.
#[derive(Clone, Copy, Debug)]
pub(super) enum StoreChange {
    Truncate(Offset),
    Trim(Offset),
    Sync,
}

/// A store together with the change that its job makes.
pub(super) struct Borrowed {
    store: OffsetStore,
    change: StoreChange,
}

impl Work for Borrowed {
    fn run(&mut self, disk: &dyn Disk) -> Result<(), DiskError> {
        match self.change {
            StoreChange::Truncate(to) => self.store.truncate_tail(disk, to),
            StoreChange::Trim(to) => self.store.trim_head(disk, to),
            StoreChange::Sync => self.store.sync().map(drop),
        }
    }
}

pub(super) struct LendableStore {
    /// While the store is lent, this is a snapshot for questions. Only this type changes the snapshot, and it makes the same
    /// changes to the store when that returns.
    store: OffsetStore,
    lent: Option<Lent>,
}

/// A loan, and the changes that wait for its end.
struct Lent {
    handoff: Handoff<Borrowed>,
    /// Results of syncs and checkpoints.
    ended: Vec<(LogJob, Result<(), DiskError>)>,
    extended: Vec<(Extension, Result<(), DiskError>)>,
    high_watermark: Offset,
}

impl LendableStore {
    pub(super) fn new(store: OffsetStore) -> Self {
        Self { store, lent: None }
    }

    /// The store, or its state from before the loan.
    pub(super) fn get(&self) -> &OffsetStore {
        &self.store
    }

    /// `None` while the store is lent.
    pub(super) fn get_mut(&mut self) -> Option<&mut OffsetStore> {
        self.lent.is_none().then_some(&mut self.store)
    }

    pub(super) fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    pub(super) fn is_lent_to(&self, job: &Handoff<Borrowed>) -> bool {
        self.lent.as_ref().is_some_and(|lent| lent.handoff.is_paired_with(job))
    }

    /// Takes the size that the settings of the topic give to new copies.
    pub(super) fn configure(&mut self, first_bytes: u64) {
        self.store.configure(first_bytes);
    }

    /// Takes the size that the leader wants.
    pub(super) fn want(&mut self, bytes: u64) {
        self.store.want(bytes);
    }

    pub(super) fn set_high_watermark(&mut self, to: Offset) {
        self.store.set_high_watermark(to);
        if let Some(lent) = &mut self.lent {
            lent.high_watermark = lent.high_watermark.max(to);
        }
    }

    /// Applies the result of a sync or a checkpoint, at the latest when the store is back.
    pub(super) fn end_job(&mut self, job: LogJob, result: Result<(), DiskError>) {
        match &mut self.lent {
            Some(lent) => lent.ended.push((job, result)),
            None => self.store.end_job(&job, &result),
        }
    }

    pub(super) fn end_extension(&mut self, extension: Extension, result: Result<(), DiskError>) {
        self.store.end_extension(&extension, &result);
        if let Some(lent) = &mut self.lent {
            lent.extended.push((extension, result));
        }
    }

    /// Returns the job's end of the loan.
    pub(super) fn lend(&mut self, change: StoreChange) -> Handoff<Borrowed> {
        assert!(self.lent.is_none(), "one job has a store at a time");
        let (handoff, of_job) = Handoff::pair(Borrowed { store: self.store.clone(), change });
        self.lent =
            Some(Lent { handoff, ended: Vec::new(), extended: Vec::new(), high_watermark: Offset::ZERO });
        of_job
    }

    /// Ends the loan, if there is one, and returns the result of its change.
    pub(super) fn take_back(&mut self, disk: &dyn Disk) -> Option<Result<(), DiskError>> {
        let Lent { handoff, ended, extended, high_watermark } = self.lent.take()?;
        let (Borrowed { mut store, .. }, result) = handoff.take_back(disk);
        store.take_sizing_of(&self.store);
        extended.iter().for_each(|(extension, result)| store.end_extension(extension, result));
        ended.iter().for_each(|(job, result)| store.end_job(job, result));
        store.set_high_watermark(high_watermark);
        self.store = store;
        Some(result)
    }
}
