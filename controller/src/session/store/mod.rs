//! Requests about the object store, the back-up and a recovery.

pub(super) mod adoption;
pub(super) mod backup;
pub(super) mod recovery;
pub(super) mod remote;
