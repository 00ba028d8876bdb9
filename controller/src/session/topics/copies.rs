//! The number of replicas of topics: the cluster's default, and requests that raise the number.

use std::sync::Arc;

use plimsoll_proto::copies::{LEFT_TO_CLUSTER, default_replicas};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{SpuId, TopicId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, entry::Change};

use super::{alter, lifecycle};
use crate::cluster::{ClusterState, Duty, Mismatch, Outcome, Partition, REPLICAS_MAX, SpuState, Topic};
use crate::placement::{self, Facts, Layout, NoPlacement};
use crate::session::answer;
use crate::session::shared::Shared;

/// The number that a request gives, or the cluster's default for 0.
pub(crate) fn or_default(state: &ClusterState, replicas: u32) -> u32 {
    if replicas == 0 { default_replicas(state.members()) } else { replicas }
}

/// True if too few nodes have room, and others will soon report or be judged: they are joining, or they count as online
/// without a recent report, as after an election of controllers.
pub(crate) fn awaits_reports(state: &ClusterState, facts: &Facts, replicas: u32) -> bool {
    let is_due = |id: SpuId, node: SpuState| {
        node == SpuState::Joining || node == SpuState::Online && facts.keys().all(|(spu, _)| *spu != id)
    };
    state.spus().iter().any(|(id, spu)| spu.duty == Duty::Serving && is_due(*id, spu.state))
        && u32::try_from(placement::ready_nodes(state, facts).len())
            .is_ok_and(|ready| ready < or_default(state, replicas))
}

/// The refusal of a placement.
pub(crate) fn no_placement(shared: &Shared, error: &NoPlacement) -> ErrorDetail {
    ErrorDetail::not_written(Reason::NoPlacement, error.to_string()).retry_after(shared.settings.facts_fresh)
}

/// Raises the number of replicas of a topic.
pub(crate) async fn add(
    shared: &Shared,
    request: v1::AddReplicasRequest,
) -> Result<v1::AddReplicasResponse, ErrorDetail> {
    let name = lifecycle::name(&request.name)?;
    shared.room_to_grow()?;
    for _ in 0..alter::ATTEMPTS {
        let view = shared.current().await?;
        let state = &view.state;
        let (id, topic) = state.topic_by_name(name.as_str()).ok_or_else(|| lifecycle::unknown(&name))?;
        let (before, total) = (topic.config.replicas, total(state, topic, request.total)?);
        let lacking: usize = topic.partitions.iter().map(|partition| partition.lacks(total)).sum();
        let added = saturate::<u32>(lacking);
        let response = |version| v1::AddReplicasResponse { before, total, added, version };
        if added == 0 && total == before {
            return Ok(response(state.version().0));
        }
        none_moves(topic, total)?;
        let placed = placement::additions(shared.layout(state), id, topic, total);
        let placed = placed.map_err(|error| no_placement(shared, &error))?;
        if request.dry_run {
            return Ok(response(state.version().0));
        }
        let entry = v1::AddReplicasEntry { topic_id: id.to_bytes(), total, added: placed };
        let proposed = shared.propose(Change::AddReplicas(entry)).await?;
        match proposed.applied {
            Outcome::Changed(_) => return Ok(response(proposed.index)),
            Outcome::NoOp(mismatch @ Mismatch::Malformed) => return Err(answer::mismatch(mismatch)),
            // The topic has changed since the plan was made. The next attempt finds out how.
            Outcome::NoOp(_) => {}
        }
    }
    Err(alter::busy())
}

fn total(state: &ClusterState, topic: &Topic, asked: u32) -> Result<u32, ErrorDetail> {
    let has = topic.config.replicas;
    match asked {
        0 => Ok(or_default(state, 0).max(has)),
        _ if (has..=REPLICAS_MAX).contains(&asked) => Ok(asked),
        _ => Err(answer::invalid(format!(
            "the topic has {has} replicas and can have up to {REPLICAS_MAX}; for fewer, move its partitions with `plimsoll partition reassign`"
        ))),
    }
}

fn none_moves(topic: &Topic, total: u32) -> Result<(), ErrorDetail> {
    let mut partitions = topic.partitions.iter();
    match partitions.position(|partition| partition.reassignment.is_some() && partition.lacks(total) > 0) {
        None => Ok(()),
        Some(index) => Err(ErrorDetail::not_written(
            Reason::ExpectationFailed,
            format!(
                "partition {}/{index} is being moved; wait until the move has ended, or cancel it",
                topic.name
            ),
        )),
    }
}

/// True if nobody has chosen the number or the nodes of the topic's replicas.
fn is_left_to_cluster(topic: &Topic) -> bool {
    let has_no_number =
        topic.inherited.as_ref().is_some_and(|defaults| defaults.values.contains_key(LEFT_TO_CLUSTER));
    (has_no_number || topic.name == OFFSETS_TOPIC)
        && !topic.partitions.iter().any(|partition| partition.is_placed_by_hand)
}

/// Returns the entry that gives the default number of replicas to a topic that has fewer, and whose number nobody chose.
///
/// Topics grow one after the other, because a replica that is still empty claims no room in the layout.
pub(crate) fn due_growth(state: &ClusterState, layout: impl FnOnce() -> Layout) -> Option<Change> {
    let total = or_default(state, 0);
    let topics = || state.topics().iter().filter(|(_, topic)| is_left_to_cluster(topic));
    let mut few = topics().filter(|(_, topic)| topic.config.replicas < total).peekable();
    let is_copying = |partition: &Partition| {
        let mut outside =
            partition.replicas.iter().filter(|replica| !partition.in_sync.contains(&replica.spu));
        outside.any(|replica| state.takes_part(replica.spu, replica.volume))
    };
    if few.peek().is_none() || topics().any(|(_, topic)| topic.partitions.iter().any(is_copying)) {
        return None;
    }
    let layout = layout();
    few.find_map(|(id, topic)| {
        let added = placement::additions_with_room(layout.clone(), *id, topic, total)?;
        Some(Change::AddReplicas(v1::AddReplicasEntry { topic_id: id.to_bytes(), total, added }))
    })
}

/// Returns the entry that raises `min_in_sync` of the internal topic after it got more replicas. Users can't alter that
/// topic. The entry waits until all replicas are in sync, so that it stops no commits.
fn offsets_minimum(state: &ClusterState) -> Option<Change> {
    let (id, topic) = state.topic_by_name(OFFSETS_TOPIC)?;
    let min_in_sync = default_replicas(topic.config.replicas) - 1;
    let replicas = usize::try_from(topic.config.replicas).ok()?;
    let caught_up = || topic.partitions.iter().all(|partition| partition.in_sync.len() >= replicas);
    (min_in_sync > topic.config.min_in_sync && caught_up()).then(|| new_minimum(id, topic, min_in_sync))
}

/// Returns the entries that let minimums follow the numbers of replicas.
pub(crate) fn due_minimums(state: &ClusterState) -> impl Iterator<Item = Change> {
    let due = |(id, topic): (&TopicId, &Arc<Topic>)| Some(new_minimum(*id, topic, topic.due_minimum()?));
    offsets_minimum(state).into_iter().chain(state.topics().iter().filter_map(due))
}

fn new_minimum(id: TopicId, topic: &Topic, min_in_sync: u32) -> Change {
    // A user may choose the present minimum meanwhile, which changes only these settings.
    let same = v1::KafkaSettingsChange {
        expected: topic.kafka_settings.clone(),
        wanted: topic.kafka_settings.clone(),
    };
    Change::AlterTopic(v1::AlterTopicEntry {
        topic_id: id.to_bytes(),
        expected: Some(topic.config),
        config: Some(v1::TopicConfig { min_in_sync, ..topic.config }),
        kafka_settings: Some(same),
        is_spill: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{Cluster, TOPIC};

    #[test]
    fn the_minimum_of_the_internal_topic_rises_when_its_new_replicas_have_caught_up() {
        let mut cluster = Cluster::of(3);
        cluster.create_topic(OFFSETS_TOPIC, TOPIC, &[&[1]], 1);
        assert_eq!(offsets_minimum(&cluster.state), None);
        let topic = cluster.state.topic(TOPIC).unwrap();
        let added =
            placement::additions(placement::testing::layout(&cluster, &Facts::new()), TOPIC, topic, 3)
                .unwrap();
        cluster.done(Change::AddReplicas(v1::AddReplicasEntry {
            topic_id: TOPIC.to_bytes(),
            total: 3,
            added,
        }));
        cluster.done(Change::SetInSync(cluster.in_sync(&[1, 2])));
        assert_eq!(offsets_minimum(&cluster.state), None);
        cluster.done(Change::SetInSync(cluster.in_sync(&[1, 2, 3])));
        cluster.done(offsets_minimum(&cluster.state).unwrap());
        assert_eq!(cluster.state.topic(TOPIC).unwrap().config.min_in_sync, 2);
        assert_eq!(offsets_minimum(&cluster.state), None);
    }
}
