//! A cluster of real processes, and what is asked of it.

use std::io::Write as _;
use std::net::TcpListener;
use std::process::{Command, Stdio};

use plimsoll_client::Client;
use plimsoll_host::Host;
use plimsoll_host::process::{Role, Server, ServerPlan, Servers};
use serde_json::Value;

use super::{Folder, WAIT_MAX, block_on, command, free_addresses};

/// A cluster on ports and in a folder of its own. `S` runs it: one process, or [`Servers`], or the test itself.
pub(crate) struct Cluster<S = Server> {
    pub(crate) server: S,
    pub(crate) folder: Folder,
    /// The addresses of the controllers, with commas between them.
    pub(crate) controller: String,
}

/// Another process may take a free port before the server does.
const STARTS_MAX: u32 = 5;

impl Cluster {
    pub(crate) fn start(name: &str) -> Self {
        Self::start_with(name, &[])
    }

    /// The same, with further arguments for the server.
    pub(crate) fn start_with(name: &str, more: &[&str]) -> Self {
        let mut folder = Folder::new(name);
        for start in 1..=STARTS_MAX {
            match Self::serving(folder, start, free_addresses(), more) {
                Ok(cluster) => return cluster,
                Err(unused) => folder = unused,
            }
        }
        panic!("no port stays free");
    }

    /// Waits until the node is online; the folder again when a port was taken.
    fn serving(
        folder: Folder,
        start: u32,
        [controller, spu]: [String; 2],
        more: &[&str],
    ) -> Result<Self, Folder> {
        let data = folder.path(&format!("data-{start}"));
        let serve = ["standalone", "--data-dir", &data, "--listen", &controller, "--spu-listen", &spu];
        // However full the machine's own disk is.
        let serve = [&serve[..], &["--byte-limit", "256MiB"], more].concat();
        let mut server = folder.serve(&serve);
        let settings = Client::builder().controllers([&controller]);
        match block_on(settings.build_online(1, WAIT_MAX, || server.check_alive())) {
            Ok(Some(_)) => Ok(Self { folder, controller, server }),
            Ok(None) => panic!("it does not serve: {}", server.last_lines(15)),
            Err(ended) if ended.port_was_taken() => Err(folder),
            Err(ended) => panic!("{ended}"),
        }
    }
}

impl Cluster<Servers> {
    /// Starts a process for each controller and for each storage node.
    pub(crate) fn of_servers(name: &str, controllers: u32, spus: Vec<ServerPlan>) -> Self {
        let folder = Folder::new(name);
        let server = folder.cluster(ServerPlan::default().times(controllers), spus);
        let addresses: Vec<&str> =
            server.places(Role::Controller).iter().map(|it| it.address.as_str()).collect();
        let controller = addresses.join(",");
        Self { server, folder, controller }
    }
}

impl<S> Cluster<S> {
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = command(arguments);
        command.args(["--controller", &self.controller]);
        command.env("XDG_CONFIG_HOME", self.folder.0.join("config"));
        command
    }

    pub(crate) fn ask(&self, arguments: &[&str]) -> (i32, String, String) {
        let output = self.command(arguments).output().expect("the binary runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("output is UTF-8");
        (output.status.code().expect("it ends by itself"), text(output.stdout), text(output.stderr))
    }

    /// As [`Self::ask`], with spaces between the arguments.
    pub(crate) fn run(&self, line: &str) -> (i32, String, String) {
        self.ask(&line.split(' ').collect::<Vec<_>>())
    }

    /// The document of a command that succeeds, and its warnings.
    pub(crate) fn succeeds(&self, line: &str) -> (Value, String) {
        let (code, out, err) = self.run(&format!("{line} -o json"));
        assert_eq!(code, 0, "{line}: {out}{err}");
        (serde_json::from_str(&out).expect("a document"), err)
    }

    /// Runs a command until it ends with this code and says these words. Returns its output.
    pub(crate) fn wait_for(&self, line: &str, code: i32, words: &str) -> String {
        let clock = Host::real().clock;
        let until = clock.now() + WAIT_MAX;
        loop {
            let (found, out, err) = self.run(line);
            if found == code && (out.contains(words) || err.contains(words)) {
                return out;
            }
            assert!(clock.now() < until, "{line}: {found} {out}{err}");
        }
    }

    pub(crate) fn json(&self, arguments: &[&str]) -> Value {
        let (code, out, err) = self.ask(&[arguments, &["-o", "json"]].concat());
        let json = serde_json::from_str(&out);
        json.unwrap_or_else(|error| panic!("{arguments:?} ended with {code}: {error}: {out}{err}"))
    }

    /// Asks until the answer is as wanted; the commands themselves take time enough.
    pub(crate) fn wait(&self, arguments: &[&str], wanted: impl Fn(&Value) -> bool) -> Value {
        let clock = Host::real().clock;
        let until = clock.now() + WAIT_MAX;
        loop {
            let answer = self.json(arguments);
            if wanted(&answer) {
                return answer;
            }
            assert!(clock.now() < until, "{arguments:?}: {answer:#}");
        }
    }

    pub(crate) fn produce(&self, arguments: &[&str], input: &[u8]) -> (i32, String) {
        let arguments = [&["produce"], arguments].concat();
        let mut child = self
            .command(&arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");
        // One that ends before it has read all closes the pipe.
        drop(child.stdin.take().expect("piped").write_all(input));
        let output = child.wait_with_output().expect("it ends");
        (output.status.code().expect("by itself"), String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
fn a_server_whose_port_was_taken_is_not_waited_for() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let taken = (taken.local_addr().expect("bound").to_string(), taken);
    let [free] = free_addresses();
    let started = Cluster::serving(Folder::new("taken-port"), 1, [free, taken.0], &[]);
    assert!(started.is_err(), "another port is tried");
}
