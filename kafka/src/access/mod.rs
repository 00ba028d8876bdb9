//! Kafka's ACLs and SCRAM credentials, as a view of the users and permissions that the controllers keep.
//!
//! Administrators correspond to Kafka's `super.users`: no ACL shows them, and no request here changes them. So a Kafka client
//! never turns permissions on or off.

pub(crate) mod acls;
pub(crate) mod credentials;
#[cfg(test)]
pub(crate) mod tests;

use kafka_protocol::ResponseError as Code;
use plimsoll_host::Permit;
use plimsoll_proto::v1::change_access_request::Change;
use plimsoll_proto::v1::{self, Reason};

use crate::admin::Refused;
use crate::broker::Broker;

/// Most ACLs, filters or credentials in one request.
const ENTRIES_MAX: usize = 2000;

/// The answer of Apache Kafka without an authorizer.
fn security_disabled() -> Refused {
    let why = "this cluster uses no permissions; begin with `plimsoll acl audit`, or with `plimsoll acl add --allow admin`";
    Refused::new(Code::SecurityDisabled, why)
}

/// Changes users and permissions for one client.
struct Editor<'a> {
    broker: &'a Broker,
}

impl<'a> Editor<'a> {
    /// Checks that this client can make a request with so many entries.
    fn new(broker: &'a Broker, permit: &Permit, entries: usize) -> Result<Self, Refused> {
        if broker.image().access.is_off() {
            return Err(security_disabled());
        }
        if !permit.is_encrypted() {
            let why = "users and permissions are changed only on encrypted connections";
            return Err(Refused::new(Code::ClusterAuthorizationFailed, why));
        }
        if entries > ENTRIES_MAX {
            return Err(Refused::new(
                Code::PolicyViolation,
                format!("a request may have {ENTRIES_MAX} entries"),
            ));
        }
        Ok(Self { broker })
    }

    /// Users and permissions as the controllers have them. This node may lack a change that another node has just made.
    async fn current(&self) -> Result<v1::ChangeAccessResponse, Refused> {
        self.ask(None).await
    }

    /// Makes all edits or none, and waits until this node knows them.
    async fn apply(&self, edits: v1::AccessEdits) -> Result<(), Refused> {
        if edits != v1::AccessEdits::default() {
            let edits = v1::AccessEdits { is_brief: true, ..edits };
            let changed = self.ask(Some(Change::Edits(edits))).await?;
            self.broker.controllers.visible(changed.version).await;
        }
        Ok(())
    }

    async fn ask(&self, change: Option<Change>) -> Result<v1::ChangeAccessResponse, Refused> {
        let asked = self.broker.controllers.call(|mut admin| {
            let request = v1::ChangeAccessRequest { change: change.clone(), may_open: false };
            async move { admin.change_access(request).await }
        });
        asked.await.map_err(|detail| match detail.reason() {
            // Each entry was checked before, so this is a limit of the cluster.
            Reason::InvalidArgument => Refused::new(Code::PolicyViolation, detail.message),
            _ => detail.into(),
        })
    }
}

/// The code and the message of an answer.
fn outcome<T>(result: &Result<T, Refused>) -> (i16, Option<kafka_protocol::protocol::StrBytes>) {
    result.as_ref().err().map_or((0, None), |why| (why.code, why.clone().text()))
}
