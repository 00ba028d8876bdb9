//! Builds the simulated hosts and steps the simulation.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Mutex;
use std::time::Duration;

use plimsoll_controller::cluster::MoveCause;
use plimsoll_history::transactions as history_of_transactions;
use plimsoll_history::{Event, History, Regained, check};
use plimsoll_host::{Random, WallSteps};
use plimsoll_proto::ids::SpuId;
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::ReplicaAssignment;
use plimsoll_spu::runtime::NodeHandle;
use plimsoll_storage::fs::memory::MemoryDisk;

use super::faults::{LAST, Node, Plan, full_disks, full_follower, plan};
use super::features::{Feature, Features};
use super::injector::{DAMAGED, Injector, LATENCY_MAX};
use super::log_lines::LogLines;
use super::machine_clock::MachineClock;
use super::object_store::ObjectStore;
use super::observer::{MIN_IN_SYNC, Problem};
use super::timeline::{Seen, Sign, Timeline};
use super::told::{Phase, RunFacts, Shared};
use super::transactions::{self, Transacted};
use super::truth::Truth;
use super::{digest, groups, kafka, network, observer, panics, producers, reader, servers, situations};

/// A run hangs if it takes longer than this in simulated time.
const LIMIT: Duration = Duration::from_secs(240);
/// An aftermath may wait for volumes that are held back.
const AFTERMATH_LIMIT: Duration = Duration::from_secs(600);

/// Number of log lines that a server may write in a run, besides [`LOG_LINES_PER_FAULT`] for each fault of
/// the whole cluster, and one for each of the [`orders`]. Refused requests must not add lines, although there are hundreds of them.
const LOG_LINES: u64 = 28;
const LOG_LINES_PER_FAULT: u64 = 2;
/// In an aftermath a disk can fill once for each of three workloads, with ten lines each time.
const AFTERMATH_LOG_LINES: u64 = 30;
/// The leading controller logs when a topic spills and gets a replica, and when it stops and resumes on a disk that fills twice.
const LOG_LINES_PER_TOPIC: u64 = 6;
/// Kafka clients add two topics. The drain of a disk adds three topics and two events, the lack of memory two of each, and the trials
/// of the witness one topic more. The topic that keeps unread records has an alert, which may come and go twice.
const FEATURE_LOG_LINES: [(Feature, u64); 6] = [
    (Feature::Kafka, 2 * LOG_LINES_PER_TOPIC),
    (Feature::Aging, LOG_LINES_PER_TOPIC),
    (Feature::Kept, LOG_LINES_PER_TOPIC + 4),
    (Feature::DiskDrain, 3 * LOG_LINES_PER_TOPIC + 2),
    (Feature::Memory, 2 * LOG_LINES_PER_TOPIC + 2),
    (Feature::Witness, 3 * LOG_LINES_PER_TOPIC + 2),
];
/// A restart after the faults of the plan counts like a kill and a start among them.
const LOG_LINES_PER_RESTART: u64 = 2 * LOG_LINES_PER_FAULT;

/// Number of steps between two checks for volumes that are held back.
const LOOK_EVERY_STEPS: u64 = 50;

/// Runs must not overlap, because tokio counts task ids for the whole process.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
/// A power of two, and at least the number of lists over which tokio distributes the tasks of a runtime (4
/// for one thread, see `runtime/task/list.rs`).
const TASK_LISTS: u64 = 64;

/// Makes the next task id a multiple of [`TASK_LISTS`]. When a host is killed, tokio drops its tasks list by
/// list, and the id of a task determines its list. So every run must start with such an id to be repeatable.
fn align_task_ids() {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .expect("a runtime without drivers needs nothing from the system");
    let number = || {
        let id = runtime.handle().spawn(async {}).id().to_string();
        id.parse::<u64>().expect("a task id shows as a number")
    };
    while number() % TASK_LISTS != TASK_LISTS - 1 {}
}

/// Text in the line of a committed event: a finished move off a volume that was short of space.
const MOVED: &str = " reassignment_finished ";
const SHORT: &str = "(its volume is short of room)";
/// Text in the line of a committed event: a cancelled move.
const CANCELLED: &str = " reassignment_cancelled ";
const CALLED_OFF: &str = "(an operator cancelled it)";

/// Result of a run.
#[derive(Debug, PartialEq, Eq)]
pub struct Report {
    /// Seed of the run.
    pub seed: u64,
    /// Its features.
    pub features: Features,
    /// All events of the run, one line each, with their simulated time. The same seed gives the same lines.
    pub lines: Vec<String>,
    /// Broken promises of the cluster, including hangs. Empty after a good run.
    pub violations: Vec<String>,
    /// Number of acknowledged records.
    pub acked: u64,
    /// For each acknowledged record: the simulated time of the answer, and the time since the record was
    /// sent.
    pub took: Vec<(Duration, Duration)>,
    /// Number of records with an unknown outcome.
    pub unknown: u64,
    /// Number of records that were refused and not written, by reason.
    pub refused: BTreeMap<&'static str, u64>,
    /// Number of finished moves of replicas off volumes that were short of space.
    pub relieved: usize,
    /// Number of such moves that were cancelled.
    pub called_off: usize,
    /// Number of times that files of a server were lost, changed or replaced by old ones.
    pub damaged: usize,
    /// Names of the [situations](super::pins) that the run has reached.
    pub situations: Vec<&'static str>,
    /// Number of transactions whose commit was acknowledged.
    pub commits: usize,
    /// Number of faults in the plan.
    pub faults: u64,
    /// Number of steps of the simulation. A step is one millisecond.
    pub steps: u64,
    /// Time from the end of the last fault until all copies were in sync and every partition acknowledged
    /// records again.
    pub healed_after: Duration,
    /// True if the recovery took longer than [`plimsoll_history::LIVE_WITHIN`], but a volume or a node was held back by design
    /// because it came back too often.
    pub excused: bool,
    /// Number of events that the history checker judged, by kind.
    pub judged: BTreeMap<String, u64>,
    /// Digest of the events recorded during the run. Does not include the events that are added after the
    /// run, for example the number of log lines.
    pub events_digest: u64,
    /// Digest of every byte on the disks after the run.
    pub disks_digest: u64,
    /// Digest of every byte that was sent over the network.
    pub network_digest: u64,
}

impl Report {
    /// The command that repeats the run.
    pub fn replay(&self) -> String {
        format!("replay with: scripts/simulate --seeds 1 --seed {} {}", self.seed, self.features)
    }
}

/// Runs one seed.
pub fn run(seed: u64, features: &Features) -> Report {
    run_and(seed, &|random| plan(seed, random, features), false, false)
}

/// Runs a seed in which the only fault is a full disk of one follower.
pub fn run_with_full_follower(seed: u64) -> Report {
    run_and(seed, &|_| full_follower(), false, false)
}

/// Runs a seed with transactional clients, in which the only fault is that every disk fills.
pub fn run_with_transactions_on_full_disks(seed: u64) -> Report {
    run_and(seed, &|_| full_disks(), false, false)
}

/// Like [`run`], but a task of a server panics. Tests use it to check the report of a failed run.
pub fn run_with_panic(seed: u64) -> Report {
    run_and(seed, &|random| plan(seed, random, &Features::default()), false, true)
}

/// Like [`run`], but prints each line at once. So there is output even if the run hangs.
pub fn run_aloud(seed: u64, features: &Features) -> Report {
    let report = run_and(seed, &|random| plan(seed, random, features), true, false);
    report.violations.iter().for_each(|violation| println!("VIOLATION {violation}"));
    report
}

type Planner<'a> = &'a (dyn Fn(&Random) -> Plan + Sync);

fn run_and(seed: u64, plan: Planner<'_>, aloud: bool, plant_panic: bool) -> Report {
    alone(|| run_here(seed, plan, aloud, plant_panic))
}

/// Does a run while no other one runs, so that it can be repeated.
pub(super) fn alone<T: Send>(run: impl FnOnce() -> T + Send) -> T {
    let _alone = ONE_AT_A_TIME.lock().ignore_poison();
    // Each run has its own thread. Libraries keep some state per thread, for example the date of the last
    // response, and this state must end with the run.
    let run = || {
        align_task_ids();
        run()
    };
    let ended = std::thread::scope(|threads| threads.spawn(run).join());
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run_here(seed: u64, plan: Planner<'_>, aloud: bool, plant_panic: bool) -> Report {
    let random = Random::seeded(seed);
    let plan = plan(&random);
    let told: Shared = Rc::new(RefCell::new(RunFacts::default()));
    let mut steps = 0;
    {
        let mut told = told.borrow_mut();
        told.transcript.aloud = aloud;
        told.seed = seed;
        told.plan = plan.clone();
        let has_store = plan.features.has(Feature::ObjectStore) || plan.features.has(Feature::Recovery);
        told.object_store = has_store.then(|| ObjectStore::new(seed));
        told.machines.wall_clocks = Node::SERVERS.map(|node| (node, WallSteps::default())).into();
        told.machines.plant_panic = plant_panic;
        told.line(Duration::ZERO, format!("seed {seed}: {plan:?}"));
    }
    let logged = LogLines::default();
    network::begin();
    // A panic in any task of any host ends a step. The report still contains everything that was recorded
    // before.
    let run = || logged.count(|| simulate(seed, &random, &plan, &told, &mut steps));
    let hang = panics::caught(run).map_or_else(|panic| Some(format!("panic: {panic}")), Result::err);
    let network_digest = network::sent_digest();
    let mut told = told.take();
    // The digest is computed before the counted log lines are added. If logs are printed, lines are not
    // counted, but the run is the same.
    let (events_digest, disks_digest) =
        (digest::of_events(&told.main.events), digest::of_disks(told.truth.disks()));
    let bounds = bounds(&told, &plan, &logged);
    told.main.events.extend(bounds);
    let excused = told.healing.is_excused();
    told.line(Duration::from_millis(steps), format!("lines logged: {:?}", logged.by_host()));
    let judged = digest::by_kind(&told.main.events);
    let mut lines = told.transcript.lines;
    let history: History = told.main.events.into_iter().collect();
    let told_of =
        |kind, reason| lines.iter().filter(|line| line.contains(kind) && line.contains(reason)).count();
    let (relieved, called_off) = (told_of(MOVED, SHORT), told_of(CANCELLED, CALLED_OFF));
    let damaged = told_of(DAMAGED, "");
    let moves = [(relieved, Sign::Relieved), (called_off, Sign::CalledOff)];
    moves.into_iter().filter(|(times, _)| *times > 0).for_each(|(_, sign)| told.seen.sign(LAST, sign));
    let transacted = &told.transactions.events;
    let is_commit = |event: &&_| matches!(event, history_of_transactions::Event::Committed(_));
    let mut violations = told.transcript.broken;
    violations.extend(history_of_transactions::check(transacted).iter().map(ToString::to_string));
    // The history is complete only if the run reached its end.
    match hang {
        Some(error) => violations.push(error),
        None => violations.extend(check(&history).iter().map(ToString::to_string)),
    }
    lines.extend(violations.iter().map(|violation| format!("VIOLATION {violation}")));
    Report {
        seed,
        features: plan.features.clone(),
        lines,
        violations,
        acked: told.answers.acked,
        took: told.answers.took,
        unknown: told.answers.unknown,
        refused: told.answers.refused,
        relieved,
        called_off,
        damaged,
        situations: situations::reached(&Timeline::new(&plan, Some(&told.seen))),
        commits: transacted.iter().filter(is_commit).count(),
        faults: saturate::<u64>(plan.faults.len()),
        steps,
        healed_after: told.healing.took,
        excused,
        judged,
        events_digest,
        disks_digest,
        network_digest,
    }
}

/// Returns events with totals of the whole run, for the history checker.
fn bounds(told: &RunFacts, plan: &Plan, logged: &LogLines) -> Vec<Event> {
    let held = told.healing.held_until.into_iter().flat_map(|until| {
        told.main.partitions().map(move |partition| Event::HeldBack {
            partition,
            from: Regained::FullSet,
            until,
        })
    });
    let budget = LOG_LINES
        + LOG_LINES_PER_FAULT * saturate::<u64>(plan.faults.len())
        + if plan.features.has(Feature::Aftermath) { AFTERMATH_LOG_LINES } else { 0 }
        + FEATURE_LOG_LINES
            .iter()
            .filter(|(feature, _)| plan.features.has(*feature))
            .map(|(_, lines)| lines)
            .sum::<u64>()
        + LOG_LINES_PER_RESTART * told.wanted.restarts
        + automatic_moves(told)
        + orders(told);
    let servers = Node::SERVERS.map(|node| node.to_string());
    let lines = logged.by_host().into_iter().filter(|(host, _)| servers.contains(host));
    held.chain(lines.map(|(who, lines)| Event::Logged { who, lines, budget })).collect()
}

/// Number of changes that a client has ordered, such as a new topic. The leading controller logs one line for each.
fn orders(told: &RunFacts) -> u64 {
    let Some(view) = told.truth.newest() else { return 0 };
    saturate::<u64>(view.state.events().after(0).filter(|event| !event.address.is_empty()).count())
}

/// Number of moves that the controllers have begun by themselves. A node logs one line when it deletes the old replica.
fn automatic_moves(told: &RunFacts) -> u64 {
    let Some(view) = told.truth.newest() else { return 0 };
    let started = view
        .state
        .events()
        .after(0)
        .filter(|it| it.kind == "reassignment_started" && it.reason != MoveCause::Asked.name());
    saturate::<u64>(started.count())
}

/// Runs `work`, and a member of the consumer group on the same host if the run has a group.
async fn beside_a_member(
    work: impl Future<Output = Result<(), Problem>>,
    seed: u64,
    told: Shared,
) -> Result<(), Problem> {
    if !told.borrow().plan.grouped {
        return work.await;
    }
    tokio::try_join!(work, groups::take_part(servers::host(seed), told)).map(drop)
}

/// Runs `work`, and a transactional program on the same host if the run has transactions.
async fn beside_a_copier(
    work: impl Future<Output = Result<(), Problem>>,
    seed: u64,
    told: Shared,
    number: u64,
) -> Result<(), Problem> {
    if told.borrow().plan.transacted == Transacted::No {
        return work.await;
    }
    tokio::try_join!(work, Box::pin(transactions::take_part(servers::host(seed), told, number))).map(drop)
}

/// Runs `work`, and Kafka clients on the same host if the run has them.
async fn beside_kafka_clients(
    work: impl Future<Output = Result<(), Problem>>,
    seed: u64,
    told: Shared,
    number: u64,
) -> Result<(), Problem> {
    if !told.borrow().plan.features.has(Feature::Kafka) {
        return work.await;
    }
    tokio::try_join!(work, Box::pin(kafka::take_part(servers::host(seed), told, number))).map(drop)
}

fn simulate(seed: u64, random: &Random, plan: &Plan, told: &Shared, steps: &mut u64) -> Result<(), String> {
    let machine = MachineClock::stopped();
    let limit = if [
        Feature::Aftermath,
        Feature::Relocations,
        Feature::Recovery,
        Feature::DiskDrain,
        Feature::Memory,
        Feature::Witness,
    ]
    .into_iter()
    .any(|feature| plan.features.has(feature))
    {
        LIMIT + AFTERMATH_LIMIT
    } else {
        LIMIT
    };
    let mut sim = turmoil::Builder::new()
        .simulation_duration(limit)
        .tick_duration(Duration::from_millis(1))
        .min_message_latency(Duration::from_micros(200))
        .max_message_latency(LATENCY_MAX)
        .repair_rate(0.2)
        .tcp_capacity(4096)
        .rng_seed(seed)
        .build();
    let mut injector = Injector::new(plan.flush, Rc::clone(told));
    for node in Node::SERVERS {
        injector.disks.insert(node, add_server(&mut sim, plan, node, random, told));
    }
    let client_seed = random.next_u64();
    let of_client = Rc::clone(told);
    sim.client(Node::Producers.to_string(), async move {
        let producing = producers::produce(servers::host(client_seed), Rc::clone(&of_client));
        let producing = beside_a_copier(producing, client_seed.rotate_left(5), Rc::clone(&of_client), 1);
        let producing = beside_kafka_clients(producing, client_seed.rotate_left(7), Rc::clone(&of_client), 1);
        Box::pin(beside_a_member(producing, client_seed.rotate_left(3), of_client)).await
    });
    let of_client = Rc::clone(told);
    sim.client(Node::Reader.to_string(), async move {
        let reading = reader::read(servers::host(client_seed.rotate_left(1)), Rc::clone(&of_client));
        let reading = beside_a_copier(reading, client_seed.rotate_left(6), Rc::clone(&of_client), 0);
        let reading = beside_kafka_clients(reading, client_seed.rotate_left(8), Rc::clone(&of_client), 0);
        Box::pin(beside_a_member(reading, client_seed.rotate_left(4), of_client)).await
    });
    let of_client = Rc::clone(told);
    let (flush, segment_bytes) = (plan.flush, plan.segment_bytes);
    sim.client("observer", async move {
        let host = servers::host(client_seed.rotate_left(2));
        Box::pin(observer::observe(host, of_client, flush, segment_bytes)).await
    });

    let mut due = plan.faults.iter().peekable();
    loop {
        while let Some((at, fault)) = due.next_if(|(at, _)| *at <= sim.elapsed()) {
            watch(told, |seen, truth| seen.record_state(*at, truth));
            let effect = injector.inject(&mut sim, *fault);
            told.borrow_mut().seen.injected(effect);
        }
        // The elections for the fresh copies belong to no situation.
        if told.borrow().truth.disks().len() == Node::SERVERS.len() {
            watch(told, |seen, truth| seen.follow(sim.elapsed(), truth));
        }
        if told.borrow().phase == Phase::Safety && sim.elapsed() > LAST {
            injector.heal(&mut sim);
            let mut told = told.borrow_mut();
            told.phase = Phase::Liveness;
            told.healed(sim.elapsed());
        }
        let wanted_node = told.borrow_mut().wanted.node.take();
        if let Some(node) = wanted_node.map(Node::Spu) {
            injector.disks.insert(node, add_server(&mut sim, plan, node, random, told));
        }
        let wanted = std::mem::take(&mut told.borrow_mut().wanted.faults);
        for fault in wanted {
            injector.inject(&mut sim, fault);
        }
        if steps.is_multiple_of(LOOK_EVERY_STEPS) {
            look_at_holds(&mut told.borrow_mut(), sim.elapsed());
        }
        *steps += 1;
        machine.set(sim.elapsed());
        match sim.step() {
            Ok(true) => return Ok(()),
            Ok(false) if sim.elapsed() >= limit => {
                return Err(format!("not done after {limit:?} of simulated time"));
            }
            Ok(false) => {}
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// Starts a server on a new disk, and returns that disk.
fn add_server(
    sim: &mut turmoil::Sim<'_>,
    plan: &Plan,
    node: Node,
    random: &Random,
    told: &Shared,
) -> MemoryDisk {
    let disk = servers::disk(plan, node);
    told.borrow_mut().truth.add_disk(node, disk.clone());
    let (seed, own, told) = (random.next_u64(), disk.clone(), Rc::clone(told));
    sim.host(node.to_string(), move || servers::run(node, seed, own.clone(), Rc::clone(&told)));
    disk
}

fn watch(told: &Shared, record: impl FnOnce(&mut Seen, &mut Truth)) {
    let RunFacts { seen, truth, .. } = &mut *told.borrow_mut();
    record(seen, truth);
}

/// Records after the faults until when volumes are held back because they were short of space too often.
fn look_at_holds(told: &mut RunFacts, now: Duration) {
    if told.phase < Phase::Liveness || told.healing.whole_at.is_some() {
        return;
    }
    let mut held = BTreeMap::new();
    for node in told.machines.nodes.values() {
        let hold_ms = node.volume_facts().iter().map(|facts| facts.hold_ms).max().unwrap_or_default();
        if hold_ms > 0 {
            held.insert(node.identity().0, now + Duration::from_millis(hold_ms));
        }
    }
    let Some(last) = held.values().max() else { return };
    told.healing.held_back(*last);
    // Operators may have left a partition so few replicas that it accepts nothing without those on such a volume.
    let Some(image) =
        told.machines.nodes.values().map(NodeHandle::metadata).max_by_key(|image| image.version)
    else {
        return;
    };
    for partition in told.main.partitions() {
        let Some(info) = image.partition(&partition) else { continue };
        let free_at = |replica: &ReplicaAssignment| held.get(&SpuId(replica.spu_id)).copied();
        let mut free_at: Vec<Option<Duration>> = info.replicas.iter().map(free_at).collect();
        free_at.sort_unstable();
        if let Some(Some(until)) = free_at.get(MIN_IN_SYNC - 1) {
            if info.replicas.len() == MIN_IN_SYNC {
                told.seen.sign(now, Sign::PairHeldBack);
            }
            let from = Regained::Acknowledges;
            told.main.events.push(Event::HeldBack { partition, from, until: *until });
        }
    }
}
