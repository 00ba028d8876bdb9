//! The next manifest of a partition, without the records that have expired.

use std::collections::VecDeque;

use plimsoll_proto::v1::RemoteLog;

use crate::Retention;
use crate::invariants::{self, JobError};
use crate::manifest::{Entry, Manifest};
use crate::manifests::Manifests;

pub(super) struct Edit {
    /// Its first entry is no page, so its first block is the one that expires next.
    pub(super) manifest: Manifest,
    /// First offset that has not expired.
    pub(super) start: u64,
    /// Objects that the committed manifest lists, and this one does not.
    pub(super) unlisted: Vec<String>,
    /// True if this is worth a commit, even without new records.
    pub(super) is_changed: bool,
}

impl Edit {
    /// Replaces all entries. A sweep deletes the objects of the former ones.
    pub(super) fn anew(log: &RemoteLog) -> Self {
        Self { manifest: Manifest::default(), start: log.start, unlisted: Vec::new(), is_changed: true }
    }

    pub(super) async fn begin(
        manifests: &Manifests,
        log: &RemoteLog,
        retention: Retention,
    ) -> Result<Self, JobError> {
        let committed = manifests.of(log).await?;
        let is_foreign = manifests.is_inherited(log);
        if !is_foreign {
            invariants::manifest_of(log, &committed)?;
        }
        let mut entries = VecDeque::from(committed.entries.clone());
        // The manifest of another cluster may go on behind this log. An object never lies across a committed end.
        while let Some(last) = entries.pop_back() {
            if last.to() <= log.end {
                entries.push_back(last);
                break;
            }
            if last.is_page && last.blocks.iter().any(|sum| sum.from < log.end) {
                entries.extend(manifests.named(&last.name).await?.entries.clone());
            }
        }

        let (mut start, mut unlisted) = (log.start, Vec::new());
        let mut bytes: u64 = entries.iter().map(bytes_of).sum();
        while let Some(mut first) = entries.pop_front() {
            // A repair may have kept only the first blocks of an object. A sweep deletes that one.
            let is_whole = crate::names::offsets(&first.name).is_none_or(|named| named.end <= first.to());
            if first.is_page {
                let page = manifests.named(&first.name).await?;
                if manifests.is_own(&first.name) {
                    invariants::page_of(&first, &page)?;
                }
                bytes = bytes - bytes_of(&first) + page.entries.iter().map(bytes_of).sum::<u64>();
                page.entries.iter().rev().for_each(|object| entries.push_front(object.clone()));
                first.blocks.clear();
            }
            while let Some(block) = first.blocks.first().copied() {
                if block.to > start && !retention.expires((block.bytes, block.appended_ms), bytes) {
                    break;
                }
                (start, bytes) = (start.max(block.to), bytes - block.bytes);
                first.blocks.remove(0);
            }
            if !first.blocks.is_empty() {
                entries.push_front(first);
                break;
            }
            unlisted.extend(is_whole.then_some(first.name));
        }

        for block in entries.iter_mut().flat_map(|entry| &mut entry.blocks) {
            block.appended_ms = retention.corrected(block.appended_ms);
        }
        invariants::expiry(log, start, retention)?;
        let is_changed = is_foreign || retention.is_due(log) || start > log.start;
        Ok(Self { manifest: Manifest::of(entries.into()), start, unlisted, is_changed })
    }
}

fn bytes_of(entry: &Entry) -> u64 {
    entry.blocks.iter().map(|block| block.bytes).sum()
}
