//! Permissions on topics that requests name by their ids.

use std::collections::BTreeSet;
use std::sync::Arc;

use plimsoll_host::Permit;
use plimsoll_proto::access::{Access, Resource, Scope};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{ErrorDetail, Operation};

use super::NodeHandle;
use crate::runtime::refusal;

/// Most topics that a stream remembers. Beyond it, all are checked once more.
const REMEMBERED_MAX: usize = 1024;

impl NodeHandle {
    /// Checks a permission on a topic.
    ///
    /// # Errors
    /// `PERMISSION_DENIED`. If the caller may not even see the topic, the error is that of a topic that does not
    /// exist.
    pub fn check_topic(
        &self,
        permit: &Permit,
        operation: Operation,
        topic_id: TopicId,
    ) -> Result<(), ErrorDetail> {
        permit.holds()?;
        let scope = permit.scope();
        if scope.is_everything() && !permit.access().is_audit() {
            return Ok(());
        }
        let image = self.metadata();
        let unknown = || refusal::unknown(&PartitionId { topic_id, index: 0 }, false);
        let Some(topic) = image.topics.get(&topic_id) else {
            return if scope.is_everything() { Ok(()) } else { Err(unknown()) };
        };
        let checked = permit.check(operation, Resource::Topic(&topic.name));
        checked.map_err(|refused| if scope.sees(&topic.name) { refused } else { unknown() })
    }

    /// Returns whether the caller may see the topic with this id.
    pub fn is_seen(&self, scope: &Scope, topic_id: &[u8]) -> bool {
        scope.is_everything()
            || TopicId::from_slice(topic_id)
                .is_ok_and(|id| self.metadata().topics.get(&id).is_some_and(|topic| scope.sees(&topic.name)))
    }
}

/// Topics that the caller of a stream was allowed to use. As long as users and permissions stay the same, no rule is
/// read again. The audit mode checks each message, so that its list of denials is up to date.
pub struct AllowedTopics {
    node: NodeHandle,
    permit: Permit,
    operation: Operation,
    access: Arc<Access>,
    topics: BTreeSet<TopicId>,
}

impl AllowedTopics {
    /// Nothing is checked yet.
    pub fn new(node: NodeHandle, permit: Permit, operation: Operation) -> Self {
        let access = permit.access();
        Self { node, permit, operation, access, topics: BTreeSet::new() }
    }

    /// The caller of the stream.
    pub(crate) fn caller(&self) -> &plimsoll_proto::access::Caller {
        &self.permit.caller
    }

    pub(crate) fn permit(&self) -> &Permit {
        &self.permit
    }

    /// The address of the caller.
    pub(crate) fn address(&self) -> Option<std::net::SocketAddr> {
        self.permit.address()
    }

    /// Checks that the caller may use this transactional id. An empty one names no transaction.
    pub(crate) fn check_transaction(&self, id: &str) -> Result<(), ErrorDetail> {
        if id.is_empty() { Ok(()) } else { self.permit.check(self.operation, Resource::TransactionalId(id)) }
    }

    /// As [`NodeHandle::check_topic`], for each message of the stream.
    ///
    /// # Errors
    /// As [`NodeHandle::check_topic`].
    pub fn check(&mut self, topic_id: TopicId) -> Result<(), ErrorDetail> {
        let access = self.permit.access();
        if !Arc::ptr_eq(&access, &self.access) || self.topics.len() >= REMEMBERED_MAX {
            self.access = access;
            self.topics.clear();
        }
        if !self.topics.contains(&topic_id) {
            self.node.check_topic(&self.permit, self.operation, topic_id)?;
            if !self.access.is_audit() {
                self.topics.insert(topic_id);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use plimsoll_host::{Certificate, Peer};
    use plimsoll_proto::v1::{self, Reason};

    use super::*;
    use crate::runtime::testing::{PARTITION, TestCluster, config};

    fn user(name: &str) -> Peer {
        let certificate = Some(Certificate::Client(name.to_owned()));
        Peer { encrypted: true, certificate, ..Peer::default() }
    }

    /// Permissions of `app` on topic t, and of an administrator.
    fn with(cluster: &mut TestCluster, allow: &[Operation]) {
        let rule = |user: &str, topic: &str, allow: &[Operation]| v1::AccessRule {
            user: user.to_owned(),
            topic: topic.to_owned(),
            group: String::new(),
            allow: allow.iter().map(|operation| i32::from(*operation)).collect(),
        };
        let mut rules = vec![rule("ops", "", &[Operation::Admin])];
        if !allow.is_empty() {
            rules.push(rule("app", "t", allow));
        }
        let since_index = cluster.image.version.0;
        let access = Access::from_wire(v1::Access { since_index, rules, ..v1::Access::default() });
        cluster.image.access = Arc::new(access.expect("sound"));
        cluster.publish();
    }

    #[tokio::test]
    async fn a_stream_follows_the_rules_and_a_hidden_topic_seems_not_to_exist() {
        let mut cluster = TestCluster::new(1, 64 << 20, config(1, 1)).await;
        let node = cluster.node(1).handle.clone();
        with(&mut cluster, &[Operation::Consume]);
        let stream = |name: &str, operation| {
            AllowedTopics::new(node.clone(), node.gate().permit(&user(name)), operation)
        };
        let (mut reads, mut writes) = (stream("app", Operation::Consume), stream("app", Operation::Produce));
        let topic = PARTITION.topic_id;
        assert_eq!(reads.check(topic), Ok(()));
        assert_eq!(writes.check(topic).expect_err("only reads").reason(), Reason::PermissionDenied);
        assert_eq!(stream("ops", Operation::Produce).check(topic), Ok(()));
        // Other changes of the metadata leave the permissions as they are.
        cluster.publish();
        assert_eq!(reads.check(topic), Ok(()));
        with(&mut cluster, &[Operation::Produce]);
        assert_eq!(reads.check(topic).expect_err("taken away").reason(), Reason::PermissionDenied);
        assert_eq!(writes.check(topic), Ok(()));
        with(&mut cluster, &[]);
        let hidden = reads.check(topic).expect_err("not even seen");
        let absent = TopicId([1; 16]);
        let unknown = reads.check(absent).expect_err("there is none");
        let same = unknown.message.replace(&absent.to_string(), &topic.to_string());
        assert_eq!((hidden.reason(), &hidden.message), (Reason::UnknownTopic, &same));
    }
}
