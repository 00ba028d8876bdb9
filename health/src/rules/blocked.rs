//! The reason why a consumer group does not read on, with its way out.

use plimsoll_proto::group::{OFFSETS_TOPIC, coordinator_partition};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{GroupAtRisk, GroupObstacle, VolumeFacts};

use super::Picture;
use crate::finding::{Occurrence, Occurrences};
use crate::{Code, Subject, words};

/// The partition that stores the offsets of a group, and the places of its fault, while it refuses commits.
pub(super) fn refusing_store(
    picture: &Picture<'_>,
    group: &str,
    found: &Occurrences,
) -> Option<(String, Vec<Subject>)> {
    let stores = picture.topics.iter().find(|topic| topic.name == OFFSETS_TOPIC && !group.is_empty())?;
    let name =
        format!("{OFFSETS_TOPIC}/{}", coordinator_partition(group, saturate::<u32>(stores.partitions.len())));
    let fault =
        found.all().iter().find(|it| it.code == Code::PartitionBelowMinInSync && it.member.name == name)?;
    Some((name, fault.places.clone()))
}

/// Gives a finding about a group its cause, if a server knows one.
pub(super) fn explain(
    picture: &Picture<'_>,
    group: &GroupAtRisk,
    topic: &str,
    refusing: Option<&(String, Vec<Subject>)>,
    found: &mut Occurrence,
) {
    if let Some((store, places)) = refusing.filter(|_| group.obstacle() != GroupObstacle::NoMembers) {
        found.member.detail += &format!(" It can't commit, because {store} has too few replicas in sync.");
        found.way_out = Some(format!("Bring back the replicas of {store}."));
        found.places.clone_from(places);
        return;
    }
    let remotes = || picture.volumes().filter_map(|(_, facts)| facts.remote.as_ref());
    let (cause, way_out) = match group.obstacle() {
        GroupObstacle::Unspecified => return,
        GroupObstacle::NoMembers => {
            ("It has no members.".to_owned(), "Start its consumers, or delete the group if nobody needs it.")
        }
        GroupObstacle::Rebalances => (
            "It rebalances again and again.".to_owned(),
            "Find the consumer that restarts, or that polls too seldom. More consumers do not help.",
        ),
        GroupObstacle::Transaction => (
            format!("It waits for {}.", transaction(picture, group, topic)),
            "Start that producer again, or abort its transaction (`plimsoll transaction list`).",
        ),
        GroupObstacle::ObjectStore if remotes().any(|remote| !remote.failure.is_empty()) => {
            found.places = vec![Subject::ObjectStore];
            (
                "Its next records are only in the object store, which fails.".to_owned(),
                "Repair the object store.",
            )
        }
        GroupObstacle::Stopped | GroupObstacle::ObjectStore => {
            ("It has stopped committing.".to_owned(), "Find out why its consumers hang, or start them.")
        }
    };
    found.member.detail += &format!(" {cause}");
    found.way_out = Some(way_out.to_owned());
}

fn transaction(picture: &Picture<'_>, group: &GroupAtRisk, topic: &str) -> String {
    let volumes = picture.volumes().map(|(_, facts)| facts);
    let blocking = volumes.filter(|facts| waiting(facts, &group.topic_id).any(|name| name == group.group));
    let open =
        blocking.flat_map(|facts| &facts.open_transactions).filter(|open| open.topic_id == group.topic_id);
    match open.max_by_key(|open| open.age_ms) {
        Some(open) => format!(
            "the transaction of producer {} in {topic}/{}, which has been open for {}",
            open.producer_id,
            open.partition,
            words::span(open.age_ms)
        ),
        None => "an open transaction".to_owned(),
    }
}

/// The groups that wait for a transaction in a topic on this volume.
pub(super) fn waiting<'a>(facts: &'a VolumeFacts, topic_id: &'a [u8]) -> impl Iterator<Item = &'a str> {
    let blocked = facts.groups.iter().filter(|group| group.obstacle() == GroupObstacle::Transaction);
    blocked.filter(move |group| group.topic_id == topic_id).map(|group| group.group.as_str())
}
