//! The logs of a volume that have a copy in the back-up, and the downloads that refill them.

pub(crate) mod copied;
pub(crate) mod refills;
