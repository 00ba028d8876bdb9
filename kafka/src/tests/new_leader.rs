//! Another node becomes the leader while a producer waits for an answer.

use std::sync::Arc;

use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{ApiKey, ProduceRequest, ProduceResponse, ResponseKind};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord, ProducerSequence, Sequence};
use plimsoll_proto::ids::{ProducerEpoch, ProducerId, SpuId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::ReplicaAssignment;

use crate::testing::{TOPIC, TOPIC_ID, TestBroker, Wire};
use crate::wire::text::topic;

/// Sends the first batch of an idempotent producer.
async fn produce(wire: &mut Wire) -> ProduceResponse {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(&NewRecord { value: Some(b"x"), ..NewRecord::default() }).expect("a small record");
    let base = Sequence::from_i32(0).expect("not negative");
    builder.set_producer(Some(ProducerSequence { id: ProducerId(7), epoch: ProducerEpoch(0), base }));
    let data = PartitionProduceData::default().with_records(Some(builder.build_shared().expect("a batch")));
    let topic = TopicProduceData::default().with_name(topic(TOPIC)).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_topic_data(vec![topic]).into();
    match wire.ask(ApiKey::Produce, 10, &request).await {
        ResponseKind::Produce(answer) => answer,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_former_leader_that_has_a_repeated_batch_names_the_new_leader() {
    let node = TestBroker::start().await;
    let mut wire = node.connect();
    assert_eq!(produce(&mut wire).await.responses[0].partition_responses[0].error_code, 0);

    let mut image = MetadataImage::clone(&node.broker.image());
    image.version.0 += 1;
    let partition = &mut image.topics.get_mut(&TOPIC_ID).expect("the topic").partitions[0];
    partition.replicas.push(ReplicaAssignment { spu_id: 2, volume_id: vec![2; 16].into() });
    partition.in_sync.push(2);
    (partition.leader, partition.leader_epoch, partition.partition_epoch) = (2, 2, 2);
    let mut other = image.spus[&node.broker.me()].clone();
    other.spu_id = 2;
    image.spus.insert(SpuId(2), other);
    node.broker.node.control().apply_metadata(Arc::new(image));

    let again = produce(&mut wire).await;
    let answer = &again.responses[0].partition_responses[0];
    assert_eq!((answer.error_code, answer.current_leader.leader_id.0, again.throttle_time_ms), (6, 2, 0));
}
