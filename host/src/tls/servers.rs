//! Tells the certificates of servers from those of clients.
//!
//! A server of the cluster may do everything. A company's authority also signs certificates for web servers that have
//! nothing to do with the cluster, so the usage `serverAuth` is not enough. The certificate must also have the URI
//! [`SERVER_URI`], or a name that the operator has listed.

use std::net::IpAddr;
use std::str::FromStr;

use rustls::pki_types::DnsName;

use super::certificate::{CertificateFacts, SERVER_URI};
use crate::net::Certificate;

/// A subject alternative name that makes a certificate that of a server: a DNS name, `*.DOMAIN`, an IP address or a URI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerName(Form);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Form {
    /// A DNS name or an IP address.
    Exact(String),
    /// Any single label before this domain.
    Below(String),
    Uri(String),
}

impl FromStr for ServerName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| DnsName::try_from(name).is_ok();
        let is_uri = text.contains("://") && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'*');
        Ok(Self(match (text.parse::<IpAddr>(), text.strip_prefix("*.")) {
            (Ok(address), _) => Form::Exact(address.to_string()),
            (_, Some(domain)) if is_name(domain) => Form::Below(domain.to_owned()),
            _ if is_name(text) => Form::Exact(text.to_owned()),
            _ if is_uri => Form::Uri(text.to_owned()),
            _ => {
                return Err(format!("'{}' is no DNS name, *.DOMAIN, IP address or URI", text.escape_debug()));
            }
        }))
    }
}

impl ServerName {
    /// A wildcard in the certificate matches only the same wildcard: all web servers of a company may share its key.
    fn is_in(&self, facts: &CertificateFacts) -> bool {
        match &self.0 {
            Form::Exact(wanted) => facts.names.iter().any(|name| name.eq_ignore_ascii_case(wanted)),
            Form::Below(wanted) => {
                let mut parts = facts.names.iter().filter_map(|name| name.split_once('.'));
                parts.any(|(_, domain)| domain.eq_ignore_ascii_case(wanted))
            }
            Form::Uri(wanted) => facts.uris.contains(wanted),
        }
    }
}

/// The certificates that a server takes for those of servers, beside those with [`SERVER_URI`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Servers {
    /// Those with one of these names.
    Named(Vec<ServerName>),
    /// Only its own, because all servers of the cluster are in this process.
    Own,
}

impl Servers {
    /// The owner of a certificate that a trusted authority has signed. `is_own` is true for that of this process.
    pub(super) fn owner(&self, facts: &CertificateFacts, is_own: bool) -> Certificate {
        let is_listed = match self {
            Self::Named(names) => names.iter().any(|name| name.is_in(facts)),
            Self::Own => is_own,
        };
        if is_listed && facts.may_serve { facts.as_server() } else { facts.owner.clone() }
    }

    /// Names the flaw of a server's own certificate, as the end of a sentence that begins with "the certificate".
    pub(super) fn lack(&self, own: &CertificateFacts) -> Option<String> {
        if !own.may_serve {
            return Some(format!(
                "lacks the extended key usage serverAuth, so it is the certificate of the client '{}'; a server needs \
                 serverAuth and clientAuth, which `plimsoll certs server` gives",
                own.owner.name().escape_debug()
            ));
        }
        if own.names.is_empty() {
            let why = "has no DNS name and no IP address among its subject alternative names, and the common name does not \
                       count; add each name under which this server is reached";
            return Some(why.to_owned());
        }
        matches!(self.owner(own, true), Certificate::Client(_)).then(|| {
            format!(
                "is for {}, but nothing marks it as that of a server of this cluster; list a name of each server in \
                 tls_server_names on every server, or add the URI {SERVER_URI} to its subject alternative names",
                own.names.join(", ").escape_debug()
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

    use super::super::testing::{Authority, Wanted};
    use super::*;

    #[test]
    fn only_a_listed_name_with_the_usage_of_a_server_is_a_server() {
        let authority = Authority::new("company");
        let listed = ["node-1.example.com", "*.log.example.com", "0::1", "spiffe://example.com/log"];
        let servers = Servers::Named(listed.map(|name| name.parse().expect(name)).to_vec());
        let named = |name: &str| Wanted::ordinary("a", &[name]);
        for (case, wanted, is_server) in [
            ("listed", named("NODE-1.example.com"), true),
            ("below", named("n7.log.example.com"), true),
            ("same wildcard", named("*.log.example.com"), true),
            ("address", named("::1"), true),
            ("URI", named("x").with_uri("spiffe://example.com/log"), true),
            ("no usages", named("node-1.example.com").used_for(&[]), true),
            ("a web server", named("www.example.com"), false),
            ("wider wildcard", named("*.example.com"), false),
            ("two labels", named("a.b.log.example.com"), false),
            ("the domain", named("log.example.com"), false),
            ("common name", Wanted::ordinary("node-1.example.com", &["x"]), false),
            ("a client", named("node-1.example.com").used_for(&[ClientAuth]), false),
            ("a client with the URI", named("x").with_uri(SERVER_URI).used_for(&[ClientAuth]), false),
            ("the URI", named("x").with_uri(SERVER_URI).used_for(&[ServerAuth, ClientAuth]), true),
        ] {
            let facts = CertificateFacts::of_pem(authority.issue(&wanted).cert.as_bytes()).remove(0);
            assert_eq!(matches!(servers.owner(&facts, false), Certificate::Server(_)), is_server, "{case}");
        }
        for wrong in ["", "*", "*.", "a b", "node-*.example.com", "a:7001", "spiffe://a/*"] {
            assert!(wrong.parse::<ServerName>().is_err(), "{wrong}");
        }
    }
}
