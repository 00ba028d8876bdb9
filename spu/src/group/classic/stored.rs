//! A classic group to and from its stored form. Pure.

use std::time::Duration;

use super::{Classic, Member, Phase};
use crate::group::membership::{
    Membership, State, StoredMember, from_ms, read_protocols, to_ms, write_protocols,
};

impl Classic {
    /// Until then the members are not all known, and must not be stored.
    pub(crate) fn come_back_until(&self) -> Option<Duration> {
        self.come_back_until
    }

    /// True if the stored form has changed since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.has_changed)
    }

    pub(crate) fn membership(&self) -> Membership {
        let member = |(id, member): (&String, &Member)| StoredMember {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            client: member.client.clone(),
            host: member.host.clone(),
            session_ms: to_ms(member.session),
            rebalance_ms: to_ms(member.rebalance),
            protocols: write_protocols(&member.protocols),
            assignment: member.assignment.clone(),
            epoch: member.generation,
            ..StoredMember::default()
        };
        let state = match self.phase {
            Phase::Joining { .. } => State::Joining,
            Phase::Syncing { .. } => State::Syncing,
            Phase::Stable => State::Stable,
        };
        Membership {
            state: state.into(),
            epoch: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            members: self.members.iter().map(member).collect(),
        }
    }

    /// Continues a group. All its timeouts begin anew.
    pub(crate) fn restore(stored: Membership, now: Duration) -> Self {
        let state = stored.state();
        let member = |stored: StoredMember| {
            let member = Member {
                instance_id: stored.instance_id,
                client: stored.client,
                host: stored.host,
                session: from_ms(stored.session_ms),
                rebalance: from_ms(stored.rebalance_ms),
                protocols: read_protocols(&stored.protocols),
                assignment: stored.assignment,
                generation: stored.epoch,
                heard_at: now,
                joining: None,
                syncing: None,
            };
            (stored.id, member)
        };
        let mut group = Self {
            generation: stored.epoch,
            protocol_type: stored.protocol_type,
            protocol: stored.protocol,
            leader: stored.leader,
            members: stored.members.into_iter().map(member).collect(),
            ..Self::new(None)
        };
        let until = now + group.rebalance_max();
        group.phase = match state {
            State::Stable => Phase::Stable,
            State::Syncing => Phase::Syncing { until },
            State::Joining | State::Consumer => Phase::Joining { not_before: now, until },
        };
        group
    }
}
