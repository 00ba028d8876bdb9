//! Each answer with addresses has those of the listener through which the client came.

use std::sync::Arc;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    ApiKey, DescribeClusterRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse, ResponseKind,
};
use plimsoll_proto::ids::SpuId;

use crate::advertised::Advertised;
use crate::testing::{TestBroker, Wire};
use crate::wire::text::text;

async fn metadata(wire: &mut Wire) -> MetadataResponse {
    match wire.ask(ApiKey::Metadata, 12, &MetadataRequest::default().with_topics(None).into()).await {
        ResponseKind::Metadata(answer) => answer,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_client_is_told_the_addresses_of_its_listener() {
    let node = TestBroker::start().await;
    node.change(|image| {
        let spu = image.spus.get_mut(&SpuId(1)).expect("this node");
        spu.kafka_listeners.insert("outside".to_owned(), "far:31001".to_owned());
    });
    let listener = |advertised| node.connect_to(Arc::new(node.broker.behind(advertised)));
    for (advertised, expected) in
        [(Advertised::default(), ("node-1", 9092)), (Advertised::by("outside"), ("far", 31001))]
    {
        let mut wire = listener(advertised);
        let answer = metadata(&mut wire).await;
        assert_eq!((answer.brokers[0].host.as_str(), answer.brokers[0].port), expected);

        let request = FindCoordinatorRequest::default().with_key(text("g")).into();
        let ResponseKind::FindCoordinator(answer) = wire.ask(ApiKey::FindCoordinator, 3, &request).await
        else {
            panic!("another answer");
        };
        assert_eq!((answer.host.as_str(), answer.port), expected);

        let request = DescribeClusterRequest::default().into();
        let ResponseKind::DescribeCluster(answer) = wire.ask(ApiKey::DescribeCluster, 1, &request).await
        else {
            panic!("another answer");
        };
        assert_eq!((answer.brokers[0].host.as_str(), answer.brokers[0].port), expected);
    }

    let answer = metadata(&mut listener(Advertised::by("other"))).await;
    assert_eq!(answer.brokers, []);
    assert_eq!(answer.topics[0].partitions[0].error_code, Code::ListenerNotFound.code());
}
