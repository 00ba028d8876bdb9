//! Encryption of every port of a running cluster: who gets in with which certificate, and new certificates while it runs.
//!
//! | client | every port |
//! |---|---|
//! | speaks no TLS | closed |
//! | without a certificate | served; users and permissions decide the rest |
//! | certificate of another authority, or expired | closed |
//! | expects another name than that of the server | closes the connection itself |
//! | certificate of a client | served |
//!
//! A server that is given the certificate of a client does not start.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_client::Client;
use plimsoll_host::process::{self, Certificates, Server};
use plimsoll_host::{Clock, TlsFiles};
use plimsoll_tests::{Scratch, encrypted_standalone};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

const LIMIT: Duration = Duration::from_secs(40);

/// A port, a question that its protocol begins with, and a look at the first eight bytes of the answer.
struct Port {
    name: &'static str,
    number: u16,
    /// Protocols that clients offer during the handshake, the first choice first.
    offered: &'static [&'static str],
    agreed: Option<&'static [u8]>,
    question: &'static [u8],
    answers: fn(&[u8; 8]) -> bool,
}

/// The beginning of HTTP/2, with empty settings. The answer is settings, too.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// `ApiVersions`, version 0, with the correlation id 7, which comes back.
const API_VERSIONS: &[u8] = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff";
const LIVE: &[u8] = b"GET /livez HTTP/1.1\r\nHost: a\r\n\r\n";

/// A whole cluster in one process. It is killed when it is dropped, and its files are removed.
struct Cluster {
    ports: [Port; 4],
    certificates: Certificates,
    server: Server,
    // The last field, so that the process is gone before its folder.
    scratch: Scratch,
}

impl Cluster {
    async fn start() -> anyhow::Result<Self> {
        let (scratch, binary) = (Scratch::new()?, process::find_binary()?);
        let certificates = Certificates::make(&binary, &scratch.root().join("certs"), &[])?;
        let grpc = |name, number| Port {
            name,
            number,
            offered: &["h2"],
            agreed: Some(b"h2"),
            question: HTTP2,
            answers: |answer| answer[3] == 4,
        };
        let ports = [
            grpc("controller", process::free_port()?),
            grpc("storage node", process::free_port()?),
            Port {
                name: "Kafka",
                number: process::free_port()?,
                offered: &[],
                agreed: None,
                question: API_VERSIONS,
                answers: |answer| answer[4..] == [0, 0, 0, 7],
            },
            Port {
                name: "HTTP",
                number: process::free_port()?,
                // As curl does.
                offered: &["h2", "http/1.1"],
                agreed: Some(b"http/1.1"),
                question: LIVE,
                answers: |answer| answer == b"HTTP/1.1",
            },
        ];
        let server =
            encrypted_standalone(&scratch, ports.each_ref().map(|port| port.number), &certificates.server())?;
        let mut cluster = Self { ports, certificates, server, scratch };
        cluster.server.start()?;
        let controller = format!("127.0.0.1:{}", cluster.ports[0].number);
        let settings = Client::builder().controllers([controller]).tls(cluster.certificates.client());
        let online = settings.build_online(1, LIMIT, || cluster.server.check_alive()).await?;
        anyhow::ensure!(online.is_some(), "it is not online:\n{}", cluster.server.last_lines(20));
        Ok(cluster)
    }

    /// The authority, for clients.
    fn ca(&self) -> PathBuf {
        self.certificates.client().ca
    }
}

/// A certificate and its key, in PEM form.
type Own = (String, String);

fn own(files: &TlsFiles) -> Own {
    let read = |path: &Option<PathBuf>| {
        std::fs::read_to_string(path.as_ref().expect("made with one")).expect("it was written")
    };
    (read(&files.cert), read(&files.key))
}

/// A certificate of this authority that has expired.
fn expired(certs: &Path) -> Own {
    let read = |name: &str| std::fs::read_to_string(certs.join(name)).expect("it was written");
    let authority = KeyPair::from_pem(&read("ca-key.pem")).expect("a key");
    let issuer = Issuer::from_ca_cert_pem(&read("ca.pem"), authority).expect("an authority");
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "app");
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.not_after = date_time_ymd(2001, 1, 1);
    let key = KeyPair::generate().expect("a key");
    (params.signed_by(&key, &issuer).expect("a certificate").pem(), key.serialize_pem())
}

/// A client that trusts this authority, and has a certificate or none.
fn client(ca: &Path, own: Option<&Own>, port: &Port) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    let ca = std::fs::read(ca).expect("it was written");
    roots.add(CertificateDer::from_pem_slice(&ca).expect("a certificate")).expect("an authority");
    #[expect(deprecated, reason = "as in the product")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let builder = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("both versions")
        .with_root_certificates(roots);
    let mut config = match own {
        Some((cert, key)) => {
            let cert = CertificateDer::from_pem_slice(cert.as_bytes()).expect("a certificate");
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).expect("a key");
            builder.with_client_auth_cert(vec![cert], key).expect("they fit")
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = port.offered.iter().map(|protocol| protocol.as_bytes().to_vec()).collect();
    Arc::new(config)
}

type Connection = StreamOwned<ClientConnection, TcpStream>;

fn tcp(port: &Port) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port.number)).expect("the port is open");
    stream.set_read_timeout(Some(LIMIT)).expect("a time limit");
    stream
}

fn connect(port: &Port, config: Arc<ClientConfig>, name: &'static str) -> Connection {
    let name = ServerName::try_from(name).expect("a name");
    StreamOwned::new(ClientConnection::new(config, name).expect("good settings"), tcp(port))
}

/// Returns whether the port answers as its protocol wants it.
fn ask(port: &Port, stream: &mut (impl Read + Write)) -> io::Result<bool> {
    let mut answer = [0; 8];
    stream.write_all(port.question)?;
    stream.flush()?;
    stream.read_exact(&mut answer)?;
    Ok((port.answers)(&answer))
}

/// As [`ask`] on a Kafka port, but reads the whole answer, so that the connection can be used again.
fn ask_kafka(stream: &mut Connection) -> io::Result<bool> {
    stream.write_all(API_VERSIONS)?;
    stream.flush()?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::try_from(u32::from_be_bytes(length)).map_err(io::Error::other)?];
    stream.read_exact(&mut answer)?;
    Ok(answer.starts_with(&[0, 0, 0, 7]))
}

#[tokio::test]
async fn each_port_serves_those_whom_the_authority_vouches_for() {
    let cluster = Cluster::start().await.expect("a cluster");
    let certs = cluster.scratch.root().join("certs");
    let binary = process::find_binary().expect("it is running");
    let other =
        Certificates::make(&binary, &cluster.scratch.root().join("other"), &[]).expect("an authority");
    let (app, foreign, expired) =
        (own(&cluster.certificates.client()), own(&other.client()), expired(&certs));
    let ca = cluster.ca();
    for port in &cluster.ports {
        for (who, own, name, served) in [
            ("without a certificate", None, "127.0.0.1", true),
            ("of another authority", Some(&foreign), "127.0.0.1", false),
            ("expired", Some(&expired), "127.0.0.1", false),
            ("with another name for the server", Some(&app), "elsewhere", false),
            ("valid", Some(&app), "localhost", true),
        ] {
            let mut connection = connect(port, client(&ca, own, port), name);
            let asked = ask(port, &mut connection);
            assert_eq!(
                asked.as_ref().is_ok_and(|answers| *answers),
                served,
                "{}, {who}: {asked:?}",
                port.name
            );
            if served {
                assert_eq!(connection.conn.alpn_protocol(), port.agreed, "{}, {who}", port.name);
            }
        }
        let plain = ask(port, &mut tcp(port));
        assert!(!plain.as_ref().is_ok_and(|answers| *answers), "{}, without TLS: {plain:?}", port.name);
    }
}

#[tokio::test]
async fn a_server_with_the_certificate_of_a_client_does_not_start() {
    let (scratch, binary) = (Scratch::new().expect("a folder"), process::find_binary().expect("the binary"));
    let certificates = Certificates::make(&binary, &scratch.root().join("certs"), &[]).expect("certificates");
    let ports = [(); 4].map(|()| process::free_port().expect("a port"));
    let mut server = encrypted_standalone(&scratch, ports, &certificates.client()).expect("a folder");
    server.start().expect("the binary runs");
    let ended = server.ended_within(LIMIT).await.expect("a child").expect("it ends");
    assert_eq!(ended.code(), Some(7), "{}", server.last_lines(10));
    assert!(server.last_lines(10).contains("certificate of the client"), "{}", server.last_lines(10));
}

#[tokio::test]
async fn new_certificates_are_used_without_a_restart_and_open_connections_stay() {
    let cluster = Cluster::start().await.expect("a cluster");
    let (ca, kafka) = (cluster.ca(), &cluster.ports[2]);
    let settings = client(&ca, None, kafka);
    let mut open = connect(kafka, settings.clone(), "localhost");
    assert!(ask_kafka(&mut open).is_ok_and(|answers| answers));
    let shown = |connection: &Connection| connection.conn.peer_certificates().map(<[_]>::to_vec);
    let before = shown(&open);
    assert!(before.is_some());

    let binary = process::find_binary().expect("it is running");
    let certs = cluster.scratch.root().join("certs");
    Certificates::make(&binary, &certs, &[]).expect("new certificates");
    let clock = Clock::real();
    loop {
        let mut next = connect(kafka, settings.clone(), "localhost");
        assert!(ask_kafka(&mut next).is_ok_and(|answers| answers), "each connection is served");
        if shown(&next) != before {
            break;
        }
        assert!(
            clock.now() < LIMIT,
            "the old certificate is still in use: {}",
            cluster.server.last_lines(10)
        );
        clock.sleep(Duration::from_millis(200)).await;
    }
    assert!(ask_kafka(&mut open).is_ok_and(|answers| answers), "the old connection is still open");
}

#[tokio::test]
async fn commands_say_which_certificate_is_missing() {
    let cluster = Cluster::start().await.expect("a cluster");
    let binary = process::find_binary().expect("it is running");
    let other =
        Certificates::make(&binary, &cluster.scratch.root().join("other"), &[]).expect("an authority");
    let controller = format!("127.0.0.1:{}", cluster.ports[0].number);
    for (variables, code, told) in [
        (Vec::new(), 3, "the server wants TLS: give the CA certificate of the cluster"),
        (other.variables(), 3, "the server's certificate was signed by another authority"),
        (cluster.certificates.variables(), 0, ""),
    ] {
        let mut command = std::process::Command::new(&binary);
        command.args(["topic", "list", "--controller", &controller]).envs(variables);
        let output = command.output().expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{said}");
        assert!(said.contains(told), "{said}");
    }
}
