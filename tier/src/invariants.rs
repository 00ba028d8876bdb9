//! The rules that must hold before a job deletes records. Pure.
//!
//! Only a bug, wrong metadata or another writer can violate one. The job then stops, and the node goes on.

use plimsoll_proto::ids::{ClusterId, Offset, PartitionId};
use plimsoll_proto::v1::RemoteLog;

use crate::manifest::{Entry, Manifest};
use crate::names::{self, Origin};
use crate::{Retention, StoreError};

/// A rule that does not hold, for people. A retry does not help.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Violation(String);

/// The reason why a job that deletes has not finished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JobError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Violation(#[from] Violation),
}

pub(crate) fn require(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(otherwise())) }
}

/// End of the records that no disk needs to keep. A restored cluster keeps its records until it has a manifest of its own,
/// because the original may have deleted their objects.
///
/// # Errors
/// [`Violation`] if the log has no manifest of this partition and version. Evict nothing then.
pub fn evictable_to(
    cluster: ClusterId,
    partition: &PartitionId,
    log: &RemoteLog,
) -> Result<Offset, Violation> {
    if log.is_empty() {
        return Ok(log.covered_to());
    }
    let name = &log.manifest;
    let writer = name.split('/').next().and_then(|id| id.parse::<ClusterId>().ok());
    let fits = writer.is_some_and(|writer| names::is_in(&names::folder(writer, partition), name))
        && Origin::of(name).is_some_and(|origin| origin.version == log.version);
    require(fits, || format!("'{name}' is not the manifest of version {} of this partition", log.version))?;
    Ok(if writer == Some(cluster) { log.covered_to() } else { log.start_offset() })
}

/// Checks that this is the manifest that the log describes.
pub(crate) fn manifest_of(log: &RemoteLog, manifest: &Manifest) -> Result<(), Violation> {
    let (name, sum) = (&log.manifest, manifest.sum().unwrap_or_default());
    let mut neighbours = manifest.blocks().zip(manifest.blocks().skip(1));
    let is_ordered = neighbours.all(|(block, next)| block.to <= next.from);
    require(is_ordered, || format!("the blocks in '{name}' are not in the order of their offsets"))?;
    let agrees = sum.bytes == log.bytes && sum.to <= log.end && (log.is_empty() || sum.bytes > 0);
    require(agrees, || {
        format!(
            "the manifest '{name}' has {} bytes up to offset {}, but the metadata has {} bytes up to offset {}",
            sum.bytes, sum.to, log.bytes, log.end
        )
    })
}

/// Checks that this is the page that the entry of a manifest describes.
pub(crate) fn page_of(entry: &Entry, page: &Manifest) -> Result<(), Violation> {
    let sum = page.sum().unwrap_or_default();
    let agrees = entry.blocks.iter().all(|it| (it.from, it.to, it.bytes) == (sum.from, sum.to, sum.bytes));
    require(agrees, || format!("the page '{}' does not have the records that its manifest says", entry.name))
}

/// Checks that a listing has only names from its folder.
pub(crate) fn within(folder: &str, listed: &[String]) -> Result<(), Violation> {
    listed
        .iter()
        .try_for_each(|name| require(names::is_in(folder, name), || format!("'{name}' is not in {folder}")))
}

/// Checks that no leader up to the present one has worked for a commit beyond the next. A later leader may have.
pub(crate) fn none_ahead(present: Origin, listed: &[String]) -> Result<(), Violation> {
    let is_ahead = |origin: Origin| origin.epoch <= present.epoch && origin.version > present.version + 1;
    listed.iter().try_for_each(|name| {
        require(!Origin::of(name).is_some_and(is_ahead), || {
            format!(
                "'{name}' is ahead of the committed version {}; if this cluster is a copy, it needs `plimsoll cluster restore`",
                present.version
            )
        })
    })
}

/// A commit, before it is proposed. It allows the deletion of objects, and the eviction of local records.
pub(crate) struct Commit<'a> {
    pub(crate) folder: &'a str,
    pub(crate) before: &'a RemoteLog,
    pub(crate) next: &'a RemoteLog,
    pub(crate) manifest: &'a Manifest,
    /// The objects that are deleted after it.
    pub(crate) unlisted: &'a [String],
}

impl Commit<'_> {
    pub(crate) fn check(&self) -> Result<(), Violation> {
        let Self { folder, before, next, manifest, unlisted } = *self;
        manifest_of(next, manifest)?;
        expired(folder, unlisted, next.start)?;
        let advances =
            next.end >= before.end && (before.start..=before.start.max(next.end)).contains(&next.start);
        require(advances, || {
            format!("the log would go from {}..{} to {}..{}", before.start, before.end, next.start, next.end)
        })?;
        for name in unlisted {
            let is_listed =
                *name == next.manifest || manifest.entries.iter().any(|entry| entry.name == *name);
            require(!is_listed, || format!("the next manifest still needs '{name}'"))?;
        }
        Ok(())
    }
}

/// Checks that these objects are of the partition, and have no record from `start` on.
pub(crate) fn expired(folder: &str, objects: &[String], start: u64) -> Result<(), Violation> {
    within(folder, objects)?;
    objects.iter().filter(|name| name.ends_with(names::RECORDS)).try_for_each(|name| {
        let is_expired = names::offsets(name).is_some_and(|offsets| offsets.end <= start);
        require(is_expired, || format!("the log from offset {start} on still needs '{name}'"))
    })
}

/// Checks that expiry moves the start of a log only if the topic has a limit.
pub(crate) fn expiry(log: &RemoteLog, start: u64, retention: Retention) -> Result<(), Violation> {
    let has_limit = retention.age_ms_max.is_some() || retention.bytes_max.is_some();
    require(has_limit || start == log.start, || {
        format!("records before offset {start} would expire without a limit")
    })
}
