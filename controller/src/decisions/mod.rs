//! Decisions of the leading controller, from the state of the cluster and the reports of its nodes. Pure: the time is an
//! argument, and the caller proposes the entries.

pub(crate) mod cluster_time;
pub(crate) mod declared_volumes;
pub(crate) mod first_nodes;
pub(crate) mod heard;
pub(crate) mod holdings;
pub(crate) mod kafka_settings;
pub(crate) mod loans;
pub(crate) mod losses;
pub(crate) mod memory;
pub(crate) mod offsets_topic;
pub(crate) mod old_copies;
pub(crate) mod outages;
pub(crate) mod returning;
pub(crate) mod runaways;
pub(crate) mod shortened;
pub(crate) mod spill;
pub(crate) mod topic_sizes;
pub(crate) mod volume_removal;
