//! The cluster of a run: controllers and storage nodes as separate processes. Each node has its own disks.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use plimsoll_client::Client;
use plimsoll_host::Host;
use plimsoll_host::process::{
    self, Certificates, ClusterPlan, Ended, Role, Server, ServerPlan, Servers, index,
};

use crate::nemesis::wall_clock::WallClock;
use crate::rig::network::Lan;
use crate::rig::{Disk, DiskKind, Missing, Rig, VolumeSpec};

/// The members of a cluster. There are always three controllers.
#[derive(Clone, Debug, Default)]
pub struct Topology {
    /// The disks of each storage node.
    pub spus: Vec<Vec<VolumeSpec>>,
    /// The disk of each controller. `None` means a plain folder.
    pub controller_disk: Option<VolumeSpec>,
    /// True if each controller uses the first disk of the storage node with the same number.
    pub controllers_with_spus: bool,
    /// True if every server runs on a host of its own, in a network whose links can be cut.
    pub network: bool,
    /// True if the wall clock of every storage node can be changed.
    pub clocks: bool,
    /// True if the storage nodes write their logs to their first disks.
    pub logs_on_disks: bool,
    /// True if every server starts with an earlier build.
    pub begins_earlier: bool,
    /// True if each storage node serves Kafka clients on a port that it keeps when it restarts.
    pub fixed_kafka_ports: bool,
    /// True if all connections are encrypted. With `PLIMSOLL_TLS=1` this holds for every topology.
    pub encrypted: bool,
    /// The folder of the run that is the object store of the storage nodes.
    pub object_store: Option<&'static str>,
    /// Further arguments of every storage node.
    pub spu_arguments: Vec<&'static str>,
    /// Further arguments of every controller.
    pub controller_arguments: Vec<&'static str>,
}

impl Topology {
    /// Three storage nodes with one disk each.
    pub fn three_nodes(disk: VolumeSpec) -> Self {
        Self { spus: vec![vec![disk]; 3], ..Self::default() }
    }
}

/// Number of controllers in every cluster.
pub const CONTROLLERS: u32 = 3;
/// Last byte of the address of a server, minus its id.
const CONTROLLER_HOST: u8 = 10;
const SPU_HOST: u8 = 20;

/// The running cluster. When it is dropped, it kills the servers and then removes the disks.
#[derive(Debug)]
pub struct Cluster {
    servers: Servers,
    earlier: Option<PathBuf>,
    machines: Machines,
}

/// The disks, clocks and hosts that the servers run on.
#[derive(Debug)]
struct Machines {
    controller_disks: Vec<Disk>,
    volumes: Vec<Vec<Disk>>,
    clocks: Vec<WallClock>,
    topology: Topology,
    lan: Option<Lan>,
    rig: Rig,
}

impl Machines {
    /// Creates the disks and the host of the next storage node.
    fn add_spu(&mut self, specs: &[VolumeSpec]) -> anyhow::Result<ServerPlan> {
        let id = u32::try_from(self.volumes.len())? + 1;
        let mut disks = Vec::new();
        for (number, spec) in (1u32..).zip(specs) {
            let name = if specs.len() == 1 { format!("disk-{id}") } else { format!("disk-{id}-{number}") };
            disks.push(self.rig.volume(&name, *spec)?);
        }
        let mut plan = self.on_host(SPU_HOST, id, ServerPlan::with(&self.topology.spu_arguments))?;
        plan.data_dirs = disks.iter().map(|disk| disk.data().to_owned()).collect();
        plan.logs =
            disks.first().filter(|_| self.topology.logs_on_disks).map(|disk| disk.folder().to_owned());
        if self.rig.kind() == DiskKind::Simulated {
            let limit = disks.iter().map(Disk::bytes).min().unwrap_or(0);
            plan.flags.extend(["--byte-limit".into(), limit.to_string().into()]);
        }
        if self.topology.fixed_kafka_ports {
            let address = process::free_address()?;
            plan.flags.push(format!("--kafka-listen={address}").into());
        }
        if let Some(name) = self.topology.object_store {
            plan.flags.push(format!("--object-store=file://{}", self.rig.folder(name)?.display()).into());
        }
        if self.topology.clocks {
            let clock = WallClock::create(self.rig.root().join(format!("spu-{id}.clock")))?;
            plan.wrapper.extend(clock.prefix().into_iter().map(Into::into));
            self.clocks.push(clock);
        }
        self.volumes.push(disks);
        Ok(plan)
    }

    /// Call it after the storage nodes have their disks, because a controller may use one of them.
    fn add_controller(&mut self, id: u32) -> anyhow::Result<ServerPlan> {
        let name = format!("controller-{id}");
        let data = match self.topology.controller_disk {
            _ if self.topology.controllers_with_spus => {
                let data = self.volumes[index(id)][0].folder().join(&name);
                std::fs::create_dir_all(&data).with_context(|| format!("create {}", data.display()))?;
                data
            }
            Some(spec) => {
                let disk = self.rig.volume(&name, spec)?;
                let data = disk.data().to_owned();
                self.controller_disks.push(disk);
                data
            }
            None => self.rig.folder(&name)?,
        };
        let plan =
            ServerPlan { data_dirs: vec![data], ..ServerPlan::with(&self.topology.controller_arguments) };
        self.on_host(CONTROLLER_HOST, id, plan)
    }

    /// Gives a server a host of its own, if the topology has a network.
    fn on_host(&mut self, first: u8, id: u32, plan: ServerPlan) -> anyhow::Result<ServerPlan> {
        let Some(lan) = &mut self.lan else { return Ok(plan) };
        let host = lan.add(first + u8::try_from(id)?)?;
        let wrapper = host.prefix().into_iter().map(Into::into).collect();
        Ok(ServerPlan { listen: Some(format!("{}:7000", host.address)), wrapper, ..plan })
    }
}

impl Cluster {
    /// Creates the disks and starts all servers.
    ///
    /// # Errors
    /// If the binary is missing, or a process or a disk can't be created. [`crate::rig::Missing`] if this
    /// machine lacks something.
    pub fn start(rig: Rig, topology: &Topology) -> anyhow::Result<Self> {
        let (binary, logs) = (process::find_binary()?, rig.folder("logs")?);
        let earlier = topology.begins_earlier.then(find_earlier_binary).transpose()?;
        let encrypted = topology.encrypted || is_encrypted();
        let encrypted = encrypted && earlier.as_deref().is_none_or(has_certificates);
        let certificates = encrypted.then(|| certificates(&binary, &rig, "certs")).transpose()?;
        let mut machines = Machines {
            controller_disks: Vec::new(),
            volumes: Vec::new(),
            clocks: Vec::new(),
            topology: topology.clone(),
            lan: if topology.network { Some(Lan::create()?) } else { None },
            rig,
        };
        let spus =
            topology.spus.iter().map(|disks| machines.add_spu(disks)).collect::<anyhow::Result<_>>()?;
        let controllers =
            (1..=CONTROLLERS).map(|id| machines.add_controller(id)).collect::<anyhow::Result<_>>()?;
        let plan = ClusterPlan::new(&binary, machines.rig.root(), controllers, spus);
        let mut plan = ClusterPlan { logs, certificates, rebalances: true, ..plan };
        plan.controllers
            .iter_mut()
            .chain(&mut plan.spus)
            .for_each(|server| server.binary.clone_from(&earlier));
        Ok(Self { servers: plan.start()?, earlier, machines })
    }

    /// Adds and starts another storage node with these disks. Returns its id.
    ///
    /// # Errors
    /// As [`Cluster::start`].
    pub fn add_spu(&mut self, disks: &[VolumeSpec]) -> anyhow::Result<u32> {
        Ok(self.servers.add(Role::Spu, self.machines.add_spu(disks)?)?)
    }

    /// Returns the network.
    ///
    /// # Errors
    /// If the topology has none.
    pub fn lan(&self) -> anyhow::Result<&Lan> {
        self.machines.lan.as_ref().context("this cluster has no network of its own")
    }

    /// Address of a storage node on that network.
    pub fn spu_host(id: u32) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, SPU_HOST.saturating_add(u8::try_from(id).unwrap_or(0)))
    }

    /// Address of a controller on that network.
    pub fn controller_host(id: u32) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, CONTROLLER_HOST.saturating_add(u8::try_from(id).unwrap_or(0)))
    }

    /// Returns the wall clock of a storage node.
    ///
    /// # Errors
    /// If the topology does not allow changing clocks.
    pub fn wall_clock(&self, id: u32) -> anyhow::Result<&WallClock> {
        self.machines.clocks.get(index(id)).context("the clocks of this cluster are right")
    }

    /// Connects, and waits until every node is online.
    ///
    /// # Errors
    /// The end of a log, if a server has ended or a node is not online in time.
    pub async fn connect(&mut self, host: &Host) -> anyhow::Result<Client> {
        const LIMIT: Duration = Duration::from_secs(40);
        Ok(Client::builder().host(host.clone()).build_for(&mut self.servers, LIMIT).await?)
    }

    /// The controllers, each as `ID@HOST:PORT`.
    pub fn controller_addresses(&self) -> &[String] {
        &self.servers.template().controllers
    }

    /// Certificates of an encrypted cluster. They can be replaced while it runs.
    pub fn certificates(&self) -> Option<&Certificates> {
        self.servers.template().certificates.as_ref()
    }

    /// Makes certificates of another authority for the same servers and clients. No server uses them yet.
    ///
    /// # Errors
    /// If they can't be made.
    pub fn make_next_certificates(&self) -> anyhow::Result<Certificates> {
        certificates(&self.servers.template().binary, &self.machines.rig, "next-certs")
    }

    /// Returns a client with its own connections.
    ///
    /// # Errors
    /// If no controller answers.
    pub async fn another_client(&self, host: &Host) -> anyhow::Result<Client> {
        Client::builder().host(host.clone()).of_cluster(&self.servers).build().await.context("another client")
    }

    /// Checks that no server has ended by itself.
    ///
    /// # Errors
    /// The end of the log of such a server.
    pub fn check_alive(&mut self) -> Result<(), Ended> {
        self.servers.check_alive()
    }

    /// A storage node; ids count from 1.
    pub fn spu(&mut self, id: u32) -> &mut Server {
        self.servers.spu(id)
    }

    /// A controller; ids count from 1.
    pub fn controller(&mut self, id: u32) -> &mut Server {
        self.servers.controller(id)
    }

    /// Selects the build for the next start of a storage node: this build, or the earlier one.
    pub fn change_build_of_spu(&mut self, id: u32, earlier: bool) {
        let build =
            self.earlier.as_ref().filter(|_| earlier).unwrap_or(&self.servers.template().binary).clone();
        self.servers.spu(id).set_binary(&build);
    }

    /// As [`Cluster::change_build_of_spu`], for a controller.
    pub fn change_build_of_controller(&mut self, id: u32, earlier: bool) {
        let build =
            self.earlier.as_ref().filter(|_| earlier).unwrap_or(&self.servers.template().binary).clone();
        self.servers.controller(id).set_binary(&build);
    }

    /// Kills a controller (`kill -9`) without waiting for its end. Call [`Server::kill`] later to clean up.
    pub fn strike_controller(&self, id: u32) {
        self.servers.controllers[index(id)].strike();
    }

    /// The first disk of a storage node.
    pub fn disk(&self, id: u32) -> &Disk {
        &self.machines.volumes[index(id)][0]
    }

    /// All disks of a storage node.
    pub fn disks(&self, id: u32) -> &[Disk] {
        &self.machines.volumes[index(id)]
    }

    /// The controller's own disk. `None` if the topology gives it none.
    pub fn controller_disk(&self, id: u32) -> Option<&Disk> {
        self.machines.controller_disks.get(index(id))
    }

    /// Ids of the storage nodes.
    pub fn spu_ids(&self) -> std::ops::RangeInclusive<u32> {
        1..=u32::try_from(self.servers.spus.len()).unwrap_or(0)
    }

    /// Logs of the storage nodes, in order of id.
    pub fn spu_logs(&self) -> Vec<PathBuf> {
        self.servers.spus.iter().map(|spu| spu.log().to_owned()).collect()
    }

    /// Folder of the run.
    pub fn root(&self) -> &Path {
        self.machines.rig.root()
    }

    /// The kind of the disks.
    pub fn disk_kind(&self) -> DiskKind {
        self.machines.rig.kind()
    }

    /// The binary that all servers run.
    pub fn binary(&self) -> &Path {
        &self.servers.template().binary
    }

    /// Starts a `plimsoll` command and ignores its output. The command is killed when the result is dropped.
    ///
    /// # Errors
    /// If it can't be started.
    pub fn start_command(&self, arguments: &[&str]) -> anyhow::Result<tokio::process::Child> {
        let mut command = self.command(arguments);
        command.stdout(std::process::Stdio::piped()).stderr(std::process::Stdio::null());
        command.spawn().with_context(|| format!("start plimsoll {}", arguments.join(" ")))
    }

    fn command(&self, arguments: &[&str]) -> tokio::process::Command {
        let mut command = tokio::process::Command::new(&self.servers.template().binary);
        command.args(arguments).kill_on_drop(true).stdin(std::process::Stdio::null());
        command.envs(self.servers.template().certificates.iter().flat_map(Certificates::variables));
        for address in self.controller_addresses() {
            command.args(["--controller", address]);
        }
        command
    }

    /// Runs a `plimsoll` command and returns its output.
    ///
    /// # Errors
    /// If its status is not 0; the error has its messages.
    pub async fn command_line(&self, arguments: &[&str]) -> anyhow::Result<String> {
        let output = self
            .command(arguments)
            .output()
            .await
            .with_context(|| format!("run plimsoll {}", arguments.join(" ")))?;
        if !output.status.success() {
            bail!(
                "plimsoll {} ended with {}: {}",
                arguments.join(" "),
                output.status,
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

/// True if `PLIMSOLL_TLS=1` is set.
fn is_encrypted() -> bool {
    std::env::var_os("PLIMSOLL_TLS").is_some_and(|value| value == "1")
}

/// True if a build supports certificates. The first ones do not.
fn has_certificates(binary: &Path) -> bool {
    let asked = std::process::Command::new(binary).args(["certs", "--help"]).output();
    asked.is_ok_and(|output| output.status.success())
}

/// Certificates for all addresses that a cluster can have, in a folder of the run.
fn certificates(binary: &Path, rig: &Rig, folder: &str) -> anyhow::Result<Certificates> {
    let ids = 1..10;
    let hosts = ids.flat_map(|id| [Cluster::controller_host(id), Cluster::spu_host(id)]);
    let addresses: Vec<String> = hosts.map(|host| host.to_string()).collect();
    Certificates::make(binary, &rig.folder(folder)?, &addresses).context("make certificates")
}

/// The binary of an earlier build, for upgrades.
pub(crate) fn find_earlier_binary() -> anyhow::Result<PathBuf> {
    let missing =
        || Missing::because("PLIMSOLL_EARLIER names no earlier build; scripts/prove upgrade makes one");
    std::env::var_os("PLIMSOLL_EARLIER").map(PathBuf::from).ok_or_else(missing)
}
