//! Finds nodes that send heartbeats, but that other nodes can't reach, for example because of a stale DNS entry. Pure.
//!
//! Only reports count, never silence: a follower must say that it gets no connection, while both nodes are heard.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, SpuId};
use plimsoll_proto::numbers::saturate;

use super::{LeaderMove, is_complete, rank};
use crate::cluster::{ClusterState, SpuState};

/// Time for which a complaint must last. A follower tries again within a second, so it withdraws an outdated one sooner.
const COMPLAINT_MIN: Duration = Duration::from_millis(2500);

/// Reason of the move away from a leader that its followers can't reach.
pub const UNREACHED: &str = "its followers can't reach the leader";

/// The last finding about one run of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Finding {
    incarnation: Incarnation,
    /// The nodes that did not reach it. Empty if all did.
    witnesses: BTreeSet<SpuId>,
}

/// The knowledge of one leading controller.
#[derive(Debug, Default)]
pub struct Reach {
    /// By leader and follower: the start of the complaint.
    complaints: BTreeMap<(SpuId, SpuId), Duration>,
    findings: BTreeMap<SpuId, Finding>,
}

impl Reach {
    /// `heard` has the nodes that have just sent a heartbeat, each with the leaders that it can't reach.
    pub fn hear(&mut self, heard: &BTreeMap<SpuId, Vec<SpuId>>, now: Duration) {
        let named = heard
            .iter()
            .flat_map(|(follower, leaders)| leaders.iter().map(move |leader| (*leader, *follower)));
        let named = named.filter(|(leader, follower)| leader != follower && heard.contains_key(leader));
        self.complaints =
            named.map(|pair| (pair, self.complaints.get(&pair).copied().unwrap_or(now))).collect();
    }

    /// Returns a move for each partition that its leader stops, and that its followers could serve without it.
    pub fn give_way(&mut self, state: &ClusterState, now: Duration) -> Vec<LeaderMove> {
        let lasts = |leader, follower| {
            self.complaints
                .get(&(leader, follower))
                .is_some_and(|since| now.saturating_sub(*since) >= COMPLAINT_MIN)
        };
        if !self.complaints.keys().any(|(leader, follower)| lasts(*leader, *follower)) {
            return Vec::new();
        }
        let (mut moves, mut found) = (Vec::new(), BTreeMap::new());
        for (id, topic, partition) in state.partitions() {
            let Some((leader, incarnation)) = partition.leader else { continue };
            let live =
                || partition.replicas.iter().filter(|replica| state.spus().state(replica.spu).is_live());
            let cut_off: BTreeSet<SpuId> =
                live().map(|replica| replica.spu).filter(|spu| lasts(leader, *spu)).collect();
            let minimum = saturate::<usize>(topic.config.min_in_sync);
            if cut_off.len() < minimum || live().count() - cut_off.len() >= minimum {
                continue;
            }
            let successors = live().filter(|replica| {
                let is_named =
                    cut_off.iter().any(|other| self.complaints.contains_key(&(replica.spu, *other)));
                cut_off.contains(&replica.spu)
                    && is_complete(state, partition, replica)
                    && !is_named
                    && !self.is_unreached(state, replica.spu)
            });
            if let Some(to) = successors.map(|replica| replica.spu).min_by_key(|spu| rank(state, *spu)) {
                moves.push(LeaderMove { partition: id, to, reason: UNREACHED, former_leaves: true });
                found.insert(leader, Finding { incarnation, witnesses: cut_off });
            }
        }
        self.findings.extend(found);
        moves
    }

    /// The online nodes that are not known to be reachable, each with the nodes that did not reach it.
    pub fn to_probe<'a>(&'a self, state: &'a ClusterState) -> impl Iterator<Item = (SpuId, BTreeSet<SpuId>)> {
        let online =
            state.spus().iter().filter(|(_, node)| node.state == SpuState::Online).map(|(spu, _)| *spu);
        let unproven = online.filter(|spu| !self.is_reached(state, *spu));
        unproven.map(|spu| (spu, self.finding(state, spu).map(|it| it.witnesses.clone()).unwrap_or_default()))
    }

    /// Takes the result of a probe. `failed` has the nodes that answered, and did not reach this run of the node.
    pub fn probed(&mut self, (spu, incarnation): (SpuId, Incarnation), failed: BTreeSet<SpuId>) {
        self.findings.insert(spu, Finding { incarnation, witnesses: failed });
    }

    /// The nodes that do not reach this one: by a complaint that lasts, or in the last probe.
    pub fn unreached_by(&self, state: &ClusterState, spu: SpuId, now: Duration) -> BTreeSet<SpuId> {
        let complaints = self.complaints.range((spu, SpuId(0))..=(spu, SpuId(u32::MAX)));
        let lasting = complaints.filter(|(_, since)| now.saturating_sub(**since) >= COMPLAINT_MIN);
        let witnesses = self.finding(state, spu).into_iter().flat_map(|finding| &finding.witnesses);
        lasting.map(|((_, follower), _)| *follower).chain(witnesses.copied()).collect()
    }

    /// True if leaderships may return to this node.
    pub fn is_reached(&self, state: &ClusterState, spu: SpuId) -> bool {
        self.finding(state, spu).is_some_and(|finding| finding.witnesses.is_empty())
    }

    fn is_unreached(&self, state: &ClusterState, spu: SpuId) -> bool {
        self.finding(state, spu).is_some_and(|finding| !finding.witnesses.is_empty())
    }

    fn finding(&self, state: &ClusterState, spu: SpuId) -> Option<&Finding> {
        self.findings.get(&spu).filter(|finding| Some(finding.incarnation) == state.spus().incarnation(spu))
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::Cluster;

    /// Each heard node with the leaders that it names.
    type Heard<'a> = &'a [(u32, &'a [u32])];
    const CUT_OFF: Heard<'_> = &[(1, &[]), (2, &[1]), (3, &[1])];

    /// The successors after these reports, which come once a second.
    fn successors(reach: &mut Reach, cluster: &Cluster, reports: &[Heard<'_>]) -> Vec<u32> {
        let mut moves = Vec::new();
        for (second, heard) in (0..).zip(reports) {
            let heard =
                heard.iter().map(|(spu, named)| (SpuId(*spu), named.iter().copied().map(SpuId).collect()));
            reach.hear(&heard.collect(), Duration::from_secs(second));
            moves = reach.give_way(&cluster.state, Duration::from_secs(second));
        }
        moves.iter().map(|it| it.to.0).collect()
    }

    #[test]
    fn a_leader_gives_way_only_after_lasting_complaints_of_enough_followers_while_it_is_heard() {
        let (one, silent): (Heard<'_>, Heard<'_>) =
            (&[(1, &[]), (2, &[1]), (3, &[])], &[(2, &[1]), (3, &[1])]);
        let all_apart: Heard<'_> = &[(1, &[]), (2, &[1, 3]), (3, &[1, 2])];
        for (reports, expected) in [
            (&[CUT_OFF; 4][..], &[2][..]),
            (&[CUT_OFF; 3], &[]),
            (&[one; 4], &[]),
            (&[silent, silent, silent, CUT_OFF, CUT_OFF], &[]),
            (&[CUT_OFF, CUT_OFF, one, CUT_OFF], &[]),
            (&[all_apart; 4], &[]),
        ] {
            assert_eq!(
                successors(&mut Reach::default(), &Cluster::with_topic(), reports),
                expected,
                "{reports:?}"
            );
        }
    }

    #[test]
    fn a_cut_link_is_known_when_the_complaint_lasts_or_a_probe_fails() {
        let (mut reach, cluster) = (Reach::default(), Cluster::with_topic());
        let one: Heard<'_> = &[(1, &[]), (2, &[]), (3, &[1])];
        let unreached_by = |reach: &Reach, spu, second| {
            Vec::from_iter(reach.unreached_by(&cluster.state, SpuId(spu), Duration::from_secs(second)))
        };
        successors(&mut reach, &cluster, &[one; 3]);
        assert_eq!(unreached_by(&reach, 1, 2), []);
        assert_eq!(unreached_by(&reach, 1, 3), [SpuId(3)]);
        assert_eq!(unreached_by(&reach, 2, 3), []);
        reach.probed((SpuId(2), Incarnation(cluster.incarnation(2))), [SpuId(1)].into());
        assert_eq!(unreached_by(&reach, 2, 3), [SpuId(1)]);
    }

    #[test]
    fn only_a_follower_with_all_committed_records_takes_over() {
        let mut cluster = Cluster::with_topic();
        cluster.done(Change::SetInSync(cluster.in_sync(&[1, 3])));
        cluster.done(Change::SetInSync(cluster.in_sync(&[1])));
        assert_eq!(successors(&mut Reach::default(), &cluster, &[CUT_OFF; 4]), [3]);
    }

    #[test]
    fn leaderships_return_to_a_node_only_after_others_have_reached_its_present_run() {
        let (mut reach, mut cluster) = (Reach::default(), Cluster::with_topic());
        let run = |cluster: &Cluster| (SpuId(1), Incarnation(cluster.incarnation(1)));
        assert!(!reach.is_reached(&cluster.state, SpuId(1)));
        reach.probed(run(&cluster), BTreeSet::new());
        assert!(reach.is_reached(&cluster.state, SpuId(1)));
        successors(&mut reach, &cluster, &[CUT_OFF; 4]);
        assert_eq!(reach.to_probe(&cluster.state).next(), Some((SpuId(1), [SpuId(2), SpuId(3)].into())));
        reach.probed(run(&cluster), BTreeSet::new());
        cluster.register_as(1, 2, &[]);
        assert!(!reach.is_reached(&cluster.state, SpuId(1)));
    }
}
