//! Reads certificates: their owner, names and end.

use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;

use super::subject::{name_of, whole};
use crate::net::Certificate;

/// URI name in the certificate of a server of the cluster.
pub const SERVER_URI: &str = "plimsoll:server";

/// Most authorities above a certificate that are looked at. Two of them may have signed each other.
const CHAIN_MAX: usize = 8;

/// Contents of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateFacts {
    /// The owner, as servers see it. The name is empty if the certificate has none.
    pub owner: Certificate,
    /// The whole subject, in the form of RFC 2253.
    pub subject: String,
    /// DNS names and IP addresses of the owner.
    pub names: Vec<String>,
    /// URIs of the owner, such as a SPIFFE id.
    pub uris: Vec<String>,
    /// True unless its extended key usage leaves out `serverAuth`.
    pub may_serve: bool,
    /// True unless its extended key usage leaves out `clientAuth`.
    pub may_connect: bool,
    /// Name of the authority that signed it.
    pub issuer: String,
    /// True for the certificate of an authority.
    pub is_authority: bool,
    /// End of its validity, in milliseconds since 1970.
    pub expires_ms: u64,
    /// Length of its validity in milliseconds.
    pub lifetime_ms: u64,
    /// The authority above it that expires first, if that is before its own end. Only known for a certificate in use.
    pub earlier_authority: Option<Box<CertificateFacts>>,
}

impl CertificateFacts {
    /// Reads all certificates of a PEM file, in their order. Empty if there are none.
    pub fn of_pem(file: &[u8]) -> Vec<Self> {
        CertificateDer::pem_slice_iter(file).filter_map(|der| Self::of_der(&der.ok()?)).collect()
    }

    /// Time from which others refuse it, in milliseconds since 1970.
    pub fn valid_until_ms(&self) -> u64 {
        self.earlier_authority.as_ref().map_or(self.expires_ms, |authority| authority.expires_ms)
    }

    /// Reads the first certificate of a chain. The authorities above it are in the chain or among the `trusted` ones.
    pub(super) fn of_chain(chain: &[CertificateDer<'_>], trusted: &[CertificateDer<'_>]) -> Option<Self> {
        let (leaf, between) = chain.split_first()?;
        let facts = Self::of_der(leaf)?;
        let known: Vec<_> =
            between.iter().chain(trusted).filter_map(|der| Some((der, parsed(der)?))).collect();
        let (mut above, mut below) = (Vec::new(), &parsed(leaf)?);
        while above.len() < CHAIN_MAX && below.subject() != below.issuer() {
            // An authority that was renewed has several certificates, and the newest counts.
            let signers = known.iter().filter(|(_, authority)| has_signed(authority, below));
            let Some((der, signer)) = signers.max_by_key(|(_, signer)| signer.validity().not_after) else {
                break;
            };
            above.extend(Self::of_der(der));
            below = signer;
        }
        let first = above.into_iter().min_by_key(|authority| authority.expires_ms);
        let earlier_authority =
            first.filter(|authority| authority.expires_ms < facts.expires_ms).map(Box::new);
        Some(Self { earlier_authority, ..facts })
    }

    /// The owner if it is a server. cert-manager issues certificates without a common name.
    pub(super) fn as_server(&self) -> Certificate {
        let mut names = [self.owner.name()].into_iter().chain(self.names.iter().map(String::as_str));
        Certificate::Server(names.find(|name| !name.is_empty()).unwrap_or_default().to_owned())
    }

    /// Returns `None` if these bytes are no certificate.
    pub(super) fn of_der(der: &[u8]) -> Option<Self> {
        let certificate = parsed(der)?;
        // More than one such extension is forbidden (RFC 5280, section 4.2).
        let extension = certificate.subject_alternative_name().ok()?;
        let general = extension.iter().flat_map(|extension| &extension.value.general_names);
        let (mut names, mut uris) = (Vec::new(), Vec::new());
        for name in general {
            match name {
                GeneralName::DNSName(name) => names.push((*name).to_owned()),
                GeneralName::IPAddress(bytes) => names.extend(address(bytes).map(|ip| ip.to_string())),
                GeneralName::URI(uri) => uris.push((*uri).to_owned()),
                _ => {}
            }
        }
        let usage = certificate.extended_key_usage().ok()?.map(|usage| usage.value);
        let expires_s = u64::try_from(certificate.validity().not_after.timestamp()).unwrap_or(0);
        let begins_s = u64::try_from(certificate.validity().not_before.timestamp()).unwrap_or(0);
        let mut facts = Self {
            owner: Certificate::Client(name_of(certificate.subject()).unwrap_or_default()),
            subject: whole(certificate.subject()).unwrap_or_default(),
            names,
            uris,
            may_serve: usage.is_none_or(|usage| usage.server_auth),
            may_connect: usage.is_none_or(|usage| usage.client_auth),
            issuer: name_of(certificate.issuer()).unwrap_or_default(),
            is_authority: certificate.is_ca(),
            expires_ms: expires_s.saturating_mul(1000),
            lifetime_ms: expires_s.saturating_sub(begins_s).saturating_mul(1000),
            earlier_authority: None,
        };
        if facts.may_serve && facts.uris.iter().any(|uri| uri == SERVER_URI) {
            facts.owner = facts.as_server();
        }
        Some(facts)
    }
}

fn parsed(der: &[u8]) -> Option<X509Certificate<'_>> {
    x509_parser::parse_x509_certificate(der).ok().map(|(_, certificate)| certificate)
}

fn has_signed(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    authority.subject() == certificate.issuer()
        && certificate.verify_signature(Some(authority.public_key())).is_ok()
}

/// The address in four or sixteen bytes.
fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()
}

#[cfg(test)]
mod tests {
    use super::super::testing::{Authority, Wanted};
    use super::*;

    #[test]
    fn a_certificate_tells_its_owner_names_and_end() {
        let authority = Authority::new("authority a");
        let server = authority.issue(&Wanted::server("node-1", &["node-1", "10.0.0.7", "::1"]));
        let facts = CertificateFacts::of_pem(server.cert.as_bytes());
        let expected = CertificateFacts {
            owner: Certificate::Server("node-1".to_owned()),
            subject: "CN=node-1".to_owned(),
            names: ["node-1", "10.0.0.7", "::1"].map(str::to_owned).to_vec(),
            uris: vec![SERVER_URI.to_owned()],
            may_serve: true,
            may_connect: true,
            earlier_authority: None,
            issuer: "authority a".to_owned(),
            is_authority: false,
            // 2999-01-01.
            expires_ms: 32_472_144_000_000,
            lifetime_ms: facts[0].lifetime_ms,
        };
        assert_eq!(facts, [expected]);

        let client = authority.issue(&Wanted::client("app"));
        let both = [client.cert, authority.pem()].concat();
        let facts = CertificateFacts::of_pem(both.as_bytes());
        let owners: Vec<_> = facts.iter().map(|facts| (facts.owner.clone(), facts.is_authority)).collect();
        let owner = |name: &str| Certificate::Client(name.to_owned());
        assert_eq!(owners, [(owner("app"), false), (owner("authority a"), true)]);
        assert!(CertificateFacts::of_pem(client.key.as_bytes()).is_empty());
        assert_eq!(CertificateFacts::of_der(b"nonsense"), None);
    }
}
