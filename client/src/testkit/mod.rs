//! A real cluster for tests of applications: child processes of the `plimsoll` binary on this machine.
//!
//! Controllers and storage nodes listen on free ports of the loopback interface and keep their data in a folder of
//! their own below the temporary folder. Everything is killed and removed when the [`TestCluster`] is dropped; when
//! the test process itself is killed, its servers die with it.
//!
//! The binary is the one named by the variable `PLIMSOLL_BINARY`, else a file `plimsoll` beside the test program or in
//! the folder above it, else the first in `PATH`.
//!
//! A disk becomes full when you say so: [`TestCluster::set_byte_limit`] changes what a node may use while it runs, from
//! within a second, up and down.
//!
//! ```no_run
//! use plimsoll_client::testkit::TestCluster;
//! use plimsoll_client::{Record, TopicSettings};
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let mut cluster = TestCluster::builder().spus(3).start().await?;
//! let client = cluster.client().clone();
//! let config = TopicSettings::new().partitions(3).replicas(3).min_in_sync(2).build();
//! client.admin().create_topic("flights", config).await?;
//!
//! let producer = client.producer("flights").build().await?;
//! cluster.set_byte_limit(1, 16 << 20)?; // the disk of node 1 is small from now on
//! cluster.spu(2).kill(); // and node 2 is gone
//! cluster.spu(2).start()?; // and back
//! producer.send(Record::new("on time")).await?.await?;
//! # Ok(())
//! # }
//! ```
//!
//! Only with the feature `testkit`, meant for `dev-dependencies`.

mod error;
mod files;
mod server;

use std::path::{Path, PathBuf};
use std::time::Duration;

use plimsoll_host::TlsFiles;
use plimsoll_host::process::{self, Certificates, ClusterPlan, NotOnline, Server, ServerPlan, Servers};

use self::files::Folder;
use crate::client::Client;

pub use self::error::TestkitError;
pub use self::server::TestServer;

/// Smallest byte limit that a storage node takes.
pub const BYTE_LIMIT_MIN: u64 = 16 << 20;
/// Attempts to find ports that stay free until the servers listen.
const STARTS_MAX: u32 = 3;

/// The settings of a [`TestCluster`].
///
/// ```
/// let small = plimsoll_client::testkit::TestCluster::builder().controllers(1).spus(1).byte_limit(64 << 20);
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is started before start()"]
pub struct TestClusterBuilder {
    controllers: u32,
    spus: u32,
    byte_limit: u64,
    spu_flags: Vec<String>,
    limit: Duration,
    binary: Option<PathBuf>,
    name: String,
    tls: bool,
    rebalances: bool,
}

/// A running cluster; see [the module](self). Ids of servers count from 1.
#[derive(Debug)]
pub struct TestCluster {
    controllers: Vec<TestServer>,
    spus: Vec<TestServer>,
    client: Client,
    certificates: Option<Certificates>,
    // Last, so that processes are gone before their folders.
    folder: Folder,
}

impl TestClusterBuilder {
    /// Sets the number of controllers: 1, 3 or 5. Default 1.
    pub fn controllers(mut self, count: u32) -> Self {
        self.controllers = count;
        self
    }

    /// Sets the number of storage nodes, with one volume each. Default 1.
    pub fn spus(mut self, count: u32) -> Self {
        self.spus = count;
        self
    }

    /// Bytes that each storage node may use at first, whatever the disk below has. Default 256 MiB, at least
    /// [`BYTE_LIMIT_MIN`].
    pub fn byte_limit(mut self, bytes: u64) -> Self {
        self.byte_limit = bytes;
        self
    }

    /// Gives each storage node a flag of `plimsoll spu run`, such as `--retention-check-interval=1s`.
    pub fn spu_flag(mut self, flag: impl Into<String>) -> Self {
        self.spu_flags.push(flag.into());
        self
    }

    /// Sets the time limit for all nodes to come online. Default 40 s.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.limit = limit;
        self
    }

    /// Name under which the servers are reached, in place of `127.0.0.1`, where they listen: to test what names do.
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = name.into();
        self
    }

    /// Encrypts all connections, with certificates that are made for this cluster. See
    /// [`TestCluster::tls_files`].
    ///
    /// Then a test can also have users and permissions. The client of the cluster has the name `me`, so it must become an
    /// administrator first, with [`Admin::add_permission`](crate::Admin::add_permission).
    pub fn tls(mut self) -> Self {
        self.tls = true;
        self
    }

    /// Leaves leaders and replicas in place unless a fault or the test needs a move. Otherwise a leadership returns to a
    /// restarted node at a moment that the test can't know.
    pub fn no_rebalance(mut self) -> Self {
        self.rebalances = false;
        self
    }

    /// The `plimsoll` binary to run, in place of the one that is found.
    pub fn binary(mut self, path: impl Into<PathBuf>) -> Self {
        self.binary = Some(path.into());
        self
    }

    /// Starts the servers and waits until every node is online.
    ///
    /// # Errors
    /// [`TestkitError`]; nothing is left running.
    pub async fn start(self) -> Result<TestCluster, TestkitError> {
        if !matches!(self.controllers, 1 | 3 | 5) || self.spus == 0 || self.byte_limit < BYTE_LIMIT_MIN {
            return Err(TestkitError::Settings);
        }
        let binary = match &self.binary {
            Some(path) => path.clone(),
            None => find_binary().ok_or(TestkitError::NoBinary)?,
        };
        let mut starts = 1;
        loop {
            match self.start_once(&binary).await {
                Err(TestkitError::PortTaken) if starts < STARTS_MAX => starts += 1,
                result => return result,
            }
        }
    }

    async fn start_once(&self, binary: &Path) -> Result<TestCluster, TestkitError> {
        let folder = Folder::new()?;
        let limit = ["--byte-limit".to_owned(), self.byte_limit.to_string()];
        let spus = ServerPlan::with(limit.iter().chain(&self.spu_flags)).times(self.spus);
        let controllers = ServerPlan::default().times(self.controllers);
        let certificates = self.tls.then(|| self.certificates(binary, &folder)).transpose()?;
        let plan = ClusterPlan {
            name: Some(self.name.clone()),
            certificates: certificates.clone(),
            rebalances: self.rebalances,
            ..ClusterPlan::new(binary, folder.path(), controllers, spus)
        };
        let mut servers = plan.start().map_err(|error| match error.kind() {
            std::io::ErrorKind::AddrInUse => TestkitError::PortTaken,
            _ => TestkitError::host("start", binary, &error),
        })?;
        let online = Client::builder().build_for(&mut servers, self.limit).await;
        let client = online.map_err(|error| self.not_online(error, &mut servers))?;
        let [controllers, spus] = TestServer::take_all(servers);
        Ok(TestCluster { controllers, spus, client, certificates, folder })
    }

    fn not_online(&self, error: NotOnline, servers: &mut Servers) -> TestkitError {
        let log_end = |server: &mut Server| format!("{}: {}", server.name(), server.last_lines(8));
        match error {
            NotOnline::Ended(ended) if ended.port_was_taken() => TestkitError::PortTaken,
            NotOnline::Ended(ended) => TestkitError::Ended {
                log: format!("{}: {}", ended.name, ended.log),
                name: ended.name,
                status: ended.status.to_string(),
            },
            NotOnline::TimedOut(_) => {
                TestkitError::NotOnline { waited: self.limit, logs: servers.all().map(log_end).collect() }
            }
        }
    }

    fn certificates(&self, binary: &Path, folder: &Folder) -> Result<Certificates, TestkitError> {
        let certs = folder.path().join("certs");
        let made = Certificates::make(binary, &certs, std::slice::from_ref(&self.name));
        made.map_err(|error| TestkitError::host("make certificates in", &certs, &error))
    }
}

impl TestCluster {
    /// One controller and one storage node, unless said otherwise.
    pub fn builder() -> TestClusterBuilder {
        TestClusterBuilder {
            controllers: 1,
            spus: 1,
            byte_limit: 256 << 20,
            spu_flags: Vec::new(),
            limit: Duration::from_secs(40),
            binary: None,
            name: "127.0.0.1".to_owned(),
            tls: false,
            rebalances: true,
        }
    }

    /// A client of the cluster, connected.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The addresses of the controllers, for clients of your own.
    pub fn controller_addresses(&self) -> Vec<String> {
        self.controllers.iter().map(|server| server.address().to_owned()).collect()
    }

    /// The certificates of [`TestCluster::client`], for clients of your own. `None` without
    /// [`TestClusterBuilder::tls`].
    pub fn tls_files(&self) -> Option<TlsFiles> {
        self.certificates.as_ref().map(Certificates::client)
    }

    /// A controller.
    ///
    /// # Panics
    /// When there is no such controller.
    pub fn controller(&mut self, id: u32) -> &mut TestServer {
        nth(&mut self.controllers, id)
    }

    /// A storage node.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn spu(&mut self, id: u32) -> &mut TestServer {
        nth(&mut self.spus, id)
    }

    /// Sets how many bytes a storage node may use from now on, within a second; less than it uses already makes it
    /// full. Stays over restarts.
    ///
    /// # Errors
    /// [`TestkitError::Settings`] below [`BYTE_LIMIT_MIN`]; [`TestkitError::Host`] when the file can't be written.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn set_byte_limit(&mut self, spu: u32, bytes: u64) -> Result<(), TestkitError> {
        if bytes < BYTE_LIMIT_MIN {
            return Err(TestkitError::Settings);
        }
        files::replace(self.spu(spu).data_dir(), "byte-limit", &format!("{bytes}\n"))
    }

    /// The folder of the cluster, with a data directory and a log for each server.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }
}

fn nth(servers: &mut [TestServer], id: u32) -> &mut TestServer {
    let count = servers.len();
    let at = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
    at.and_then(|at| servers.get_mut(at))
        .unwrap_or_else(|| panic!("there are servers 1 to {count}, not {id}"))
}

/// The binary beside the test program, or the first in `PATH`.
fn find_binary() -> Option<PathBuf> {
    process::find_binary().ok().or_else(|| {
        let path = std::env::var_os("PATH").unwrap_or_default();
        std::env::split_paths(&path).map(|folder| folder.join("plimsoll")).find(|file| file.is_file())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_cannot_work_is_told_before_anything_is_started() {
        let wrong = [
            TestCluster::builder().controllers(2),
            TestCluster::builder().spus(0),
            TestCluster::builder().byte_limit(1),
        ];
        for builder in wrong {
            assert!(matches!(builder.start().await, Err(TestkitError::Settings)));
        }
        let nothing = TestCluster::builder().binary("/nonexistent/plimsoll").start().await;
        assert!(matches!(nothing, Err(TestkitError::Host { .. })), "{nothing:?}");
    }

    #[tokio::test]
    async fn a_server_that_ends_is_told_with_its_last_words() {
        // Not our binary: it ends at once, whatever the arguments.
        let ended = TestCluster::builder().binary("/bin/false").start().await;
        assert!(matches!(ended, Err(TestkitError::Ended { .. })), "{ended:?}");
    }
}
