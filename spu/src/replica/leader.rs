//! The leader of a partition: progress of its followers, the high watermark, the in-sync set.

mod deletion;
mod doubt;
mod former;
mod handover;
mod rest;
mod room;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::ids::{Incarnation, Offset, SpuId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{Acks, ReplicaRoom};

use self::handover::Handover;
pub use self::handover::{PlannedMove, Readiness};
use super::term::{
    LogEnds, Peer, PeerKind, ProduceRefusal, Proposal, ProposalOutcome, ReportedPosition, StaleFetch, Term,
};

/// If more time than this passes between two ticks, the leader itself was paused, and no follower is late.
const OWN_PAUSE_MIN: Duration = Duration::from_millis(500);
/// Pause before the next proposal, after a proposal was refused or got no answer.
const PROPOSAL_PAUSE: Duration = Duration::from_secs(1);

/// For this long after a marker, full followers may join a set that is too small. Coordinators repeat markers more often.
const MARKER_WAITS: Duration = Duration::from_secs(10);

/// State of a leader. Made anew for each leader epoch.
#[derive(Clone, Debug)]
pub struct Leader {
    term: Term,
    lag_max: Duration,
    epoch_start: Offset,
    ends: LogEnds,
    /// First record that is damaged here, was never committed, and that no other replica has.
    gap: Option<Offset>,
    high_watermark: Offset,
    followers: BTreeMap<SpuId, Progress>,
    proposed: Option<Proposed>,
    propose_not_before: Duration,
    ticked_at: Duration,
    /// Time at which this leader learned of the present version of the partition.
    term_since: Duration,
    /// See [`Leader::unproven`].
    is_unproven: bool,
    handover: Handover,
    /// See [`Leader::expect_marker`].
    marker_waits_until: Duration,
    /// See [`Leader::on_deletion`].
    deleted_to: Offset,
}

/// Progress of a follower in this epoch.
#[derive(Clone, Copy, Debug)]
struct Progress {
    fetched: Option<Fetch>,
    /// The follower has all records that the leader had at this time.
    caught_up_at: Duration,
    /// A log end of the leader that the follower has not reached yet, and its time. Under load a follower may be several
    /// fetches behind all the time, but only a moment.
    goal: Option<(Offset, Duration)>,
    level: DiskLevel,
    room: ReplicaRoom,
    /// Number of the last answer that had records for the follower.
    served: u64,
    /// Registered incarnation of its node.
    registered: Option<Incarnation>,
    /// Until this time the follower may still tell the controllers that it has more records than this leader.
    may_object_until: Duration,
    /// Incarnation and time of its last report that it has this leader's first log and more.
    offered: Option<(Incarnation, Duration)>,
    /// See [`Leader::let_rest`].
    rests: bool,
    /// See [`Leader::on_durable_start`].
    durable_start: Option<Offset>,
}

#[derive(Clone, Copy, Debug)]
struct Fetch {
    incarnation: Incarnation,
    ends: LogEnds,
    at: Duration,
    /// End of the leader's log at that time.
    leader_end: Offset,
    /// True if the follower lacks records below its log end.
    incomplete: bool,
}

#[derive(Clone, Debug)]
struct Proposed {
    proposal: Proposal,
    /// Time to send it (again). `None` while the leader waits for an answer or for the committed set.
    send_at: Option<Duration>,
}

impl Leader {
    /// Becomes leader with a log that ends at `ends`. `high_watermark` is the last one known here.
    pub fn new(term: Term, ends: LogEnds, high_watermark: Offset, lag_max: Duration, now: Duration) -> Self {
        assert!(high_watermark <= ends.log_end, "the high watermark is never beyond the log end");
        let mut leader = Self {
            term,
            lag_max,
            epoch_start: ends.log_end,
            ends,
            gap: None,
            high_watermark,
            followers: BTreeMap::new(),
            proposed: None,
            propose_not_before: now,
            ticked_at: now,
            term_since: now,
            is_unproven: false,
            handover: Handover::new(ends.log_end),
            marker_waits_until: Duration::ZERO,
            deleted_to: Offset::ZERO,
        };
        leader.term.in_sync.insert(leader.term.me);
        leader.follow_assignment(now);
        leader.advance();
        leader
    }

    /// The committed metadata of the partition, as this leader knows it.
    pub fn term(&self) -> &Term {
        &self.term
    }

    /// End of the log when this leader began.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// End of committed records.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark
    }

    /// End of committed records, for reads from the latest offset. `None` until the high watermark has
    /// reached the start of this leader's epoch, because a former leader may have acknowledged records up to
    /// there. Also `None` while the log may be an old copy: clients would take its end for a truncation.
    pub fn latest(&self) -> Option<Offset> {
        (self.high_watermark >= self.epoch_start && !self.may_lack_records()).then_some(self.high_watermark)
    }

    /// Takes changed metadata of the same epoch. Returns whether the high watermark moved.
    pub fn on_term(&mut self, term: Term, now: Duration) -> bool {
        assert_eq!(term.epoch, self.term.epoch, "another epoch is another leader");
        let newer = term.partition_epoch > self.term.partition_epoch;
        self.term_since = if newer { now } else { self.term_since };
        let in_sync = if newer { term.in_sync.clone() } else { self.term.in_sync.clone() };
        let partition_epoch = self.term.partition_epoch.max(term.partition_epoch);
        self.term = Term { in_sync, partition_epoch, ..term };
        self.term.in_sync.insert(self.term.me);
        if self.proposed.as_ref().is_some_and(|p| p.proposal.partition_epoch < self.term.partition_epoch) {
            self.proposed = None;
        }
        self.follow_assignment(now);
        self.advance()
    }

    /// Takes new ends of the leader's own log. Returns whether the high watermark moved.
    pub fn on_own_log(&mut self, ends: LogEnds) -> bool {
        assert!(ends.log_end >= self.ends.log_end, "a leader never cuts its log");
        self.ends = ends;
        self.advance()
    }

    /// True if this leader has appended the record at `offset` itself, and knows that it was never committed.
    pub fn is_uncommitted(&self, offset: Offset) -> bool {
        offset >= self.high_watermark.max(self.epoch_start)
    }

    /// Notes the first uncommitted record that is damaged here and that no other replica has, or that there is
    /// none. Nothing from there on can be committed. A follower that has everything before it has caught up, so
    /// that it can join the in-sync set and take over.
    pub fn on_gap(&mut self, gap: Option<Offset>) {
        self.gap = gap;
    }

    /// Ends of the records that followers can get.
    fn own_ends(&self) -> LogEnds {
        let LogEnds { log_end, durable_end, awaits_sync } = self.ends;
        let gap = self.gap.unwrap_or(log_end);
        LogEnds { log_end: log_end.min(gap), durable_end: durable_end.min(gap), awaits_sync }
    }

    /// Takes a follower's fetch in this epoch. Returns whether the high watermark moved.
    ///
    /// # Errors
    /// [`StaleFetch`]; nothing changed.
    pub fn on_fetch(
        &mut self,
        spu: SpuId,
        position: ReportedPosition,
        now: Duration,
    ) -> Result<bool, StaleFetch> {
        let registered = self.term.peers.get(&spu).ok_or(StaleFetch::NotAssigned)?.incarnation;
        let leader_end = self.own_ends().log_end;
        let progress = self.followers.get_mut(&spu).ok_or(StaleFetch::NotAssigned)?;
        let seen = progress.fetched.map(|fetch| fetch.incarnation);
        if let Some(current) = registered.max(seen).filter(|current| position.incarnation < *current) {
            return Err(StaleFetch::OldIncarnation { current });
        }
        if position.ends.log_end >= leader_end {
            progress.caught_up_at = now;
        } else if let Some(last) = progress.fetched
            && position.ends.log_end >= last.leader_end
        {
            progress.caught_up_at = progress.caught_up_at.max(last.at);
        }
        if let Some((_, at)) = progress.goal.take_if(|(end, _)| position.ends.log_end >= *end) {
            progress.caught_up_at = progress.caught_up_at.max(at);
        }
        progress.goal.get_or_insert((leader_end, now));
        (progress.level, progress.rests) = (position.level, false);
        (progress.may_object_until, progress.offered) = (Duration::ZERO, None);
        progress.fetched = Some(Fetch {
            incarnation: position.incarnation,
            ends: position.ends,
            at: now,
            leader_end,
            incomplete: position.incomplete,
        });
        Ok(self.advance())
    }

    /// Notes only the disk level of a follower, because its log does not continue the leader's yet.
    pub fn on_level(&mut self, spu: SpuId, level: DiskLevel) {
        if let Some(progress) = self.followers.get_mut(&spu) {
            progress.level = level;
        }
    }

    /// True if the volume of an in-sync follower is at Throttle or worse.
    pub fn has_throttled_member(&self) -> bool {
        self.followers
            .iter()
            .any(|(spu, progress)| progress.level >= DiskLevel::Throttle && self.counts(*spu))
    }

    /// Returns whether the high watermark waits for the follower: it is in the committed in-sync set, or in a
    /// proposed one.
    pub fn counts(&self, spu: SpuId) -> bool {
        let proposed =
            self.proposed.as_ref().is_some_and(|proposed| proposed.proposal.in_sync.contains(&spu));
        self.term.in_sync.contains(&spu) || proposed
    }

    /// True if each follower that [counts](Self::counts) has shown in this epoch that it has no record which this leader lacks.
    pub fn members_follow(&self) -> bool {
        self.followers.iter().all(|(spu, progress)| progress.fetched.is_some() || !self.counts(*spu))
    }

    /// Number of the last answer that had records for the follower; 0 if there was none.
    pub fn served(&self, spu: SpuId) -> u64 {
        self.followers.get(&spu).map_or(0, |progress| progress.served)
    }

    /// Notes that answer number `answer` has records for the follower.
    pub fn on_served(&mut self, spu: SpuId, answer: u64) {
        if let Some(progress) = self.followers.get_mut(&spu) {
            progress.served = answer;
        }
    }

    /// Checks whether a produce may be appended now.
    ///
    /// # Errors
    /// [`ProduceRefusal`].
    pub fn admit(&self, acks: Acks, lease_runs: bool) -> Result<(), ProduceRefusal> {
        let all = matches!(acks, Acks::All | Acks::Unspecified);
        if !all && !lease_runs {
            return Err(ProduceRefusal::LeaseRanOut);
        }
        let members = self.term.in_sync.len();
        let full = self.term.in_sync.iter().filter(|spu| self.is_full(**spu)).count();
        // A member with a full volume leaves the set when a committed entry takes the volume offline, unless
        // too few members would remain.
        let too_few = members < self.term.min_in_sync;
        let full_ones_stay = members - full < self.term.min_in_sync;
        let refused = if all { too_few || full_ones_stay } else { !too_few && full_ones_stay };
        if !refused {
            return Ok(());
        }
        let why = |spu: &SpuId| {
            let progress = self.followers.get(spu);
            match progress.map(|p| p.level) {
                Some(level) if level >= DiskLevel::ReadOnly => Some(format!("its volume is {level}")),
                _ if !self.term.in_sync.contains(spu) => Some(match progress.and_then(|p| p.fetched) {
                    Some(_) => "it is catching up".to_owned(),
                    None => "it does not fetch records".to_owned(),
                }),
                _ => None,
            }
        };
        Err(ProduceRefusal::NotEnoughInSync {
            in_sync: self.term.in_sync.iter().copied().collect(),
            min_in_sync: self.term.min_in_sync,
            out: self.term.other_nodes().filter_map(|spu| Some((spu, why(&spu)?))).collect(),
        })
    }

    /// Notes that the end of a transaction waits for the in-sync set. Full followers take markers, so they may join a set
    /// that is too small, for example after their restart.
    pub fn expect_marker(&mut self, now: Duration) {
        self.marker_waits_until = now + MARKER_WAITS;
    }

    /// Returns whether the committed set has enough members. If it has too few, the high watermark
    /// passes only records that every replica has, and appends below it are not acknowledged as replicated.
    pub fn acknowledges(&self) -> bool {
        self.term.in_sync.len() >= self.term.min_in_sync
    }

    /// True if only the synced records of this leader count.
    pub fn syncs(&self) -> bool {
        let is_alone = || !self.term.other_nodes().any(|spu| self.term.in_sync.contains(&spu));
        self.term.flush_ack || (self.term.syncs_alone && is_alone())
    }

    /// Number of replicas, including the leader, that have all records below `end`.
    pub fn copies(&self, end: Offset) -> u32 {
        let followers = self.term.other_nodes().filter_map(|spu| self.followers.get(&spu)?.fetched);
        let counted_end =
            |ends: LogEnds| if self.syncs() { ends.durable_end } else { self.counted_end(ends) };
        let having = followers.filter(|fetch| counted_end(fetch.ends) >= end).count();
        saturate::<u32>(having).saturating_add(u32::from(self.own_counted_end() >= end))
    }

    /// End of the records that at least `min_in_sync` replicas have. Records beyond it must not be reclaimed.
    pub fn replicated_to(&self) -> Offset {
        let mut ends: Vec<Offset> =
            self.followers.values().filter_map(|p| p.fetched).map(|fetch| fetch.ends.log_end).collect();
        ends.push(self.own_ends().log_end);
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(self.term.min_in_sync.max(1) - 1).copied().unwrap_or(Offset::ZERO).min(self.high_watermark)
    }

    /// Time passes. Returns the proposal to send now, if any. Repeats the last one if it got no answer.
    pub fn tick(&mut self, now: Duration) -> Option<Proposal> {
        let gap = now.saturating_sub(self.ticked_at);
        self.ticked_at = now;
        if gap > OWN_PAUSE_MIN {
            // A leader that was paused, or that needed no ticks, can't know whether the followers were late.
            for progress in self.followers.values_mut() {
                progress.caught_up_at = (progress.caught_up_at + gap).min(now);
            }
        }
        self.count_rest(now);
        if self.is_in_doubt() && self.followers.values().any(|progress| now < progress.may_object_until) {
            return None;
        }
        if let Some(proposed) = &mut self.proposed {
            let due = proposed.send_at.is_some_and(|at| at <= now);
            proposed.send_at = proposed.send_at.filter(|_| !due);
            return due.then(|| proposed.proposal.clone());
        }
        let proposal = match self.evict(now) {
            Some(urgent) => urgent,
            None if now < self.propose_not_before => return None,
            None => self
                .invite(now)
                .or_else(|| self.shrink(now))
                .or_else(|| self.expand(now))
                .or_else(|| self.confirm(now))?,
        };
        assert!(proposal.in_sync.contains(&self.term.me), "a leader never proposes a set without itself");
        self.proposed = Some(Proposed { proposal: proposal.clone(), send_at: None });
        Some(proposal)
    }

    /// Takes the result of the proposal made from `partition_epoch`. With any result, the proposed set counts
    /// until the metadata shows a later version of the partition. Only then is the committed set known.
    pub fn on_proposal(
        &mut self,
        partition_epoch: plimsoll_proto::ids::PartitionEpoch,
        outcome: ProposalOutcome,
        now: Duration,
    ) {
        let Some(proposed) = &mut self.proposed else { return };
        if proposed.proposal.partition_epoch != partition_epoch {
            return;
        }
        match outcome {
            ProposalOutcome::Applied => proposed.send_at = None,
            ProposalOutcome::Rejected { partition_epoch: current } => {
                self.propose_not_before = now + PROPOSAL_PAUSE;
                proposed.send_at = (current <= partition_epoch).then_some(now + PROPOSAL_PAUSE);
            }
            ProposalOutcome::Unknown => proposed.send_at = Some(now + PROPOSAL_PAUSE),
        }
    }

    fn shrink(&self, now: Duration) -> Option<Proposal> {
        // Batches wait for a stopped member, so it leaves at once if the others can go on.
        let can_go_on = || self.admit(Acks::All, true).is_ok();
        let late = |spu: &SpuId| {
            *spu != self.term.me
                && (self.is_late(*spu, now) || self.lacks(*spu) || (self.is_stopped(*spu) && can_go_on()))
        };
        if !self.term.in_sync.iter().any(late) {
            return None;
        }
        let mut remaining = self.term.in_sync.clone();
        let (full, slow): (Vec<SpuId>, Vec<SpuId>) = self
            .term
            .in_sync
            .iter()
            .filter(|spu| late(spu))
            .partition(|spu| self.is_full(**spu) && !self.lacks(**spu));
        for spu in &slow {
            remaining.remove(spu);
        }
        for spu in &full {
            // A member with a full volume leaves only while enough members remain.
            if remaining.len() > self.term.min_in_sync {
                remaining.remove(spu);
            }
        }
        // The cluster's events mention a damaged copy only by this reason.
        let (damaged, behind): (Vec<SpuId>, Vec<SpuId>) =
            self.term.in_sync.difference(&remaining).partition(|spu| self.is_incomplete(**spu));
        let why = [("damaged", damaged), ("behind", behind)];
        let why = why.iter().filter(|(_, out)| !out.is_empty()).map(|(why, out)| {
            let out: Vec<String> = out.iter().map(ToString::to_string).collect();
            format!("{why}: spu {}", out.join(", "))
        });
        let why: Vec<String> = why.collect();
        (!why.is_empty()).then(|| self.propose(remaining, why.join("; ")))
    }

    /// Proposes to add followers that have caught up. They must be fetching now, and must not be due for
    /// removal at once. A follower that stopped fetching could seem to have caught up, because the high
    /// watermark stands still in a set below its minimum.
    fn expand(&self, now: Duration) -> Option<Proposal> {
        // An older replica is deleted soon after a move has filled this one. A power loss must not take the old records then.
        let has_arrived = |spu: SpuId, kind, fetch: Fetch| {
            let is_synced = fetch.ends.durable_end >= self.epoch_start;
            // The log that is replaced may have records that a leader in doubt lacks.
            let may_have_more = |old: SpuId| {
                self.is_in_doubt() && self.followers.get(&old).is_some_and(|old| old.fetched.is_none())
            };
            match kind {
                PeerKind::Settled => true,
                PeerKind::Added => is_synced,
                PeerKind::Future { replaces_complete } => {
                    is_synced && !(replaces_complete && may_have_more(spu.twin()))
                }
            }
        };
        let joins = |(spu, peer): (&SpuId, &Peer)| {
            let progress = self.followers.get(spu)?;
            let fetch = progress.fetched?;
            let has_caught_up = !self.is_late(*spu, now);
            // A full follower joins a set that is too small if that commits a marker, or records that it has already.
            // Retention can free no room until they are committed.
            let helps = !self.acknowledges()
                && !peer.is_future()
                && (progress.level == DiskLevel::ReadOnly || self.is_stopped(*spu))
                && ((has_caught_up && now < self.marker_waits_until)
                    || self.counted_end(fetch.ends) > self.high_watermark);
            let has_deleted = progress.has_deleted(self.deleted_to);
            let ready = !self.term.in_sync.contains(spu)
                && peer.incarnation == Some(fetch.incarnation)
                && ((peer.writable && !self.is_full(*spu) && has_caught_up && has_deleted) || helps)
                && now.saturating_sub(fetch.at) <= self.lag_max
                && !self.lacks(*spu)
                && !self.misses_handover(*spu, now)
                && has_arrived(*spu, peer.kind, fetch)
                && self.counted_end(fetch.ends) >= self.high_watermark.max(self.epoch_start);
            ready.then_some(*spu)
        };
        let joining: BTreeSet<SpuId> = self.term.peers.iter().filter_map(joins).collect();
        if joining.is_empty() {
            return None;
        }
        let name = |spu: &SpuId| match self.term.peers.get(spu).is_some_and(Peer::is_future) {
            true => format!("{} on another volume", spu.twin()),
            false => spu.to_string(),
        };
        let names: Vec<String> = joining.iter().map(name).collect();
        let set = self.term.in_sync.union(&joining).copied().collect();
        Some(self.propose(set, format!("caught up: spu {}", names.join(", "))))
    }

    fn propose(&self, in_sync: BTreeSet<SpuId>, reason: String) -> Proposal {
        Proposal { in_sync, partition_epoch: self.term.partition_epoch, reason }
    }

    /// Returns whether a follower may lack records that are older than `lag_max`.
    fn is_late(&self, spu: SpuId, now: Duration) -> bool {
        let leader_end = self.own_ends().log_end;
        self.followers.get(&spu).is_none_or(|progress| {
            let behind = progress.fetched.is_none_or(|fetch| fetch.ends.log_end < leader_end);
            behind && now.saturating_sub(progress.caught_up_at) > self.lag_max
        })
    }

    /// Returns whether a follower reports that it lacks committed records. They are missing in the middle of
    /// its log, or at the end, if it came back with an old copy of its directory.
    fn lacks(&self, spu: SpuId) -> bool {
        let fetched = self.followers.get(&spu).and_then(|progress| progress.fetched);
        fetched.is_some_and(|fetch| fetch.incomplete || fetch.ends.log_end < self.high_watermark)
    }

    fn is_incomplete(&self, spu: SpuId) -> bool {
        self.followers.get(&spu).and_then(|progress| progress.fetched).is_some_and(|fetch| fetch.incomplete)
    }

    fn is_full(&self, spu: SpuId) -> bool {
        let barred = if self.term.in_reserve { DiskLevel::Failed } else { DiskLevel::ReadOnly };
        self.followers.get(&spu).is_some_and(|progress| progress.level >= barred) || self.is_stopped(spu)
    }

    fn own_counted_end(&self) -> Offset {
        let ends = self.own_ends();
        if self.syncs() { ends.durable_end } else { self.counted_end(ends) }
    }

    fn counted_end(&self, ends: LogEnds) -> Offset {
        if self.term.flush_ack || ends.awaits_sync { ends.durable_end } else { ends.log_end }
    }

    /// Moves the high watermark to the end of the records that all members of the committed set and of a
    /// proposed one have; never back. A set below its minimum commits nothing that any replica lacks. That is why
    /// members that left it stay eligible as leaders.
    fn advance(&mut self) -> bool {
        let bound =
            if self.acknowledges() { Some(self.end_on_members()) } else { self.end_on_all_replicas() };
        let moved = bound > Some(self.high_watermark);
        self.high_watermark = self.high_watermark.max(bound.unwrap_or_default());
        moved
    }

    fn end_on_members(&self) -> Offset {
        let proposed = self.proposed.iter().flat_map(|p| &p.proposal.in_sync);
        let ends = self.term.in_sync.iter().chain(proposed).map(|spu| {
            if *spu == self.term.me {
                return self.own_counted_end();
            }
            let fetched = self.followers.get(spu).and_then(|progress| progress.fetched);
            fetched.map_or(Offset::ZERO, |fetch| self.counted_end(fetch.ends))
        });
        // Before its first comparison a follower may report more records than the leader has. Don't count
        // them.
        ends.min().unwrap_or(Offset::ZERO).min(self.ends.log_end)
    }

    fn follow_assignment(&mut self, now: Duration) {
        let peers = &self.term.peers;
        self.followers.retain(|spu, _| peers.contains_key(spu));
        for (spu, peer) in peers {
            let progress = self.followers.entry(*spu).or_insert(Progress {
                fetched: None,
                caught_up_at: now,
                goal: None,
                level: DiskLevel::Normal,
                room: ReplicaRoom::Enough,
                served: 0,
                registered: peer.incarnation,
                may_object_until: Duration::ZERO,
                offered: None,
                rests: false,
                durable_start: None,
            });
            // The follower's node has restarted since, perhaps with an old copy of its directory.
            progress.fetched = progress.fetched.filter(|fetch| Some(fetch.incarnation) >= peer.incarnation);
            let has_returned =
                std::mem::replace(&mut progress.registered, peer.incarnation) < peer.incarnation;
            if has_returned && progress.fetched.is_none() {
                progress.may_object_until = now + self.lag_max;
            }
        }
    }
}
