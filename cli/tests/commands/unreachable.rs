//! Writing and reading when no server answers: the right exit code, soon, and the reason.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use crate::process::Running;
use crate::process::cluster::Cluster;
use plimsoll_host::Host;
use plimsoll_host::process::{ServerPlan, Servers};

const NO_CONNECTION: i32 = 3;
const TIMED_OUT: i32 = 124;

/// A port whose queue of connections is full.
struct Deaf {
    _listener: tokio::net::TcpListener,
    _queued: Vec<std::io::Result<std::net::TcpStream>>,
    _runtime: tokio::runtime::Runtime,
}

impl Deaf {
    fn at(address: &str) -> Self {
        let address = address.parse().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        let entered = runtime.enter();
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.set_reuseaddr(true).unwrap();
        socket.bind(address).unwrap();
        let listener = socket.listen(0).unwrap();
        drop(entered);
        let connect = |_| std::net::TcpStream::connect_timeout(&address, Duration::from_millis(100));
        let queued: Vec<_> = (0..4).map(connect).collect();
        assert!(queued.iter().any(Result::is_err), "the queue is full");
        Self { _listener: listener, _queued: queued, _runtime: runtime }
    }
}

impl Cluster<Servers> {
    /// Ends with this code, soon, and says all of these words.
    fn ends(&self, arguments: &[&str], code: i32, words: &[&str]) {
        let clock = Host::real().clock;
        let began = clock.now();
        let (found, out, err) = self.ask(arguments);
        assert_eq!(found, code, "{arguments:?}: {out}{err}");
        // The default would be 30 s.
        let took = clock.now() - began;
        assert!(took < Duration::from_secs(20), "{arguments:?} took {took:?}");
        words.iter().for_each(|word| assert!(err.contains(word), "{arguments:?} lacks {word}: {err}"));
    }
}

mod long {
    use super::*;

    #[test]
    fn commands_for_records_end_typed_and_say_what_they_waited_for() {
        let spu = ServerPlan::with(["--byte-limit", "64MiB"]);
        let mut cluster = Cluster::of_servers("unreachable", 3, vec![spu]);
        let records = cluster.folder.file("records", "one\ntwo\n");
        let produce = ["produce", "orders", "--file", &records];
        let created = || cluster.ask(&["topic", "create", "orders"]).0 == 0;
        assert!((0..100).any(|_| created()), "it serves");
        cluster.ends(&produce, 0, &["2 records acknowledged"]);
        cluster.ends(&["consume", "orders", "--group", "g", "--count", "2"], 0, &[]);
        let (_, nodes, _) = cluster.ask(&["spu", "list", "-o", "json"]);
        let nodes: serde_json::Value = serde_json::from_str(&nodes).unwrap();
        let address = nodes["spus"][0]["address"].as_str().unwrap_or_else(|| panic!("{nodes:#}"));

        // Without a quorum: what needs no controller goes on, and what does says so. One that did not lead is left: a
        // leader gives what it has of producer ids also when it is alone.
        let (_, status, err) = cluster.ask(&["cluster", "status", "-o", "json"]);
        let status: serde_json::Value = serde_json::from_str(&status).unwrap();
        let leader = status["leader"].as_u64().unwrap_or_else(|| panic!("{status:#}{err}"));
        let survivor = cluster.server.controllers.swap_remove(usize::try_from(leader % 3).unwrap());
        cluster.server.controllers = vec![survivor];
        let leaderless = || cluster.ask(&["topic", "list"]).0 == NO_CONNECTION;
        assert!((0..100).any(|_| leaderless()), "the one that is left does not lead");
        let brief = ["--timeout", "3s"];
        let said = ["no producer id, so nothing was sent", "NO_QUORUM", "start those that are down"];
        cluster.ends(&[&produce[..], &brief].concat(), NO_CONNECTION, &said);
        let bench = ["bench", "produce", "orders", "--records", "1"];
        cluster.ends(&[&bench[..], &brief].concat(), NO_CONNECTION, &said);
        cluster.ends(&[&produce[..], &["--no-idempotence"]].concat(), 0, &["2 records acknowledged"]);
        let (code, out, err) = cluster.ask(&["consume", "orders", "--until-end"]);
        assert_eq!((code, out.as_str()), (0, "one\ntwo\none\ntwo\n"), "{err}");
        cluster.ends(&["bench", "consume", "orders"], 0, &[]);

        // Without the only storage node either: a leader may come back, so it is waited for, and said who is missing.
        cluster.server.spus.clear();
        let lost = [&*format!("no connection to spu 1: {address}: nothing listens there")];
        for read in [
            &["consume", "orders", "--until-end"][..],
            &["bench", "consume", "orders"],
            &["consume", "orders", "--group", "g", "--count", "1"],
        ] {
            cluster.ends(&[read, &brief].concat(), TIMED_OUT, &lost);
        }
        // One that follows a topic waits as long as it is let, and says for what.
        let mut follows = cluster.command(&["consume", "orders"]);
        let mut follows = Running(follows.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap());
        let line = BufReader::new(follows.0.stderr.take().unwrap()).lines().next();
        let line = line.expect("it says something").unwrap();
        assert_eq!(line, format!("partition 0: waiting; {}", lost[0]));
        drop(follows);

        // The host is there, but takes no connection: the kernel drops it silently, as a firewall does.
        let deaf = Deaf::at(address);
        let silent = ["consume", "orders", "--until-end", "--timeout", "7s"];
        cluster.ends(&silent, TIMED_OUT, &[address, "no address answered"]);
        drop(deaf);

        // Nothing listens at all.
        cluster.server.controllers.clear();
        for arguments in [
            &produce[..],
            &bench,
            &["bench", "consume", "orders"],
            &["consume", "orders"],
            &["consume", "orders", "--group", "g"],
        ] {
            cluster.ends(arguments, NO_CONNECTION, &["nothing listens there", "start a controller there"]);
        }
    }
}
