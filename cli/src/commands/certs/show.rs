//! `plimsoll certs show`.

use std::path::{Path, PathBuf};

use plimsoll_host::Host;
use plimsoll_host::net::Certificate;
use plimsoll_host::tls::CertificateFacts;
use serde::Serialize;

use super::{ShowCertsArgs, day};
use crate::exit::{Code, Failure, Outcome};
use crate::output::{print, table};
use crate::words;

#[derive(Serialize)]
struct Shown {
    certificates: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    file: String,
    /// Owner: authority, server or client.
    kind: &'static str,
    name: String,
    subject: String,
    uris: Vec<String>,
    /// Host names and addresses of a server.
    names: Vec<String>,
    /// Name of the authority that signed it.
    signed_by: String,
    expires_ms: u64,
    expired: bool,
}

pub(super) fn run(args: &ShowCertsArgs, host: &Host) -> Outcome {
    let now = host.clock.wall_ms();
    let files = if args.files.is_empty() { all_in(&args.dir)? } else { args.files.clone() };
    let mut certificates = Vec::new();
    for path in files {
        let file = plimsoll_host::text::read_pem(&path).map_err(|error| unreadable(&path, &error))?;
        let found = CertificateFacts::of_pem(&file);
        if found.is_empty() && !args.files.is_empty() {
            return Err(Failure::new(Code::Failed, format!("{} has no certificate", path.display())));
        }
        certificates.extend(found.into_iter().map(|facts| row(&path, facts, now)));
    }
    print(args.show, &Shown { certificates }, |shown| {
        let rows: Vec<Vec<String>> = shown.certificates.iter().map(|row| row.cells(now)).collect();
        table(&["file", "owner", "names", "signed by", "expires"], &rows)
    })
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    let why = format!("{}: {error}\nname files, or their folder with --dir", path.display());
    Failure::new(Code::NotFound, why)
}

/// All files of a folder that can hold certificates, in order of their names.
fn all_in(folder: &Path) -> Result<Vec<PathBuf>, Failure> {
    let entries = std::fs::read_dir(folder).map_err(|error| unreadable(folder, &error))?;
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let is_pem = |path: &PathBuf| path.extension().is_some_and(|ending| ending == "pem" || ending == "crt");
    // Keys are none of our business here.
    let is_key =
        |path: &PathBuf| path.file_stem().is_some_and(|stem| stem.to_string_lossy().ends_with("-key"));
    let mut paths: Vec<PathBuf> = paths.filter(|path| is_pem(path) && !is_key(path)).collect();
    paths.sort();
    Ok(paths)
}

fn row(path: &Path, facts: CertificateFacts, now: u64) -> Row {
    let kind = match &facts.owner {
        _ if facts.is_authority => "authority",
        Certificate::Server(_) => "server",
        // The settings of the servers decide whether it is one of them.
        Certificate::Client(_) if facts.may_serve && !facts.names.is_empty() => "server",
        Certificate::Client(_) => "client",
    };
    Row {
        file: path.display().to_string(),
        kind,
        name: facts.owner.name().to_owned(),
        names: facts.names,
        subject: facts.subject,
        uris: facts.uris,
        signed_by: facts.issuer,
        expires_ms: facts.expires_ms,
        expired: facts.expires_ms <= now,
    }
}

impl Row {
    fn cells(&self, now: u64) -> Vec<String> {
        let names = if self.names.is_empty() { "-".to_owned() } else { self.names.join(",") };
        let date = day(self.expires_ms).map_or_else(|| "-".to_owned(), |day| day.to_string());
        let expires = match self.expires_ms.checked_sub(now) {
            Some(left) if !self.expired => format!("{date}, in {}", words::span(left)),
            _ => format!("{date}, EXPIRED"),
        };
        vec![
            self.file.clone(),
            format!("{} {}", self.kind, self.name),
            names,
            self.signed_by.clone(),
            expires,
        ]
    }
}
