//! Topics whose replicas are on the nodes that a trial has chosen.

use std::time::Duration;

use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_client::{SpuId, TopicConfig};
use plimsoll_proto::v1::{CreateTopicRequest, PartitionNodes};

use super::copies::retry;
use super::observer::{Observer, Problem};

/// Creates a topic of one partition on these nodes. It is placed by hand, so the planner does not move it during the trial.
///
/// A move after the creation would not ensure that: it changes nothing if the controllers happen to choose the same nodes.
pub(super) async fn create_on(
    observer: &Observer,
    topic: &str,
    config: TopicConfig,
    nodes: &[u8],
) -> Result<(), Problem> {
    let request = CreateTopicRequest {
        name: topic.to_owned(),
        config: Some(TopicConfig { partitions: 1, replicas: u32::try_from(nodes.len())?, ..config }),
        nodes: vec![PartitionNodes { spu_ids: nodes.iter().copied().map(u32::from).collect() }],
        ..Default::default()
    };
    let create = async || Ok(MirrorCalls(&observer.client).create_topic(request.clone()).await?);
    retry(observer, &format!("create {topic}"), create).await
}

/// Moves the first partition of a topic to these nodes, and runs `meanwhile` again and again until it is there.
pub(super) async fn move_to(
    observer: &Observer,
    topic: &str,
    nodes: &[u8],
    meanwhile: impl AsyncFn() -> Result<(), Problem>,
) -> Result<(), Problem> {
    let nodes: Vec<SpuId> = nodes.iter().map(|node| SpuId((*node).into())).collect();
    let admin = observer.client.admin();
    retry(observer, &format!("move {topic}"), async || {
        Ok(admin.reassign(topic, 0, nodes.clone(), false).await?)
    })
    .await?;
    loop {
        meanwhile().await?;
        let (_, info) = observer.partition_of(topic, 0)?;
        if info.reassignment.is_none()
            && info.replicas.iter().map(|replica| SpuId(replica.spu_id)).eq(nodes.iter().copied())
        {
            return Ok(());
        }
        observer.host.clock.sleep(Duration::from_millis(20)).await;
    }
}
