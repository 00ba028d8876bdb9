//! Replaces lost objects, or marks their records as lost (`docs/design/object-store.md#lost-objects`).

use std::collections::BTreeSet;
use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use plimsoll_proto::ids::LeaderEpoch;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::RemoteLog;

use super::edit::Edit;
use super::{Led, Uploader, WantedCommit, rebuild};
use crate::Violation;
use crate::manifest::{Block, Entry, Manifest, TIME_UNKNOWN};
use crate::names::{self, Origin};

/// In the name of an entry that stands for offsets without any object. No commit has this version.
const NO_ORIGIN: Origin = Origin { version: 0, epoch: LeaderEpoch(0) };

/// One repair of a partition. Each step retries until the store answers.
pub(super) struct Repair<'a, L> {
    uploader: &'a Uploader,
    led: &'a L,
    aim: &'a WantedCommit,
    log: RemoteLog,
    suspects: BTreeSet<String>,
}

impl<'a, L: Led> Repair<'a, L> {
    pub(super) fn new(
        uploader: &'a Uploader,
        led: &'a L,
        aim: &'a WantedCommit,
        log: RemoteLog,
        suspects: BTreeSet<String>,
    ) -> Self {
        Self { uploader, led, aim, log, suspects }
    }

    /// Returns true if the log needed a repair.
    pub(super) async fn run(self) -> Result<bool, Violation> {
        let Self { uploader, led, aim, log, .. } = &self;
        if !uploader.manifests.is_own(&log.manifest) {
            return Ok(false);
        }
        uploader.admitted().await;
        let Some(entries) = self.list(&log.manifest, log.start..log.end).await else { return Ok(false) };
        let mut edit = Edit::anew(log);
        uploader.extend(aim, &mut edit.manifest, entries).await;
        let lost_records = edit.manifest.sum().map_or(0, |sum| sum.lost_records);
        if uploader.commit(*led, aim, log, edit, log.clone()).await?.is_some() {
            let (first, objects) = (self.suspects.first(), self.suspects.len());
            tracing::warn!(
                first,
                objects,
                lost_records,
                "the node has repaired a log whose objects were missing or damaged"
            );
        }
        Ok(true)
    }

    /// The new entries of a manifest or a page. `None` if it stays as it is.
    fn list<'s>(&'s self, name: &'s String, offsets: Range<u64>) -> BoxFuture<'s, Option<Vec<Entry>>> {
        Box::pin(async move {
            let stored = self.download(name).await.and_then(|bytes| Manifest::from_bytes(&bytes));
            let remembered = || Some(Manifest::clone(&*self.uploader.manifests.remembered(name)?));
            let Some(known) = stored.clone().or_else(remembered) else {
                return Some(self.rebuild(offsets).await);
            };
            let mut entries = Vec::new();
            for entry in known.entries {
                entries.extend(self.entry(entry).await);
            }
            Some(entries).filter(|entries| stored.is_none_or(|stored| stored.entries != *entries))
        })
    }

    /// The entries that take the place of this one.
    async fn entry(&self, mut entry: Entry) -> Vec<Entry> {
        let is_within =
            |name: &String| !name.ends_with(names::MANIFEST) && names::overlaps(name, &entry.offsets());
        if entry.is_page && self.uploader.manifests.is_own(&entry.name) && self.suspects.iter().any(is_within)
        {
            return match self.list(&entry.name, entry.offsets()).await.map(Manifest::of) {
                None => vec![entry],
                Some(page) if page.entries.is_empty() => Vec::new(),
                Some(page) => {
                    vec![Entry::page(self.uploader.write(self.aim, &page, names::PAGE).await, &page)]
                }
            };
        }
        if !self.suspects.contains(&entry.name) || entry.to() <= self.log.start {
            return vec![entry];
        }
        if Origin::of(&entry.name) == Some(NO_ORIGIN) {
            let found = self.rebuild(entry.offsets()).await;
            return if found.iter().all(Entry::has_lost) { vec![entry] } else { found };
        }
        let memory = self.uploader.memory.acquire().await;
        let object = self.download(&entry.name).await.unwrap_or_default();
        for block in &mut entry.blocks {
            let at = |position| saturate::<usize>(position).min(object.len());
            let is_whole = block.open(object.slice(at(block.position)..at(block.range().end))).is_some();
            block.lost_records = if is_whole { 0 } else { block.to - block.from };
        }
        drop((object, memory));
        self.with_local_records(entry).await
    }

    /// Uploads the lost records of an entry again, as far as the disk has them.
    async fn with_local_records(&self, mut entry: Entry) -> Vec<Entry> {
        // A cleaned log gets a fresh copy instead.
        let local = self.led.state().await.filter(|local| !local.is_cleaned());
        let local_start = local.map_or(u64::MAX, |local| local.start);
        let Some(lost) = entry.blocks.iter().find(|block| block.lost_records > 0 && block.to > local_start)
        else {
            return vec![entry];
        };
        let (from, to) = (lost.from.max(local_start), entry.to());
        let (objects, _) = self.uploader.upload_all(self.led, self.aim, from, to).await.unwrap_or_default();
        let mut blocks = objects.iter().flat_map(|object| &object.blocks);
        if blocks.try_fold(from, |next, block| (block.from == next).then_some(block.to)) != Some(to) {
            return vec![entry];
        }
        entry.blocks.retain(|block| block.from < from);
        if let Some(cut) = entry.blocks.last_mut().filter(|last| last.to > from) {
            (cut.to, cut.lost_records) = (from, from - cut.from);
        }
        Some(entry).filter(|rest| !rest.blocks.is_empty()).into_iter().chain(objects).collect()
    }

    /// Finds the entries for these offsets by the names in the folder. Pages spare the download of their objects.
    async fn rebuild(&self, offsets: Range<u64>) -> Vec<Entry> {
        let store = &self.uploader.store;
        let wanted = |name: &String| {
            let is_committed = Origin::of(name).is_some_and(|origin| origin.version <= self.log.version);
            is_committed
                && names::overlaps(name, &offsets)
                && (name.ends_with(names::RECORDS) || name.ends_with(names::PAGE))
        };
        let listed = store.persist(|| store.find(&self.aim.folder, String::new(), wanted)).await;
        let mut candidates: Vec<_> =
            listed.iter().filter_map(|name| Some((names::offsets(name)?, name))).collect();
        // A later commit has replaced what an earlier one, or a deposed leader, wrote for the same offsets.
        candidates.sort_by_cached_key(|(its, name)| std::cmp::Reverse((Origin::of(name), its.end)));
        let (mut entries, mut from) = (Vec::new(), offsets.start.max(self.log.start));
        while from < offsets.end {
            let mut found = None;
            for (_, name) in candidates.iter().filter(|(its, _)| its.contains(&from)) {
                found = self.candidate(name, from..offsets.end, &listed).await;
                if found.is_some() {
                    break;
                }
            }
            let next = || candidates.iter().map(|(its, _)| its.start).filter(|start| *start > from).min();
            let entry = found.unwrap_or_else(|| self.hole(from..next().unwrap_or(offsets.end)));
            from = entry.to();
            entries.extend(if entry.is_page { vec![entry] } else { self.with_local_records(entry).await });
        }
        entries
    }

    /// The entry for an object that begins these offsets. `None` if the object is of no use.
    async fn candidate(&self, name: &str, offsets: Range<u64>, listed: &[String]) -> Option<Entry> {
        let _memory = self.uploader.memory.acquire().await;
        if name.ends_with(names::RECORDS) {
            let offsets = offsets.start..offsets.end.min(names::offsets(name)?.end);
            let blocks = rebuild::blocks_of(&self.download(name).await?, &offsets)?;
            return (!blocks.is_empty()).then(|| Entry::object(name.to_owned(), blocks));
        }
        names::offsets(name).filter(|its| its.start == offsets.start && its.end <= offsets.end)?;
        let page = Manifest::from_bytes(&self.download(name).await?)?;
        let is_whole = page.entries.iter().all(|entry| listed.binary_search(&entry.name).is_ok());
        Some(Entry::page(name.to_owned(), &page)).filter(|entry| is_whole && entry.to() > offsets.start)
    }

    fn hole(&self, offsets: Range<u64>) -> Entry {
        let Range { start: from, end: to } = offsets;
        // A read of no bytes is no valid request.
        let block = Block {
            from,
            to,
            bytes: 1,
            appended_ms: TIME_UNKNOWN,
            lost_records: to - from,
            ..Block::default()
        };
        Entry::object(NO_ORIGIN.name(&self.aim.folder, offsets, 0, names::RECORDS), vec![block])
    }

    /// `None` if the store has no such object.
    async fn download(&self, name: &str) -> Option<Bytes> {
        let store = &self.uploader.store;
        let attempt = || async {
            match store.get(name, None).await {
                // A directory that is not mounted looks empty.
                Err(error) if error.lost_object().is_some() => store.verify().await.map(|()| None),
                answer => answer.map(Some),
            }
        };
        store.persist(attempt).await
    }
}
