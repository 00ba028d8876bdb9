//! Permissions: takes out of each request the parts that its client may not do, and answers these.
//!
//! The table in [`plimsoll_proto::access::table`] names the permission of each API. A topic that a request names together
//! with a group must be one that the client may see, and one that it may read if it joins or commits offsets. Nothing is
//! looked up for a refused part, so a client can't find out which topics and groups there are.

mod access;
mod admin;
mod groups;
mod metadata;
mod queues;
mod quotas;
mod records;
#[cfg(test)]
mod tests;
mod transactions;

use std::sync::Arc;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ResponseKind;
use plimsoll_proto::access::Resource;
use plimsoll_proto::access::table::Needs;
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1::Operation;

use crate::advertised::Advertised;
use crate::broker::Broker;
use crate::client::Client;

/// Codes of refusals.
const TOPIC: i16 = Code::TopicAuthorizationFailed.code();
const GROUP: i16 = Code::GroupAuthorizationFailed.code();
const CLUSTER: i16 = Code::ClusterAuthorizationFailed.code();
const TRANSACTIONAL_ID: i16 = Code::TransactionalIdAuthorizationFailed.code();

/// Adds the refused parts to the answer for the others.
pub(crate) type Change = Box<dyn FnOnce(&mut ResponseKind) + Send>;

/// `Ok` if the rest of the request has to be answered. An error is the answer to a request of which nothing is left.
pub(crate) type Verdict = Result<Option<Change>, ResponseKind>;

/// A request that may name topics, groups or the cluster.
pub(crate) trait Guarded {
    /// Takes out the parts that the client may not do. A request that names nothing has none.
    fn guard(&mut self, _check: &mut Check<'_>) -> Verdict {
        Ok(None)
    }
}

/// The node, as far as the answers to refused parts need it.
pub(crate) struct View {
    pub(crate) image: Arc<MetadataImage>,
    pub(crate) me: SpuId,
    pub(crate) advertised: Advertised,
    /// The node creates topics that clients ask for.
    pub(crate) creates_topics: bool,
}

impl View {
    pub(crate) fn of(broker: &Broker) -> Self {
        let image = broker.image();
        let creates_topics = broker.creates_topics(&image);
        Self { image, me: broker.me(), advertised: broker.advertised.clone(), creates_topics }
    }
}

/// Checks one request.
pub(crate) struct Check<'a> {
    client: &'a mut Client,
    view: View,
    /// The operation that the API stands for.
    operation: Operation,
    version: i16,
}

impl Check<'_> {
    fn topic(&mut self, name: &str) -> bool {
        self.may_on_topic(self.operation, name)
    }

    /// An unknown id has the empty name. The client must learn that its topic is gone, and no search finds one with that name.
    fn may_on_topic(&mut self, operation: Operation, name: &str) -> bool {
        name.is_empty() || self.client.may(operation, Resource::Topic(name))
    }

    fn group(&mut self, name: &str) -> bool {
        self.client.may(self.operation, Resource::Group(name))
    }

    fn transactional_id(&mut self, id: &str) -> bool {
        self.client.may(self.operation, Resource::TransactionalId(id))
    }

    fn cluster(&mut self) -> bool {
        self.client.may(self.operation, Resource::Cluster)
    }

    /// True if the client may read the topic.
    fn reads(&mut self, name: &str) -> bool {
        self.may_on_topic(Operation::Consume, name)
    }

    /// True if the client may see the topic.
    fn sees(&mut self, name: &str) -> bool {
        self.may_on_topic(Operation::Describe, name)
    }
}

/// Takes out of a request what its client may not do. `needs` is the answer of [`Client::enter`].
pub(crate) fn screen(
    client: &mut Client,
    needs: Needs,
    version: i16,
    view: impl FnOnce() -> View,
    request: &mut impl Guarded,
) -> Verdict {
    let operation = match needs {
        Needs::Nothing => return Ok(None),
        Needs::On(operation) | Needs::Cluster(operation) => operation,
        // Clients get what they may see. No client has `Server`.
        Needs::Login | Needs::Server => Operation::Describe,
    };
    request.guard(&mut Check { client, view: view(), operation, version })
}

/// Takes the elements out for which `may` is false.
fn take<T>(all: &mut Vec<T>, mut may: impl FnMut(&T) -> bool) -> Vec<T> {
    all.extract_if(.., |one| !may(one)).collect()
}

/// Answers the request, and then changes the answer.
fn change(change: impl FnOnce(&mut ResponseKind) + Send + 'static) -> Verdict {
    Ok(Some(Box::new(change)))
}

/// Answers the request, and then adds the refused parts to a list of the answer: `add!(Fetch.responses, refused)`.
macro_rules! add {
    ($kind:ident.$list:ident, $refused:expr) => {{
        let refused: Vec<_> = $refused;
        if refused.is_empty() {
            return Ok(None);
        }
        $crate::guard::change(move |answer| {
            if let kafka_protocol::messages::ResponseKind::$kind(answer) = answer {
                answer.$list.extend(refused);
            }
        })
    }};
}
pub(crate) use add;
