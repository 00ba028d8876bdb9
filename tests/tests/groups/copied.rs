//! Commits that mirrors copy from their source.

use anyhow::{Context as _, ensure};
use plimsoll_client::TopicConfig;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_proto::v1;

use super::{LIMIT, cluster};

const COPIES: u32 = 16;

/// `mirror promote` stores commits while the running mirrors store theirs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_that_overtake_each_other_all_succeed_and_the_newest_stays() -> anyhow::Result<()> {
    let (_cluster, client) = cluster(3, None).await?;
    let calls = MirrorCalls(&client);
    let origin = v1::TopicMirror { source_topic_id: vec![1; 16].into(), ..Default::default() };
    let topic = v1::CreateTopicRequest {
        name: "copy".to_owned(),
        config: Some(TopicConfig { partitions: COPIES, ..TopicConfig::default() }),
        mirror: Some(origin.into()),
        ..Default::default()
    };
    calls.create_topic(topic).await?;
    ensure!(client.wait_metadata(LIMIT, |image| image.topic_by_name("copy").is_some()).await);
    let topic_id = client.topic_id("copy").context("the topic is known")?;

    for group in (0..20).map(|round| format!("group-{round}")) {
        // An older copy has one partition more, which only it can store. The offset tells the copies apart.
        let copy = |age: u32| {
            let offsets = (0..=age).map(|partition| v1::CommittedOffset {
                topic_id: topic_id.to_bytes(),
                partition,
                offset: age.into(),
                ..Default::default()
            });
            calls.commit(v1::CommitOffsetsRequest {
                group: group.clone(),
                offsets: offsets.collect(),
                copied_at_version: (COPIES - age).into(),
                ..Default::default()
            })
        };
        futures::future::try_join_all((0..COPIES).map(copy)).await?;
        let kept = client.group(&group).committed().await?;
        ensure!(kept.values().map(|offset| offset.get()).eq(0..COPIES.into()), "{kept:?}");
    }
    Ok(())
}
