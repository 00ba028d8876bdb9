//! A topic is deleted, and another one gets its name.

use kafka_protocol::messages::{ApiKey, FetchRequest, RequestKind, ResponseKind};
use plimsoll_proto::ids::TopicId;
use plimsoll_proto::v1::TopicInfo;

use super::sample;
use crate::testing::{TOPIC_ID, TOPIC_UUID, TestBroker};

fn make_again(broker: &TestBroker) {
    broker.change(|image| {
        let (old, id) = (image.topics[&TOPIC_ID].clone(), TopicId([3; 16]));
        image.topics.remove(&TOPIC_ID);
        image.topics.insert(id, TopicInfo { topic_id: id.to_bytes(), ..old });
    });
}

fn is_refused(answer: &ResponseKind) -> bool {
    let text = format!("{answer:?}");
    text.contains("error_code: 100") && text.contains(&format!("{TOPIC_UUID:?}"))
}

#[tokio::test]
async fn a_request_with_the_old_id_does_not_reach_the_new_topic() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    for is_old in [false, true] {
        if is_old {
            make_again(&broker);
        }
        for (api, version) in [
            (ApiKey::Produce, 13),
            (ApiKey::Fetch, 13),
            (ApiKey::OffsetCommit, 10),
            (ApiKey::OffsetFetch, 10),
            (ApiKey::TxnOffsetCommit, 6),
        ] {
            let answer = wire.ask(api, version, &sample(api, version).expect("a request")).await;
            assert_eq!(is_refused(&answer), is_old, "{answer:?}");
        }
    }
}

#[tokio::test]
async fn a_session_does_not_go_on_in_the_new_topic() {
    let broker = TestBroker::start().await;
    let mut wire = broker.connect();
    let Some(RequestKind::Fetch(first)) = sample(ApiKey::Fetch, 13) else { panic!("another request") };
    let ResponseKind::Fetch(begun) = wire.ask(ApiKey::Fetch, 13, &first.with_session_epoch(0).into()).await
    else {
        panic!("another answer")
    };
    make_again(&broker);
    let next = FetchRequest::default().with_session_id(begun.session_id).with_session_epoch(1);
    assert!(is_refused(&wire.ask(ApiKey::Fetch, 13, &next.into()).await));
}
