//! InitProducerId: an id for an idempotent producer.

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{InitProducerIdRequest, InitProducerIdResponse, ProducerId};
use plimsoll_proto::v1::{InitProducerRequest, InitProducerResponse};

use super::Refused;
use crate::broker::Broker;

pub(crate) async fn init(broker: &Broker, request: InitProducerIdRequest) -> InitProducerIdResponse {
    if request.transactional_id.as_ref().is_some_and(|id| id.is_empty()) {
        return response(Err(Refused::new(Code::InvalidRequest, "transactional.id is empty")));
    }
    if request.transactional_id.is_some() {
        // Clients take this code for final, and tell the name of the producer.
        let message = "transactions are not supported; leave out transactional.id";
        return response(Err(Refused::new(Code::TransactionalIdAuthorizationFailed, message)));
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
        Err(refused) => {
            InitProducerIdResponse::default().with_error_code(refused.code).with_producer_epoch(-1)
        }
    }
}
