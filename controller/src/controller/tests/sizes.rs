//! Messages stay small, even in a large cluster and for nodes with many replicas.

use plimsoll_proto::parts::{Updates, cut_registration};
use prost::Message as _;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn everything_comes_in_parts_to_who_asks_for_them() {
    let host = Host::real();
    let controllers = controllers(&host, 1).await;
    let led = leader(&host, &controllers).await;
    let _node = Node::start(&host, &controllers[led], 1).await;
    let mut admin = AdminClient::new(channel(&host, &controllers[led]));
    let topics = 8;
    for topic in 0..topics {
        let config = v1::TopicConfig { partitions: 4096, replicas: 1, ..Default::default() };
        admin.create_topic(create(&format!("t{topic}"), config)).await.unwrap();
    }
    let all = admin.list_topics(v1::ListTopicsRequest::default()).await.unwrap().into_inner();
    assert!(!all.more && all.topics.len() == topics);
    let part = v1::ListTopicsRequest { in_parts: true, ..Default::default() };
    let first = admin.list_topics(part.clone()).await.unwrap().into_inner();
    assert!(first.more && first.encoded_len() < all.encoded_len());
    let after_topic_id = first.topics.last().unwrap().topic_id.clone();
    let rest =
        admin.list_topics(v1::ListTopicsRequest { after_topic_id, ..part }).await.unwrap().into_inner();
    assert!(!rest.more && [first.topics, rest.topics].concat() == all.topics);
    let mut metadata = MetadataClient::new(channel(&host, &controllers[led]));
    let mut first = async |in_parts| {
        let request = v1::WatchRequest { in_parts, ..Default::default() };
        metadata.watch(request).await.unwrap().into_inner()
    };
    let whole = first(false).await.message().await.unwrap().unwrap();
    assert!(!whole.more && whole.full && whole.topics.len() == topics, "as clients of before expect");
    assert!(whole.encoded_len() > 1 << 20);
    let part = first(true).await.message().await.unwrap().unwrap();
    assert!(part.more && part.encoded_len() < whole.encoded_len());
    let joined = Updates::new(first(true).await).message().await.unwrap().unwrap();
    assert!(joined.topics == whole.topics);
    // Applying the update also checks its digest.
    let mut image = MetadataImage::empty();
    image.apply(joined).unwrap();
    assert_eq!(image.topics.len(), topics);
    let address = controllers[led].address().to_string();
    assert_eq!(image.controllers.into_values().collect::<Vec<_>>(), [address]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_many_replicas_registers_in_parts() {
    let host = Host::real();
    let controllers = controllers(&host, 1).await;
    let led = leader(&host, &controllers).await;
    let node = Node::start(&host, &controllers[led], 1).await;
    let lost = |partition| v1::ReplicaReport {
        topic_id: vec![1; 16].into(),
        partition,
        last_epoch: 1,
        log_end: u64::MAX,
        cache_lost: true,
        ..Default::default()
    };
    let request = v1::RegisterRequest { replicas: (0..150_000).map(lost).collect(), ..registration(1) };
    assert!(request.encoded_len() > 4 << 20, "more than one message may have");
    let mut control = node.control.clone();
    let parts = futures::stream::iter(cut_registration(request));
    let answer = control.register_in_parts(parts).await.unwrap().into_inner();
    // It is still the same run of the node.
    assert_eq!(answer.incarnation, node.incarnation);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_topic_has_up_to_ten_thousand_partitions() {
    let host = Host::real();
    let controllers = controllers(&host, 1).await;
    let led = leader(&host, &controllers).await;
    let _node = Node::start(&host, &controllers[led], 1).await;
    let mut admin = AdminClient::new(channel(&host, &controllers[led]));
    let config = |partitions| v1::TopicConfig { partitions, replicas: 1, ..Default::default() };
    admin.create_topic(create("t", config(10_001))).await.unwrap_err();
    admin.create_topic(create("t", config(10_000))).await.unwrap();
}
