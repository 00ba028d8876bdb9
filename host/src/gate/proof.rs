//! The reason why a server believes a client, and how long it does.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_proto::access::{Caller, Credential, Identity};
use plimsoll_proto::v1::TokenIssuer;

use crate::net::Peer;

/// The means by which a client has logged in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proof {
    /// Its connection: a certificate, or nothing.
    Connection,
    /// It holds while the user has this credential.
    Password(Credential),
    /// It holds until it ends, or until the settings of its issuer change.
    Token {
        /// The settings at the login.
        issuer: Arc<TokenIssuer>,
        /// By the clock of the host.
        ends_at: Duration,
    },
}

/// The user at the other end of a connection.
pub fn user_at(peer: &Peer, name: String, groups: Vec<String>) -> Caller {
    let address = peer.address.map(|address| address.ip().to_canonical());
    Caller::User(Arc::new(Identity { name, groups, address }))
}
