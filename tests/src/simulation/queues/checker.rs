//! Judges what the workers of a share group have seen. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_client::Verdict;
use plimsoll_proto::ids::{Offset, PartitionId};

pub(super) const DELIVERIES_MAX: u32 = 4;

pub(super) type Place = (PartitionId, Offset);

#[derive(Debug, Default)]
struct Fate {
    /// One for each delivery.
    values: Vec<Option<Bytes>>,
    sent: Vec<Verdict>,
    /// Each with the delivery that it answers, and the time of its confirmation.
    confirmed: Vec<(Verdict, u32, Duration)>,
    has_letter: bool,
}

#[derive(Default)]
pub(super) struct Checker(BTreeMap<Place, Fate>);

fn require(holds: bool, (partition, offset): Place, fate: &Fate, what: &str) -> Result<(), String> {
    if holds {
        Ok(())
    } else {
        Err(format!(
            "queue: offset {offset} of {partition} {what}; sent {:?}, confirmed {:?}",
            fate.sent, fate.confirmed
        ))
    }
}

impl Checker {
    pub(super) fn delivered(
        &mut self,
        place: Place,
        value: Option<Bytes>,
        count: u32,
        asked_at: Duration,
    ) -> Result<(), String> {
        let fate = self.0.entry(place).or_default();
        fate.values.push(value);
        let mut earlier = fate.confirmed.iter().filter(|(.., at)| *at <= asked_at);
        let may_come = earlier.all(|(verdict, before, _)| *verdict == Verdict::Release && *before < count);
        require(
            may_come && count <= DELIVERIES_MAX,
            place,
            fate,
            &format!("has returned as delivery {count}"),
        )
    }

    pub(super) fn sent(&mut self, place: Place, verdict: Verdict) {
        self.0.entry(place).or_default().sent.push(verdict);
    }

    pub(super) fn confirmed(&mut self, place: Place, verdict: Verdict, count: u32, now: Duration) {
        self.0.entry(place).or_default().confirmed.push((verdict, count, now));
    }

    pub(super) fn dead_letter(&mut self, place: Place, count: u32) -> Result<(), String> {
        let fate = self.0.entry(place).or_default();
        fate.has_letter = true;
        require(
            count == DELIVERIES_MAX || fate.sent.contains(&Verdict::Reject),
            place,
            fate,
            "is dead too early",
        )
    }

    /// Takes the committed records of a partition whose queue is worked off.
    pub(super) fn finish(
        &mut self,
        partition: PartitionId,
        log: &BTreeMap<Offset, Option<Bytes>>,
        is_compacted: bool,
    ) -> Result<(), String> {
        for place in log.keys().map(|offset| (partition, *offset)) {
            let fate = self.0.entry(place).or_default();
            require(fate.has_letter || fate.sent.contains(&Verdict::Accept), place, fate, "is lost")?;
        }
        self.0.iter().filter(|(place, _)| place.0 == partition).try_for_each(|(place, fate)| {
            let is_real =
                log.get(&place.1).map_or(is_compacted, |value| fate.values.iter().all(|it| it == value));
            require(is_real, *place, fate, "is not a committed record")
        })
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::ids::TopicId;

    use super::*;

    #[test]
    fn each_broken_promise_is_found() {
        let (id, now) = (PartitionId { topic_id: TopicId([1; 16]), index: 0 }, Duration::ZERO);
        let (place, log, mut checker) =
            ((id, Offset::ZERO), [(Offset::ZERO, None)].into(), Checker::default());
        assert!(checker.finish(id, &log, false).is_err_and(|why| why.contains("is lost")));
        checker.confirmed(place, Verdict::Release, 1, now);
        assert_eq!(
            [1, 2, 5].map(|count| checker.delivered(place, None, count, now).is_ok()),
            [false, true, false]
        );
        checker.sent(place, Verdict::Accept);
        checker.confirmed(place, Verdict::Accept, 2, now);
        assert_eq!(checker.finish(id, &log, false), Ok(()));
        assert!(checker.delivered(place, None, 3, now).is_err());
        assert!(checker.dead_letter(place, 2).is_err());
        assert!(checker.finish(id, &BTreeMap::new(), false).is_err());
    }
}
