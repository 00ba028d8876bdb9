//! Only the controllers are lost: new ones take over the disks.

use anyhow::{Result, ensure};
use plimsoll_client::{ClusterId, TopicConfig};
use plimsoll_tests::{LocalCluster, Scratch, eventually};

use crate::losses::{commit, committed, says, shell, until_health};
use crate::recovery::{backed_up, is_complete, local};
use crate::rig::{PATIENCE, Rig, config, layout, record};
use crate::store::Store;

const TAKE_OVER: &str = "cluster recover --take-over --fence-running-cluster";

/// Starts a new controller, and nodes on what the disks of the `intact` ones had when they were killed.
async fn adopting(old: &mut Rig, spus: u32, intact: &[u32], flags: &[String]) -> Result<LocalCluster> {
    let folder = Scratch::new()?;
    (1..=spus).for_each(|spu| old.cluster.spu(spu).kill());
    for spu in intact {
        shell("cp -a \"$0\" \"$1\"", &[old.cluster.data(*spu), &folder.root().join(format!("spu-{spu}"))])?;
    }
    let mut new = Rig::cluster(folder, layout(spus), &with_former(flags, old.client.cluster_id()))?;
    new.online().await?;
    Ok(new)
}

fn with_former(flags: &[String], former: ClusterId) -> Vec<String> {
    [flags, &[format!("--former-cluster={former}")]].concat()
}

pub(crate) async fn new_controllers_take_over_the_disks_and_the_objects_without_a_backup(
    store: Store,
) -> Result<()> {
    let mut old = Rig::start(&store, 2, config(2)).await?;
    old.produce(0..300).await?;
    commit(&old, 70).await?;
    old.evicted(300).await?;
    let has_catalog = || async {
        ensure!(store.everything().await.iter().any(|name| name.contains("catalog/")));
        Ok(())
    };
    eventually(PATIENCE, "a catalog", has_catalog).await?;
    // The node that is behind must not win.
    let behind = 3 - old.info().leader;
    old.cluster.spu(behind).kill();
    old.says(&["topic", "alter", "t", "--uploads", "paused"], "on -> paused").await?;
    old.produce(300..400).await?;
    old.cluster.controller(1).kill();

    let new = adopting(&mut old, 2, &[1, 2], &store.flags()).await?;
    until_health(&new, "RECOVERING").await?;
    says(&new, "topic create t --timeout 2s", 124, "until its recovery").await?;
    says(&new, "cluster recover --disks-only", 1, "use --take-over --from").await?;
    says(&new, TAKE_OVER, 0, "logs on the old disks: 1").await?;
    let new = Rig::of(new, None).await?;
    new.has(0..400).await?;
    assert_eq!(committed(&new).await?, Some(70));
    new.until("both replicas", |new| new.info().in_sync.len() == 2).await?;
    new.produce(400..410).await?;
    new.has(0..410).await?;

    // The setting may stay: the directories belong to the new cluster now, also beside the old controller.
    old.cluster.controller(1).start()?;
    let folder = new.cluster.stop().await?;
    shell("rm -r \"$0\"; mv \"$1\" \"$0\"", &[old.cluster.data(1), &folder.root().join("spu-1")])?;
    old.cluster.spu(1).start()?;
    old.cluster.spu_says(1, "but the controllers to another one").await
}

pub(crate) async fn a_take_over_waits_for_each_disk_that_is_not_called_lost(store: Store) -> Result<()> {
    let mut old = backed_up(&store, local(2)).await?;
    old.produce(0..100).await?;
    is_complete(&old).await?;
    // A producer that has its id goes on without controllers, while the back-up stands still.
    let producer = old.client.producer("t").build().await?;
    for number in 100..200 {
        producer.send(record(number)).await?.await?;
        old.cluster.controller(1).kill();
    }

    let empty = adopting(&mut old, 2, &[], &store.flags()).await?;
    says(&empty, TAKE_OVER, 1, "add --lost-nodes 1,2").await?;
    says(&empty, &format!("{TAKE_OVER} --lost-nodes 1"), 1, "add --lost-nodes 1,2").await?;
    says(&empty, "cluster recover --disks-only", 1, "no storage node has logs of another cluster").await?;
    drop(empty);

    let mut new = adopting(&mut old, 2, &[2], &store.flags()).await?;
    says(&new, TAKE_OVER, 1, "add --lost-nodes 1").await?;
    says(&new, &format!("{TAKE_OVER} --lost-nodes 1 --wait"), 0, "1 topic,").await?;
    // A disk that turns up later keeps its records.
    new.spu(1).kill();
    shell("rm -r \"$0\"; cp -a \"$1\" \"$0\"", &[new.data(1), old.cluster.data(1)])?;
    new.spu(1).start()?;
    new.spu_says(1, "has topics, so it can't take over").await?;
    let client =
        plimsoll_client::Client::builder().controllers(new.controller_addresses().to_vec()).build().await?;
    Rig { cluster: new, client, partition: old.partition }.has(0..200).await
}

pub(crate) async fn without_a_store_the_records_and_groups_come_back(_: Store) -> Result<()> {
    let cluster = Rig::cluster(Scratch::new()?, layout(1), &[])?;
    let mut old = Rig::of(cluster, Some(local(1))).await?;
    let other = TopicConfig { partitions: 3, ..local(1) };
    old.client.admin().create_topic("other", other).await?;
    old.produce(0..300).await?;
    commit(&old, 70).await?;
    old.cluster.controller(1).kill();

    let new = adopting(&mut old, 1, &[1], &[]).await?;
    let id = old.partition.topic_id;
    says(&new, TAKE_OVER, 1, "--disks-only").await?;
    says(&new, "cluster recover --disks-only --dry-run", 0, &format!("recovered-{id}")).await?;
    for (name, why) in
        [("t", "expected ID=NAME"), (&format!("{id}=__offsets"), "taken"), (&format!("{id}=a/b"), "name")]
    {
        says(&new, &format!("cluster recover --disks-only --name {name}"), 1, why).await?;
    }
    for topics in ["2 topics", "0 topics"] {
        says(&new, &format!("cluster recover --disks-only --name {id}=t"), 0, topics).await?;
    }
    let new = Rig::of(new, None).await?;
    new.has(0..300).await?;
    assert_eq!(committed(&new).await?, Some(70));
    let other = old.client.topic_id("other").map(|id| format!("recovered-{id}")).unwrap_or_default();
    assert_eq!(new.client.metadata().topic_by_name(&other).map(|topic| topic.partitions.len()), Some(3));
    says(&new.cluster, "topic create fresh", 0, "").await.map(drop)
}

pub(crate) async fn without_the_bucket_the_records_of_a_replica_that_was_behind_are_counted(
    store: Store,
) -> Result<()> {
    let mut old = Rig::start(&store, 2, TopicConfig { uploads_paused: true, ..config(2) }).await?;
    old.until("both replicas", |old| old.info().in_sync.len() == 2).await?;
    old.produce(0..100).await?;
    let behind = 3 - old.info().leader;
    old.cluster.spu(behind).kill();
    old.says(&["topic", "alter", "t", "--uploads", "on"], "paused -> on").await?;
    old.produce(100..200).await?;
    old.evicted(200).await?;
    old.says(&["topic", "alter", "t", "--uploads", "paused"], "on -> paused").await?;
    old.cluster.controller(1).kill();

    let new = adopting(&mut old, 2, &[1, 2], &[]).await?;
    let recover = format!("cluster recover --disks-only --name {}=t", old.partition.topic_id);
    for flags in ["", " --dry-run"] {
        says(&new, &format!("{recover}{flags}"), 1, "gives up 100 records").await?;
    }
    says(&new, &format!("{recover} --force"), 0, "offsets 0 to 99 of").await?;
    let new = Rig::of(new, None).await?;
    new.produce(200..210).await?;
    new.has(200..210).await
}

pub(crate) async fn a_take_over_asks_before_retention_deletes_records_on_the_disks(
    store: Store,
) -> Result<()> {
    let mut old = Rig::start(&store, 1, TopicConfig { retention_ms: 15_000, ..local(1) }).await?;
    let has_catalog = || async {
        ensure!(store.everything().await.iter().any(|name| name.contains("catalog/")));
        Ok(())
    };
    eventually(PATIENCE, "a catalog", has_catalog).await?;
    old.produce(0..300).await?;
    old.cluster.controller(1).kill();

    let new = adopting(&mut old, 1, &[1], &store.flags()).await?;
    let dry_run = format!("{TAKE_OVER} --dry-run");
    let refused = || says(&new, &dry_run, 1, "retention would delete records of t");
    eventually(PATIENCE, "the records expire", refused).await?;
    says(&new, &format!("{TAKE_OVER} --expired keep"), 0, "limits are removed from t").await?;
    Rig::of(new, None).await?.has(0..300).await
}
