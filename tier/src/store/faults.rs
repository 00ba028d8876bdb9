//! The work that is being retried. The store counts as failing for as long as there is any.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::StoreError;

/// The time of the first failed attempt, and a number that tells two faults apart.
type Key = (Duration, u64);

#[derive(Default)]
pub(super) struct Faults {
    errors: Mutex<BTreeMap<Key, StoreError>>,
    begun: AtomicU64,
}

/// The fault of one piece of work. It ends when this is dropped.
pub(super) struct Fault<'a> {
    faults: &'a Faults,
    key: Key,
}

impl Faults {
    pub(super) fn begin(&self, since: Duration) -> Fault<'_> {
        Fault { faults: self, key: (since, self.begun.fetch_add(1, Ordering::Relaxed)) }
    }

    /// The beginning of the oldest fault, and its latest error.
    pub(super) fn oldest(&self) -> Option<(Duration, StoreError)> {
        self.lock().first_key_value().map(|((since, _), error)| (*since, error.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, StoreError>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Fault<'_> {
    pub(super) fn note(&self, error: StoreError) {
        self.faults.lock().insert(self.key, error);
    }
}

impl Drop for Fault<'_> {
    fn drop(&mut self) {
        self.faults.lock().remove(&self.key);
    }
}
