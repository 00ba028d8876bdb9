//! Commits as a lag monitor reads them.

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, FetchResponse, ResponseKind};
use plimsoll_proto::batch::{self, Limits};
use plimsoll_proto::v1;
use plimsoll_spu::group::KafkaMember;

use crate::testing::{TOPIC_ID, TestBroker, Wire};
use crate::visible::{self, CONSUMER_OFFSETS};
use crate::wire::text::topic;

pub(crate) fn request(broker: &TestBroker, from: i64) -> FetchRequest {
    let id = visible::id_of(visible::by_name(&broker.broker.image(), CONSUMER_OFFSETS).expect("the view"));
    let partition = FetchPartition::default().with_fetch_offset(from).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(topic(CONSUMER_OFFSETS)).with_topic_id(id);
    FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])])
}

async fn fetch(wire: &mut Wire, request: FetchRequest) -> FetchResponse {
    match wire.ask(ApiKey::Fetch, 18, &request.with_min_bytes(1).with_max_wait_ms(20_000).into()).await {
        ResponseKind::Fetch(answer) => answer,
        other => panic!("{other:?}"),
    }
}

/// The offsets of group `g` in partition 0 of topic `t`; `None` for a deletion.
fn commits(answer: &FetchResponse) -> Vec<Option<i64>> {
    let batches = batch::iter_batches(answer.responses[0].partitions[0].records.as_ref().expect("records"));
    let records =
        batches.flat_map(|it| batch::records(&it.expect("whole").1, &Limits::REPLICA).expect("valid"));
    let own =
        records.flatten().filter(|it| it.key == Some(Bytes::from_static(b"\0\x01\0\x01g\0\x01t\0\0\0\0")));
    own.map(|record| record.value.map(|value| value.slice(2..).get_i64())).collect()
}

async fn commit(broker: &TestBroker, offset: u64) {
    // Without the epoch, a restart would lower an offset that lies beyond the end of the log.
    let offset =
        v1::CommittedOffset { topic_id: TOPIC_ID.to_bytes(), offset, leader_epoch: 1, ..Default::default() };
    let outsider = KafkaMember { generation: -1, ..KafkaMember::default() };
    broker.broker.groups.commit_kafka("g", outsider, &[offset], &[]).await.expect("it commits");
}

#[tokio::test]
async fn a_waiting_reader_gets_stored_offsets_then_commits_then_the_deletion() {
    for has_session in [false, true] {
        let broker = TestBroker::start().await;
        commit(&broker, 5).await;
        let broker = broker.restart().await;
        let (mut wire, mut from, mut session) = (broker.connect(), 0, 0);
        for (epoch, expected) in [(0, Some(5)), (1, Some(7)), (2, None)] {
            let asked = request(&broker, from).with_session_id(session);
            let reading = fetch(&mut wire, asked.with_session_epoch(if has_session { epoch } else { -1 }));
            let changing = async {
                broker.broker.host.clock.sleep(std::time::Duration::from_millis(50)).await;
                match epoch {
                    1 => commit(&broker, 7).await,
                    2 => broker.broker.groups.delete("g".to_owned()).await.expect("it is idle"),
                    _ => {}
                }
            };
            let (answer, ()) = tokio::join!(reading, changing);
            assert_eq!(commits(&answer), [expected], "{has_session}");
            (from, session) = (answer.responses[0].partitions[0].high_watermark, answer.session_id);
        }
    }
}
