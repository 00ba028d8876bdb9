//! `mirror plan`: what would come, what can't, and whether it fits.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_kafka_terms::import;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::topic::KafkaSettings;
use plimsoll_proto::v1::{self, SpuState};
use plimsoll_proto::{copies, group};
use serde::Serialize;

use crate::account::{self, Account, Extras, SourceView};
use crate::acls::BothAcls;
use crate::source::{Layout, catalog};
use crate::standing::Depth;
use crate::{Mirror, MirrorError, settings, topics};

/// The result of [`Mirror::plan`]. Its texts may come from the source.
#[derive(Debug, Default, Serialize)]
pub struct Plan {
    /// Id of the source.
    pub source_cluster: String,
    /// The topics that would come.
    pub topics: Vec<PlannedTopic>,
    /// The groups with commits in these topics.
    pub groups: Vec<String>,
    /// The rules that would be added.
    pub acls: Vec<String>,
    /// Things that can't come, with the reasons.
    pub left_out: Vec<String>,
    /// Copies of each new partition here.
    pub replicas: u32,
    /// The differences that a running mirror will not close by itself.
    pub shortfalls: Account,
    /// Bytes of all replicas of the records that are not here yet, and stay on the disks.
    pub needed_bytes: u64,
    /// Bytes that our disks take before they slow producers down.
    pub room_bytes: u64,
    /// `None` if the source does not tell all sizes.
    pub fits: Option<bool>,
}

/// A topic of a [`Plan`].
#[derive(Debug, Serialize)]
pub struct PlannedTopic {
    /// Its name on both sides.
    pub name: String,
    /// Its number of partitions.
    pub partitions: u32,
    /// Size of one copy on the disks of the source.
    pub bytes: Option<u64>,
    /// The values that differ from our defaults.
    pub settings: KafkaSettings,
}

pub(crate) async fn plan(mirror: &Mirror) -> Result<Plan, MirrorError> {
    let view = SourceView::read_patiently(mirror, false).await?;
    let layout = &view.layout;
    let replicas = copies::default_replicas(copies::members(mirror.client.metadata().spus.values()));
    let mut plan = Plan { source_cluster: layout.cluster_id.clone(), replicas, ..Plan::default() };
    let extras = Extras { depth: Depth::LastRecords, ..Extras::default() };
    plan.shortfalls = Box::pin(account::account(mirror, &view, &extras)).await?.without_passing();
    let needs = Box::pin(add_topics(&mut plan, mirror, layout)).await?;
    let rooms = rooms(&mirror.client.admin().cluster_status().await?);
    plan.room_bytes = rooms.values().flat_map(BTreeMap::values).sum();
    plan.needed_bytes = needs.iter().flatten().map(|need| need.in_all(replicas)).fold(0, u64::saturating_add);
    plan.fits = needs.map(|needs| fits(needs, rooms, replicas as usize));
    for (name, found) in &view.groups {
        if !found
            .commits
            .keys()
            .any(|(topic, _)| plan.topics.binary_search_by(|it| it.name.cmp(topic)).is_ok())
        {
            continue;
        }
        if found.is_queue {
            plan.left_out.push(format!(
                "share group {name}: its settings, and the acknowledgements behind its start offsets"
            ));
        }
        match group::check_name(name) {
            Ok(()) => plan.groups.push(name.clone()),
            Err(error) => plan.left_out.push(format!("group '{name}': {error}")),
        }
    }
    match Box::pin(BothAcls::read(mirror, layout, &BTreeSet::new())).await {
        Ok(found) => {
            plan.acls = found.wanted.iter().map(ToString::to_string).collect();
            plan.left_out.extend(found.refusals);
        }
        Err(error) => plan.left_out.push(error.to_string()),
    }
    plan.left_out.push(
        "passwords, quotas, settings of groups, transactional ids, and --on-pressure of a Plimsoll: no mirror copies them".to_owned(),
    );
    Ok(plan)
}

/// Returns the room that the partitions still need on our disks, if both sides tell all sizes.
async fn add_topics(
    plan: &mut Plan,
    mirror: &Mirror,
    layout: &Layout,
) -> Result<Option<Vec<Need>>, MirrorError> {
    let (found, image) = (topics::compare(mirror, layout), mirror.client.metadata());
    plan.left_out.extend(found.taken.iter().map(|(name, why)| format!("{name}: {why}")));
    plan.left_out.extend(found.orphans.values().map(|orphan| format!("{}: {}", orphan.name, orphan.why)));
    let (defaults, sizes) =
        (MirrorCalls(&mirror.client).defaults().await?, catalog::sizes(&mirror.source, layout).await.ok());
    let (mut needed, mut is_known) = (Vec::new(), sizes.is_some());
    for (name, settings) in catalog::settings(
        &mirror.source,
        layout,
        &[found.missing, topics::names(&found.mirrored)].concat(),
        None,
    )
    .await?
    {
        let Some(theirs) = layout.topics.get(&name) else { continue };
        let (partitions, mut leave_out) =
            (theirs.leaders.len().try_into().unwrap_or(u32::MAX), |what: &str| {
                plan.left_out.push(format!("{name}: {what}"))
            });
        let request = settings.map_err(|error| error.to_string()).and_then(|settings| {
            is_known &= !settings.iter().any(|it| it.name == "remote.storage.enable" && it.value == "true");
            let most = settings::batch_bytes_max(mirror);
            if settings.iter().any(|setting| settings::exceeds(setting, most)) {
                leave_out(&format!("batches above {} MiB, if it has any", most >> 20));
            }
            let (values, stay) = settings::portable(mirror, settings);
            stay.iter().for_each(|setting| leave_out(&format!("the setting {setting}")));
            import::new_topic(partitions, &values, &defaults)
        });
        let Ok(request) = request.inspect_err(|why| leave_out(why)) else { continue };
        if theirs.id.is_nil() {
            leave_out(
                "the source has no id for it, so only its epochs and last records tell if it is made again",
            );
        }
        let (mut config, sizes) =
            (request.config.unwrap_or_default(), sizes.as_ref().and_then(|all| all.get(&name)));
        defaults.fill(&mut config);
        let ours = image.topic_by_name(&name);
        if !ours.and_then(|topic| topic.config).unwrap_or(config).remote_storage {
            for (index, bytes) in sizes.into_iter().flatten() {
                let need = Box::pin(Need::of(mirror, ours, index.cast_unsigned(), *bytes)).await;
                is_known &= need.is_some();
                needed.extend(need);
            }
        }
        let bytes = sizes.map(|all| all.values().copied().fold(0, u64::saturating_add));
        plan.topics.push(PlannedTopic { name, partitions, bytes, settings: request.kafka_settings });
    }
    Ok(is_known.then_some(needed))
}

/// The bytes that one partition still needs for each replica.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Need {
    bytes: u64,
    /// The node and the volume of each replica. Empty for a partition that is not here yet.
    replicas: Vec<(u32, Bytes)>,
}

impl Need {
    /// `None` if our leader does not tell its size.
    async fn of(mirror: &Mirror, ours: Option<&v1::TopicInfo>, index: u32, their_bytes: u64) -> Option<Self> {
        let Some((topic, info)) = ours.and_then(|topic| Some((topic, topic.partitions.get(index as usize)?)))
        else {
            return Some(Self { bytes: their_bytes, replicas: Vec::new() });
        };
        let id = PartitionId { topic_id: TopicId::from_slice(&topic.topic_id).ok()?, index };
        let copied_bytes = mirror.client.partition_ends(id, None).await.ok()?.bytes;
        let replicas =
            info.replicas.iter().map(|replica| (replica.spu_id, replica.volume_id.clone())).collect();
        Some(Self { bytes: their_bytes.saturating_sub(copied_bytes), replicas })
    }

    fn in_all(&self, new_replicas: u32) -> u64 {
        self.bytes.saturating_mul(if self.replicas.is_empty() {
            new_replicas.into()
        } else {
            self.replicas.len() as u64
        })
    }
}

/// The room of each volume, by node and id.
type Rooms = BTreeMap<u32, BTreeMap<Bytes, u64>>;

fn rooms(status: &v1::ClusterStatusResponse) -> Rooms {
    let room = |volume: &v1::VolumeFacts| {
        (volume.volume_id.clone(), volume.free_bytes.saturating_sub(volume.throttle_enter_bytes))
    };
    let of_node = |spu: &v1::SpuStatus| {
        let info = spu.info.as_ref().filter(|info| info.state() == SpuState::Online)?;
        Some((info.spu_id, spu.volumes.iter().map(room).collect()))
    };
    status.spus.iter().filter_map(of_node).collect()
}

/// Partitions that are here grow where they are. Then the largest new ones go to the emptiest volumes of different nodes.
fn fits(mut needs: Vec<Need>, mut rooms: Rooms, replicas: usize) -> bool {
    needs.sort_unstable_by_key(|need| (need.replicas.is_empty(), std::cmp::Reverse(need.bytes)));
    needs.into_iter().all(|Need { bytes, replicas: placed }| {
        let take = |room: &mut u64| room.checked_sub(bytes).map(|left| *room = left).is_some();
        if !placed.is_empty() {
            let mut grows = |(node, volume): &(u32, Bytes)| {
                rooms.get_mut(node).and_then(|it| it.get_mut(volume)).is_some_and(take)
            };
            return bytes == 0 || placed.iter().all(&mut grows);
        }
        let mut best: Vec<_> = rooms.values_mut().filter_map(|node| node.values_mut().max()).collect();
        best.sort_unstable();
        best.len() >= replicas && best.into_iter().rev().take(replicas).all(take)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rooms() -> Rooms {
        let volumes =
            |rooms: &[u64]| (0_u8..).map(|id| Bytes::from(vec![id])).zip(rooms.iter().copied()).collect();
        [(1, volumes(&[1000])), (2, volumes(&[10, 10]))].into()
    }

    #[test]
    fn one_large_disk_does_not_make_up_for_a_small_one() {
        let new = |bytes: &u64| Need { bytes: *bytes, replicas: Vec::new() };
        let fits = |sizes: &[u64]| fits(sizes.iter().map(new).collect(), rooms(), 2);
        assert_eq!([fits(&[10, 5, 5]), fits(&[11]), fits(&[7, 7, 7])], [true, false, false]);
    }

    #[test]
    fn a_copy_that_has_begun_needs_room_where_it_is() {
        let begun = |bytes, node| vec![Need { bytes, replicas: vec![(node, vec![0].into())] }];
        assert_eq!(
            [(11, 1), (11, 2), (10, 2)].map(|(bytes, node)| fits(begun(bytes, node), rooms(), 1)),
            [true, false, true]
        );
    }
}
