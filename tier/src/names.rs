//! The names of objects.
//!
//! ```text
//!   CLUSTER/marker-RANDOM
//!   CLUSTER/TOPIC_ID/PARTITION/VERSION-EPOCH-FROM-TO-RANDOM.{records,page,manifest}
//! ```

use std::ops::Range;

use plimsoll_proto::ids::{ClusterId, LeaderEpoch, PartitionId};

pub(crate) const RECORDS: &str = "records";
pub(crate) const PAGE: &str = "page";
pub(crate) const MANIFEST: &str = "manifest";

/// The commit for which an object is written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Origin {
    pub(crate) version: u64,
    pub(crate) epoch: LeaderEpoch,
}

impl Origin {
    /// `None` for a name that no node has made.
    pub(crate) fn of(name: &str) -> Option<Self> {
        let mut parts = name.rsplit('/').next()?.split('-');
        let origin =
            Self { version: parts.next()?.parse().ok()?, epoch: LeaderEpoch(parts.next()?.parse().ok()?) };
        (parts.count() == 3).then_some(origin)
    }

    pub(crate) fn name(self, folder: &str, offsets: Range<u64>, random: u64, kind: &str) -> String {
        format!(
            "{folder}/{:012}-{}-{}-{}-{random:016x}.{kind}",
            self.version, self.epoch, offsets.start, offsets.end
        )
    }

    /// True if the commit can no longer happen once the partition has reached `present`.
    pub(crate) fn is_over(self, present: Self) -> bool {
        self.version <= present.version || self.epoch < present.epoch
    }
}

pub(crate) fn folder(cluster: ClusterId, partition: &PartitionId) -> String {
    format!("{cluster}/{}/{}", partition.topic_id, partition.index)
}

pub(crate) fn marker(cluster: ClusterId, random: u64) -> String {
    format!("{cluster}/marker-{random:016x}")
}

/// The folder and the name of an object that only tests the store.
pub(crate) fn probe(cluster: ClusterId, random: u64) -> (String, String) {
    (cluster.to_string(), format!("{cluster}/probe-{random:016x}"))
}

/// False for an object of the cluster from whose back-up this one was restored.
pub(crate) fn is_of(cluster: ClusterId, name: &str) -> bool {
    name.split('/').next().and_then(|first| first.parse().ok()) == Some(cluster)
}
