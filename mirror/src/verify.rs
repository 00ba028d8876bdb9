//! `mirror verify`: the account, and a comparison of both sides record by record. Promoted topics are only in the account.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};

use futures::{StreamExt as _, stream};
use plimsoll_proto::ids::PartitionId;
use serde::Serialize;

use crate::account::{self, Account, Checked, Extras, Kind, SourceView, State};
use crate::patience::Patience;
use crate::records::{self, AtOffset, BothSides, FETCH_BYTES, ReadError};
use crate::topics::Pair;
use crate::{Mirror, MirrorError};

const AT_ONCE: usize = 8;

/// The result of [`Mirror::verify`].
#[derive(Debug, Default, Serialize)]
pub struct Verification {
    /// Partitions whose records are equal, as far as both sides have them.
    pub partitions: usize,
    /// Records that are equal on both sides.
    pub records: u64,
    /// Promoted partitions. Their source is compared with its state at the promotion.
    pub promoted_partitions: usize,
    /// Offsets of the source behind the end of the copy.
    pub not_copied: u64,
    /// Offsets that the source still has, but that this cluster has deleted.
    pub deleted_here: u64,
    /// The open shortfalls that waiting does not close, and the topics that are not here.
    pub differences: Vec<String>,
    /// All that differs, or could not be compared.
    pub shortfalls: Account,
}

pub(crate) async fn verify(mirror: &Mirror) -> Result<Verification, MirrorError> {
    let mut view = SourceView::read_patiently(mirror, false).await?;
    let mut extras = Extras::default();
    // The comparison decides doubts about keys, so they are no reason to wait.
    for pair in &view.topics.mirrored {
        extras.checked.insert(pair.id, Checked::Equal(0));
    }
    account::settle(mirror, &view, &extras).await?;
    if !view.topics.missing.is_empty() {
        // The mirror may have created them meanwhile.
        view = SourceView::read_patiently(mirror, false).await?;
    }
    let mut extras = Extras { needs_checks: true, ..Extras::default() };
    let mut all = Verification { promoted_partitions: view.topics.promoted.len(), ..Verification::default() };
    for (id, compared) in compare_all(mirror, &view.topics.mirrored).await {
        if let Checked::Equal(records) = compared.checked {
            all.partitions += 1;
            all.records += records;
        }
        all.not_copied = all.not_copied.saturating_add(compared.not_copied);
        all.deleted_here = all.deleted_here.saturating_add(compared.deleted_here);
        extras.checked.insert(id, compared.checked);
    }
    // The comparison may have taken hours.
    Ok(all.with(account::settle_again(mirror, &view, &extras).await?))
}

impl Verification {
    pub(crate) fn with(self, shortfalls: Account) -> Self {
        let lasting = shortfalls.open().filter(|it| it.state == State::Lasting || it.kind == Kind::NotCopied);
        Self { differences: lasting.map(ToString::to_string).collect(), shortfalls, ..self }
    }
}

/// The result for one partition.
pub(crate) struct Compared {
    pub(crate) checked: Checked,
    /// The end of the compared offsets.
    pub(crate) end: u64,
    not_copied: u64,
    deleted_here: u64,
}

pub(crate) async fn compare_all(mirror: &Mirror, pairs: &[Pair]) -> BTreeMap<PartitionId, Compared> {
    let mut checks = Vec::new();
    for pair in pairs {
        checks.push(async move { (pair.id, Box::pin(compare(mirror, pair)).await) });
    }
    stream::iter(checks).buffer_unordered(AT_ONCE).collect().await
}

/// Goes on after a lost connection, a new leader, or a deletion of the oldest records.
async fn compare(mirror: &Mirror, pair: &Pair) -> Compared {
    let mut matcher = Matcher::new(pair.keeps.tombstones_ms.is_some());
    let mut compared = Compared { checked: Checked::Equal(0), end: 0, not_copied: 0, deleted_here: 0 };
    let mut patience = Patience::new(mirror);
    let mut is_retry = false;
    compared.checked = loop {
        let before = matcher.next;
        match attempt(mirror, pair, &mut matcher, &mut compared, is_retry).await {
            Ok(checked) => break checked,
            Err(_) if matcher.next > before => patience = Patience::new(mirror),
            Err(_) if patience.pause().await => {}
            Err(error) => break Checked::Unknown(error.to_string()),
        }
        is_retry = true;
    };
    Compared { end: matcher.end, ..compared }
}

async fn attempt(
    mirror: &Mirror,
    pair: &Pair,
    matcher: &mut Matcher,
    compared: &mut Compared,
    is_retry: bool,
) -> Result<Checked, ReadError> {
    let ours = Box::pin(mirror.client.partition_ends(pair.id, None)).await?;
    let (pair, theirs) = Box::pin(records::locate(mirror, pair, is_retry)).await?;
    if ours.high_watermark > theirs.end {
        // A new leader of the source may not know yet how far its log is committed.
        return Err(
            format!("the copy ends at {}, but the source at {}", ours.high_watermark, theirs.end).into()
        );
    }
    compared.not_copied = theirs.end.saturating_sub(ours.high_watermark.max(theirs.start));
    compared.deleted_here = ours.log_start.min(theirs.end).saturating_sub(theirs.start);
    matcher.narrow(ours.log_start.max(theirs.start)..ours.high_watermark.min(theirs.stable));
    if matcher.next >= matcher.end && matcher.unmatched().is_none() {
        return Ok(Checked::Equal(matcher.equal));
    }
    let from = matcher.next.min(matcher.end);
    let mut both = BothSides::open(mirror, &pair, from..theirs.stable, from, FETCH_BYTES).await?;
    while let Some(at) = both.next().await? {
        if at.offset >= matcher.end && matcher.unmatched().is_none() {
            break;
        }
        if let Err(why) = matcher.take(&at) {
            return Ok(Checked::Differs(why));
        }
    }
    let Some(offset) = matcher.unmatched() else { return Ok(Checked::Equal(matcher.equal)) };
    // The record that has replaced the value may have come during the comparison.
    let (_, later) = Box::pin(records::locate(mirror, &pair, false)).await?;
    if later.stable > theirs.stable && matcher.may_look_again() {
        return Err("the source still changes the keys that differ".into());
    }
    Ok(Checked::Differs(format!(
        "the key of the record at offset {offset} has another last value on the other side"
    )))
}

/// Decides whether two logs have the same records. Pure.
///
/// Each side cleans at its own pace. So in a compacted topic, only the last value of each key must be on both.
struct Matcher {
    is_compacted: bool,
    next: u64,
    end: u64,
    equal: u64,
    hasher: RandomState,
    /// By a hash of the key: the offset of its last value in the source and here, if they differ.
    unequal_keys: BTreeMap<u64, [Option<u64>; 2]>,
    /// By a hash of the key: the offset of its last value, if both sides have it.
    equal_keys: BTreeMap<u64, u64>,
    looks_left: u32,
}

impl Matcher {
    fn new(is_compacted: bool) -> Self {
        Self {
            is_compacted,
            next: 0,
            end: u64::MAX,
            equal: 0,
            hasher: RandomState::new(),
            unequal_keys: BTreeMap::new(),
            equal_keys: BTreeMap::new(),
            looks_left: 1,
        }
    }

    /// Takes the offsets that both sides have now.
    fn narrow(&mut self, common: std::ops::Range<u64>) {
        self.next = self.next.max(common.start);
        self.end = self.end.min(common.end);
        self.unequal_keys.retain(|_, offsets| offsets.iter().flatten().any(|offset| *offset >= common.start));
    }

    fn take(&mut self, at: &AtOffset) -> Result<(), String> {
        let AtOffset { offset, theirs, ours } = at;
        let keys = [theirs, ours]
            .map(|side| side.as_ref().filter(|record| self.is_compacted && record.key.is_some()));
        if *offset >= self.end {
            // A later record has replaced the value that one side lacks.
            for record in keys.into_iter().flatten() {
                self.unequal_keys.remove(&self.hasher.hash_one(&record.key));
            }
            return Ok(());
        }
        match (theirs, ours) {
            (Some(one), Some(other)) if one == other => self.equal += 1,
            (Some(_), Some(_)) => return Err(format!("the records at offset {offset} differ")),
            _ if self.is_compacted => {}
            (Some(_), None) => return Err(format!("only the source has a record at offset {offset}")),
            (None, _) => return Err(format!("only the copy has a record at offset {offset}")),
        }
        for (side, record) in keys.into_iter().enumerate() {
            let Some(record) = record else { continue };
            self.note_value(self.hasher.hash_one(&record.key), side, record.value.as_ref().map(|_| *offset));
        }
        self.next = offset + 1;
        Ok(())
    }

    /// `value_at` is `None` for a tombstone.
    fn note_value(&mut self, key: u64, side: usize, value_at: Option<u64>) {
        let mut offsets = self.unequal_keys.remove(&key).unwrap_or([self.equal_keys.remove(&key); 2]);
        offsets[side] = value_at;
        if offsets[0] == offsets[1] {
            self.equal_keys.extend(value_at.map(|offset| (key, offset)));
        } else {
            self.unequal_keys.insert(key, offsets);
        }
    }

    /// The offset of a value that is the last of its key on only one side.
    fn unmatched(&self) -> Option<u64> {
        self.unequal_keys.values().flatten().flatten().next().copied()
    }

    fn may_look_again(&mut self) -> bool {
        self.looks_left.checked_sub(1).map(|left| self.looks_left = left).is_some()
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::Record;
    use plimsoll_proto::ids::Offset;

    use super::*;

    /// A letter is a value of that key, its capital a tombstone, and a dot an offset without a record.
    fn are_equal(theirs: &str, ours: &str, is_compacted: bool) -> bool {
        let record = |log: &str, offset: u64| {
            let letter =
                *log.as_bytes().get(usize::try_from(offset).unwrap()).filter(|letter| **letter != b'.')?;
            Some(Record {
                offset: Offset::new(offset).unwrap(),
                timestamp_ms: 0,
                key: Some(vec![letter.to_ascii_lowercase()].into()),
                value: letter.is_ascii_lowercase().then(bytes::Bytes::new),
                headers: Vec::new(),
            })
        };
        let mut matcher = Matcher::new(is_compacted);
        matcher.narrow(0..ours.len() as u64);
        let all = (0..theirs.len() as u64).map(|offset| AtOffset {
            offset,
            theirs: record(theirs, offset),
            ours: record(ours, offset),
        });
        let mut all = all.filter(|at| at.theirs.is_some() || at.ours.is_some());
        all.all(|at| matcher.take(&at).is_ok()) && matcher.unmatched().is_none()
    }

    #[test]
    fn only_cleaning_may_make_two_logs_differ() {
        for (theirs, ours, if_plain, if_compacted) in [
            ("a.b", "a.b", true, true),
            ("abc", "ab", true, true),
            ("ab", "ac", false, false),
            (".ba", "aba", false, true),
            ("aba", ".ba", false, true),
            (".b.", "abA", false, true),
            (".b.", "ab.", false, false),
            ("abA", "ab.", false, false),
            (".ba", "ab", false, true),
            (".bc", "ab", false, false),
        ] {
            let found = [false, true].map(|is_compacted| are_equal(theirs, ours, is_compacted));
            assert_eq!(found, [if_plain, if_compacted], "{theirs} {ours}");
        }
    }
}
