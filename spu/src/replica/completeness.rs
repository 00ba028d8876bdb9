//! The one answer to "may this replica lack records that were acknowledged?"
//!
//! Four things can be in doubt, each with a consequence of its own. All of them end when the replica has caught up.
//!
//! ```text
//!             power loss, damage                   tells the controllers, which
//!  Tail   Whole ---------------> MayBeLost         then trust other replicas more
//!           ^---- caught up, leads, all was synced ----'
//!
//!             made anew, or a known old copy       leaves the lead to a complete
//!  Lead   Free ----------------> Yields            replica, for 3 s in each epoch
//!           ^---- caught up, leads, has more than its leader
//!
//!             opened after the registration        registers again        may not lead before
//!  Report Current -------------> Missing ---------------------> Sent      the node has registered
//!           ^---- caught up and in sync, leads, all was synced ---'
//!
//!             found on the disk, or follows        as a leader, it lets followers with more
//!             a leader in doubt from behind        records take over, or set them aside
//!  Proof  Proven --------------> Unproven
//!           ^---- caught up with a leader that is not in doubt
//! ```
//!
//! A follower has *caught up* when it has all records that its leader may have committed, and these records count
//! ([`Completeness::on_copied`], then [`Completeness::on_counted`]).

use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, LeaderEpoch, Offset, SpuId};
use plimsoll_proto::v1::PartitionInfo;

/// A copy that may lack records waits this long for another copy to take over the lead.
const TAKEN_OVER_MAX: Duration = Duration::from_secs(3);

/// The doubts about one replica. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Completeness {
    tail: Tail,
    lead: Lead,
    report: Report,
    history: History,
    /// True if the log is known to have been longer. Only operators are told.
    has_lost_end: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Tail {
    #[default]
    Whole,
    MayBeLost,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Lead {
    #[default]
    Free,
    /// With the last epoch in which the metadata named this replica as leader, and the time at which it first saw that.
    Yields(Option<(LeaderEpoch, Duration)>),
}

/// The controllers learn the end of a log from a registration. Until then they assume that it has the most records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Report {
    #[default]
    Current,
    Missing,
    /// The node had this incarnation when it began to register again.
    Sent(Incarnation),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Proof {
    #[default]
    Proven,
    Unproven,
}

/// The part that the replica learns from its leaders. It begins anew whenever the log is opened or created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct History {
    proof: Proof,
    /// `Unproven` if the last answer came from a leader in doubt.
    leader: Proof,
    complete_since: LeaderEpoch,
    /// The follower has received all records that may be committed, which end here. It has caught up when they count.
    catches_up_at: Option<Offset>,
}

/// The part of a leader's answer that tells how far its log can be trusted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderHistory {
    /// The epoch in which it leads.
    pub epoch: LeaderEpoch,
    /// Its [`Completeness::complete_since`].
    pub complete_since: LeaderEpoch,
    /// End of its log when it began to lead.
    pub epoch_start: Offset,
    /// Its high watermark.
    pub high_watermark: Offset,
}

impl LeaderHistory {
    /// End of the records that may be committed. A former leader may have acknowledged records up to the start of this epoch.
    pub fn committed_max(&self) -> Offset {
        self.high_watermark.max(self.epoch_start)
    }
}

/// Answer to the question whether a replica may lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MayLead {
    /// It leads if the metadata names it.
    Yes,
    /// It does not lead.
    No,
    /// The replica waits for another one to take over. Ask again soon.
    NotYet,
}

/// Events that begin a doubt.
impl Completeness {
    /// The log was found on the disk. Its directory may be an old copy, and nobody can tell.
    pub fn on_found(&mut self) {
        self.history = History { proof: Proof::Unproven, ..History::default() };
    }

    /// The log was created. If it [replaces a lost one](Self::on_emptied), it proves nothing.
    pub fn on_created(&mut self) {
        let proof = if self.yields_lead() { Proof::Unproven } else { Proof::Proven };
        self.history = History { proof, ..History::default() };
    }

    /// The whole volume was opened, and the next registration reports this log.
    pub fn on_volume_opened(&mut self, may_have_lost_tail: bool) {
        self.tail = if may_have_lost_tail { Tail::MayBeLost } else { Tail::Whole };
        self.report = Report::Current;
    }

    /// The log was opened only after the node had registered. It may be whole, but other replicas may have led since.
    pub fn on_opened_late(&mut self) {
        (self.tail, self.report) = (Tail::MayBeLost, Report::Missing);
    }

    /// The log is shorter than it was.
    pub fn on_lost_end(&mut self) {
        self.has_lost_end = true;
    }

    /// Damage costs the replica records that it may have acknowledged.
    pub fn on_damaged_tail(&mut self) {
        self.tail = Tail::MayBeLost;
        self.history.catches_up_at = None;
    }

    /// The log begins empty, although the controllers may count it as complete.
    pub fn on_emptied(&mut self) {
        self.history.catches_up_at = None;
        if self.lead == Lead::Free {
            self.lead = Lead::Yields(None);
        }
    }

    /// The controllers have noticed that the directory is an older copy of itself.
    pub fn on_old_directory(&mut self) {
        self.lead = Lead::Yields(None);
    }
}

/// Events that end a doubt, or lead there.
impl Completeness {
    /// The node, now at this incarnation, is about to register with the present state of its replicas.
    pub fn before_registration(&mut self, incarnation: Option<Incarnation>) {
        if self.report == Report::Missing {
            // The controllers take the log end only from a replica that may lack records.
            self.tail = Tail::MayBeLost;
            self.report = incarnation.map_or(Report::Missing, Report::Sent);
        }
    }

    /// All acknowledged records were synced, so the loss of the page cache did no harm.
    pub fn on_all_synced(&mut self) {
        (self.tail, self.report) = (Tail::Whole, Report::Current);
    }

    /// The replica has more records than its leader. Once it has taken over, it must not leave the lead to a copy of the
    /// shorter log.
    pub fn on_more_than_leader(&mut self) {
        self.lead = Lead::Free;
    }

    /// The replica leads in this epoch. Its log is the partition's history now.
    pub fn on_lead(&mut self, epoch: LeaderEpoch) {
        if self.is_unproven() {
            self.history.complete_since = epoch;
        }
        (self.tail, self.lead, self.report) = (Tail::Whole, Lead::Free, Report::Current);
    }

    /// The replica no longer leads, or no longer follows its leader.
    pub fn on_step_down(&mut self) {
        self.history.catches_up_at = None;
    }

    /// An answer of the leader has arrived.
    pub fn on_answer(&mut self, leader: LeaderHistory) {
        let is_in_doubt =
            leader.complete_since == leader.epoch && leader.high_watermark <= leader.epoch_start;
        self.history.leader = if is_in_doubt { Proof::Unproven } else { Proof::Proven };
        self.history.complete_since = self.history.complete_since.max(leader.complete_since);
    }

    /// The log continues that of the leader, and the records of the answer are in it. `counts_as_complete` tells whether the
    /// controllers believe that this replica has all committed records.
    pub fn on_copied(
        &mut self,
        leader: LeaderHistory,
        log_end: Option<Offset>,
        counts_as_complete: impl FnOnce() -> bool,
    ) {
        // A follower that was behind has no more than its leader, even if it has never restarted.
        if self.history.leader == Proof::Unproven && !self.is_unproven() && !counts_as_complete() {
            self.history.proof = Proof::Unproven;
        }
        if log_end >= Some(leader.committed_max()) {
            self.history.catches_up_at.get_or_insert(leader.committed_max());
        }
    }

    /// The records up to `counted_end` count: they are written, or synced where that is required.
    pub fn on_counted(&mut self, counted_end: Offset, is_in_sync: bool) {
        if self.history.catches_up_at.take_if(|end| *end <= counted_end).is_none() {
            return;
        }
        if self.history.leader == Proof::Proven {
            self.history.proof = Proof::Proven;
        }
        if is_in_sync {
            self.report = Report::Current;
        }
        (self.tail, self.lead, self.has_lost_end) = (Tail::Whole, Lead::Free, false);
    }

    /// Decides whether the replica of node `me` may lead if the metadata names it as leader. A copy that may lack acknowledged
    /// records first leaves the lead to another copy. It leads at once if no other copy is complete, or if the election accepted
    /// the loss of records.
    pub fn may_lead(
        &mut self,
        me: SpuId,
        incarnation: Option<Incarnation>,
        info: &PartitionInfo,
        now: Duration,
    ) -> MayLead {
        match self.report {
            Report::Missing => return MayLead::No,
            Report::Sent(former) if incarnation == Some(former) => return MayLead::No,
            Report::Current | Report::Sent(_) => {}
        }
        let Lead::Yields(named) = &mut self.lead else { return MayLead::Yes };
        let is_whole_elsewhere = info.in_sync.iter().chain(&info.eligible).any(|spu| *spu != me.0);
        if !is_whole_elsewhere || info.lossy_epoch == info.leader_epoch {
            return MayLead::Yes;
        }
        if info.leader != me.0 {
            return MayLead::No;
        }
        // The other copies may lack records, too. Then none of them takes over, and this one leads later.
        let epoch = LeaderEpoch(info.leader_epoch);
        let since = named.filter(|(of, _)| *of == epoch).map_or(now, |(_, since)| since);
        *named = Some((epoch, since));
        if now.saturating_sub(since) >= TAKEN_OVER_MAX { MayLead::Yes } else { MayLead::NotYet }
    }
}

/// Questions.
impl Completeness {
    /// True if the log may have lost its last records. The node tells the controllers so.
    pub fn may_have_lost_tail(&self) -> bool {
        self.tail == Tail::MayBeLost
    }

    /// True if the log is known to have been longer.
    pub fn has_lost_end(&self) -> bool {
        self.has_lost_end
    }

    /// True if the replica leaves the lead to a complete one. The node reports it as damaged.
    pub fn yields_lead(&self) -> bool {
        self.lead != Lead::Free
    }

    /// True while it matters that the log was opened after a registration.
    pub fn was_opened_late(&self) -> bool {
        self.report != Report::Current
    }

    /// True if the node must register again before this replica can lead.
    pub fn needs_registration(&self) -> bool {
        self.report == Report::Missing
    }

    /// True if the log may be an old copy. A [`Leader`](super::Leader) with such a log is in doubt until it has committed a record.
    pub fn is_unproven(&self) -> bool {
        self.history.proof == Proof::Unproven
    }

    /// First epoch of which the history that this replica follows has all committed records. It rises whenever an unproven
    /// replica leads, and followers take it from their leaders.
    pub fn complete_since(&self) -> LeaderEpoch {
        self.history.complete_since
    }

    /// True while the follower has all records that may be committed, and waits for them to count.
    pub fn awaits_sync(&self) -> bool {
        self.history.catches_up_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: SpuId = SpuId(1);

    fn at(offset: u64) -> Offset {
        Offset::new(offset).expect("a small offset")
    }

    fn named(leader_epoch: u32, in_sync: &[u32]) -> PartitionInfo {
        PartitionInfo { leader: ME.0, leader_epoch, in_sync: in_sync.to_vec(), ..Default::default() }
    }

    /// A leader in epoch 5 that began at offset 10.
    fn leader(complete_since: u32, high_watermark: u64) -> LeaderHistory {
        let (epoch, complete_since) = (LeaderEpoch(5), LeaderEpoch(complete_since));
        LeaderHistory { epoch, complete_since, epoch_start: at(10), high_watermark: at(high_watermark) }
    }

    fn copy(replica: &mut Completeness, leader: LeaderHistory, log_end: u64, counted_end: u64) {
        replica.on_answer(leader);
        replica.on_copied(leader, Some(at(log_end)), || false);
        replica.on_counted(at(counted_end), true);
    }

    #[test]
    fn an_empty_copy_waits_in_each_epoch_for_a_complete_one_to_take_over() {
        let (mut replica, start) = (Completeness::default(), Duration::ZERO);
        replica.on_emptied();
        assert_eq!(
            replica.may_lead(ME, None, &named(2, &[1]), start),
            MayLead::Yes,
            "no other copy is complete"
        );
        assert_eq!(replica.may_lead(ME, None, &named(2, &[1, 2]), start), MayLead::NotYet);
        assert_eq!(replica.may_lead(ME, None, &named(2, &[1, 2]), TAKEN_OVER_MAX), MayLead::Yes);
        assert_eq!(replica.may_lead(ME, None, &named(3, &[1, 2]), TAKEN_OVER_MAX), MayLead::NotYet);
        replica.on_lead(LeaderEpoch(3));
        assert_eq!(replica.may_lead(ME, None, &named(3, &[1, 2]), TAKEN_OVER_MAX), MayLead::Yes);
    }

    #[test]
    fn every_doubt_ends_when_all_records_that_may_be_committed_count() {
        type Event = fn(&mut Completeness);
        let causes: [Event; 7] = [
            Completeness::on_found,
            Completeness::on_opened_late,
            Completeness::on_lost_end,
            Completeness::on_damaged_tail,
            Completeness::on_emptied,
            Completeness::on_old_directory,
            |replica| replica.on_volume_opened(true),
        ];
        for cause in causes {
            let mut replica = Completeness::default();
            cause(&mut replica);
            let in_doubt = replica;
            assert_ne!(in_doubt, Completeness::default());
            copy(&mut replica, leader(0, 4), 9, 9);
            assert_eq!(replica, in_doubt, "a former leader may have acknowledged offset 9");
            copy(&mut replica, leader(0, 4), 10, 9);
            assert!(replica.awaits_sync());
            replica.on_counted(at(10), true);
            assert_eq!(replica, Completeness::default());
        }
    }

    #[test]
    fn a_leader_in_doubt_proves_nothing_until_it_has_committed_a_record() {
        let mut behind = Completeness::default();
        copy(&mut behind, leader(5, 10), 10, 10);
        assert!(behind.is_unproven() && behind.complete_since() == LeaderEpoch(5));
        copy(&mut behind, leader(5, 11), 11, 11);
        assert!(!behind.is_unproven());
    }

    #[test]
    fn a_log_that_was_opened_late_leads_only_after_the_next_registration() {
        let (mut replica, info, now) = (Completeness::default(), named(2, &[1]), Duration::ZERO);
        let (former, next) = (Some(Incarnation(7)), Some(Incarnation(8)));
        replica.on_opened_late();
        assert!(replica.needs_registration());
        assert_eq!(replica.may_lead(ME, next, &info, now), MayLead::No);
        replica.before_registration(former);
        assert_eq!(replica.may_lead(ME, former, &info, now), MayLead::No);
        assert_eq!(replica.may_lead(ME, next, &info, now), MayLead::Yes);
    }

    #[test]
    fn an_emptied_follower_waits_for_no_sync_of_its_former_records() {
        let mut own = Completeness::default();
        own.history.catches_up_at = Some(at(5));
        own.on_emptied();
        assert!(!own.awaits_sync());
    }
}
