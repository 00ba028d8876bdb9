//! The servers of a simulated run. Their real code uses simulated time, network and disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use plimsoll_controller::raft_runtime::RaftSettings;
use plimsoll_controller::raft_runtime::journal::JournalSettings;
use plimsoll_controller::raft_runtime::metadata::MemoryStore;
use plimsoll_controller::session::SessionSettings;
use plimsoll_controller::{Controller, Stores, open_data_dir};
use plimsoll_host::config::Span;
use plimsoll_host::memory::SimulatedMemory;
use plimsoll_host::{Clock, Host, Memory, Random, Tasks, WallSteps};
use plimsoll_kafka::KafkaListeners;
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::v1::VolumeFacts;
use plimsoll_spu::runtime::NodeHandle;
use plimsoll_spu::{Spu, SpuSettings};
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings};

use super::faults::{Node, Plan};
use super::features::Feature;
use super::network;
use super::told::Shared;
use super::transactions::Transacted;

/// The default reserve of a volume as small as the simulated ones.
pub(super) const RESERVE_BYTES: u64 = 2 << 20;
/// Simulated wall time at the start of every run: 2026-01-01.
pub(super) const EPOCH_MS: u64 = 1_767_225_600_000;
const DISK_BYTES: u64 = 64 << 20;
/// Time for which a volume must be short of space before replicas leave it. Shorter than in production,
/// because runs are short.
const RELIEF_AFTER: Duration = Duration::from_secs(1);
/// Time between two retention checks in runs that set clocks. It is short, so that some checks come between
/// the change of a clock and the next heartbeat.
const RETENTION_CHECKS: Span = Span(Duration::from_millis(100));
/// Time after which a process notices that its disk answers again.
const HANG_POLL: Duration = Duration::from_millis(10);

/// The machines of the servers, and their processes.
#[derive(Default)]
pub(super) struct Machines {
    /// Running storage nodes, to read the state of their volumes.
    pub(super) nodes: BTreeMap<Node, NodeHandle>,
    /// The wall clock of a machine survives a restart of its process.
    pub(super) wall_clocks: BTreeMap<Node, WallSteps>,
    /// The disks that storage nodes got in addition. They use them from their next start on.
    pub(super) second_disks: BTreeMap<Node, MemoryDisk>,
    /// The memory of the storage nodes that are told about it. The others never lack any.
    pub(super) memories: BTreeMap<Node, SimulatedMemory>,
    /// Servers that ended by themselves and were not started again.
    pub(super) ended: BTreeSet<Node>,
    /// Servers with failed syncs since the start of their process.
    pub(super) damaged: BTreeSet<Node>,
    /// Controllers with damaged disks. They may refuse to start.
    pub(super) may_refuse: BTreeSet<Node>,
    /// True if a task of a server should panic.
    pub(super) plant_panic: bool,
}

impl Machines {
    pub(super) fn wall_clock(&self, node: Node) -> WallSteps {
        self.wall_clocks.get(&node).cloned().unwrap_or_default()
    }

    /// Lists the replicas that storage nodes report as damaged or stopped.
    pub(super) fn lacking(&self) -> String {
        let facts = self
            .nodes
            .iter()
            .flat_map(|(node, handle)| handle.volume_facts().into_iter().map(move |facts| (node, facts)));
        let named = |(node, facts): (&Node, VolumeFacts)| {
            let damaged = facts.damaged_replicas.iter().map(|replica| format!("{node} {replica:?} "));
            let stopped = facts.stopped_replicas.iter().map(|replica| format!("{node} {replica:?} "));
            damaged.chain(stopped).collect::<String>()
        };
        facts.map(named).collect()
    }
}

/// Size of every disk in bytes.
pub(super) fn disk_bytes() -> u64 {
    DISK_BYTES
}

/// Creates a disk with the properties that the plan demands.
pub(super) fn disk(plan: &Plan, node: Node) -> MemoryDisk {
    let mut settings = MemoryDiskSettings::plain(DISK_BYTES);
    settings.entries_need_block = plan.entries_need_block;
    settings.copy_on_write = plan.copy_on_write && matches!(node, Node::Spu(_));
    MemoryDisk::new(settings)
}

/// Creates the environment of a simulated host: clock, tasks, randomness and network.
pub(super) fn host(seed: u64) -> Host {
    host_with(seed, &WallSteps::default())
}

/// Like [`host`], with a wall clock that can be set.
pub(super) fn host_with(seed: u64, clock: &WallSteps) -> Host {
    let elapsed = turmoil::sim_elapsed().unwrap_or_default();
    let wall_ms = EPOCH_MS + u64::try_from(elapsed.as_millis()).unwrap_or(0);
    Host {
        clock: Clock::simulated_with(wall_ms, clock),
        tasks: Tasks::one_thread(),
        random: Random::seeded(seed ^ u64::try_from(elapsed.as_micros()).unwrap_or(0)),
        network: network::simulated(),
        memory: Memory::untold(),
    }
}

/// Returns the addresses of the controllers.
pub(super) fn controllers() -> Vec<String> {
    Node::CONTROLLERS.iter().map(|node| format!("{node}:7001")).collect()
}

/// Runs a server until it is killed. If the server ends by itself, records that and waits to be killed.
pub(super) async fn run(node: Node, seed: u64, disk: MemoryDisk, told: Shared) -> turmoil::Result {
    // If the disk hangs, the process waits in its first system call until the disk answers.
    while disk.hangs() {
        host(seed).clock.sleep(HANG_POLL).await;
    }
    if told.borrow_mut().machines.plant_panic.then_some(node) == Some(Node::Spu(1)) {
        host(seed).tasks.spawn("planted", async { panic!("planted") }).detach();
    }
    let session = session(&told);
    let ended = match node {
        Node::Controller(n) => run_controller(n, seed, disk, session, &told).await,
        Node::Spu(n) => run_spu(n, seed, disk, &told).await,
        Node::Producers | Node::Reader => Ok(()),
    };
    {
        let at = turmoil::sim_elapsed().unwrap_or_default();
        let why = ended.err().map_or_else(|| "without a reason".to_owned(), |error| error.to_string());
        let mut told = told.borrow_mut();
        told.machines.ended.insert(node);
        told.machines.nodes.remove(&node);
        if told.machines.damaged.contains(&node) || told.machines.may_refuse.contains(&node) {
            told.line(at, format!("{node} ended on a broken disk: {why}"));
        } else {
            told.broken(at, format!("{node} ended: {why}"));
        }
    }
    std::future::pending().await
}

/// Returns the session settings of the controllers. The disks are small, so only runs with a consumer group
/// create the internal topic early.
pub(super) fn session(told: &Shared) -> SessionSettings {
    let told = told.borrow();
    let offsets_topic_early = told.plan.grouped
        || told.plan.transacted != Transacted::No
        || [Feature::Ledger, Feature::Mirrors, Feature::Queues, Feature::Kafka]
            .into_iter()
            .any(|feature| told.plan.features.has(feature));
    let mut session = SessionSettings { offsets_topic_early, ..SessionSettings::default() };
    if told.plan.relieved {
        session.moves.relief_after = RELIEF_AFTER;
    }
    session
}

async fn run_controller(
    n: u8,
    seed: u64,
    disk: MemoryDisk,
    session: SessionSettings,
    told: &Shared,
) -> turmoil::Result {
    let host = host_with(seed, &told.borrow().machines.wall_clock(Node::Controller(n)));
    let id = ControllerId(n.into());
    let peers: BTreeMap<_, _> = (1..=3u64).map(ControllerId).zip(controllers()).collect();
    let raft = RaftSettings {
        feature_level: told.borrow().plan.features.first_level(),
        ..RaftSettings::new(id, peers)
    };
    let running = start_controller(host, raft, session, disk, 7001).await?;
    told.borrow_mut().truth.add_view(Node::Controller(n), running.raft().watch());
    std::future::pending::<()>().await;
    drop(running);
    Ok(())
}

pub(super) async fn start_controller(
    host: Host,
    raft: RaftSettings,
    session: SessionSettings,
    disk: MemoryDisk,
    port: u16,
) -> turmoil::Result<Controller> {
    let shared: SharedDisk = Arc::new(disk);
    let journal_settings = JournalSettings { file_bytes: 2 << 20, ..JournalSettings::default() };
    let voters = raft.peers.keys().copied().collect();
    let (identity, journal) = open_data_dir(&host, &shared, &raft, true, voters, &journal_settings).await?;
    let parts = Stores {
        identity: Box::new(identity),
        journal: Box::new(journal),
        store: Box::<MemoryStore>::default(),
        disk: Some(Arc::clone(&shared)),
    };
    let listener = host.network.bind(&format!("0.0.0.0:{port}")).await?;
    Ok(Controller::start_with(host, raft, session, parts, listener).await?)
}

async fn run_spu(n: u8, seed: u64, disk: MemoryDisk, told: &Shared) -> turmoil::Result {
    let second = told.borrow().machines.second_disks.get(&Node::Spu(n)).cloned();
    let disks: Vec<SharedDisk> =
        [disk].into_iter().chain(second).map(|disk| Arc::new(disk) as SharedDisk).collect();
    let mut settings = SpuSettings {
        id: n.into(),
        data_dirs: (0..disks.len()).map(|number| format!("/s{n}-{number}").into()).collect(),
        listen: "0.0.0.0:7301".to_owned(),
        advertise: Some(format!("s{n}:7301")),
        controllers: controllers(),
        ..SpuSettings::default()
    };
    // Few batches here are large enough for other threads to copy them. So one node counts all of them as large.
    if (seed % 3) + 1 == u64::from(n) {
        settings.small_batch_bytes = 0;
    }
    if told.borrow().plan.clocked {
        settings.retention_check_interval = RETENTION_CHECKS;
    }
    let mut host = host_with(seed, &told.borrow().machines.wall_clock(Node::Spu(n)));
    if let Some(memory) = told.borrow().machines.memories.get(&Node::Spu(n)) {
        host.memory = Memory::simulated(memory);
    }
    let store = told.borrow().object_store.as_ref().map(|store| store.seen_by(n, &host));
    let has_kafka_clients = [Feature::Mirrors, Feature::Kafka]
        .into_iter()
        .any(|feature| told.borrow().plan.features.has(feature));
    settings.kafka_listen = has_kafka_clients.then(|| "0.0.0.0:9092".to_owned());
    settings.kafka_advertise = Some(format!("s{n}:9092"));
    let kafka = KafkaListeners::bind(&host, &mut settings).await?;
    let running = Box::pin(Spu::start_with_store(host.clone(), settings, disks, store)).await?;
    let _serving = kafka.serve(&host, &running);
    told.borrow_mut().machines.nodes.insert(Node::Spu(n), running.node().clone());
    Err(running.failed().await.into())
}
