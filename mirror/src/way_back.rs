//! `mirror verify --way-back`: checks that Kafka has all our records, and that no group would skip or repeat one there.
//!
//! MirrorMaker 2 gives records new offsets, and may repeat some. So our records must appear in Kafka in their order:
//!
//! ```text
//!   here    a b c d        a group has read a and b
//!   Kafka   a b a b c d    its commit there must lie behind the first b, and not behind c
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::RangeInclusive;

use futures::{StreamExt as _, stream};
use plimsoll_proto::batch::Record;
use plimsoll_proto::group::is_internal;

use crate::account::{Entries, Kind, SourceView, State, Subject};
use crate::records::{self, FETCH_BYTES, OurReader, ReadError, SourceReader};
use crate::settings::{Keeping, TopicValues};
use crate::source::groups::{self, SourceGroups};
use crate::topics::{self, Pair};
use crate::{Mirror, MirrorError, Verification, commits};

const AT_ONCE: usize = 8;

/// A partition whose records are all in Kafka.
struct Copied {
    records: u64,
    /// For each commit here: the offsets in Kafka at which the group neither skips nor repeats a record.
    places: BTreeMap<u64, RangeInclusive<u64>>,
}

pub(crate) async fn verify(mirror: &Mirror) -> Result<Verification, MirrorError> {
    let layout = SourceView::read_layout(mirror).await?;
    let image = mirror.client.metadata();
    let mut entries = Entries::new(&mirror.selection.accepted);
    let mut pairs = Vec::new();
    for (id, ours) in image.topics.iter() {
        match layout.topics.get(&ours.name).filter(|theirs| theirs.leaders.len() >= ours.partitions.len()) {
            _ if !mirror.selection.has(&ours.name) || is_internal(&ours.name) || ours.is_mirrored() => {}
            Some(theirs) => pairs.extend(topics::pairs(*id, ours, theirs)),
            None => {
                let detail = "Kafka lacks the topic, or some of its partitions";
                entries.add(Kind::NotCopied, Subject::Topic(&ours.name), State::Lasting, detail);
            }
        }
    }
    let keeping = TopicValues::read(mirror, &layout, &topics::names(&pairs)).await?.keeping();
    for pair in pairs.iter().filter(|pair| pair.id.index == 0) {
        if keeping.get(pair.name.as_str()).is_none_or(|theirs| deletes_sooner(*theirs, pair.keeps)) {
            let detail = "Kafka may delete its records sooner; compare retention.ms, retention.bytes and cleanup.policy";
            entries.add(Kind::Limits, Subject::Topic(&pair.name), State::Lasting, detail);
        }
    }
    let our_groups = commits::here(&mirror.client, &mirror.selection).await?;
    let their_groups = groups::read(&mirror.source, &layout, &mirror.selection, false).await?;
    let mut checks = Vec::new();
    for pair in &pairs {
        let commits =
            our_groups.iter().filter_map(|(group, all)| Some((group.as_str(), all.get(&pair.id)?.offset)));
        let commits: Vec<_> = commits.collect();
        let offsets = commits.iter().map(|(_, offset)| *offset).collect();
        checks.push(async move { (pair, commits, Box::pin(compare(mirror, pair, offsets)).await) });
    }
    let mut all = Verification::default();
    for (pair, commits, result) in stream::iter(checks).buffered(AT_ONCE).collect::<Vec<_>>().await {
        let subject = Subject::Partition(&pair.name, pair.id.index);
        match result {
            Ok(Ok(Copied { records, places })) => {
                all.partitions += 1;
                all.records += records;
                for (group, offset) in commits {
                    check_group(&mut entries, &their_groups, group, pair, &places[&offset]);
                }
            }
            Ok(Err(why)) => entries.add(Kind::Differs, subject, State::Lasting, why),
            Err(error) => entries.add(Kind::Unknown, subject, State::Passing, error.to_string()),
        }
    }
    Ok(all.with(entries.finish()))
}

fn deletes_sooner(theirs: Keeping, ours: Keeping) -> bool {
    (theirs.has_limit && !ours.has_limit)
        || theirs.records_ms.unwrap_or(u64::MAX) < ours.records_ms.unwrap_or(u64::MAX)
        || (theirs.tombstones_ms.is_some() && ours.tombstones_ms.is_none())
}

fn check_group(
    entries: &mut Entries<'_>,
    theirs: &SourceGroups,
    group: &str,
    pair: &Pair,
    place: &RangeInclusive<u64>,
) {
    let commit =
        theirs.get(group).and_then(|it| it.commits.get(&(pair.name.to_string(), pair.id.index))?.as_ref());
    let (state, found) = match commit.map(|commit| commit.offset) {
        Some(offset) if place.contains(&offset) => return,
        Some(offset) if offset < *place.start() => {
            (State::Lasting, format!("would read records again from offset {offset} on"))
        }
        Some(offset) => (State::Lasting, format!("may skip records at offset {offset}")),
        // MirrorMaker copies no commit for a partition without records.
        None if *place == (0..=0) => (State::Noted, "has no commit in the empty partition".to_owned()),
        None => (State::Lasting, "has no commit".to_owned()),
    };
    let detail = format!("in Kafka, the group {found}; its place there is offset {}", place.end());
    entries.add(Kind::Commit, Subject::Commit(group, &pair.name, pair.id.index), state, detail);
}

/// The inner error tells how Kafka differs.
async fn compare(
    mirror: &Mirror,
    pair: &Pair,
    mut commits: BTreeSet<u64>,
) -> Result<Result<Copied, String>, ReadError> {
    let Mirror { host, client, .. } = mirror;
    let ours = Box::pin(client.partition_ends(pair.id, None)).await?;
    let open = || OurReader::open(host, client, &pair.name, pair.id.index, ours.log_start);
    let mut keys = LastValues { may_expire: pair.keeps.has_limit, ..LastValues::default() };
    if pair.keeps.tombstones_ms.is_some() {
        let mut here = open().await?;
        keys.is_compacted = true;
        while let Some(record) = here.next().await? {
            keys.note_ours(&record);
        }
    }
    let (pair, theirs) = records::locate(mirror, pair, false).await?;
    let mut here = open().await?;
    let mut there = SourceReader::new(mirror, &pair, theirs.start..theirs.stable, FETCH_BYTES);
    let mut copied = Copied { records: 0, places: BTreeMap::new() };
    let mut matched_to = theirs.start;
    while let Some(record) = here.next().await? {
        if keys.is_replaced(&record) {
            continue;
        }
        let place = loop {
            let Some(other) = there.next().await? else {
                return Ok(Err(format!(
                    "Kafka lacks the record that has offset {} here; wait for MirrorMaker",
                    record.offset
                )));
            };
            keys.note_theirs(&other);
            // Kafka may give a record another time.
            if (&other.key, &other.value, &other.headers) == (&record.key, &record.value, &record.headers) {
                break other.offset.get();
            }
        };
        while let Some(commit) = commits.first().copied().filter(|commit| *commit <= record.offset.get()) {
            commits.remove(&commit);
            copied.places.insert(commit, matched_to..=place);
        }
        matched_to = place + 1;
        copied.records += 1;
    }
    while let Some(other) = there.next().await? {
        keys.note_theirs(&other);
    }
    copied.places.extend(commits.into_iter().map(|commit| (commit, matched_to..=theirs.end.max(matched_to))));
    let readable_to = ours.last_stable_offset.unwrap_or(ours.high_watermark);
    if Box::pin(client.partition_ends(pair.id, None)).await?.log_end != readable_to {
        return Ok(Err("a producer still writes here, or a transaction is open".to_owned()));
    }
    Ok(match keys.unequal.len() {
        0 => Ok(copied),
        count => Err(format!("{count} keys have another last value in Kafka")),
    })
}

/// In a compacted topic only the last record of each key counts, and it must be the last one in Kafka, too.
#[derive(Default)]
struct LastValues {
    is_compacted: bool,
    /// True if retention may have deleted a key here after it was copied.
    may_expire: bool,
    hasher: RandomState,
    /// By a hash of the key: the offset of its last record here, and a hash of the value.
    ours: BTreeMap<u64, (u64, Option<u64>)>,
    unequal: BTreeSet<u64>,
}

impl LastValues {
    /// `None` if cleaning does not go by the key of this record.
    fn hashes(&self, record: &Record) -> Option<(u64, Option<u64>)> {
        let key = record.key.as_ref().filter(|_| self.is_compacted)?;
        Some((self.hasher.hash_one(key), record.value.as_ref().map(|value| self.hasher.hash_one(value))))
    }

    fn note_ours(&mut self, record: &Record) {
        self.ours.extend(self.hashes(record).map(|(key, value)| (key, (record.offset.get(), value))));
    }

    fn is_replaced(&self, ours: &Record) -> bool {
        self.hashes(ours)
            .and_then(|(key, _)| self.ours.get(&key))
            .is_some_and(|(last, _)| *last > ours.offset.get())
    }

    fn note_theirs(&mut self, record: &Record) {
        let Some((key, value)) = self.hashes(record) else { return };
        match self.ours.get(&key).map_or(value.is_none() || self.may_expire, |(_, last)| *last == value) {
            true => self.unequal.remove(&key),
            false => self.unequal.insert(key),
        };
    }
}
