//! Encryption and limits of a port, on connections of the loopback interface.

use std::io::ErrorKind;

use futures::StreamExt as _;
use tokio::io::{DuplexStream, duplex};
use tokio::sync::mpsc;

use super::*;
use crate::net::{Certificate, Network, Peer, Probe};
use crate::tls::TlsFiles;
use crate::tls::testing::{Authority, BEFORE_MS, Certificates, Wanted};
use crate::{Host, Task};

const LIMIT: Duration = Duration::from_secs(20);
/// A protocol that begins with one byte.
const QUESTIONS: Protocol = Protocol { opening_bytes: 1, ..GRPC };

/// A port that answers `?` with `!`.
struct Port {
    port: u16,
    connections: Connections,
    /// The other ends of the connections that were served.
    peers: mpsc::Receiver<Peer>,
    _serving: Task,
}

impl Port {
    async fn open(network: Network) -> Self {
        let listener = network.bind("127.0.0.1:0").await.expect("a free port");
        let port = listener.local_addr().expect("bound").port();
        let (served, peers) = mpsc::channel(16);
        let serving = async move {
            let mut incoming = listener.speaking(QUESTIONS).into_incoming();
            while let Some(Ok(mut io)) = incoming.next().await {
                let answered = async {
                    io.read_u8().await?;
                    io.write_all(b"!").await?;
                    io.flush().await
                };
                if answered.await.is_ok() {
                    drop(served.send(io.identified().clone()).await);
                }
            }
        };
        let serving = Host::real().tasks.spawn("port", serving);
        Self { port, connections: network.connections(), peers, _serving: serving }
    }

    async fn with(tls: Tls) -> Self {
        Self::open(Network::real().with_tls(tls)).await
    }

    /// Asks as a client of this network. Returns the other end as the port saw it, or the reason of the client.
    async fn ask(&mut self, network: &Network, name: &str) -> Result<Peer, String> {
        let asking = async {
            let mut io = network.dialler().dial(name.to_owned(), self.port).await?;
            io.write_all(b"?").await?;
            io.flush().await?;
            io.read_u8().await
        };
        match Host::real().clock.timeout(LIMIT, asking).await.expect("an answer in time") {
            Ok(b'!') => Ok(self.peers.recv().await.expect("the port is open")),
            Ok(other) => Err(format!("the byte {other:#x}")),
            Err(error) => {
                Err(HandshakeError::of_server(&error)
                    .map_or_else(|| error.to_string(), |told| told.to_string()))
            }
        }
    }
}

#[tokio::test]
async fn an_ordinary_certificate_is_that_of_a_server_only_if_it_is_listed_or_the_own() {
    use crate::tls::Servers;
    let (folder, company) = (Certificates::new(), Authority::new("company"));
    let files = |name: &str, names: &[&str]| {
        folder.files(name, &company.issue(&Wanted::ordinary(name, names)), &[&company])
    };
    let own = files("own", &["n1.log", "127.0.0.1"]);
    let callers = [own.clone(), files("other", &["n2.log"]), files("web", &["www", "127.0.0.1"])];
    let listed = Servers::Named(vec!["*.log".parse().expect("a name")]);
    for (servers, expected) in [(listed, [true, true, false]), (Servers::Own, [true, false, false])] {
        let mut port =
            Port::with(Tls::load_for_server(own.clone(), servers, None).expect("it is a server")).await;
        for (caller, is_server) in callers.iter().zip(expected) {
            let network = Network::real().with_tls(Tls::load(caller.clone()).expect("good files"));
            let peer = port.ask(&network, "127.0.0.1").await.expect("it is served");
            assert_eq!(matches!(peer.certificate, Some(Certificate::Server(_))), is_server, "{peer:?}");
        }
    }
}

#[tokio::test]
async fn a_port_serves_those_whom_the_authority_vouches_for() {
    let folder = Certificates::new();
    let (ours, other) = (Authority::new("ours"), Authority::new("other"));
    let own = folder.load("node", &ours.issue(&Wanted::server("node", &["127.0.0.1"])), &[&ours]);
    let app = folder.load("app", &ours.issue(&Wanted::client("app")), &[&ours]);
    let foreign = folder.load("foreign", &other.issue(&Wanted::client("app")), &[&ours, &other]);
    let expired = folder.files("old", &ours.issue(&Wanted::client("app").expired()), &[&ours]);
    let expired = Tls::load_at(expired, BEFORE_MS).expect("good in those days");
    let nameless = Tls::load(TlsFiles::new(folder.write("ca.pem", &ours.pem()))).expect("an authority");
    let mut port = Port::with(own.clone()).await;
    let network = |tls: &Tls| Network::real().with_tls(tls.clone());

    for (client, expected) in [
        (&nameless, None),
        (&app, Some(Certificate::Client("app".to_owned()))),
        (&own, Some(Certificate::Server("node".to_owned()))),
    ] {
        let peer = port.ask(&network(client), "127.0.0.1").await.expect("it is served");
        assert!(peer.encrypted && peer.address.is_some(), "{peer:?}");
        assert_eq!(peer.certificate, expected);
    }
    assert_eq!(port.connections.refused(Refusal::Tls), 0);

    let refused = "the server refused the certificate of this process: it";
    for (client, name, why) in [
        (Network::real(), "127.0.0.1", "the byte 0x15".to_owned()),
        (network(&foreign), "127.0.0.1", format!("{refused} was signed by another authority")),
        (network(&expired), "127.0.0.1", format!("{refused} has expired, or is not valid yet")),
        (
            network(&app),
            "localhost",
            "the server's certificate is for '127.0.0.1', not for 'localhost'".to_owned(),
        ),
    ] {
        assert_eq!(port.ask(&client, name).await, Err(why));
    }
    let counted = async {
        while port.connections.refused(Refusal::Tls) < 4 {
            tokio::task::yield_now().await;
        }
    };
    Host::real().clock.timeout(LIMIT, counted).await.expect("each of them is counted");

    // A client's certificate does not make a server.
    let mut impostor = Port::with(app.clone()).await;
    let told = impostor.ask(&network(&nameless), "127.0.0.1").await.expect_err("no server");
    assert!(told.starts_with("the server's certificate is for another purpose"), "{told}");
}

#[tokio::test]
async fn a_server_that_wants_tls_says_so_and_a_probe_is_no_failure() {
    let folder = Certificates::new();
    let authority = Authority::new("ours");
    let own = folder.load("node", &authority.issue(&Wanted::server("node", &["127.0.0.1"])), &[&authority]);
    let other = Authority::new("other");
    let foreign = folder.load("app", &other.issue(&Wanted::client("app")), &[&authority, &other]);
    let port = Port::with(own.clone()).await;
    let address = format!("127.0.0.1:{}", port.port);
    assert_eq!(Network::real().probe(&address, LIMIT).await, Probe::Reached);

    let plain = Network::real();
    let told = plain.objection(&address, LIMIT).await.expect("an objection");
    assert_eq!(told.to_string(), "the server wants TLS: give the CA certificate of the cluster");
    assert_eq!(port.connections.refused(Refusal::Tls), 1, "this one, not the probe");
    let told = plain.with_tls(foreign).objection(&address, LIMIT).await.expect("an objection");
    assert!(told.to_string().contains("signed by another authority"), "{told}");

    let network = Network::real().with_tls(own);
    let facts = network.certificate(&address, LIMIT).await.expect("a certificate");
    assert_eq!(facts.owner, Certificate::Server("node".to_owned()));
}

#[tokio::test]
async fn while_a_cluster_changes_to_tls_both_kinds_of_connections_work() {
    let folder = Certificates::new();
    let authority = Authority::new("ours");
    let issued = authority.issue(&Wanted::server("node", &["127.0.0.1"]));
    let files = folder.files("node", &issued, &[&authority]);
    let both = Tls::load(TlsFiles { optional: true, ..files.clone() }).expect("good certificates");
    let both = Network::real().with_tls(both);
    let only = Network::real().with_tls(Tls::load(files).expect("good certificates"));
    let plain = Network::real();

    let mut port = Port::open(both.clone()).await;
    for (client, encrypted) in [(&plain, false), (&both, true), (&only, true)] {
        let peer = port.ask(client, "127.0.0.1").await.expect("it is served");
        assert_eq!(peer.encrypted, encrypted);
    }
    let mut old = Port::open(plain.clone()).await;
    // The old server takes the handshake for a question, and its answer is no TLS.
    let told = old.ask(&only, "127.0.0.1").await.expect_err("no TLS");
    assert!(told.contains("speaks no TLS"), "{told}");
    drop(old.peers.recv().await);
    let peer = old.ask(&both, "127.0.0.1").await;
    assert!(peer.is_ok_and(|peer| !peer.encrypted), "it falls back");
}

#[tokio::test]
async fn clients_that_say_nothing_keep_nobody_else_out() {
    let folder = Certificates::new();
    let authority = Authority::new("ours");
    let own = folder.load("node", &authority.issue(&Wanted::server("node", &["127.0.0.1"])), &[&authority]);
    let mut port = Port::with(own.clone()).await;
    let plain = Network::real();
    let mut silent = Vec::new();
    for _ in 0..Places::new(Connections::default()).newcomers_max() + 5 {
        silent.push(plain.dialler().dial("127.0.0.1".to_owned(), port.port).await.expect("the port is open"));
    }
    let network = Network::real().with_tls(own);
    let asked = port.ask(&network, "127.0.0.1");
    let peer = Host::real().clock.timeout(HANDSHAKE_MAX / 2, asked).await.expect("without a wait");
    assert!(peer.is_ok_and(|peer| peer.encrypted));
}

/// A port whose connections and failures are made by the test.
struct Given(mpsc::Receiver<io::Result<Io>>);

impl Accept for Given {
    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Io>> {
        match ready!(self.0.poll_recv(cx)) {
            Some(given) => Poll::Ready(given),
            None => Poll::Pending,
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        Err(ErrorKind::Unsupported.into())
    }
}

/// The connections that such a port serves, and the end at which they are made.
fn given(connections: &Connections) -> (mpsc::Sender<io::Result<Io>>, Incoming) {
    let (sender, given) = mpsc::channel(16);
    (sender, Listener::new(Box::new(Given(given)), connections.clone(), None).into_incoming())
}

async fn connect(port: &mpsc::Sender<io::Result<Io>>) -> DuplexStream {
    let (near, far) = duplex(1024);
    port.send(Ok(Io::new(far, None))).await.expect("the port is open");
    near
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

#[tokio::test(start_paused = true)]
async fn a_client_without_a_whole_preface_is_closed_in_time_and_delays_nobody() {
    let connections = Connections::default();
    let (port, mut incoming) = given(&connections);
    let clock = Host::real().clock;
    let mut clients = Vec::new();
    for begun in ["", "P", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r"] {
        let mut client = connect(&port).await;
        client.write_all(begun.as_bytes()).await.expect("it is open");
        clients.push(client);
    }
    // This one sends a byte each second. That does not make it any better.
    let mut slow = connect(&port).await;
    let dripping = async {
        for byte in PREFACE {
            if slow.write_all(&[*byte]).await.is_err() {
                return clock.now();
            }
            clock.sleep(Duration::from_secs(1)).await;
        }
        panic!("it was served");
    };
    let mut good = connect(&port).await;
    good.write_all(PREFACE).await.expect("it is open");
    let mut served = incoming.next().await.expect("it never ends").expect("a connection");
    assert!(clock.now() < Duration::from_secs(1), "at once: {:?}", clock.now());
    let mut begun = [0; PREFACE.len()];
    served.read_exact(&mut begun).await.expect("nothing is lost");
    assert_eq!(begun, PREFACE);

    let closed = tokio::select! {
        closed = dripping => closed,
        other = incoming.next() => panic!("{other:?} was served"),
    };
    assert!(closed >= GRPC.opening_max && closed < GRPC.opening_max * 2, "{closed:?}");
    for mut client in clients {
        assert_eq!(client.read(&mut [0]).await.expect("the end"), 0);
    }
    assert_eq!((connections.refused(Refusal::Silent), connections.open()), (4, 1));
}

#[tokio::test(start_paused = true)]
async fn a_lack_of_descriptors_passes_and_a_client_that_leaves_is_none() {
    let connections = Connections::default();
    let (port, mut incoming) = given(&connections);
    let clock = Host::real().clock;
    for (kind, pauses) in [(ErrorKind::ConnectionAborted, 0), (ErrorKind::Other, 5)] {
        let began = clock.now();
        for _ in 0..5 {
            port.send(Err(kind.into())).await.expect("the port is open");
        }
        let mut client = connect(&port).await;
        client.write_all(PREFACE).await.expect("it is open");
        assert!(incoming.next().await.is_some_and(|served| served.is_ok()));
        let took = clock.now().saturating_sub(began);
        assert!(took >= ACCEPT_PAUSE * pauses && took < ACCEPT_PAUSE * (pauses + 1), "{kind}: {took:?}");
    }
}
