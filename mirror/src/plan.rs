//! `mirror plan`: what would come, what can't, and whether it fits.

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_kafka_terms::import;
use plimsoll_proto::topic::{BATCH_BYTES, KafkaSettings};
use plimsoll_proto::v1::{self, SpuState};
use plimsoll_proto::{copies, group};
use serde::Serialize;

use crate::source::{Layout, catalog, groups};
use crate::topics::{self, TAKEN};
use crate::{Mirror, MirrorError, acls};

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
    /// Bytes of all replicas of the topics that are not here yet, and stay on the disks.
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
    let layout = mirror.source.layout().await?;
    topics::check_clusters(mirror, &layout)?;
    let replicas = copies::default_replicas(copies::members(mirror.client.metadata().spus.values()));
    let mut plan = Plan { source_cluster: layout.cluster_id.clone(), replicas, ..Plan::default() };
    let sizes = Box::pin(add_topics(&mut plan, mirror, &layout)).await?;
    let rooms = rooms(&mirror.client.admin().cluster_status().await?);
    plan.room_bytes = rooms.iter().flatten().sum();
    plan.needed_bytes =
        sizes.iter().flatten().copied().fold(0, u64::saturating_add).saturating_mul(replicas.into());
    plan.fits = sizes.map(|sizes| fits(sizes, rooms, replicas as usize));
    for (name, found) in groups::read(&mirror.source, &layout, false).await? {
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
        match group::check_name(&name) {
            Ok(()) => plan.groups.push(name),
            Err(error) => plan.left_out.push(format!("group '{name}': {error}")),
        }
    }
    match Box::pin(acls::translate(mirror, &layout)).await {
        Ok(found) => {
            plan.acls = found.rules.iter().map(ToString::to_string).collect();
            plan.left_out.extend(found.refusals);
        }
        Err(error) => plan.left_out.push(error.to_string()),
    }
    plan.left_out.push(
        "passwords, quotas, settings of groups, and transactional ids: no mirror copies them".to_owned(),
    );
    Ok(plan)
}

/// Returns the sizes of the new partitions that stay on our disks, if the source tells all.
async fn add_topics(
    plan: &mut Plan,
    mirror: &Mirror,
    layout: &Layout,
) -> Result<Option<Vec<u64>>, MirrorError> {
    let (found, image) = (topics::compare(mirror, layout), mirror.client.metadata());
    plan.left_out
        .extend(found.taken.iter().map(|name| format!("{name}: {TAKEN}")).chain(found.orphans.into_values()));
    let (defaults, sizes) =
        (MirrorCalls(&mirror.client).defaults().await?, catalog::sizes(&mirror.source, layout).await.ok());
    let (mut needed, mut is_known) = (Vec::new(), sizes.is_some());
    for (name, settings) in
        catalog::settings(&mirror.source, layout, &[found.missing, topics::names(&found.mirrored)].concat())
            .await?
    {
        let Some(theirs) = layout.topics.get(&name) else { continue };
        let (partitions, mut leave_out) =
            (theirs.leaders.len().try_into().unwrap_or(u32::MAX), |what: &str| {
                plan.left_out.push(format!("{name}: {what}"))
            });
        let request = settings.map_err(|error| error.to_string()).and_then(|settings| {
            is_known &= !settings.iter().any(|it| it.name == "remote.storage.enable" && it.value == "true");
            let (values, stay) = topics::portable(settings);
            stay.iter().for_each(|setting| leave_out(&format!("the setting {setting}")));
            if values.get("max.message.bytes").and_then(|it| it.parse().ok()) > Some(*BATCH_BYTES.end()) {
                leave_out("batches above 16 MiB, if it has any");
            }
            import::new_topic(partitions, &values, &defaults, image.feature_level)
        });
        let Ok(request) = request.inspect_err(|why| leave_out(why)) else { continue };
        if theirs.id.is_nil() {
            leave_out("the source has no id for it, so the mirror may not notice if it is made again");
        }
        let (mut config, sizes) =
            (request.config.unwrap_or_default(), sizes.as_ref().and_then(|all| all.get(&name)));
        defaults.fill(&mut config);
        if image.topic_by_name(&name).is_none() && !config.remote_storage {
            needed.extend(sizes.iter().flat_map(|all| all.values()));
        }
        let bytes = sizes.map(|all| all.values().copied().fold(0, u64::saturating_add));
        plan.topics.push(PlannedTopic { name, partitions, bytes, settings: request.kafka_settings });
    }
    Ok(is_known.then_some(needed))
}

/// The room of each volume, by node.
fn rooms(status: &v1::ClusterStatusResponse) -> Vec<Vec<u64>> {
    let online = status
        .spus
        .iter()
        .filter(|spu| spu.info.as_ref().is_some_and(|info| info.state() == SpuState::Online));
    online
        .map(|spu| {
            spu.volumes.iter().map(|it| it.free_bytes.saturating_sub(it.throttle_enter_bytes)).collect()
        })
        .collect()
}

/// Puts the largest partitions first, each on the emptiest volumes of different nodes.
fn fits(mut sizes: Vec<u64>, mut rooms: Vec<Vec<u64>>, replicas: usize) -> bool {
    sizes.sort_unstable();
    sizes.into_iter().rev().all(|bytes| {
        let mut best: Vec<_> = rooms
            .iter_mut()
            .filter_map(|node| node.iter_mut().max())
            .filter(|room| **room >= bytes)
            .collect();
        best.sort_unstable();
        best.iter_mut().rev().take(replicas).for_each(|room| **room -= bytes);
        best.len() >= replicas
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn one_large_disk_does_not_make_up_for_a_small_one() {
        let fits = |sizes: &[u64]| super::fits(sizes.to_vec(), vec![vec![1000], vec![10, 10]], 2);
        assert_eq!([fits(&[10, 5, 5]), fits(&[11]), fits(&[7, 7, 7])], [true, false, false]);
    }
}
