//! A job that finds a rule violated deletes nothing, and says so.

use plimsoll_proto::ids::{ClusterId, LeaderEpoch, Offset, PartitionId};
use plimsoll_proto::remote::MANIFEST_NAME_BYTES_MAX;
use plimsoll_proto::topic::PARTITIONS_MAX;
use plimsoll_proto::v1::RemoteLog;

use super::rig::{PARTITION, World, deleted};
use super::{OBJECT, SETTLED, keeping, log_of};
use crate::invariants::Commit;
use crate::manifest::Manifest;
use crate::names::{self, Origin};
use crate::{TopicIds, evictable_to};

const CLUSTER: ClusterId = ClusterId([1; 16]);

async fn uploaded(objects: u64) -> std::sync::Arc<World> {
    let world = World::new();
    world.state().end = objects * OBJECT;
    world.node(1).await.lead_for(SETTLED).await;
    world
}

#[tokio::test(start_paused = true)]
async fn a_list_that_lacks_an_object_stops_sweeps_and_expiry() {
    for (kind, expires) in
        [(names::MANIFEST, false), (names::MANIFEST, true), (names::PAGE, false), (names::PAGE, true)]
    {
        let world = uploaded(130).await;
        let names = world.names();
        let name = names.iter().find(|name| name.ends_with(kind)).expect("one of each kind");
        let mut list = Manifest::from_bytes(&world.state().objects[name]).expect("it is whole");
        list.entries.remove(1);
        world.state().objects.insert(name.clone(), list.to_bytes());
        if expires {
            world.state().retention = keeping(OBJECT);
        }

        let node = world.node(1).await;
        let report = node.report_after(SETTLED, node.elected()).await;
        assert!(report.as_ref().is_some_and(|words| words.contains(name)), "{report:?}");
        assert_eq!((&world.names(), log_of(&world).start), (&names, 0));
        assert_eq!(node.tier.store.stopped_job(), None, "the finding ends with the leadership");
    }
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_both_deleted_and_live_keeps_its_objects() {
    let world = uploaded(1).await;
    let topics = TopicIds { live: [PARTITION.topic_id].into(), ..deleted() };
    assert!(world.node(1).await.tier.sweeper.deleted_topics(&topics).await.is_err());
    assert_eq!(world.needed().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_commit_gives_up_nothing_that_the_log_needs() {
    let world = uploaded(2).await;
    let (log, folder) = (log_of(&world), names::folder(CLUSTER, &PARTITION));
    let manifest = Manifest::from_bytes(&world.state().objects[&log.manifest]).expect("it is whole");
    let good = Commit { folder: &folder, before: &log, next: &log, manifest: &manifest, unlisted: &[] };
    assert_eq!(good.check(), Ok(()));
    let unexpired = Origin { version: 1, epoch: LeaderEpoch(1) }.name(&folder, 0..1, 0, names::RECORDS);
    for name in [log.manifest.clone(), manifest.entries[0].name.clone(), unexpired, "other/folder".to_owned()]
    {
        assert!(Commit { unlisted: &[name], ..good }.check().is_err());
    }
    for before in [RemoteLog { start: 1, ..log.clone() }, RemoteLog { end: log.end + 1, ..log.clone() }] {
        assert!(Commit { before: &before, ..good }.check().is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_manifest_of_this_cluster_partition_and_version_allows_eviction() {
    let log = log_of(&*uploaded(1).await);
    assert_eq!(evictable_to(CLUSTER, &PARTITION, &log).map(Offset::get), Ok(OBJECT));
    assert_eq!(evictable_to(ClusterId([2; 16]), &PARTITION, &log), Ok(Offset::ZERO));
    assert!(evictable_to(CLUSTER, &PartitionId { index: 1, ..PARTITION }, &log).is_err());
    assert!(evictable_to(CLUSTER, &PARTITION, &RemoteLog { version: 9, ..log }).is_err());
}

#[test]
fn the_controllers_take_the_longest_name_of_a_manifest() {
    let folder = names::folder(CLUSTER, &PartitionId { index: PARTITIONS_MAX - 1, ..PARTITION });
    let (origin, end) = (Origin { version: u64::MAX, epoch: LeaderEpoch(u32::MAX) }, Offset::MAX.get());
    assert!(origin.name(&folder, end - 1..end, 0, names::MANIFEST).len() <= MANIFEST_NAME_BYTES_MAX);
}
