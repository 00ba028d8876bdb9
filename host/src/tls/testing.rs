//! Authorities and certificates for tests.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType, date_time_ymd,
};

use super::{SERVER_URI, Tls, TlsFiles};
use crate::Random;

/// A certificate and its key, in PEM form.
pub(crate) struct Issued {
    pub(crate) cert: String,
    pub(crate) key: String,
}

impl Issued {
    /// Appends the certificate of an intermediate authority.
    pub(crate) fn with(self, authority: &Authority) -> Self {
        Self { cert: self.cert + &authority.pem, ..self }
    }
}

/// Contents of a certificate.
pub(crate) struct Wanted {
    name: String,
    names: Vec<String>,
    uri: Option<&'static str>,
    usages: Vec<ExtendedKeyUsagePurpose>,
    /// The last year of its validity.
    year: i32,
}

impl Wanted {
    pub(crate) fn server(name: &str, names: &[&str]) -> Self {
        Self::ordinary(name, names).with_uri(SERVER_URI)
    }

    /// The certificate of a server as a company's authority issues it. An empty `name` leaves out the common name.
    pub(crate) fn ordinary(name: &str, names: &[&str]) -> Self {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        let usages = vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        Self { name: name.to_owned(), names, uri: None, usages, year: 2999 }
    }

    pub(crate) fn client(name: &str) -> Self {
        Self::ordinary(name, &[]).used_for(&[ExtendedKeyUsagePurpose::ClientAuth])
    }

    pub(crate) fn with_uri(self, uri: &'static str) -> Self {
        Self { uri: Some(uri), ..self }
    }

    pub(crate) fn used_for(self, usages: &[ExtendedKeyUsagePurpose]) -> Self {
        Self { usages: usages.to_vec(), ..self }
    }

    /// Ends the validity long ago. [`Tls::load_at`] takes it at [`BEFORE_MS`].
    pub(crate) fn expired(self) -> Self {
        Self { year: 2001, ..self }
    }
}

/// A time at which certificates were good that have expired since: the year 2000.
pub(crate) const BEFORE_MS: u64 = 946_684_800_000;

/// An authority that signs certificates.
pub(crate) struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    pub(crate) fn new(name: &str) -> Self {
        Self::until(name, 4000, None)
    }

    /// An authority that is valid until this year. With a `signer` it is an intermediate one.
    pub(crate) fn until(name: &str, year: i32, signer: Option<&Self>) -> Self {
        let mut params = CertificateParams::default();
        params.not_after = date_time_ymd(year, 1, 1);
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let key = KeyPair::generate().expect("a key");
        let signed =
            signer.map_or_else(|| params.self_signed(&key), |signer| params.signed_by(&key, &signer.issuer));
        let pem = signed.expect("a certificate").pem();
        Self { pem, issuer: Issuer::new(params, key) }
    }

    pub(crate) fn pem(&self) -> String {
        self.pem.clone()
    }

    pub(crate) fn issue(&self, wanted: &Wanted) -> Issued {
        let mut params = CertificateParams::new(wanted.names.clone()).expect("good names");
        params.distinguished_name = rcgen::DistinguishedName::new();
        if !wanted.name.is_empty() {
            params.distinguished_name.push(DnType::CommonName, wanted.name.as_str());
        }
        params.not_after = date_time_ymd(wanted.year, 1, 1);
        params.extended_key_usages.clone_from(&wanted.usages);
        params.subject_alt_names.extend(wanted.uri.map(|uri| SanType::URI(uri.try_into().expect("a URI"))));
        let key = KeyPair::generate().expect("a key");
        let cert = params.signed_by(&key, &self.issuer).expect("a certificate").pem();
        Issued { cert, key: key.serialize_pem() }
    }
}

/// A folder with certificates. It is removed when it is dropped.
pub(crate) struct Certificates {
    folder: PathBuf,
}

impl Certificates {
    pub(crate) fn new() -> Self {
        let unique = Random::from_system().next_u64();
        let folder = std::env::temp_dir().join(format!("plimsoll-tls-{}-{unique:x}", std::process::id()));
        std::fs::create_dir(&folder).expect("a folder for temporary files");
        Self { folder }
    }

    /// Writes a file, and returns its path.
    #[expect(clippy::disallowed_methods, reason = "a file of the test")]
    pub(crate) fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = self.folder.join(name);
        std::fs::write(&path, text).expect("a temporary file");
        path
    }

    /// Writes a certificate, its key and its authorities.
    pub(crate) fn files(&self, name: &str, issued: &Issued, authorities: &[&Authority]) -> TlsFiles {
        let ca: String = authorities.iter().map(|authority| authority.pem()).collect();
        let ca = self.write(&format!("{name}-ca.pem"), &ca);
        let cert = self.write(&format!("{name}.pem"), &issued.cert);
        TlsFiles::new(ca).certificate(cert, self.write(&format!("{name}-key.pem"), &issued.key))
    }

    /// The certificates of a process.
    pub(crate) fn load(&self, name: &str, issued: &Issued, authorities: &[&Authority]) -> Tls {
        Tls::load(self.files(name, issued, authorities)).expect("good certificates")
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.folder
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        // The system removes the rest with other temporary files.
        drop(std::fs::remove_dir_all(&self.folder));
    }
}
