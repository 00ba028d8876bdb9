//! InitProducerId: an id for an idempotent producer.

use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use plimsoll_proto::v1::{InitProducerRequest, InitProducerResponse};

use super::Refused;
use crate::broker::Broker;
use crate::transactions::producer;

pub(crate) async fn init(
    broker: &Broker,
    request: InitProducerIdRequest,
    version: i16,
) -> InitProducerIdResponse {
    if let Some(id) = &request.transactional_id {
        return producer::init(broker, id, &request, version).await;
    }
    let given = broker
        .controllers
        .call(|mut admin| async move { admin.init_producer(InitProducerRequest {}).await })
        .await;
    response(given.map_err(Refused::from))
}

pub(crate) fn response(given: Result<InitProducerResponse, Refused>) -> InitProducerIdResponse {
    match given {
        Ok(given) => InitProducerIdResponse::default()
            .with_producer_id(ProducerId(given.producer_id))
            .with_producer_epoch(i16::try_from(given.producer_epoch).unwrap_or(0)),
        Err(refused) => producer::refused_init(refused.code),
    }
}
