//! The other end of a connection.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use crate::tls::CertificateFacts;

/// The other end of a connection, as far as it is known.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its address.
    pub address: Option<SocketAddr>,
    /// True if the connection is encrypted.
    pub encrypted: bool,
    /// The certificate that it proved to own. `None` without one, and always without encryption.
    pub certificate: Option<Certificate>,
    /// The contents of that certificate.
    pub facts: Option<Arc<CertificateFacts>>,
}

/// A certificate of the cluster's authority, reduced to what it says about its owner.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certificate {
    /// A server of the cluster: a controller or a storage node.
    Server(String),
    /// A client with this common name, which may be empty. The cluster can name its user by another part.
    Client(String),
}

impl Certificate {
    /// Name of the owner.
    pub fn name(&self) -> &str {
        match self {
            Self::Server(name) | Self::Client(name) => name,
        }
    }
}

/// The network that counts as one address where something is limited for each address. With IPv6, one customer has at
/// least 2^64 addresses.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let mut octets = address.octets();
            octets[8..].fill(0);
            IpAddr::from(octets)
        }
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neighbours_of_ipv6_count_as_one_address() {
        for (address, of) in [
            ("2001:db8::1", "2001:db8::"),
            ("2001:db8::ffff:0:0:1", "2001:db8::"),
            ("2001:db8:0:1::1", "2001:db8:0:1::"),
            ("::ffff:10.0.0.1", "10.0.0.1"),
            ("10.0.0.1", "10.0.0.1"),
        ] {
            let parsed = |text: &str| text.parse::<IpAddr>().expect("an address");
            assert_eq!(network(parsed(address)), parsed(of), "{address}");
        }
    }
}
