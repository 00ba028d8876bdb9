//! Bytes of Kafka's protocol: frames, the versions that the listener speaks, and the codes for errors.
//!
//! Nothing here calls the node.

mod apis;
pub(crate) mod bare;
pub(crate) mod codes;
mod decode;
mod frame;
mod pieces;
mod produce_request;
pub(crate) mod text;
mod topic_ref;

#[cfg(any(test, feature = "fuzz"))]
pub(crate) use apis::APIS;
#[cfg(test)]
pub(crate) use apis::Api;
pub(crate) use decode::read;
pub(crate) use frame::{Call, bytes_max, encode, parse, refuse_version, versions};
pub(crate) use produce_request::{PRODUCE_IDS, Produce, Records, produce};
pub(crate) use topic_ref::TopicRef;

/// Reason for which a request can't be answered. The listener then closes the connection, as Apache Kafka does.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    /// The bytes are not a request of this kind and version.
    #[error("the bytes are not a request: {0}")]
    Malformed(String),
    /// The client asks for something that the listener did not advertise.
    #[error("request {api} of version {version} is not offered")]
    NotOffered {
        /// Key of the request.
        api: i16,
        /// Its version.
        version: i16,
    },
    /// The client uses a version that Apache Kafka 4 has dropped, too.
    #[error(
        "client {client:?} is too old: it sends {api:?} of version {version}; set its Kafka version to 2.1.0 or later \
         (such as kafka_version or api_version), or upgrade its library"
    )]
    TooOld {
        /// Start of its client id.
        client: String,
        /// Kind of the request.
        api: kafka_protocol::messages::ApiKey,
        /// Its version.
        version: i16,
    },
    /// The client has to log in first.
    #[error(transparent)]
    Denied(#[from] plimsoll_proto::access::Denied),
    /// A node that has just started does not know its users yet. Clients try again.
    #[error("the cluster has no users, or this node does not know them yet")]
    NoUsers,
    /// A batch was refused, and its client wants no answer. Only a closed connection tells it to look for the leader.
    #[error("a batch with acks=0 was refused: {0}")]
    Unanswered(String),
    /// The answer can't be written in this version. This is a mistake in the listener.
    #[error("the answer to {api:?} of version {version} can't be written: {why}")]
    Answer {
        /// Kind of the request.
        api: kafka_protocol::messages::ApiKey,
        /// Its version.
        version: i16,
        /// Message of the encoder.
        why: String,
    },
}
