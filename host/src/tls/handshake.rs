//! Failed handshakes, in words that name the cause and not the protocol.

use std::error::Error;
use std::io;

use rustls::{AlertDescription, CertificateError};

/// Kind of a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandshakeFailure {
    /// The other end does not speak TLS.
    NoTls,
    /// The other end speaks TLS only.
    NeedsTls,
    /// The certificate of the other end is not valid here.
    Certificate,
    /// The other end refused the certificate of this process, or the whole connection.
    Refused,
    /// The other end did not answer in time.
    Slow,
    /// Anything else.
    Other,
}

impl HandshakeFailure {
    /// Name for logs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::NoTls => "no TLS",
            Self::NeedsTls => "TLS only",
            Self::Certificate => "certificate",
            Self::Refused => "refused",
            Self::Slow => "slow",
            Self::Other => "other",
        }
    }
}

/// Reason for which a connection could not be encrypted. The text names the cause for people.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct HandshakeError {
    /// Kind of the failure.
    pub failure: HandshakeFailure,
    why: String,
}

/// The other end of a connection, as a text names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Other {
    Server,
    Client,
}

impl Other {
    fn it(self) -> &'static str {
        match self {
            Self::Server => "the server",
            Self::Client => "it",
        }
    }

    fn its(self) -> &'static str {
        match self {
            Self::Server => "the server's",
            Self::Client => "its",
        }
    }
}

impl HandshakeError {
    pub(crate) fn new(failure: HandshakeFailure, why: impl Into<String>) -> Self {
        Self { failure, why: why.into() }
    }

    /// The other end sent something that is no TLS.
    pub(crate) fn no_tls(other: Other) -> Self {
        Self::new(HandshakeFailure::NoTls, format!("{} speaks no TLS", other.it()))
    }

    /// The server answered an unencrypted request with an alert of TLS.
    pub(crate) fn needs_tls() -> Self {
        let why = "the server wants TLS: give the CA certificate of the cluster";
        Self::new(HandshakeFailure::NeedsTls, why)
    }

    /// The cause in an error of a handshake or of an encrypted connection.
    pub(crate) fn of(error: &io::Error, other: Other) -> Self {
        let it = other.it();
        match error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>()) {
            Some(rustls::Error::InvalidMessage(_)) => Self::no_tls(other),
            Some(rustls::Error::InvalidCertificate(flaw)) => {
                let is_expired =
                    matches!(flaw, CertificateError::Expired | CertificateError::ExpiredContext { .. });
                let advice = if is_expired && matches!(other, Other::Server) { RENEW_SERVER } else { "" };
                let why = format!("{} certificate {}{advice}", other.its(), flaw_of(flaw));
                Self::new(HandshakeFailure::Certificate, why)
            }
            Some(rustls::Error::AlertReceived(alert)) => {
                Self::new(HandshakeFailure::Refused, format!("{it} {}", refusal_of(*alert)))
            }
            Some(rustls::Error::NoApplicationProtocol) => Self::new(
                HandshakeFailure::Other,
                format!("{it} wants a protocol that this port does not speak"),
            ),
            Some(other) => Self::new(HandshakeFailure::Other, format!("the TLS handshake failed: {other}")),
            None if is_closed(error.kind()) => {
                let why =
                    format!("{it} closed the connection before it was encrypted; perhaps it speaks no TLS");
                Self::new(HandshakeFailure::NoTls, why)
            }
            None => Self::new(HandshakeFailure::Other, format!("the TLS handshake failed: {error}")),
        }
    }

    /// The objection of a server, in an error of an encrypted connection. `None` if it has another cause.
    pub(crate) fn of_server(error: &io::Error) -> Option<Self> {
        Some(Self::of(error, Other::Server)).filter(|told| told.failure == HandshakeFailure::Refused)
    }

    /// Finds this error in another one or in its sources.
    pub fn within<'a>(error: &'a (dyn Error + 'static)) -> Option<&'a Self> {
        let mut below = Some(error);
        while let Some(error) = below {
            // The source of an I/O error is that of the error inside, not the error inside itself.
            let inside = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
            let found = inside.and_then(|inside| inside.downcast_ref::<Self>());
            if let Some(found) = found.or_else(|| error.downcast_ref::<Self>()) {
                return Some(found);
            }
            below = error.source();
        }
        None
    }
}

/// True if the other end closed the connection.
fn is_closed(kind: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionReset, UnexpectedEof};
    matches!(kind, BrokenPipe | ConnectionReset | UnexpectedEof)
}

const RENEW_SERVER: &str =
    "; renew it on that server, for example with `plimsoll certs server` and --force (no restart is needed)";

/// The end of a sentence that begins with "the server's certificate".
pub(super) fn flaw_of(flaw: &CertificateError) -> String {
    match flaw {
        // An authority with the same name and another key makes a bad signature.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "was signed by another authority".to_owned()
        }
        CertificateError::Revoked => "was revoked".to_owned(),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => "has expired".to_owned(),
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "is not valid yet; compare the clocks of both machines".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names: Vec<String> = presented.iter().filter_map(|name| plain_name(name)).collect();
            format!("is for {}, not for '{}'", names.join(", "), expected.to_str())
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "is for another purpose: a server needs the extended key usage serverAuth, and a client clientAuth"
                .to_owned()
        }
        other => format!("can't be verified: {other}"),
    }
}

/// A name such as `DnsName("a")`, which rustls takes from the certificate, in the form `'a'`. `None` for names that are no
/// addresses.
fn plain_name(name: &str) -> Option<String> {
    let (kind, rest) = name.split_once('(')?;
    let text = rest.trim_end_matches(')').trim_matches('"');
    matches!(kind, "DnsName" | "IpAddress").then(|| format!("'{text}'"))
}

/// The end of a sentence that begins with "the server".
fn refusal_of(alert: AlertDescription) -> String {
    let flaw = match alert {
        AlertDescription::UnknownCA | AlertDescription::DecryptError => "it was signed by another authority",
        AlertDescription::CertificateExpired => "it has expired, or is not valid yet",
        AlertDescription::CertificateRevoked => "it was revoked",
        AlertDescription::UnsupportedCertificate => "it is for another purpose",
        AlertDescription::BadCertificate | AlertDescription::CertificateUnknown => "it is not valid there",
        alert => return format!("refused the connection ({alert:?})"),
    };
    format!("refused the certificate of this process: {flaw}")
}

#[cfg(test)]
mod tests {
    use rustls::pki_types::ServerName;

    use super::*;

    fn told(error: rustls::Error, other: Other) -> String {
        HandshakeError::of(&io::Error::new(io::ErrorKind::InvalidData, error), other).to_string()
    }

    #[test]
    fn causes_are_told_without_the_words_of_the_protocol() {
        let expected = ServerName::try_from("b").expect("a name");
        let presented =
            ["DnsName(\"a\")", "IpAddress(10.0.0.7)", "UniformResourceIdentifier(\"plimsoll:server\")"];
        let wrong_name = CertificateError::NotValidForNameContext {
            expected,
            presented: presented.map(str::to_owned).to_vec(),
        };
        for (error, other, text) in [
            (
                wrong_name.into(),
                Other::Server,
                "the server's certificate is for 'a', '10.0.0.7', not for 'b'",
            ),
            (rustls::InvalidMessage::InvalidContentType.into(), Other::Server, "the server speaks no TLS"),
            (rustls::InvalidMessage::InvalidContentType.into(), Other::Client, "it speaks no TLS"),
            (CertificateError::Expired.into(), Other::Client, "its certificate has expired"),
            (
                CertificateError::UnknownIssuer.into(),
                Other::Client,
                "its certificate was signed by another authority",
            ),
            (
                rustls::Error::AlertReceived(AlertDescription::UnknownCA),
                Other::Server,
                "the server refused the certificate of this process: it was signed by another authority",
            ),
        ] {
            assert_eq!(told(error, other), text);
        }
    }

    #[test]
    fn the_cause_is_found_below_other_errors() {
        #[derive(Debug, thiserror::Error)]
        #[error("transport")]
        struct Outer(#[source] io::Error);

        let cause = HandshakeError::needs_tls();
        let outer = Outer(io::Error::other(cause.clone()));
        assert_eq!(HandshakeError::within(&outer), Some(&cause));
        assert_eq!(HandshakeError::within(&io::Error::from(io::ErrorKind::ConnectionRefused)), None);
    }
}
