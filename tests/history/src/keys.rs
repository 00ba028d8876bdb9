//! The rules for a compacted partition: every copy must fold into the map of the acknowledged writes.

use std::collections::BTreeMap;

use plimsoll_proto::ids::Offset;

use crate::event::{Answer, Payload};

/// A record of a compacted partition. All values must differ.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct KeyedRecord {
    /// The key.
    pub key: Vec<u8>,
    /// Digest of the value. `None` for a tombstone.
    pub value: Option<Payload>,
}

impl KeyedRecord {
    /// The record with this key and value.
    pub fn of(key: &[u8], value: Option<&[u8]>) -> Self {
        Self { key: key.to_vec(), value: value.map(|value| Payload::of(None, Some(value))) }
    }
}

/// The records that a reader got from the start to the end of a partition, after the last write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyedCopy {
    /// The replica or the consumer, for people.
    pub who: String,
    /// The records in the order of reading.
    pub records: Vec<(Offset, KeyedRecord)>,
}

/// A broken promise of a compacted partition.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{who}: key {key}: {why}")]
pub struct KeyViolation {
    /// The replica or the consumer.
    pub who: String,
    /// The key as text.
    pub key: String,
    /// The rule that is broken.
    pub why: &'static str,
}

/// The writes to one compacted partition, and its copies at the end.
#[derive(Clone, Default, Debug)]
pub struct KeyedHistory {
    acked: BTreeMap<Offset, KeyedRecord>,
    /// Writes that may or may not be in the log.
    unknown: Vec<KeyedRecord>,
    copies: Vec<KeyedCopy>,
}

/// The last record of each key.
type Last<'a> = BTreeMap<&'a [u8], (Offset, Option<Payload>)>;

fn fold<'a>(records: impl Iterator<Item = (Offset, &'a KeyedRecord)>) -> Last<'a> {
    records.map(|(offset, record)| (&record.key[..], (offset, record.value))).collect()
}

impl KeyedHistory {
    /// Adds a write with its final answer. Acknowledgements must be those of `acks=all`.
    pub fn written(&mut self, record: KeyedRecord, answer: Answer) {
        match answer {
            Answer::Acked { offset, .. } => drop(self.acked.insert(offset, record)),
            Answer::Unknown => self.unknown.push(record),
            Answer::Refused => {}
        }
    }

    /// Adds a copy.
    pub fn read(&mut self, copy: KeyedCopy) {
        self.copies.push(copy);
    }

    /// Number of acknowledged writes.
    pub fn acked(&self) -> usize {
        self.acked.len()
    }

    /// Returns the broken promises, by copy and key.
    pub fn check(&self) -> Vec<KeyViolation> {
        let wanted = fold(self.acked.iter().map(|(offset, record)| (*offset, record)));
        let mut found = Vec::new();
        let mut first: Option<Last<'_>> = None;
        for copy in &self.copies {
            let mut broken = |key: &[u8], why| {
                found.push(KeyViolation {
                    who: copy.who.clone(),
                    key: String::from_utf8_lossy(key).into(),
                    why,
                });
            };
            let mut before = None;
            for (offset, record) in &copy.records {
                if before.replace(offset) >= Some(offset) {
                    broken(&record.key, "its record is out of order");
                }
                if !self
                    .acked
                    .get(offset)
                    .map_or_else(|| self.unknown.contains(record), |acked| acked == record)
                {
                    broken(&record.key, "nobody wrote its record at that offset");
                }
            }
            let mut last = fold(copy.records.iter().map(|(offset, record)| (*offset, record)));
            for (key, wanted) in &wanted {
                self.compare(key, *wanted, last.get(key).copied())
                    .into_iter()
                    .for_each(|why| broken(key, why));
            }
            last.retain(|_, (_, value)| value.is_some());
            let first = first.get_or_insert_with(|| last.clone());
            if let Some(key) = first.keys().chain(last.keys()).find(|key| first.get(*key) != last.get(*key)) {
                broken(key, "it differs from the first copy");
            }
        }
        found
    }

    /// Compares the last acknowledged write of a key with its last record in a copy.
    fn compare(
        &self,
        key: &[u8],
        (offset, value): (Offset, Option<Payload>),
        held: Option<(Offset, Option<Payload>)>,
    ) -> Option<&'static str> {
        let may_be_deleted = || self.unknown.iter().any(|record| record.key == key && record.value.is_none());
        match (value, held) {
            (_, Some((at, _))) if at >= offset => None,
            (None, Some((_, Some(_)))) => Some("it was deleted and has come back"),
            (None, _) => None,
            (Some(_), None) if may_be_deleted() => None,
            (Some(_), _) => Some("its last value is lost"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Promise;

    /// `a=1` is a value, and `a` a tombstone.
    fn record(text: &str) -> KeyedRecord {
        let (key, value) = text.split_once('=').map_or((text, None), |(key, value)| (key, Some(value)));
        KeyedRecord::of(key.as_bytes(), value.map(str::as_bytes))
    }

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("a small offset")
    }

    fn broken(copies: &[&[(u64, &str)]]) -> Vec<&'static str> {
        let mut history = KeyedHistory::default();
        for (offset, text) in (0..).zip(["a=1", "b=2", "a=3", "b", "c=4"]) {
            history.written(record(text), Answer::Acked { offset: at(offset), promise: Promise::Replicated });
        }
        history.written(record("a=5"), Answer::Unknown);
        history.written(record("c"), Answer::Unknown);
        history.written(record("a=6"), Answer::Refused);
        for copy in copies {
            let records = copy.iter().map(|(offset, text)| (at(*offset), record(text))).collect();
            history.read(KeyedCopy { who: String::new(), records });
        }
        history.check().into_iter().map(|violation| violation.why).collect()
    }

    #[test]
    fn copies_may_be_cleaned_to_different_degrees() {
        let whole = [(0, "a=1"), (1, "b=2"), (2, "a=3"), (3, "b"), (4, "c=4")];
        assert_eq!(broken(&[&whole, &whole[2..], &[(2, "a=3"), (4, "c=4")]]), [""; 0]);
        assert_eq!(broken(&[&[(5, "a=5")], &[(2, "a=3"), (5, "a=5"), (6, "c")]]), [""; 0]);
    }

    #[test]
    fn every_rule_finds_its_fault() {
        for (copies, why) in [
            (&[&[(1, "b=2"), (2, "a=3")][..]][..], "it was deleted and has come back"),
            (&[&[(0, "a=1")]], "its last value is lost"),
            (&[&[(4, "c=4")]], "its last value is lost"),
            (&[&[(4, "c=4"), (2, "a=3")]], "its record is out of order"),
            (&[&[(5, "a=6")]], "nobody wrote its record at that offset"),
            (&[&[(4, "a=3")]], "nobody wrote its record at that offset"),
            (&[&[(2, "a=3")], &[(5, "a=5")]], "it differs from the first copy"),
        ] {
            assert_eq!(broken(copies), [why], "{copies:?}");
        }
    }
}
