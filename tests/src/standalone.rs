//! `plimsoll standalone` with every port encrypted.

use std::ffi::OsString;

use anyhow::Context as _;
use plimsoll_host::TlsFiles;
use plimsoll_host::process::{Server, find_binary};

use crate::scratch::Scratch;

/// Returns a server that is not started yet. The ports are those of the controller, the storage node, Kafka and HTTP.
///
/// # Errors
/// When the binary is missing, the data directory can't be made, or `files` has no certificate.
pub fn encrypted_standalone(scratch: &Scratch, ports: [u16; 4], files: &TlsFiles) -> anyhow::Result<Server> {
    let mut arguments: Vec<OsString> = vec!["standalone".into(), "--byte-limit=256MiB".into()];
    for (flag, port) in ["--listen", "--spu-listen", "--kafka-listen", "--http-listen"].into_iter().zip(ports)
    {
        arguments.extend([flag.into(), format!("127.0.0.1:{port}").into()]);
    }
    let (cert, key) = files.cert.as_ref().zip(files.key.as_ref()).context("a server needs a certificate")?;
    let data = scratch.folder("data")?;
    for (flag, path) in
        [("--data-dir", &data), ("--tls-ca", &files.ca), ("--tls-cert", cert), ("--tls-key", key)]
    {
        arguments.extend([flag.into(), path.into()]);
    }
    Ok(Server::new("standalone", &find_binary()?, arguments, scratch.root().join("log")))
}
