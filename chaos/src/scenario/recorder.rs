//! Takes samples of a run a few times a second, for the display and the report.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use plimsoll_client::{Client, MetadataImage};
use plimsoll_host::{Host, Task};
use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::numbers::{millis, saturate};
use plimsoll_proto::v1::{ClusterEvent, DiskLevel, TopicInfo, VolumeFacts};

use super::run::TOPIC;
use super::timeline::{Moment, Sample, Timeline, Volume};
use crate::rig::{Disk, share};
use crate::screen::{Colour, Screen, gauge, mib};
use crate::workload::{Load, Reader};

const INTERVAL: Duration = Duration::from_millis(200);
/// Enough for every scenario. A long run keeps the latest samples.
const SAMPLES_MAX: usize = 8_000;

type Count<T> = Box<dyn Fn() -> T + Send + Sync>;

/// A volume that is watched.
#[derive(Clone, Debug)]
pub(super) struct Watched {
    /// Node of the volume.
    pub(super) spu: u32,
    /// Name for people.
    pub(super) name: String,
    /// Its path on its node.
    pub(super) path: String,
    /// The disk, if it is on this machine. Otherwise the node reports the free space.
    pub(super) disk: Option<Disk>,
}

impl Watched {
    /// A volume on a disk of this machine.
    pub(super) fn disk(spu: u32, disk: &Disk) -> Self {
        let path = disk.data().display().to_string();
        Self { spu, name: disk.name().to_owned(), path, disk: Some(disk.clone()) }
    }

    /// The facts that the node reports about it.
    fn facts<'a>(&self, all: &'a BTreeMap<(u32, String), VolumeFacts>) -> Option<&'a VolumeFacts> {
        let of_node = all.iter().filter(|((spu, _), _)| *spu == self.spu);
        of_node.map(|(_, facts)| facts).find(|facts| self.path.starts_with(&facts.path))
    }

    /// Free bytes and size.
    fn space(&self, facts: Option<&VolumeFacts>) -> Option<(u64, u64)> {
        match &self.disk {
            Some(disk) => disk.space().ok().map(|space| (space.free_bytes, space.capacity_bytes)),
            None => facts.map(|facts| (facts.free_bytes, facts.capacity_bytes)),
        }
    }
}

/// The recorder. It stops when dropped.
pub(super) struct Recorder {
    shared: Arc<Shared>,
    _tasks: Vec<Task>,
}

struct Shared {
    host: Host,
    client: Client,
    screen: Arc<Screen>,
    name: String,
    began: Duration,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    volumes: Vec<Watched>,
    loads: Vec<Count<(u64, u64)>>,
    readers: Vec<Count<u64>>,
    /// Facts by node and path.
    facts: BTreeMap<(u32, String), VolumeFacts>,
    marks: BTreeMap<String, [f64; 4]>,
    /// Volumes whose recovery is delayed to prevent flapping.
    held: BTreeMap<(u32, String), bool>,
    held_recoveries: u64,
    /// End of the latest delay, on the run's clock.
    held_until: Option<Duration>,
    /// Since this time every partition of the judged topic has all its replicas in sync. `None` if one has
    /// not.
    full_since: Option<Duration>,
    samples: Vec<Sample>,
    story: Vec<Moment>,
}

impl Recorder {
    pub(super) fn start(
        host: &Host,
        client: &Client,
        screen: &Arc<Screen>,
        name: &str,
        volumes: Vec<Watched>,
    ) -> Self {
        let shared = Arc::new(Shared {
            host: host.clone(),
            client: client.clone(),
            screen: Arc::clone(screen),
            name: name.to_owned(),
            began: host.clock.now(),
            state: Mutex::new(State { volumes, ..State::default() }),
        });
        let tasks = vec![
            host.tasks.spawn("recorder-facts", Arc::clone(&shared).ask()),
            host.tasks.spawn("recorder", Arc::clone(&shared).look()),
        ];
        Self { shared, _tasks: tasks }
    }

    pub(super) fn add_load(&self, load: &Load) {
        self.shared.state().loads.push(Box::new(load.counters()));
    }

    pub(super) fn add_reader(&self, reader: &Reader) {
        self.shared.state().readers.push(Box::new(reader.counter()));
    }

    pub(super) fn add_disks(&self, spu: u32, disks: &[Disk]) {
        self.shared.state().volumes.extend(disks.iter().map(|disk| Watched::disk(spu, disk)));
    }

    /// Records a step of the scenario for the report.
    pub(super) fn say(&self, text: &str) {
        let ms = self.shared.ms(self.shared.host.clock.now());
        let mut state = self.shared.state();
        state.story.push(Moment { ms, who: String::new(), what: text.to_owned() });
    }

    /// Converts a time of the run's clock into milliseconds since the start of the run.
    pub(super) fn ms(&self, at: Duration) -> u64 {
        self.shared.ms(at)
    }

    /// Converts a wall-clock time into milliseconds since the start of the run.
    fn wall_ms(&self, wall_ms: u64) -> u64 {
        let age = self.shared.host.clock.wall_ms().saturating_sub(wall_ms);
        self.ms(self.shared.host.clock.now()).saturating_sub(age)
    }

    /// The committed changes, with times since the start of the run.
    pub(super) fn transitions(&self, events: &[ClusterEvent]) -> Vec<Moment> {
        let moment = |event: &ClusterEvent| Moment {
            ms: self.wall_ms(event.time_ms),
            who: if event.spu_id == 0 { String::new() } else { format!("spu-{}", event.spu_id) },
            what: format!("{} {} -> {} {}", event.kind, event.from, event.to, event.reason).trim().to_owned(),
        };
        events.iter().map(moment).collect()
    }

    /// Number of recoveries that were delayed to prevent flapping.
    pub(super) fn held_recoveries(&self) -> u64 {
        self.shared.state().held_recoveries
    }

    /// End of the latest delay of a volume, as reported by its node.
    pub(super) fn held_until(&self) -> Option<Duration> {
        self.shared.state().held_until
    }

    /// Since this time every partition of the judged topic has all its replicas in sync.
    pub(super) fn full_since(&self) -> Option<Duration> {
        self.shared.state().full_since
    }

    /// The recorded samples. The caller adds transitions and log lines.
    pub(super) fn timeline(&self) -> Timeline {
        let state = self.shared.state();
        let volume = |watched: &Watched| Volume {
            name: watched.name.clone(),
            marks_percent: state.marks.get(&watched.name).copied().unwrap_or_default(),
        };
        Timeline {
            volumes: state.volumes.iter().map(volume).collect(),
            samples: state.samples.clone(),
            story: state.story.clone(),
            ..Timeline::default()
        }
    }
}

/// True if all replicas of every partition are in sync, and none is being moved.
fn is_full(topic: &TopicInfo) -> bool {
    topic.partitions.iter().all(|found| {
        found.in_sync.len() == found.replicas.len() && found.reassignment.is_none() && found.leader != 0
    })
}

impl State {
    fn count_held(&mut self, now: Duration) {
        let longest = self.facts.values().map(|facts| facts.hold_ms).max().filter(|hold_ms| *hold_ms > 0);
        self.held_until = self.held_until.max(longest.map(|hold_ms| now + Duration::from_millis(hold_ms)));
        for (place, facts) in &self.facts {
            let held = facts.hold_ms > 0;
            let before = self.held.insert(place.clone(), held).unwrap_or(false);
            self.held_recoveries += u64::from(held && !before);
        }
    }
}

impl Shared {
    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().ignore_poison()
    }

    fn ms(&self, at: Duration) -> u64 {
        millis(at.saturating_sub(self.began))
    }

    /// Updates the facts of the volumes from the controllers.
    async fn ask(self: Arc<Self>) {
        const PATIENCE: Duration = Duration::from_secs(1);
        loop {
            if let Ok(status) = self.client.admin().timeout(PATIENCE).cluster_status().await {
                let facts = status.spus.into_iter().flat_map(|spu| {
                    let id = spu.info.map_or(0, |info| info.spu_id);
                    spu.volumes.into_iter().map(move |facts| ((id, facts.path.clone()), facts))
                });
                let mut state = self.state();
                state.facts = facts.collect();
                state.count_held(self.host.clock.now());
            }
            self.host.clock.sleep(INTERVAL * 2).await;
        }
    }

    async fn look(self: Arc<Self>) {
        loop {
            self.sample();
            self.host.clock.sleep(INTERVAL).await;
        }
    }

    fn sample(&self) {
        let image = self.client.metadata();
        let now = self.host.clock.now();
        let ms = self.ms(now);
        let mut state = self.state();
        state.full_since =
            image.topic_by_name(TOPIC).filter(|topic| is_full(topic)).and(state.full_since.or(Some(now)));
        let mut sample = Sample { ms, ..Sample::default() };
        for (acked, refused) in state.loads.iter().map(|counters| counters()) {
            sample.acked += acked;
            sample.refused += refused;
        }
        sample.read = state.readers.iter().map(|read| read()).sum();
        let mut lines = Vec::new();
        let mut marks = Vec::new();
        for watched in &state.volumes {
            let facts = watched.facts(&state.facts);
            let Some((free, capacity)) = watched.space(facts) else {
                // The node has not reported its free space yet.
                sample.free_percent.push(100.0);
                sample.level.push(0);
                continue;
            };
            sample.free_percent.push(share(free, capacity) * 100.0);
            sample.level.push(facts.map_or(0, |facts| facts.level));
            if let Some(facts) = facts.filter(|facts| facts.capacity_bytes > 0) {
                let percent = |bytes| share(bytes, facts.capacity_bytes) * 100.0;
                marks.push((
                    watched.name.clone(),
                    [
                        percent(facts.reclaim_enter_bytes),
                        percent(facts.throttle_enter_bytes),
                        percent(facts.read_only_enter_bytes),
                        percent(facts.read_only_exit_bytes),
                    ],
                ));
            }
            lines.push(self.panel_line(&image, watched, facts, free, capacity));
        }
        state.marks.extend(marks);
        let spus = state.volumes.iter().map(|watched| watched.spu).max().unwrap_or(0);
        let led = |spu: u32| {
            let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
            saturate::<u32>(partitions.filter(|partition| partition.leader == spu).count())
        };
        sample.leaders = (1..=spus).map(led).collect();
        let controller =
            image.controller_leader.as_ref().map_or_else(|| "none".to_owned(), |(id, _)| id.to_string());
        lines.push(format!(
            "  {}: acked {}  refused {}  read {}  controller {controller}  # own x foreign . free",
            self.name, sample.acked, sample.refused, sample.read
        ));
        if state.samples.len() < SAMPLES_MAX {
            state.samples.push(sample);
        }
        drop(state);
        self.screen.panel(&lines);
    }

    fn panel_line(
        &self,
        image: &MetadataImage,
        watched: &Watched,
        facts: Option<&VolumeFacts>,
        free: u64,
        capacity: u64,
    ) -> String {
        // The text beside the gauge needs about this many columns.
        let cells = self.screen.columns().saturating_sub(68).clamp(10, 40);
        let level = facts.map_or(DiskLevel::Unspecified, VolumeFacts::level);
        let colour = match level {
            DiskLevel::Normal => Colour::Green,
            DiskLevel::Reclaim | DiskLevel::Throttle => Colour::Yellow,
            DiskLevel::ReadOnly | DiskLevel::Failed => Colour::Red,
            DiskLevel::Unspecified => Colour::Dim,
        };
        let taken = capacity.saturating_sub(free);
        let own = facts.map_or(taken, |facts| facts.used_bytes.min(taken));
        let partitions = image.topics.values().flat_map(|topic| &topic.partitions);
        let leads = partitions.clone().filter(|partition| partition.leader == watched.spu).count();
        let in_sync = partitions.filter(|partition| partition.in_sync.contains(&watched.spu)).count();
        format!(
            "  spu {} {:<10} {} {:>9} free {:<9} leads {leads} in sync {in_sync}",
            watched.spu,
            watched.name,
            self.screen.paint(colour, &gauge(own, taken - own, capacity, cells)),
            mib(free),
            level_name(level.into()),
        )
    }
}

/// Name of the level, for people.
pub(super) fn level_name(level: i32) -> &'static str {
    match DiskLevel::try_from(level).unwrap_or(DiskLevel::Unspecified) {
        DiskLevel::Unspecified => "",
        DiskLevel::Normal => "Normal",
        DiskLevel::Reclaim => "Reclaim",
        DiskLevel::Throttle => "Throttle",
        DiskLevel::ReadOnly => "ReadOnly",
        DiskLevel::Failed => "Failed",
    }
}
