//! The client whose request is being answered. Every change that the answer makes names this client in its event.

use std::sync::Arc;

use plimsoll_proto::access::ACTOR;
use plimsoll_proto::v1::{Actor, ClusterEvent};
use prost::Message as _;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status};

use crate::broker::Broker;

tokio::task_local! {
    static CURRENT: Arc<Actor>;
}

/// Runs an answer for this client.
pub(crate) fn acting_for<F: Future>(actor: Arc<Actor>, answer: F) -> impl Future<Output = F::Output> {
    CURRENT.scope(actor, answer)
}

pub(crate) fn current() -> Arc<Actor> {
    CURRENT.try_with(Arc::clone).unwrap_or_default()
}

/// Notes that the client has done something at this node.
pub(crate) fn note(broker: &Broker, event: ClusterEvent) {
    broker.node.actions().note(&current(), event);
}

/// Names the client in each request to a controller.
pub(crate) struct NamesActor;

impl tonic::service::Interceptor for NamesActor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request.metadata_mut().insert_bin(ACTOR, MetadataValue::from_bytes(&current().encode_to_vec()));
        Ok(request)
    }
}
