//! A cluster of real processes on this machine.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use plimsoll_client::Client;
use plimsoll_host::Clock;
use plimsoll_host::process::{self, ClusterPlan, Role, Server, ServerPlan, Servers, index};

use crate::one_shot::{Ended, run_to_end};
use crate::scratch::Scratch;
use crate::waiting::eventually;

/// Time limit until every node is online.
const ONLINE_LIMIT: Duration = Duration::from_secs(40);

/// Time limit for servers to stop in order.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Address on which all servers listen.
const LOOPBACK: &str = "127.0.0.1";

/// Size of a volume without a filesystem of its own.
const FOLDER_LIMIT: &str = "256MiB";

/// The members of a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Layout {
    /// Controllers: 1, 3 or 5.
    pub controllers: u32,
    /// Storage nodes, with one volume each.
    pub spus: u32,
    /// Size of a tmpfs for each volume; `None` uses plain folders with a byte limit of 256 MiB.
    pub disk_bytes: Option<u64>,
}

/// Running controllers and storage nodes. They are killed when this is dropped, and their files are removed.
#[derive(Debug)]
pub struct LocalCluster {
    servers: Servers,
    controller_addresses: Vec<String>,
    // The last field, so that processes are gone before their folders.
    scratch: Scratch,
}

impl LocalCluster {
    /// Starts every process; see [`LocalCluster::online`].
    ///
    /// # Errors
    /// When the binary is missing, a folder or mount can't be made, or a process can't be started.
    pub fn start(layout: Layout) -> anyhow::Result<Self> {
        Self::start_with(layout, &[], &[])
    }

    /// The same, with further arguments for each controller and each storage node.
    ///
    /// # Errors
    /// As [`LocalCluster::start`].
    pub fn start_with(layout: Layout, for_controllers: &[&str], for_spus: &[&str]) -> anyhow::Result<Self> {
        Self::start_in(Scratch::new()?, layout, for_controllers, for_spus)
    }

    /// The same in a folder that may hold data directories already: `controller-1`, `spu-1` and so on. Every server gets a
    /// new address.
    ///
    /// # Errors
    /// As [`LocalCluster::start`].
    pub fn start_in(
        scratch: Scratch,
        layout: Layout,
        for_controllers: &[&str],
        for_spus: &[&str],
    ) -> anyhow::Result<Self> {
        Self::start_named(scratch, layout, LOOPBACK, for_controllers, for_spus)
    }

    /// The same, but the servers are reached under `name`. They listen on 127.0.0.1.
    ///
    /// # Errors
    /// As [`LocalCluster::start`].
    pub fn start_named(
        mut scratch: Scratch,
        layout: Layout,
        name: &str,
        for_controllers: &[&str],
        for_spus: &[&str],
    ) -> anyhow::Result<Self> {
        let mut spus = ServerPlan::with(for_spus).times(layout.spus);
        for (id, spu) in (1..).zip(&mut spus) {
            // The free space of this machine must not change the result of a test.
            match layout.disk_bytes {
                Some(bytes) => spu.data_dirs.push(scratch.tmpfs(&format!("spu-{id}"), bytes)?),
                None => spu.flags.extend(["--byte-limit".into(), FOLDER_LIMIT.into()]),
            }
        }
        let controllers = ServerPlan::with(for_controllers).times(layout.controllers);
        let plan = ClusterPlan {
            logs: scratch.folder("logs")?,
            name: Some(name.to_owned()),
            ..ClusterPlan::new(&process::find_binary()?, scratch.root(), controllers, spus)
        };
        let servers = plan.start()?;
        Ok(Self { controller_addresses: controller_addresses(&servers), servers, scratch })
    }

    /// Connects, and waits until every node is online.
    ///
    /// # Errors
    /// With the end of a server's log when one ended or they are not online in time.
    pub async fn online(&mut self) -> anyhow::Result<Client> {
        Ok(Client::builder().build_for(&mut self.servers, ONLINE_LIMIT).await?)
    }

    /// Stops every server in order, storage nodes first, and gives back the folder.
    ///
    /// # Errors
    /// When one does not end with 0 in time.
    pub async fn stop(mut self) -> anyhow::Result<Scratch> {
        let clock = Clock::real();
        for servers in [&mut self.servers.spus, &mut self.servers.controllers] {
            servers.iter().for_each(Server::terminate);
            let until = clock.now() + STOP_LIMIT;
            for server in servers {
                let status = server.ended_within(until.saturating_sub(clock.now())).await?;
                let running = || format!("{} does not stop:\n{}", server.name(), server.last_lines(15));
                let status = status.with_context(running)?;
                ensure!(status.success(), "{} ended with {status}", server.name());
            }
        }
        Ok(self.scratch)
    }

    /// Fails when a server has ended by itself.
    ///
    /// # Errors
    /// With the end of its log.
    pub fn check_alive(&mut self) -> Result<(), process::Ended> {
        self.servers.check_alive()
    }

    /// The end of every server's log, for the message of a failed test.
    pub fn logs(&self) -> String {
        self.servers.last_lines(25)
    }

    /// Waits until the log of a storage node has `words` in it.
    ///
    /// # Errors
    /// After 20 s, with the end of the log.
    pub async fn spu_says(&self, id: u32, words: &str) -> anyhow::Result<()> {
        let spu = &self.servers.spus[index(id)];
        eventually(Duration::from_secs(20), words, || async {
            let log = std::fs::read_to_string(spu.log())?;
            if log.contains(words) { Ok(()) } else { bail!("the log ends:\n{}", spu.last_lines(10)) }
        })
        .await
    }

    /// A storage node; ids count from 1.
    pub fn spu(&mut self, id: u32) -> &mut Server {
        self.servers.spu(id)
    }

    /// A controller; ids count from 1.
    pub fn controller(&mut self, id: u32) -> &mut Server {
        self.servers.controller(id)
    }

    /// The address of a storage node.
    pub fn spu_address(&self, id: u32) -> &str {
        &self.servers.places(Role::Spu)[index(id)].address
    }

    /// The data directory of a storage node.
    pub fn data(&self, id: u32) -> &Path {
        &self.servers.places(Role::Spu)[index(id)].data_dirs[0]
    }

    /// The addresses of the controllers.
    pub fn controller_addresses(&self) -> &[String] {
        &self.controller_addresses
    }

    /// `--controller ID@HOST:PORT` for every controller.
    pub fn members(&self) -> Vec<String> {
        self.servers
            .template()
            .controllers
            .iter()
            .flat_map(|at| ["--controller".to_owned(), at.clone()])
            .collect()
    }

    /// Starts a controller that joins, with the next number; it is to be added by `controller add`.
    ///
    /// # Errors
    /// When no folder can be made or the process can't be started.
    pub fn start_joining_controller(&mut self) -> anyhow::Result<String> {
        let id = self.servers.add(Role::Controller, ServerPlan::default())?;
        self.controller_addresses = controller_addresses(&self.servers);
        Ok(self.servers.template().controllers[index(id)].clone())
    }

    /// The folder of this test.
    pub fn scratch(&self) -> &Scratch {
        &self.scratch
    }

    /// Runs a command of the binary against this cluster.
    ///
    /// # Errors
    /// When it can't be started or does not end.
    pub async fn command(&self, arguments: &[&str]) -> anyhow::Result<Ended> {
        let members = self.members();
        let all: Vec<&str> = arguments.iter().copied().chain(members.iter().map(String::as_str)).collect();
        run_to_end(&all, "").await
    }
}

fn controller_addresses(servers: &Servers) -> Vec<String> {
    servers.places(Role::Controller).iter().map(|place| place.address.clone()).collect()
}
