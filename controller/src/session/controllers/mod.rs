//! Requests about the controllers and the cluster as a whole.

pub(super) mod feature_level;
pub(super) mod maintenance;
pub(super) mod members;
pub(super) mod metrics;
pub(super) mod status;
