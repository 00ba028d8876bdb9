//! The progress of each partition, and the rules that follow from it. Pure. All times are cluster times.

use std::collections::BTreeMap;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::v1::MirrorProgress;

use crate::error::Trouble;
use crate::settings::Keeping;
use crate::source::logs::Ends;
use crate::topics::Pair;

#[derive(Debug, Default)]
pub(crate) struct PartitionProgress {
    /// End of the copy, once its history is checked.
    copied_to: Option<u64>,
    /// The in-sync replicas of the copy have synced this start.
    pub(crate) our_start: u64,
    pub(crate) theirs: Ends,
    /// A time, and the offset up to which the source could be read then.
    aim: Option<(u64, u64)>,
    /// The last such time whose offset the copy has reached.
    caught_up_ms: u64,
    /// The copy had no records before this time.
    began_ms: u64,
    /// At this time the copy was whole, or had grown since the look before.
    moved_ms: u64,
    has_grown: bool,
    /// The stored doubts about keys cover the offsets before this one.
    doubted_to: u64,
    trouble: Option<Trouble>,
    has_lacked_room: bool,
    is_at_risk: bool,
}

impl PartitionProgress {
    /// Takes what the controllers know, also from other runs of the mirror.
    pub(crate) fn resume(&mut self, began_ms: u64, caught_up_ms: u64) {
        (self.began_ms, self.caught_up_ms) =
            (self.began_ms.max(began_ms), self.caught_up_ms.max(caught_up_ms));
    }

    /// Takes ends of the source that were asked for after `asked_ms`.
    pub(crate) fn observe(&mut self, theirs: Ends, keeps: Keeping, asked_ms: u64) {
        self.theirs = theirs;
        if std::mem::take(&mut self.has_grown) || self.has_passed(theirs.end) {
            self.moved_ms = asked_ms;
        }
        // A first copy begins at the oldest records, and a young log is far from its limit.
        let loses_ground = self.has_lacked_room || (self.caught_up_ms > 0 && theirs.start > 0);
        let is_overdue = self.aim.is_some() && self.copied_to.is_some();
        self.is_at_risk |=
            keeps.has_limit && is_overdue && loses_ground && self.lag() > (theirs.end - theirs.start) / 2;
        let (ms, offset) = self.aim.unwrap_or((asked_ms, theirs.stable));
        self.aim = Some((ms, offset.min(theirs.end)));
        self.check_aim();
    }

    pub(crate) fn advance(&mut self, copied_to: u64) {
        self.has_grown |= self.copied_to.is_some_and(|before| copied_to > before);
        self.copied_to = Some(copied_to);
        self.trouble.take_if(|trouble| !trouble.is_stop());
        self.check_aim();
    }

    fn check_aim(&mut self) {
        if let Some((ms, _)) = self.aim.filter(|(_, offset)| self.has_passed(*offset)) {
            (self.aim, self.caught_up_ms, self.has_lacked_room) = (None, self.caught_up_ms.max(ms), false);
            self.is_at_risk &= self.lag() > (self.theirs.end - self.theirs.start) / 4;
        }
    }

    pub(crate) fn fail(&mut self, trouble: Trouble) {
        self.has_lacked_room |= matches!(trouble, Trouble::NoRoom(_));
        if !self.is_stopped() {
            self.trouble = Some(trouble);
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.trouble.as_ref().is_some_and(Trouble::is_stop)
    }

    pub(crate) fn has_passed(&self, offset: u64) -> bool {
        self.trouble.is_none() && self.copied_to >= Some(offset.min(self.theirs.end))
    }

    /// The offset to which the start of the copy may rise, at most `wanted`. A copy that may differ from its source deletes nothing.
    pub(crate) fn next_start(&self, wanted: u64) -> Option<u64> {
        let copied_to = self.copied_to.filter(|_| self.trouble.is_none() || self.lacks_room())?;
        Some(wanted.min(copied_to)).filter(|start| *start > self.our_start)
    }

    pub(crate) fn lacks_room(&self) -> bool {
        matches!(self.trouble, Some(Trouble::NoRoom(_)))
    }

    fn lag(&self) -> u64 {
        self.theirs.end.saturating_sub(self.copied_to.unwrap_or(0).max(self.theirs.start))
    }

    /// True if it is no loss that the source has deleted records before we had them. Without a limit, its application has
    /// deleted them on purpose. A first copy always races with retention.
    pub(crate) fn may_skip(&self, keeps: Keeping) -> bool {
        !keeps.has_limit || (self.caught_up_ms == 0 && !self.has_lacked_room)
    }

    /// True while a doubt about keys stops nothing. A first copy may take longer than any tombstone stays.
    pub(crate) fn is_first_copy(&self) -> bool {
        self.caught_up_ms == 0 || self.copied_to < Some(self.doubted_to)
    }

    /// The offsets of a doubt about a fetch of these offsets. `None` if a stored doubt covers them.
    pub(crate) fn new_doubt(&self, fetched: std::ops::Range<u64>) -> Option<std::ops::Range<u64>> {
        (fetched.end > self.doubted_to).then(|| fetched.start..fetched.end.max(self.theirs.stable))
    }

    pub(crate) fn note_doubt(&mut self, to: u64) {
        self.doubted_to = self.doubted_to.max(to);
    }

    /// True if the source may have dropped the tombstone of a value that we have.
    pub(crate) fn may_miss_tombstones(&self, keeps: Keeping, now_ms: u64) -> bool {
        keeps
            .tombstones_ms
            .is_some_and(|kept_ms| now_ms.saturating_sub(self.caught_up_ms.max(self.began_ms)) >= kept_ms)
    }
}

/// All partitions of a run.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    partitions: BTreeMap<PartitionId, PartitionProgress>,
    pub(crate) copied_bytes: u64,
}

impl Ledger {
    pub(crate) fn of(&mut self, id: PartitionId) -> &mut PartitionProgress {
        self.partitions.entry(id).or_default()
    }

    /// Keeps up the alert of an earlier run until this partition has caught up. A restart alone repairs nothing.
    pub(crate) fn inherit(&mut self, id: PartitionId, of_its_topic: &MirrorProgress) {
        self.of(id).is_at_risk = of_its_topic.is_at_risk || of_its_topic.stopped_partitions > 0;
    }

    pub(crate) fn retain(&mut self, keeps: impl Fn(PartitionId) -> bool) {
        self.partitions.retain(|id, _| keeps(*id));
    }

    /// The partitions whose source has lost or replaced records, with these offsets.
    pub(crate) fn diverged(&self) -> impl Iterator<Item = (PartitionId, std::ops::Range<u64>)> {
        self.partitions.iter().filter_map(|(id, progress)| match &progress.trouble {
            Some(Trouble::Diverged(_, offsets)) => Some((*id, offsets.clone())),
            Some(_) | None => None,
        })
    }

    /// The report about the partitions of one topic.
    pub(crate) fn report(&mut self, topic: &[Pair]) -> MirrorProgress {
        let Keeping { records_ms, tombstones_ms, .. } = topic[0].keeps;
        let mut report = MirrorProgress {
            topic_id: topic[0].id.topic_id.to_bytes(),
            caught_up_ms: u64::MAX,
            moved_ms: Some(u64::MAX),
            kept_ms: records_ms.into_iter().chain(tombstones_ms).min().map_or(0, |ms| ms.max(1)),
            ..MirrorProgress::default()
        };
        for pair in topic {
            let progress = self.of(pair.id);
            if let Some(trouble) = progress.trouble.as_ref().filter(|_| report.stopped_partitions == 0) {
                report.problem = format!(
                    "{pair} {}: {trouble}",
                    if progress.is_stopped() { "has stopped" } else { "waits" }
                );
            }
            report.caught_up_ms = report.caught_up_ms.min(progress.caught_up_ms);
            report.moved_ms = report.moved_ms.min(Some(progress.moved_ms));
            report.lag_records = report.lag_records.saturating_add(progress.lag());
            report.is_at_risk |= progress.is_at_risk;
            report.stopped_partitions += u32::from(progress.is_stopped());
        }
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEPS: Keeping = Keeping { has_limit: true, records_ms: None, tombstones_ms: Some(100) };

    #[test]
    fn a_first_copy_is_in_danger_only_when_it_lacks_room() {
        let (mut progress, theirs) =
            (PartitionProgress::default(), Ends { start: 100, stable: 200, end: 200 });
        progress.advance(110);
        (1..3).for_each(|ms| progress.observe(theirs, KEEPS, ms));
        assert!(!progress.is_at_risk && progress.may_skip(KEEPS));
        progress.fail(Trouble::NoRoom(String::new()));
        progress.observe(theirs, KEEPS, 3);
        progress.advance(160);
        assert!(progress.is_at_risk && !progress.may_skip(KEEPS));
        progress.advance(200);
        assert_eq!((progress.is_at_risk, progress.caught_up_ms), (false, 1));
    }

    #[test]
    fn only_a_checked_copy_deletes_records() {
        let mut progress = PartitionProgress { our_start: 3, ..PartitionProgress::default() };
        assert_eq!(progress.next_start(7), None);
        progress.advance(9);
        assert_eq!([3, 7, 20].map(|wanted| progress.next_start(wanted)), [None, Some(7), Some(9)]);
        progress.fail(Trouble::NoRoom(String::new()));
        assert_eq!(progress.next_start(7), Some(7));
        progress.fail(Trouble::Diverged(String::new(), 5..9));
        assert_eq!(progress.next_start(7), None);
    }

    #[test]
    fn a_new_run_ends_an_alert_only_when_it_has_caught_up() {
        let id = PartitionId { topic_id: plimsoll_proto::ids::TopicId([1; 16]), index: 0 };
        for (is_at_risk, stopped_partitions, expected) in
            [(true, 0, true), (false, 1, true), (false, 0, false)]
        {
            let mut ledger = Ledger::default();
            ledger
                .inherit(id, &MirrorProgress { is_at_risk, stopped_partitions, ..MirrorProgress::default() });
            let progress = ledger.of(id);
            progress.advance(10);
            progress.observe(Ends { start: 50, stable: 100, end: 100 }, KEEPS, 1);
            assert_eq!(progress.is_at_risk, expected);
            progress.advance(100);
            assert!(!progress.is_at_risk);
        }
    }

    #[test]
    fn a_copy_moves_only_if_it_grows_or_is_whole() {
        let mut progress = PartitionProgress::default();
        let mut moved_ms = |copied_to, stable, end, ms| {
            progress.advance(copied_to);
            progress.observe(Ends { start: 0, stable, end }, KEEPS, ms);
            progress.moved_ms
        };
        assert_eq!(moved_ms(5, 9, 9, 1), 0, "a restart is no progress");
        assert_eq!(moved_ms(7, 9, 9, 2), 2);
        assert_eq!(moved_ms(7, 7, 20, 3), 2, "a transaction is open");
        assert_eq!(moved_ms(7, 7, 7, 4), 4);
    }

    #[test]
    fn an_open_transaction_holds_back_rounds_but_endangers_no_tombstone() {
        let mut progress = PartitionProgress::default();
        progress.advance(5);
        progress.observe(Ends { start: 0, stable: 5, end: 9 }, KEEPS, 1000);
        assert!(!progress.has_passed(9));
        assert_eq!([1099, 1100].map(|ms| progress.may_miss_tombstones(KEEPS, ms)), [false, true]);
    }
}
