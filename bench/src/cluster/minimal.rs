//! A client without the SDK. Like the clients of the other servers, it sends the same prepared bytes again and again.

use futures::TryStreamExt as _;
use plimsoll_client::Client;
use plimsoll_host::{Host, Network};
use plimsoll_proto::batch::{BatchBuilder, Compression, NewRecord};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::{methods, v1};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::ours::{Result, spawned, value};

const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Sends one record after the other to the first partition of a topic, with acks=all and without idempotence. Returns
/// the latency of each in microseconds.
pub(crate) async fn one_by_one(client: &Client, topic: &str, records: u32, bytes: usize) -> Result<Vec<f64>> {
    let (image, Host { clock, tasks, .. }) = (client.metadata(), Host::real());
    let topic = image.topic_by_name(topic).ok_or("no such topic")?;
    let partition = topic.partitions.first().ok_or("no partition")?;
    let address = image.address(SpuId(partition.leader)).ok_or("no leader")?.to_owned();
    let mut batch = BatchBuilder::new(Compression::None);
    let timestamp_ms = i64::try_from(clock.wall_ms())?;
    batch.push(&NewRecord { value: Some(&value(bytes)), timestamp_ms, ..Default::default() })?;
    let request = v1::ProduceRequest {
        topic_id: topic.topic_id.clone(),
        leader_epoch: partition.leader_epoch,
        acks: v1::Acks::All.into(),
        timeout_ms: 10_000,
        batch: batch.build_shared()?,
        ..Default::default()
    };
    spawned(async move {
        let call = Network::real().open_framed(&address, methods::PRODUCE, &[]).await?;
        let (requests, outgoing) = mpsc::channel(1);
        let call = call.ok_or("the node declines")?;
        let mut answers = Box::pin(call.start(&tasks, ReceiverStream::new(outgoing), ANSWER_BYTES_MAX).0);
        let mut times = Vec::new();
        for request_id in 0..u64::from(records) {
            let began = clock.now();
            requests.send(v1::ProduceRequest { request_id, ..request.clone() }).await?;
            let answer: v1::ProduceResponse = answers.try_next().await?.ok_or("the node has ended")?;
            if !matches!(answer.result, Some(v1::produce_response::Result::Ack(_))) {
                return Err(format!("the node has refused a record: {answer:?}").into());
            }
            times.push(clock.now().saturating_sub(began).as_secs_f64() * 1e6);
        }
        Ok(times)
    })
    .await
}
