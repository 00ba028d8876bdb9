//! One machine with default settings, as `plimsoll standalone` runs it: a controller and a node that fail together.
//!
//! Its power is cut, its syncs fail, its disk fills, and it starts with a wrong clock. A producer writes all the time. In the
//! end, each acknowledged record must be there, at its offset, and health must name no loss.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_client::{Client, FlushPolicy, Offset, Record, StartAt, TopicConfig};
use plimsoll_controller::raft_runtime::RaftSettings;
use plimsoll_controller::session::SessionSettings;
use plimsoll_host::{Host, Random, WallSteps};
use plimsoll_proto::ids::ControllerId;
use plimsoll_proto::v1::ClusterEvent;
use plimsoll_spu::{Spu, SpuSettings};
use plimsoll_storage::fs::memory::{MemoryDisk, MemoryDiskSettings, PowerLoss};

use super::cluster::alone;
use super::machine_clock::MachineClock;
use super::observer::Problem;
use super::{panics, servers};

const MACHINE: &str = "machine";
const CONTROLLER: &str = "machine:7001";
const DAY_MS: i64 = 86_400_000;
const WEEK_MS: u64 = 7 * DAY_MS.unsigned_abs();
/// This topic gets only its first records, so that no later append renews the age of its logs.
const QUIET: &str = "quiet";
const QUIET_RECORDS: u32 = 10;
/// The name and the retention of each topic.
const TOPICS: [(&str, u64); 3] = [("plain", 0), ("week", WEEK_MS), (QUIET, WEEK_MS)];
const PARTITIONS: u32 = 2;
/// Errors of the clock. A clock that is ahead by more than the retention looks like a long pause, so none is.
const CLOCK_ERRORS_MS: [i64; 5] = [0, -30 * DAY_MS, -DAY_MS, -600_000, DAY_MS / 4];
const FAULTS: usize = 8;
/// Longest time between two faults, and longest time that one lasts.
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The node checks the retention several times in this time.
const CALM: Duration = Duration::from_secs(70);
const PACE: Duration = Duration::from_millis(20);
const SEND_MAX: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_secs(600);

/// Result of a run on one machine.
#[derive(Debug, Default)]
pub struct OneMachineReport {
    /// The faults, with their times.
    pub lines: Vec<String>,
    /// Number of acknowledged records.
    pub acked: usize,
    /// The promise that was broken. `None` after a good run.
    pub violation: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    PowerCut,
    Kill,
    /// As on a thin disk whose host is full.
    SyncsFail,
    SyncsFailUntilPowerCut,
    FullUntilPowerCut,
    ClockIsSet,
}

impl Fault {
    const ALL: [Self; 6] = [
        Self::PowerCut,
        Self::Kill,
        Self::SyncsFail,
        Self::SyncsFailUntilPowerCut,
        Self::FullUntilPowerCut,
        Self::ClockIsSet,
    ];
}

#[derive(Clone)]
struct Machine {
    controller_disk: MemoryDisk,
    node_disk: MemoryDisk,
    wall_clock: WallSteps,
}

/// Facts that the clients share with the loop that injects the faults.
#[derive(Default)]
struct Progress {
    has_topics: bool,
    are_faults_over: bool,
    /// The value of each acknowledged record, by its topic, partition and offset.
    acked: BTreeMap<(&'static str, u32, Offset), String>,
}

struct Run<'a> {
    sim: turmoil::Sim<'a>,
    clock: MachineClock,
    random: Random,
    machine: Machine,
    lines: Vec<String>,
}

/// Runs one seed. `Unspecified` is the default flush policy.
pub fn run_one_machine(seed: u64, flush: FlushPolicy) -> OneMachineReport {
    alone(|| {
        let progress = Rc::new(RefCell::new(Progress::default()));
        let mut run = Run::new(seed, flush, &progress);
        let ended = panics::caught(|| run.inject_faults(&progress));
        let violation = ended.map_or_else(|panic| Some(format!("panic: {panic}")), Result::err);
        OneMachineReport { lines: run.lines, acked: progress.take().acked.len(), violation }
    })
}

impl Run<'_> {
    fn new(seed: u64, flush: FlushPolicy, progress: &Rc<RefCell<Progress>>) -> Self {
        let clock = MachineClock::stopped();
        let mut sim = turmoil::Builder::new()
            .simulation_duration(LIMIT)
            .max_message_latency(Duration::from_millis(1))
            .tcp_capacity(4096)
            .rng_seed(seed)
            .build();
        let disk = || MemoryDisk::new(MemoryDiskSettings::plain(servers::disk_bytes()));
        let machine =
            Machine { controller_disk: disk(), node_disk: disk(), wall_clock: WallSteps::default() };
        let of_servers = machine.clone();
        sim.host(MACHINE, move || serve(seed, of_servers.clone()));
        let wall_clock = machine.wall_clock.clone();
        let progress = Rc::clone(progress);
        sim.client("clients", async move {
            Box::pin(write_and_check(servers::host_with(!seed, &wall_clock), flush, &progress)).await
        });
        Self { sim, clock, random: Random::seeded(seed), machine, lines: Vec::new() }
    }

    fn inject_faults(&mut self, progress: &RefCell<Progress>) -> Result<(), String> {
        while !progress.borrow().has_topics {
            self.step()?;
        }
        for _ in 0..FAULTS {
            self.pause()?;
            let fault = self.draw(&Fault::ALL);
            self.inject(fault)?;
        }
        self.pause()?;
        self.restart(true, 0)?;
        progress.borrow_mut().are_faults_over = true;
        while !self.step()? {}
        Ok(())
    }

    fn inject(&mut self, fault: Fault) -> Result<(), String> {
        self.lines.push(format!("{:?} {fault:?}", self.sim.elapsed()));
        let clock_error_ms = self.draw(&CLOCK_ERRORS_MS);
        let disk = self.machine.node_disk.clone();
        match fault {
            Fault::PowerCut | Fault::Kill => self.restart(fault == Fault::PowerCut, clock_error_ms)?,
            Fault::SyncsFail => {
                disk.set_sync_fails(true);
                self.pause()?;
                disk.set_sync_fails(false);
            }
            Fault::SyncsFailUntilPowerCut => {
                disk.set_sync_fails(true);
                self.pause()?;
                self.restart(true, clock_error_ms)?;
            }
            Fault::FullUntilPowerCut => {
                disk.take_all_bytes();
                self.pause()?;
                self.restart(true, clock_error_ms)?;
                self.pause()?;
                disk.release();
            }
            Fault::ClockIsSet => self.set_clock(clock_error_ms),
        }
        Ok(())
    }

    fn restart(&mut self, loses_power: bool, clock_error_ms: i64) -> Result<(), String> {
        self.sim.crash(MACHINE);
        if loses_power {
            let loss =
                self.draw(&[PowerLoss::LosesAllUnsynced, PowerLoss::Tears { seed: self.random.next_u64() }]);
            self.machine.controller_disk.power_loss(loss);
            self.machine.node_disk.power_loss(loss);
        }
        self.machine.node_disk.set_sync_fails(false);
        self.pause()?;
        self.set_clock(clock_error_ms);
        self.sim.bounce(MACHINE);
        Ok(())
    }

    fn set_clock(&mut self, error_ms: i64) {
        self.lines.push(format!("{:?} the clock is wrong by {error_ms} ms", self.sim.elapsed()));
        self.machine.wall_clock.set(error_ms);
    }

    fn draw<T: Copy>(&self, all: &[T]) -> T {
        all[usize::try_from(self.random.below(all.len() as u64)).expect("it is below a length")]
    }

    fn pause(&mut self) -> Result<(), String> {
        let until = self.sim.elapsed() + self.random.jitter(PAUSE_MAX);
        while self.sim.elapsed() < until {
            self.step()?;
        }
        Ok(())
    }

    /// Returns true when the clients are done.
    fn step(&mut self) -> Result<bool, String> {
        self.clock.set(self.sim.elapsed());
        self.sim.step().map_err(|error| error.to_string())
    }
}

async fn serve(seed: u64, machine: Machine) -> turmoil::Result {
    let host = servers::host_with(seed, &machine.wall_clock);
    let raft = RaftSettings::new(ControllerId(1), [(ControllerId(1), CONTROLLER.to_owned())].into());
    let _controller = servers::start_controller(
        host.clone(),
        raft,
        SessionSettings::default(),
        machine.controller_disk,
        7001,
    )
    .await?;
    let settings = SpuSettings {
        id: 1,
        data_dirs: vec!["/data".into()],
        listen: "0.0.0.0:7301".to_owned(),
        advertise: Some(format!("{MACHINE}:7301")),
        controllers: vec![CONTROLLER.to_owned()],
        ..SpuSettings::default()
    };
    let node =
        Box::pin(Spu::start_with_store(host, settings, vec![Arc::new(machine.node_disk)], None)).await?;
    Err(node.failed().await.into())
}

async fn write_and_check(
    host: Host,
    flush: FlushPolicy,
    progress: &RefCell<Progress>,
) -> Result<(), Problem> {
    let client = Client::builder().controllers([CONTROLLER]).host(host.clone()).build().await?;
    for (name, retention_ms) in TOPICS {
        let config =
            TopicConfig { partitions: PARTITIONS, retention_ms, flush: flush.into(), ..Default::default() };
        client.admin().create_topic(name, config).await?;
    }
    let writers = TOPICS.map(|(topic, _)| write(&client, &host, topic, progress));
    progress.borrow_mut().has_topics = true;
    futures::future::try_join_all(writers).await?;
    host.clock.sleep(CALM).await;

    let mut missing = progress.borrow().acked.clone();
    for (topic, _) in TOPICS {
        let mut consumer = client.consumer(topic).start(StartAt::Earliest).until_end().build().await?;
        while let Some(record) = consumer.next().await {
            let record = record?;
            let place = (topic, record.partition, record.offset);
            if missing.get(&place).map(String::as_bytes) == record.value.as_deref() {
                missing.remove(&place);
            }
        }
    }
    if let Some(first) = missing.first_key_value() {
        return Err(format!("{} acknowledged records are missing, first {first:?}", missing.len()).into());
    }
    let is_in_doubt = was_failed_for_a_whole_run(&client.admin().list_events(0, 1000).await?);
    let is_false =
        |loss: &&ClusterEvent| !(is_in_doubt && loss.reason.contains("could not store the last start"));
    match client.admin().cluster_status().await?.losses.iter().find(is_false) {
        Some(loss) => Err(format!("health names a loss, although there was none: {loss:?}").into()),
        None => Ok(()),
    }
}

/// Such a volume has not stored that run, so the controllers can't tell it from an old copy.
fn was_failed_for_a_whole_run(events: &[ClusterEvent]) -> bool {
    let steps: Vec<&str> = events
        .iter()
        .filter_map(|event| match event.kind.as_str() {
            "volume_state" => Some(event.to.as_str()),
            "spu_registered" => Some("start"),
            _ => None,
        })
        .collect();
    steps.windows(3).any(|steps| steps == ["failed", "start", "start"])
}

/// Writes until a record is acknowledged after the faults.
async fn write(
    client: &Client,
    host: &Host,
    topic: &'static str,
    progress: &RefCell<Progress>,
) -> Result<(), Problem> {
    let producer = client.producer(topic).deadline(SEND_MAX).build().await?;
    for number in 0u32.. {
        let is_last = progress.borrow().are_faults_over || (topic == QUIET && number >= QUIET_RECORDS);
        let value = number.to_string();
        if let Ok(delivery) = producer.send(Record::new(value.clone()).partition(number % PARTITIONS)).await
            && let Ok(delivered) = delivery.await
        {
            let place = (topic, delivered.partition, delivered.offset.ok_or("acks=all tells the offset")?);
            if progress.borrow_mut().acked.insert(place, value).is_some() {
                return Err(format!(
                    "an acknowledged record is missing: another one got its place {place:?}"
                )
                .into());
            }
            if is_last {
                break;
            }
        }
        host.clock.sleep(PACE).await;
    }
    Ok(())
}
