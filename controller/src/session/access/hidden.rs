//! The one filter for reports about the whole cluster. It takes out the names that the caller may not see, and leaves every
//! figure, so a fault or a loss counts for each caller alike. The writers of a topic are hidden with the topic.

use plimsoll_health::Subject;
use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::{self, Operation};

use crate::cluster::ClusterState;
use crate::notify::{WATCHDOG, is_finding};

fn sees_group(scope: &Scope, group: &str) -> bool {
    scope.allows(Operation::Describe, Resource::Group(group))
}

fn is_admin(scope: &Scope) -> bool {
    scope.allows(Operation::Admin, Resource::Cluster)
}

pub(crate) fn filter_status(status: &mut v1::ClusterStatusResponse, state: &ClusterState, scope: &Scope) {
    let sees_topic = |topic_id: &[u8]| {
        let topic = TopicId::from_slice(topic_id).ok().and_then(|id| state.topic(id));
        topic.is_some_and(|topic| scope.sees(&topic.name))
    };
    let hide = |group: &mut String| {
        if !sees_group(scope, group) {
            group.clear();
        }
    };
    for spu in &mut status.spus {
        spu.process
            .iter_mut()
            .flat_map(|process| &mut process.queues)
            .for_each(|queue| hide(&mut queue.group));
        for facts in &mut spu.volumes {
            facts.groups.iter_mut().for_each(|at_risk| hide(&mut at_risk.group));
            facts.held_topics.iter_mut().for_each(|held| hide(&mut held.group));
            facts.clients.retain(|writers| sees_topic(&writers.topic_id));
            // This text may name any topic of the back-up.
            if let Some(remote) =
                facts.remote.as_mut().filter(|it| !it.recovery_obstacle.is_empty() && !is_admin(scope))
            {
                "only an administrator may see the reason".clone_into(&mut remote.recovery_obstacle);
            }
        }
    }
}

/// The reason of a finding may name any topic or group, so only administrators get it.
pub(crate) fn filter_alert(alert: &mut v1::Alert, scope: &Scope) {
    let stand_in = match Subject::parse(&alert.subject) {
        Some(Subject::Topic(topic)) if !scope.sees(&topic) => Some("a topic"),
        Some(Subject::Group(group)) if !sees_group(scope, &group) => Some("a group"),
        _ => None,
    };
    if stand_in.is_some() || (is_finding(alert) && alert.code != WATCHDOG && !is_admin(scope)) {
        alert.reason.clear();
    }
    if let Some(stand_in) = stand_in {
        stand_in.clone_into(&mut alert.subject);
    }
}
