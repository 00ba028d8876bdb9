//! Files that are copied from a running server may have offsets that are newer than their records. Nothing in them tells of a loss.

use anyhow::ensure;
use plimsoll_client::Offset;
use plimsoll_tests::eventually;

use super::{LIMIT, cluster, partitions_of, produce, topic};

async fn a_start_lowers_offsets_beyond_the_end(nodes: u32) -> anyhow::Result<()> {
    let (mut cluster, client) = cluster(nodes, None).await?;
    topic(&client, "t", 1, nodes).await?;
    let partition = partitions_of(&client, "t").await.pop_first().expect("one partition");
    let commit = async |group: &str, offset| -> anyhow::Result<()> {
        Ok(client.group(group).reset([(partition, Offset::new(offset)?)].into()).await?)
    };
    let committed = async |group: &str| {
        let ask = || async { Ok(client.group(group).committed().await?) };
        eventually(LIMIT, "a coordinator", ask).await.map(|offsets| offsets[&partition].get())
    };
    let mut restart = || {
        (1..=nodes).for_each(|spu| cluster.spu(spu).kill());
        (1..=nodes).try_for_each(|spu| cluster.spu(spu).start())
    };
    produce(&client, "t", 0, 300).await?;
    commit("ahead", 800).await?;
    commit("behind", 200).await?;

    restart()?;
    let (first_answer, produced) = tokio::join!(committed("ahead"), produce(&client, "t", 300, 800));
    produced?;
    ensure!(first_answer? == 300 || nodes > 1, "a single node never gives out the old offset");
    let has_fallen = || async {
        let offsets = (committed("ahead").await?, committed("behind").await?);
        ensure!(offsets == (300, 200), "{offsets:?}");
        Ok(())
    };
    eventually(LIMIT, "the offset falls to the end at the start", has_fallen).await?;

    commit("ahead", 1100).await?;
    restart()?;
    assert_eq!(committed("ahead").await?, 1100, "an offset within the log stays");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_start_of_one_node_lowers_offsets_beyond_the_end() -> anyhow::Result<()> {
    a_start_lowers_offsets_beyond_the_end(1).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_start_of_all_replicas_lowers_offsets_beyond_the_end() -> anyhow::Result<()> {
    a_start_lowers_offsets_beyond_the_end(3).await
}
