//! Makes authorities and certificates.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use chrono::Datelike as _;
use plimsoll_host::Host;
use plimsoll_host::tls::SERVER_URI;
use plimsoll_proto::access::check_name;
use rcgen::string::Ia5String;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, SanType, date_time_ymd,
};
use serde::Serialize;

use super::{ClientArgs, FilesArgs, InitArgs, IssueArgs, ServerArgs, day};
use crate::change::{Change, ChangeArgs, quoted};
use crate::exit::{Code, Failure, Outcome};
use crate::files;
use crate::output::write_document;

const DAY_MS: u64 = 86_400_000;
/// Ten years.
const AUTHORITY_DAYS: u32 = 3652;
/// Names by which programs on the same machine reach every server.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];
/// Longest common name (RFC 5280, appendix A.1).
const COMMON_NAME_MAX: usize = 64;

/// A certificate that was made, for programs.
#[derive(Serialize)]
struct Made {
    name: String,
    /// Host names and addresses of a server.
    names: Vec<String>,
    ca: String,
    cert: String,
    key: String,
}

/// Checks a host name or an IP address.
pub(super) fn host_name(text: &str) -> Result<String, String> {
    let letters = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '*');
    if text.parse::<IpAddr>().is_ok()
        || (!text.is_empty() && !text.starts_with('-') && text.chars().all(letters))
    {
        return Ok(text.to_owned());
    }
    Err("a host name or an IP address is needed, without a port".to_owned())
}

/// Checks the name of a user.
pub(super) fn user_name(text: &str) -> Result<String, String> {
    check_name(text).map(|()| text.to_owned()).map_err(|invalid| invalid.to_string())
}

/// Files of a certificate and its key.
struct Pair {
    cert: PathBuf,
    key: PathBuf,
}

impl Pair {
    /// Files that are called after a name. Characters that mean something to a shell or in a path are replaced.
    fn named(folder: &Path, name: &str) -> Self {
        let plain = |c: char| if c.is_alphanumeric() || ".-_@".contains(c) { c } else { '_' };
        let name: String = name.chars().map(plain).collect();
        Self { cert: folder.join(format!("{name}.pem")), key: folder.join(format!("{name}-key.pem")) }
    }

    fn authority(folder: &Path) -> Self {
        Self::named(folder, "ca")
    }

    /// Fails if a file exists and may not be replaced.
    fn check(&self, force: bool) -> Outcome {
        match [&self.cert, &self.key].into_iter().find(|path| path.exists()) {
            Some(path) if !force => {
                let why = format!("{} already exists; --force replaces it", path.display());
                Err(Failure::new(Code::Usage, why))
            }
            _ => Ok(()),
        }
    }

    fn write(&self, cert: &str, key: &KeyPair, force: bool) -> Outcome {
        let failed = |path: &Path, error: std::io::Error| {
            Failure::new(Code::Failed, format!("{}: {error}", path.display()))
        };
        files::write_secret(&self.key, &key.serialize_pem(), force)
            .map_err(|error| failed(&self.key, error))?;
        files::replace(&self.cert, cert).map_err(|error| failed(&self.cert, error))
    }

    /// Command that removes both files.
    fn undo(&self) -> String {
        format!("rm {} {}", shown(&self.cert), shown(&self.key))
    }
}

fn shown(path: &Path) -> String {
    quoted(&path.display().to_string())
}

fn failed(error: rcgen::Error) -> Failure {
    Failure::new(Code::Failed, format!("the certificate can't be made: {error}"))
}

/// A certificate that begins yesterday, because clocks differ, and lasts so many days.
fn lasting(host: &Host, days: u32, names: Vec<String>) -> Result<CertificateParams, Failure> {
    let mut params = CertificateParams::new(names).map_err(failed)?;
    let now = host.clock.wall_ms();
    let no_day = || Failure::new(Code::Failed, "the clock of this machine is wrong");
    let from = day(now.saturating_sub(DAY_MS)).ok_or_else(no_day)?;
    let to = day(now.saturating_add((u64::from(days) + 1) * DAY_MS)).ok_or_else(no_day)?;
    let number = |number: u32| u8::try_from(number).unwrap_or(1);
    params.not_before = date_time_ymd(from.year(), number(from.month()), number(from.day()));
    params.not_after = date_time_ymd(to.year(), number(to.month()), number(to.day()));
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

pub(super) fn init(args: InitArgs, host: &Host) -> Outcome {
    let InitArgs { files: FilesArgs { dir, force }, change } = args;
    let pair = Pair::authority(&dir);
    pair.check(force)?;
    let mut params = lasting(host, AUTHORITY_DAYS, Vec::new())?;
    // Two authorities with the same name could not be told apart.
    let name = format!("Plimsoll CA {:08x}", host.random.next_u64() >> 32);
    params.distinguished_name.push(DnType::CommonName, name.as_str());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages =
        vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let existed = pair.cert.exists() || pair.key.exists();
    if !change.dry_run {
        let key = KeyPair::generate().map_err(failed)?;
        let cert = params.self_signed(&key).map_err(failed)?.pem();
        pair.write(&cert, &key, force)?;
    }
    let files = format!("{} and {}", pair.cert.display(), pair.key.display());
    let made = made(&dir, &pair, name, Vec::new());
    let next = format!(
        "\nmake a certificate for each server, with all its names and addresses:\n  \
         plimsoll certs server NAME... --dir {}\n\
         servers and clients need {}; keep {} to yourself\n",
        shown(&dir),
        pair.cert.display(),
        pair.key.display()
    );
    tell(change, &format!("the authority in {files}"), &pair, existed, made, &next)
}

pub(super) fn server(args: ServerArgs, host: &Host) -> Outcome {
    let ServerArgs { names, issue } = args;
    let name: String =
        names.first().map(|name| name.chars().take(COMMON_NAME_MAX).collect()).unwrap_or_default();
    let mut all = names;
    all.extend(LOCAL.map(str::to_owned));
    let mut seen = std::collections::BTreeSet::new();
    all.retain(|name| seen.insert(name.clone()));
    let mut params = lasting(host, issue.days, all.clone())?;
    let uri = Ia5String::try_from(SERVER_URI).map_err(failed)?;
    params.subject_alt_names.push(SanType::URI(uri));
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    issued(&issue, params, &name, all, |made| {
        let value = |path: &str| toml::Value::String(path.to_owned());
        format!(
            "\nput this into the configuration of the server:\n\n\
             tls_ca = {}\ntls_cert = {}\ntls_key = {}\n",
            value(&made.ca),
            value(&made.cert),
            value(&made.key)
        )
    })
}

pub(super) fn client(args: ClientArgs, host: &Host) -> Outcome {
    let ClientArgs { name, issue } = args;
    let mut params = lasting(host, issue.days, Vec::new())?;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    issued(&issue, params, &name, Vec::new(), |made| {
        format!(
            "\nsave it in a profile:\n\n  \
             plimsoll profile set NAME --controller HOST:PORT --ca {} --cert {} --key {}\n",
            quoted(&made.ca),
            quoted(&made.cert),
            quoted(&made.key)
        )
    })
}

/// Signs a certificate, writes it, and tells how to use it.
fn issued(
    args: &IssueArgs,
    mut params: CertificateParams,
    name: &str,
    names: Vec<String>,
    next: impl FnOnce(&Made) -> String,
) -> Outcome {
    let FilesArgs { dir, force } = &args.files;
    let (pair, authority) = (Pair::named(dir, name), Pair::authority(dir));
    if pair.cert == authority.cert {
        return Err(Failure::new(Code::Usage, "'ca' is the name of the authority; choose another one"));
    }
    pair.check(*force)?;
    let issuer = issuer(&authority)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    let existed = pair.cert.exists() || pair.key.exists();
    if !args.change.dry_run {
        let key = KeyPair::generate().map_err(failed)?;
        let cert = params.signed_by(&key, &issuer).map_err(failed)?.pem();
        pair.write(&cert, &key, *force)?;
    }
    let made = made(dir, &pair, name.to_owned(), names);
    let next = next(&made);
    let what = format!("{} and {}, valid for {} days", pair.cert.display(), pair.key.display(), args.days);
    tell(args.change, &what, &pair, existed, made, &next)
}

fn issuer(authority: &Pair) -> Result<Issuer<'static, KeyPair>, Failure> {
    let unusable = |path: &Path, why: &dyn std::fmt::Display| {
        let why = format!("{}: {why}\nmake an authority first with `plimsoll certs init`", path.display());
        Failure::new(Code::Configuration, why)
    };
    let read = |path: &Path| plimsoll_host::text::read(path).map_err(|error| unusable(path, &error));
    let (cert, key) = (read(&authority.cert)?, read(&authority.key)?);
    let key = KeyPair::from_pem(&key).map_err(|error| unusable(&authority.key, &error))?;
    Issuer::from_ca_cert_pem(&cert, key).map_err(|error| unusable(&authority.cert, &error))
}

/// The files by their absolute paths, because a server may be started in another folder.
fn made(dir: &Path, pair: &Pair, name: String, names: Vec<String>) -> Made {
    let absolute = |path: &Path| {
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        path.display().to_string()
    };
    let ca = absolute(&Pair::authority(dir).cert);
    Made { name, names, ca, cert: absolute(&pair.cert), key: absolute(&pair.key) }
}

fn tell(change: ChangeArgs, what: &str, pair: &Pair, existed: bool, made: Made, next: &str) -> Outcome {
    let told = Change::with(change, format!("make {what}"), format!("made {what}"), made);
    let told = if existed { told } else { told.undo(pair.undo()) };
    told.print(change)?;
    if change.dry_run || !change.output.for_people() {
        return Ok(());
    }
    write_document(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_hosts_and_users() {
        for good in ["node-1", "node-1.example", "*.example", "10.0.0.7", "::1"] {
            assert_eq!(host_name(good).as_deref(), Ok(good));
        }
        for bad in ["", "node-1:7011", "a b", "-x", "http://a", "a/b"] {
            assert!(host_name(bad).is_err(), "{bad}");
        }
        assert!(user_name("Jane Doe").is_ok() && user_name("two\nlines").is_err());
    }

    #[test]
    fn files_have_no_name_that_leads_elsewhere() {
        let pair = Pair::named(Path::new("certs"), "*.a/../b::1");
        assert_eq!(pair.cert, Path::new("certs/_.a_.._b__1.pem"));
        assert_eq!(pair.undo(), "rm certs/_.a_.._b__1.pem certs/_.a_.._b__1-key.pem");
    }
}
