//! Several listeners for Kafka clients on one node, each with its own address and security.
#![allow(clippy::unwrap_used, clippy::disallowed_methods, reason = "a test that plays a Kafka client")]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;

use plimsoll_host::process::Certificates;

use crate::process::cluster::Cluster;
use crate::process::{Folder, WAIT_MAX, free_addresses, plimsoll};

/// Asks for the metadata, without TLS and in version 0. Returns the first node in the answer; `None` without an answer.
fn first_node(address: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
    // Length, API 3, version 0, correlation id, no client id, all topics.
    stream.write_all(&[0, 0, 0, 14, 0, 3, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0]).unwrap();
    // Length, correlation id, number of nodes, id of the first, length of its host.
    let mut head = [0; 18];
    stream.read_exact(&mut head).ok()?;
    let (mut host, mut port) = (vec![0; head[17].into()], [0; 4]);
    stream.read_exact(&mut host).and_then(|()| stream.read_exact(&mut port)).unwrap();
    Some(format!("{}:{}", String::from_utf8(host).unwrap(), u32::from_be_bytes(port)))
}

#[test]
fn each_listener_tells_its_own_address_and_one_with_tls_takes_nothing_else() {
    let folder = Folder::new("listener-certificates");
    let binary = Path::new(env!("CARGO_BIN_EXE_plimsoll"));
    let files = Certificates::make(binary, &folder.0, &["127.0.0.1".to_owned()]).unwrap().server();
    let (cert, key) = (files.cert.unwrap(), files.key.unwrap());
    let [ca, cert, key] = [&files.ca, &cert, &key].map(|path| path.to_str().unwrap());
    let [main, open, closed] = free_addresses();
    let listeners = format!(
        "name=open listen={open} advertise=far.invalid:31000+1 security=plaintext,name=closed listen={closed} security=tls"
    );
    let tls = ["--tls-ca", ca, "--tls-cert", cert, "--tls-key", key, "--tls-optional"];
    let flags = [&["--kafka-listen", &main, "--kafka-listener", &listeners][..], &tls].concat();
    let cluster = Cluster::start_with("listeners", &flags);
    // The node takes records only when it has the metadata.
    assert_eq!(cluster.ask(&["topic", "create", "t"]).0, 0);
    assert_eq!(cluster.produce(&["t"], b"one\n").0, 0);

    assert_eq!(first_node(&main), Some(main));
    assert_eq!(first_node(&open).as_deref(), Some("far.invalid:31001"));
    assert_eq!(first_node(&closed), None);

    let (code, _, err) = plimsoll(&["config", "check", "standalone", "--kafka-listener", &listeners]);
    assert!(code == 7 && err.contains("closed has security=tls"), "{code}: {err}");
}

#[test]
fn the_first_answer_of_a_starting_node_names_it() {
    let (folder, [controller, spu, kafka]) = (Folder::new("first-answer"), free_addresses());
    let data = folder.path("data");
    let places =
        ["--data-dir", &data, "--listen", &controller, "--spu-listen", &spu, "--kafka-listen", &kafka];
    let _server = folder.serve(&[&["standalone", "--byte-limit=256MiB"], &places[..]].concat());
    let clock = plimsoll_host::Host::real().clock;
    while TcpStream::connect(&kafka).is_err() {
        assert!(clock.now() < WAIT_MAX, "the port stays closed");
    }
    assert_eq!(first_node(&kafka), Some(kafka));
}
