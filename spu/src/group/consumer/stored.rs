//! A consumer group to and from its stored form, and to and from the stored form of a classic group. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;

use super::member::Member;
use super::{Consumers, FIRST_EPOCH};
use crate::group::assign::Assignor;
use crate::group::classic::{Subscription, read_assignment};
use crate::group::group::Group;
use crate::group::membership::{
    CONSUMER, Membership, State, StoredMember, from_ms, read_owned, read_protocols, to_ms, write_owned,
    write_protocols,
};

impl Consumers {
    pub(crate) fn membership(&self, group: &Group) -> Membership {
        let store = |(id, member): (&String, &Member)| {
            let common = group.members.get(id)?;
            Some(StoredMember {
                id: id.clone(),
                instance_id: member.instance_id.clone(),
                client: common.client.clone(),
                host: member.host.clone(),
                session_ms: to_ms(common.session),
                rebalance_ms: to_ms(member.rebalance),
                protocols: write_protocols(&member.protocols),
                assignment: bytes::Bytes::new(),
                epoch: Some(member.epoch),
                previous_epoch: member.previous_epoch,
                rack: member.rack.clone(),
                names: member.names.iter().cloned().collect(),
                pattern: member.pattern.clone(),
                matched: common.topics.difference(&member.names).cloned().collect(),
                assignor: member.assignor.map_or("", Assignor::name).to_owned(),
                assigned: write_owned(&member.assigned),
                revoking: write_owned(&member.revoking),
            })
        };
        Membership {
            state: State::Consumer.into(),
            epoch: self.epoch,
            protocol_type: CONSUMER.to_owned(),
            members: self.members.iter().filter_map(store).collect(),
            ..Membership::default()
        }
    }

    /// Continues a group, and enters its members into the new `group`. All timeouts begin anew.
    pub(crate) fn restore(stored: Membership, group: &mut Group, now: Duration) -> Self {
        let mut this = Self { epoch: stored.epoch.max(FIRST_EPOCH), ..Self::new() };
        for one in stored.members {
            let member = Member {
                instance_id: one.instance_id,
                rack: one.rack,
                host: one.host,
                epoch: one.epoch.unwrap_or(stored.epoch),
                previous_epoch: one.previous_epoch,
                rebalance: from_ms(one.rebalance_ms),
                names: one.names.into_iter().collect(),
                pattern: one.pattern,
                assignor: Assignor::named(&one.assignor),
                protocols: read_protocols(&one.protocols),
                assigned: read_owned(&one.assigned),
                revoking: read_owned(&one.revoking),
            };
            let topics = member.names.iter().cloned().chain(one.matched).collect();
            group.admit(
                &one.id,
                &one.client,
                member.instance_id.clone(),
                topics,
                from_ms(one.session_ms),
                now,
            );
            group.hold(&one.id, &member.held());
            this.members.insert(one.id, member);
        }
        group.set_assignor(this.assignor());
        this
    }

    /// Turns the members of a classic group into those of a consumer group. `None` if they are no plain consumers: only
    /// their own leader can make their assignments.
    pub(crate) fn upgrade(mut stored: Membership, image: &MetadataImage) -> Option<Membership> {
        if !stored.members.is_empty() && stored.protocol_type != CONSUMER {
            return None;
        }
        let parts = stored.members.iter().map(|member| read_assignment(member.assignment.clone(), image));
        let parts: Vec<BTreeSet<PartitionId>> = parts.collect::<Option<_>>()?;
        let mut taken: BTreeSet<PartitionId> = parts.iter().flatten().copied().collect();
        for (member, assigned) in stored.members.iter_mut().zip(parts) {
            let (_, subscription) = read_protocols(&member.protocols).into_iter().next()?;
            let subscription = Subscription::read(subscription, image)?;
            let since = member.epoch.unwrap_or(stored.epoch);
            // A cooperative member still reads the partitions that the last assignment has taken from it.
            let revoking = subscription.owned.into_iter().filter(|partition| taken.insert(*partition));
            member.revoking = write_owned(&revoking.map(|partition| (partition, since)).collect());
            member.assigned =
                write_owned(&assigned.into_iter().map(|partition| (partition, since)).collect());
            member.names = subscription.topics.into_iter().collect();
        }
        Some(stored)
    }

    /// If only classic members are left, returns them as a classic group that is about to rebalance.
    pub(crate) fn downgrade(&self, group: &Group, image: &MetadataImage) -> Option<Membership> {
        let are_all = self.members.len() == group.members.len() && group.wait_until.is_none();
        if self.members.is_empty() || !are_all || !self.members.values().all(Member::is_classic) {
            return None;
        }
        let mut stored = Membership { state: State::Joining.into(), ..self.membership(group) };
        for (one, member) in stored.members.iter_mut().zip(self.members.values()) {
            one.assignment = member.assignment(image);
        }
        Some(stored)
    }
}
