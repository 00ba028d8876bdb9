//! Requests about topics, their settings and their producers.

pub(super) mod alter;
pub(super) mod copies;
pub(super) mod lifecycle;
pub(super) mod mirrors;
pub(super) mod producer_ids;
pub(super) mod settings;
