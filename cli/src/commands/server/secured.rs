//! TLS of a server, from its settings.

use std::path::Path;

use plimsoll_host::config::Address;
use plimsoll_host::tls::Servers;
use plimsoll_host::{Host, Tls, TlsFiles};

use crate::exit::{Code, Failure, Outcome};

/// Files from the settings of a server, or the mistake in them.
type Given = Result<Option<TlsFiles>, &'static str>;

fn files(given: Given, crl: Option<&Path>) -> Result<Option<TlsFiles>, Failure> {
    let given = if given == Ok(None) && crl.is_some() {
        Err("tls_crl needs tls_ca, tls_cert and tls_key, too")
    } else {
        given
    };
    given.map_err(|why| Failure::new(Code::Configuration, format!("configuration: {why}")))
}

/// The servers that `tls_server_names` lists.
pub(super) fn named(names: &[String]) -> Result<Servers, Failure> {
    let names: Result<_, String> = names.iter().map(|name| name.parse()).collect();
    let wrong = |why| Failure::new(Code::Configuration, format!("configuration: tls_server_names: {why}"));
    names.map(Servers::Named).map_err(wrong)
}

/// Makes the same checks as a start.
pub(super) fn check(given: Given, crl: Option<&Path>, servers: Servers) -> Outcome {
    if let Some(files) = files(given, crl)? {
        Tls::load_for_server(files, servers, crl)?;
    }
    Ok(())
}

/// The host with the certificates of the server. Without any, warns if the server can be reached from other machines.
pub(super) fn secured(
    host: &Host,
    given: Given,
    crl: Option<&Path>,
    servers: Servers,
    listens: &[String],
) -> Result<Host, Failure> {
    let Some(files) = files(given, crl)? else {
        if let Some(warning) = warning(listens) {
            tracing::warn!("{warning}");
        }
        return Ok(host.clone());
    };
    if files.optional {
        tracing::warn!(
            "tls_optional is on: connections may be unencrypted; remove it when every server has TLS"
        );
    }
    Ok(host.clone().with_loaded_tls(Tls::load_for_server(files, servers, crl)?))
}

fn warning(listens: &[String]) -> Option<String> {
    let is_open = |text: &&String| Address::parse(text).is_ok_and(|address| !address.is_loopback());
    let open: Vec<&str> = listens.iter().filter(is_open).map(String::as_str).collect();
    (!open.is_empty()).then(|| {
        format!(
            "this server listens at {} without TLS: everyone who reaches it can read, write and delete all records; \
             `plimsoll certs init` is the first step to encryption",
            open.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_others_can_reach_is_warned_of() {
        let told = |listens: &[&str]| {
            warning(&listens.iter().map(|listen| (*listen).to_owned()).collect::<Vec<_>>())
        };
        assert_eq!(told(&["127.0.0.1:7011", "[::1]:9092", "localhost:7201"]), None);
        let open = told(&["127.0.0.1:7011", "0.0.0.0:9092", "10.0.0.7:7201"]).expect("two are open");
        assert!(open.contains("at 0.0.0.0:9092, 10.0.0.7:7201 without TLS"), "{open}");
    }
}
