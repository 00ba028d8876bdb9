//! The partitions that the members of groups have, so that a group's lag counts before its first commit. Pure.

use std::collections::BTreeSet;

use plimsoll_proto::ids::PartitionId;
use plimsoll_proto::image::MetadataImage;

use super::classic;
use super::coordinator::Coordinator;
use super::membership::CONSUMER;

/// Each group of consumers that has members, with the partitions of all of them. Share groups are left out.
pub(super) fn assigned<'a>(
    coordinator: &'a Coordinator,
    image: &'a MetadataImage,
) -> impl Iterator<Item = (&'a str, BTreeSet<PartitionId>)> {
    let assigned_here =
        coordinator.groups.iter().filter(|(_, group)| !group.members.is_empty()).map(|(name, group)| {
            (name.as_str(), group.members.keys().flat_map(|id| group.assigned(id)).collect())
        });
    let consumers = coordinator
        .classic
        .iter()
        .filter(|(_, group)| group.protocol_type == CONSUMER && !group.members.is_empty());
    let assigned_by_clients = consumers.map(|(name, group)| {
        let partitions = group.members.keys().flat_map(|id| classic::assigned(group.assignment(id), image));
        (name.as_str(), partitions.collect())
    });
    assigned_here.chain(assigned_by_clients)
}
