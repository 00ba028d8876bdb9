//! The binary as its users run it.

pub(crate) mod browser;
pub(crate) mod cluster;
pub(crate) mod local;
pub(crate) mod terminal;

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use plimsoll_client::Client;
use plimsoll_host::process::{
    ClusterPlan, Role, Server, ServerPlan, ServerTemplate, Servers, free_address, free_ports,
};

/// Longest wait on a machine that is busy.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(120);

/// A folder of its own, removed at the end.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn new(name: &str) -> Self {
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}-{}", std::process::id()));
        std::fs::create_dir_all(&path).expect("a folder for the test");
        Self(path)
    }

    pub(crate) fn file(&self, name: &str, text: &str) -> String {
        let path = self.0.join(name);
        #[expect(clippy::disallowed_methods, reason = "a file of the test")]
        std::fs::write(&path, text).expect("a file for the test");
        path.display().to_string()
    }

    /// Starts a server that logs to `server.log`.
    pub(crate) fn serve(&self, arguments: &[&str]) -> Server {
        let binary = Path::new(env!("CARGO_BIN_EXE_plimsoll"));
        let mut server = Server::new("server", binary, arguments, self.0.join("server.log"));
        server.start().expect("the binary runs");
        server
    }

    /// Starts a cluster here, and waits until its storage nodes are online.
    pub(crate) fn cluster(&self, controllers: Vec<ServerPlan>, spus: Vec<ServerPlan>) -> Servers {
        let plan = ClusterPlan::new(Path::new(env!("CARGO_BIN_EXE_plimsoll")), &self.0, controllers, spus);
        let mut servers = plan.start().expect("the binary runs");
        block_on(Client::builder().build_for(&mut servers, WAIT_MAX))
            .unwrap_or_else(|error| panic!("{error}"));
        servers
    }

    /// Starts one server, for tests of how servers come and go. Its data directory and its log are here.
    pub(crate) fn member(
        &self,
        controllers: &[String],
        (role, id): (Role, u32),
        listen: &str,
        more: &[&str],
    ) -> Server {
        let (binary, logs) = (env!("CARGO_BIN_EXE_plimsoll").into(), self.0.clone());
        let template = ServerTemplate { binary, logs, controllers: controllers.to_vec(), certificates: None };
        let data = self.0.join(format!("{role}-{id}"));
        let mut server = template.server(role, id, listen, &[&data]).with(more);
        server.start().expect("the binary runs");
        server
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.0.join(name).display().to_string()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.0));
    }
}

/// A command that runs. It is killed at the end.
pub(crate) struct Running(pub(crate) Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// Addresses that no server and no connection uses.
pub(crate) fn free_addresses<const N: usize>() -> [String; N] {
    [(); N].map(|()| free_address().expect("a port"))
}

/// The first port of a local cluster. Its controllers use this port and the next ones, its storage nodes the tenth
/// port after it and the next ones.
pub(crate) fn free_cluster_port() -> u16 {
    free_ports(16).expect("ports")
}

pub(crate) fn command(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_plimsoll"));
    command.args(arguments).stdin(Stdio::null());
    // Settings of whoever runs the tests must not count.
    command.env("XDG_CONFIG_HOME", env!("CARGO_TARGET_TMPDIR")).env_remove("NO_COLOR");
    for (key, _) in std::env::vars().filter(|(key, _)| key.starts_with("PLIMSOLL_")) {
        command.env_remove(key);
    }
    command
}

pub(crate) fn plimsoll(arguments: &[&str]) -> (i32, String, String) {
    let Output { status, stdout, stderr } = command(arguments).output().expect("the binary runs");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("output is UTF-8");
    (status.code().expect("it ends by itself"), text(stdout), text(stderr))
}

/// Asks a server to stop, which it does in order.
pub(crate) fn terminate(server: &mut Server) {
    server.terminate();
    let ended = block_on(server.ended_within(WAIT_MAX)).expect("it can be waited for");
    assert_eq!(ended.and_then(|status| status.code()), Some(0), "{}", server.last_lines(15));
}

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    tokio::task::block_in_place(|| runtime.expect("a runtime").block_on(future))
}
