//! Checks that a cluster can take a back-up, and places its topics.

use plimsoll_proto::feature::FeatureLevel;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::remote::MANIFEST_NAME_BYTES_MAX;
use plimsoll_proto::v1::{self, ErrorDetail};

use super::adoption::FormerLogs;
use crate::cluster::{ClusterState, SpuState, is_unused, may_recover, object_store};
use crate::placement::{self, Assigned, Layout};
use crate::raft_runtime::View;
use crate::session::access::users;
use crate::session::shared::Shared;
use crate::session::topics::lifecycle;
use crate::session::{answer, request};

/// Finds the reasons against a recovery before it fences the old cluster.
pub(crate) async fn check(
    shared: &Shared,
    view: &View,
    start: &v1::RecoveryStart,
) -> Result<(), ErrorDetail> {
    let (state, takes_over) = (&view.state, start.claim.is_some());
    let is_read_only = object_store(state).is_some_and(|store| store.is_read_only);
    let level = FeatureLevel::from_wire(start.catalog.as_ref().map_or(0, |catalog| catalog.feature_level));
    let why = if !may_recover(state, &start.folder) {
        "this cluster has topics, or comes from another back-up; start new servers on empty directories, with await_recovery".to_owned()
    } else if takes_over && is_read_only {
        "this cluster only reads its object store; to take over, start new servers without object_store_read_only".to_owned()
    } else if !takes_over && !is_read_only {
        "add --take-over if the old cluster is lost; for a rehearsal, start new servers with object_store_read_only".to_owned()
    } else if level > state.feature_level() {
        format!("the back-up has feature level {level}, but this cluster only {}", state.feature_level())
    } else if takes_over && start.replicas_max > state.members() {
        format!(
            "the topics need {} storage nodes, but this cluster has {}",
            start.replicas_max,
            state.members()
        )
    } else if start.has_users
        && let Err(plain) = users::servers_use_tls(shared, view).await
    {
        format!("the back-up has users, but {}", plain.message)
    } else {
        return Ok(());
    };
    Err(answer::invalid(why))
}

/// The volumes, without the room that recovered topics will download into. Fails until each node that is online has reported.
pub(crate) fn layout(shared: &Shared, state: &ClusterState) -> Result<Layout, ErrorDetail> {
    let facts = shared.facts.volumes(shared.host.clock.now().saturating_sub(shared.settings.facts_fresh));
    let online = state.spus().iter().filter(|(_, spu)| spu.state == SpuState::Online);
    for (spu, volume) in online.flat_map(|(id, spu)| spu.volumes.keys().map(|volume| (*id, *volume))) {
        if state.spus().is_writable(spu, volume)
            && facts.get(&(spu, volume)).is_none_or(|facts| facts.unknown)
        {
            let why = format!("storage node {spu} has not reported its free space");
            return Err(ErrorDetail::not_written(v1::Reason::NoPlacement, why));
        }
    }
    Ok(shared.layout(state).with_downloads(state))
}

/// Places the topics of a back-up. The check and the recovery itself both ask this function.
pub(crate) fn place(
    layout: &Layout,
    state: &ClusterState,
    topics: &[v1::TopicDownload],
    remote_from_bytes: u64,
) -> Result<Assigned, ErrorDetail> {
    let mut partitions = Vec::new();
    for topic in topics {
        let (config, is_remote) =
            (recovered_config(state, topic.config), topic.becomes_remote(remote_from_bytes));
        partitions.extend(topic.bytes.iter().map(|bytes| (config, if is_remote { 0 } else { *bytes })));
    }
    placement::assign_sized(layout.clone(), &partitions)
        .map_err(|error| ErrorDetail::not_written(v1::Reason::NoPlacement, error.to_string()))
}

/// The size from which on topics need remote storage. 0 if all fit, and `None` if remote storage is not enough.
pub(crate) fn remote_from_bytes(
    layout: &Layout,
    state: &ClusterState,
    topics: &[v1::TopicDownload],
) -> Result<Option<u64>, ErrorDetail> {
    if place(layout, state, topics, 0)?.fits {
        return Ok(Some(0));
    }
    let mut sizes: Vec<u64> =
        topics.iter().map(v1::TopicDownload::total_bytes).filter(|bytes| *bytes > 0).collect();
    sizes.sort_unstable();
    let enough =
        sizes.partition_point(|from| place(layout, state, topics, *from).is_ok_and(|placed| placed.fits));
    Ok(sizes[..enough].last().copied())
}

fn recovered_config(state: &ClusterState, saved: Option<v1::TopicConfig>) -> v1::TopicConfig {
    let mut config = plimsoll_proto::settings::flush::stored(saved.unwrap_or_default());
    if object_store(state).is_some_and(|store| store.is_read_only) {
        // One machine is enough for a rehearsal.
        config.replicas = config.replicas.min(state.members());
        config.min_in_sync = config.min_in_sync.min(config.replicas);
    }
    config
}

/// Refuses a change of a topic during a recovery. The back-up or the disks may have that name.
pub(crate) fn allow_change(shared: &Shared) -> Result<(), ErrorDetail> {
    let state = &shared.leading()?.state;
    let awaits = |spu: &SpuId| {
        shared.facts.get(*spu).and_then(|heard| heard.process).is_some_and(|process| process.awaits_recovery)
    };
    let is_recovering = match object_store(state) {
        Some(store) => store.is_recovering(),
        // A node records the store only after it has reached it. A topic from that time would turn `await_recovery` off.
        None => is_unused(state) && state.spus().keys().any(awaits),
    };
    if is_recovering || state.is_adopting() { Err(plimsoll_proto::backup::recovering()) } else { Ok(()) }
}

/// Creates the topic that the offsets of the groups need, unless it exists.
pub(crate) async fn await_offsets_topic(shared: &Shared) -> Result<(), ErrorDetail> {
    match lifecycle::create(
        shared,
        v1::CreateTopicRequest { name: OFFSETS_TOPIC.to_owned(), ..Default::default() },
    )
    .await
    {
        Err(detail) if detail.reason() != v1::Reason::TopicExists => Err(detail),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// The entry that creates a topic of the back-up. `None` if the cluster has that topic.
pub(crate) fn topic(
    shared: &Shared,
    state: &ClusterState,
    topic: v1::TopicInfo,
    former: &FormerLogs,
) -> Result<Option<v1::CreateTopicEntry>, ErrorDetail> {
    if state.topic(request::topic_id(&topic.topic_id)?).is_some() {
        return Ok(None);
    }
    if object_store(state).is_none_or(|store| store.recovering_from.is_empty()) && !state.is_adopting() {
        return Err(answer::invalid("no recovery has begun"));
    }
    let config = recovered_config(state, topic.config);
    plimsoll_proto::topic::check(&config).map_err(|error| answer::invalid(error.to_string()))?;
    let placed: Vec<_> = topic.partitions.iter().map(|info| info.replicas.clone()).collect();
    let logs = topic.partitions.into_iter().filter_map(|partition| Some(*partition.remote?));
    let recovered: Vec<_> = logs.filter(|log| log.manifest.len() <= MANIFEST_NAME_BYTES_MAX).collect();
    if u32::try_from(recovered.len()) != Ok(config.partitions) {
        return Err(answer::invalid("each partition needs a log"));
    }
    let mut entry = v1::CreateTopicEntry {
        topic_id: topic.topic_id,
        name: topic.name,
        config: Some(config),
        kafka_settings: topic.kafka_settings,
        inherited: topic.inherited,
        mirror: topic.mirror,
        recovered,
        ..Default::default()
    };
    // Full disks get no new replica, but they keep their logs.
    if !former.covers(&entry) {
        entry.partitions = lifecycle::place(shared, state, &config, config.partitions, &[])?;
    }
    // A partition that downloads its records has its place from `place`.
    for (partition, replicas) in entry.partitions.iter_mut().zip(placed).filter(|(_, it)| !it.is_empty()) {
        partition.replicas = replicas;
    }
    if state.is_adopting() {
        former.keep_in_place(&mut entry)?;
    }
    Ok(Some(entry))
}
