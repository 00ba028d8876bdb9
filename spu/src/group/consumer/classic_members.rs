//! Members of the classic protocol in a consumer group, while an application changes its protocol. Pure.
//!
//! The coordinator plays the leader for them. Each one rebalances alone: a heartbeat asks it to join again, its join
//! reports its partitions, and its sync gets the new ones. Its generation is its member epoch.

use std::time::Duration;

use bytes::Bytes;
use plimsoll_proto::image::MetadataImage;

use super::Consumers;
use super::member::Member;
use crate::group::classic::{JoinRequest, Joined, Refusal, Subscription, SyncRequest, write_assignment};
use crate::group::group::Group;
use crate::group::kafka_groups::KafkaMember;
use crate::group::membership::CONSUMER;

impl Member {
    /// Its partitions in the classic form, at the version of its subscription.
    pub(super) fn assignment(&self, image: &MetadataImage) -> Bytes {
        let subscription =
            self.protocols.first().and_then(|(_, bytes)| Subscription::read(bytes.clone(), image));
        write_assignment(subscription.map_or(0, |read| read.version), self.assigned.keys(), image)
    }
}

impl Consumers {
    /// Takes a JoinGroup.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(crate) fn join(
        &mut self,
        group: &mut Group,
        asked: JoinRequest,
        now: Duration,
        image: &MetadataImage,
    ) -> Result<Joined, Refusal> {
        let instance = asked.instance_id.as_deref();
        let (protocol, subscription) = self.agree(&asked, image).ok_or(Refusal::InconsistentProtocol)?;
        let id = match asked.member_id.as_str() {
            "" if asked.needs_id && instance.is_none() => {
                return Err(Refusal::MemberIdRequired(asked.new_id));
            }
            "" => asked.new_id.clone(),
            id if self.rival(id, instance).is_some() => return Err(Refusal::Fenced),
            id => id.to_owned(),
        };
        self.make_place(group, &id, instance)?;
        if group.wait_until.is_some() && !self.members.contains_key(&id) {
            self.adopt(group, &id, 0, &subscription.owned).map_err(|_| Refusal::UnknownMember)?;
        }
        group.admit(
            &id,
            &asked.client,
            asked.instance_id.clone(),
            subscription.topics.clone(),
            asked.session,
            now,
        );
        let member = self.members.entry(id.clone()).or_default();
        member.begin_anew();
        member.instance_id = asked.instance_id;
        member.host = asked.host;
        member.rebalance = asked.rebalance;
        member.names = subscription.topics;
        member.protocols = asked.protocols;
        self.due.remove(&id);
        self.has_changed = true;
        self.retarget(group, now, image);
        let told = self.reconcile(group, &id, 0, Some(&subscription.owned), now)?;
        Ok(Joined {
            keeps_assignment: false,
            generation: told.epoch,
            protocol_type: CONSUMER.to_owned(),
            protocol,
            leader: String::new(),
            member_id: id,
            members: Vec::new(),
        })
    }

    /// The protocol and the subscription of a joining member. The classic members must have a protocol in common, because
    /// their group may become a classic one again.
    fn agree(&self, asked: &JoinRequest, image: &MetadataImage) -> Option<(String, Subscription)> {
        let others =
            || self.members.iter().filter(|(id, other)| **id != asked.member_id && other.is_classic());
        let is_common =
            |name: &String| others().all(|(_, other)| other.protocols.iter().any(|(has, _)| has == name));
        let agrees =
            asked.protocol_type == CONSUMER && asked.protocols.iter().any(|(name, _)| is_common(name));
        let (name, subscription) = asked.protocols.first().filter(|_| agrees)?;
        Some((name.clone(), Subscription::read(subscription.clone(), image)?))
    }

    /// Takes a SyncGroup.
    ///
    /// # Errors
    /// [`Refusal`].
    pub(crate) fn sync(
        &self,
        group: &mut Group,
        asked: SyncRequest,
        now: Duration,
        image: &MetadataImage,
    ) -> Result<Bytes, Refusal> {
        let asking =
            KafkaMember { id: asked.member_id, instance_id: asked.instance_id, generation: asked.generation };
        Ok(self.classic_member(group, &asking, now)?.assignment(image))
    }

    /// Takes a Heartbeat.
    ///
    /// # Errors
    /// `RebalanceInProgress` asks the member to join again.
    pub(crate) fn beat(
        &mut self,
        group: &mut Group,
        asking: &KafkaMember,
        now: Duration,
    ) -> Result<(), Refusal> {
        let member = self.classic_member(group, asking, now)?;
        group.grant_to(&asking.id);
        let has_more =
            group.assigned(&asking.id).iter().any(|partition| !member.assigned.contains_key(partition));
        let target = group.target(&asking.id);
        let has_less =
            group.wait_until.is_none() && member.held().iter().any(|partition| !target.contains(partition));
        if member.epoch == self.epoch && member.revoking.is_empty() && !has_more && !has_less {
            return Ok(());
        }
        let due = now + member.rebalance;
        self.due.entry(asking.id.clone()).or_insert(due);
        Err(Refusal::RebalanceInProgress)
    }

    /// Finds the classic member behind a request, and notes its sign of life.
    fn classic_member(
        &self,
        group: &mut Group,
        asking: &KafkaMember,
        now: Duration,
    ) -> Result<&Member, Refusal> {
        match self.member(&asking.id, asking.instance_id.as_deref()) {
            Ok(member) if !member.is_classic() => Err(Refusal::UnknownMember),
            Ok(member) if member.epoch != asking.generation => Err(Refusal::IllegalGeneration),
            Ok(member) => {
                group.hear(&asking.id, now);
                Ok(member)
            }
            Err(Refusal::UnknownMember) if group.wait_until.is_some() => Err(Refusal::RebalanceInProgress),
            Err(refusal) => Err(refusal),
        }
    }
}
