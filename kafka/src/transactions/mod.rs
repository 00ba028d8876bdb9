//! Transactions of Kafka clients. Their state is in the coordinators of the node.

pub(crate) mod listing;
pub(crate) mod offsets;
pub(crate) mod producer;

use plimsoll_proto::ids::{ProducerEpoch, ProducerId};
use plimsoll_proto::transaction::Producer;

fn producer_of(id: kafka_protocol::messages::ProducerId, epoch: i16) -> Producer {
    Producer { id: ProducerId(id.0), epoch: ProducerEpoch(epoch) }
}
