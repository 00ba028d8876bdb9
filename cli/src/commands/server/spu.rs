//! `plimsoll spu run`.

use std::time::Duration;

use clap::Args;
use plimsoll_host::memory::limits;
use plimsoll_host::retry::Backoff;
use plimsoll_host::{BindError, Host};
use plimsoll_kafka::{KafkaListeners, Serving};
use plimsoll_spu::{Spu, SpuSettings, StartError};

use super::http::{Endpoint, MONITORING, Part};
use super::keys::object_store;
use super::keys::{CONNECTIONS_MAX, CONNECTIONS_PER_ADDRESS_MAX, Key, KeyArgs, Keys, Kind, key, tls};
use super::secured::{named, secured};
use super::signals::Signals;
use super::standalone::with_kept_keys;
use super::{KILLED_WAIT_MAX, LogArgs};
use crate::exit::{Code, Failure, Outcome};

/// Longest wait for the port after a restart within the process.
const PORT_WAIT_MAX: Duration = Duration::from_secs(5);
const TRY_AGAIN: Duration = Duration::from_millis(50);

/// Flags of a storage node.
#[derive(Debug, Args)]
pub(crate) struct SpuRunArgs {
    #[command(flatten)]
    keys: KeyArgs<SpuSettings>,
    #[command(flatten)]
    log: LogArgs,
}

const KAFKA_LISTENERS: Key = key(
    "kafka_listeners",
    Kind::Listeners,
    "at most 8",
    "A further listener for Kafka clients, such as `name=outside listen=0.0.0.0:9094 advertise=HOST:PORT security=tls`; repeat it for each",
)
.flag("kafka-listener")
.absent("none");

const KEYS: &[Key] = &[
    key(
        "id",
        Kind::Number,
        "1; required",
        "Number of this node in the cluster; never use it again for another machine",
    ),
    key(
        "data_dirs",
        Kind::Dirs,
        "one; required",
        "Data directory, which is one volume; repeat it for each disk",
    )
    .flag("data-dir"),
    key("listen", Kind::Address, "", "Address to listen on; port 0 takes a free port"),
    key("advertise", Kind::Address, "", "Address at which clients and other nodes reach this node")
        .absent("listen"),
    key(
        "moved_from",
        Kind::Address,
        "",
        "Former address of this node; confirms a move with data directories that lack the latest records",
    )
    .absent("none"),
    key(
        "controllers",
        Kind::Controllers,
        "one; required",
        "Address of a controller; repeat it for each controller, and give every process the same list",
    )
    .flag("controller"),
    key(
        "rack",
        Kind::Text,
        "",
        "Failure domain, such as a rack; the replicas of a partition go to different ones if possible",
    )
    .absent("none"),
    key(
        "join_token",
        Kind::Secret,
        "",
        "Shared secret that this node needs to register with the controllers",
    )
    .absent("none"),
    key(
        "byte_limit",
        Kind::Size,
        "16MiB",
        "Most bytes that each volume may use, even if its filesystem has more",
    )
    .absent("none"),
    key(
        "reclaim_percent",
        Kind::Percent,
        "above throttle_percent",
        "Free share of a volume below which the node deletes at once what retention allows",
    ),
    key("reclaim_bytes_max", Kind::Size, "", "The same mark in bytes; the smaller of the two counts"),
    key(
        "throttle_percent",
        Kind::Percent,
        "above read_only_percent",
        "Free share of a volume below which the node refuses topics that grow much",
    ),
    key("throttle_bytes_max", Kind::Size, "", "The same mark in bytes; the smaller of the two counts"),
    key(
        "read_only_percent",
        Kind::Percent,
        "1",
        "Free share of a volume below which the node refuses produce",
    ),
    key("read_only_bytes_max", Kind::Size, "", "The same mark in bytes; the smaller of the two counts"),
    key(
        "mark_base",
        Kind::Size,
        "16MiB",
        "A larger volume has the marks and the reserve of a volume of this size; for a disk that holds mostly other data",
    )
    .absent("none"),
    key(
        "reserve",
        Kind::Size,
        "2MiB",
        "Free bytes of a volume below which producers are refused; replication and consumer groups go on",
    )
    .absent("1 % of the volume, 2MiB to 20GiB"),
    key(
        "retention_check_interval",
        Kind::Span,
        "100ms; at most 1d",
        "How often the node retries failed deletions. Records beyond a limit do not wait for it",
    ),
    key(
        "scrub_interval",
        Kind::Span,
        "1min; at most 3650d",
        "Pause between two scrubs; a scrub reads every volume to find damage",
    ),
    key("scrub_rate", Kind::Size, "64KiB", "Bytes per second that a scrub reads from each volume"),
    key(
        "dirty_bytes_max",
        Kind::Size,
        "16MiB",
        "Bytes that may wait in the page cache for the disks of a node",
    ),
    key(
        "busy_poll",
        Kind::Switch,
        "",
        "Keeps the thread of a volume awake between small batches that come quickly; lowers latency, but can take a whole core",
    ),
    key("no_busy_poll", Kind::Switch, "", "Turns `busy_poll` off, even if it is set"),
    key(
        "offsets_retention",
        Kind::Span,
        "1s; at most 3650d",
        "How long an offset of a consumer group is kept after its commit, and after the last member has left. It stays while a member subscribes to its topic. Without this key, it stays until its store needs the room, and for at least 7 days",
    )
    .absent("none"),
    key(
        "heartbeat_interval",
        Kind::Span,
        "50ms; at most 1500ms",
        "Pause between two heartbeats to the controllers",
    ),
    key(
        "heartbeat_answer_wait_max",
        Kind::Span,
        "2 x heartbeat_interval; at most 3s",
        "Time without an answer to heartbeats after which the node tries the next controller",
    ),
    key(
        "hand_over_max",
        Kind::Span,
        "100ms; at most 9s",
        "Longest time that a stopping node takes to hand over its leaderships",
    ),
    key("memory", Kind::Size, "64MiB", "Memory that the node divides into fixed parts; a lower limit of its control group wins")
        .absent("the limit of its control group; without one 1GiB, or half of a smaller machine"),
    key(
        "produce_in_flight_bytes_max",
        Kind::Size,
        "1MiB; at most 2GiB",
        "Lowers the bytes of requests in flight on the node; further requests wait",
    ).absent("its part of the memory"),
    key(
        "stream_in_flight_bytes_max",
        Kind::Size,
        "1MiB; at most 2GiB",
        "Most bytes of produce requests in flight on one stream, and at most 1/32 of the memory; at the limit the node stops reading from it",
    ),
    key(
        "fetch_bytes_max",
        Kind::Size,
        "4KiB; at most 64MiB",
        "Most bytes of batches in one message to a consumer; a single larger batch is sent whole",
    ),
    key(
        "fetch_heartbeat_interval",
        Kind::Span,
        "50ms; at most 30s",
        "Pause after which a consumer without new records gets an empty message",
    ),
    CONNECTIONS_MAX,
    CONNECTIONS_PER_ADDRESS_MAX,
    key("kafka_listen", Kind::Address, "", "Address on which the node listens for Kafka clients")
        .absent("none"),
    key("kafka_advertise", Kind::Address, "", "Address at which Kafka clients reach the node")
        .absent("kafka_listen"),
    KAFKA_LISTENERS,
    key(
        "auto_create_topics",
        Kind::Boolean,
        "",
        "Creates a topic when a Kafka client asks for one that does not exist",
    ),
    key(
        "default_partitions",
        Kind::Number,
        "1; at most 10000",
        "Partitions of a topic for which a Kafka client gives no number",
    ),
    key("http_listen", Kind::Address, "", "Address on which the process serves metrics and health over HTTP")
        .absent("none"),
    MONITORING,
    object_store::URL,
    object_store::ENDPOINT,
    object_store::REGION,
    object_store::CREDENTIALS,
    object_store::ROLE,
    object_store::CA,
    object_store::VIRTUAL_HOST,
    object_store::PROXY,
    object_store::KMS_KEY,
    object_store::READ_ONLY,
    object_store::AWAIT_RECOVERY,
    key(
        "former_cluster",
        Kind::Text,
        "",
        "Id of a cluster whose controllers are lost; gives its data directories to the new controllers, with all records",
    )
    .absent("none"),
    tls::CA,
    tls::CERT,
    tls::KEY,
    tls::SERVER_NAMES,
    tls::OPTIONAL,
    tls::CRL,
];

impl Keys for SpuSettings {
    fn keys() -> Vec<Key> {
        KEYS.to_vec()
    }
}

impl From<StartError> for Failure {
    fn from(error: StartError) -> Self {
        Self { code: error.exit_code(), message: error.to_string() }
    }
}

pub(crate) async fn run(args: SpuRunArgs, host: &Host) -> Outcome {
    args.log.init()?;
    let mut signals = Signals::install()?;
    let settings: SpuSettings = with_kept_keys(args.keys.read()?)?.settings()?;
    settings.validate()?;
    settings.doubt().into_iter().for_each(|doubt| tracing::warn!("{doubt}"));
    let host = &mut secured(
        host,
        settings.tls(),
        settings.tls_crl.as_deref(),
        named(&settings.tls_server_names)?,
        &listens(&settings),
    )?;
    host.network.limit_connections(settings.connection_limits());
    let endpoint =
        Endpoint::open(host, &[Part::Spu], settings.http_listen.as_deref(), settings.monitoring).await?;
    let process = Process { signals: &mut signals, endpoint: &endpoint, listen_flag: "--listen" };
    serve(settings, host, process, async |_| {}).await
}

/// Addresses of all ports of a node.
pub(super) fn listens(settings: &SpuSettings) -> Vec<String> {
    let more = [&settings.kafka_listen, &settings.http_listen];
    let named = settings.kafka_listeners.iter().map(|named| &named.listen);
    [&settings.listen].into_iter().chain(more.into_iter().flatten()).chain(named).cloned().collect()
}

/// The process in which a node runs.
pub(super) struct Process<'a> {
    pub(super) signals: &'a mut Signals,
    pub(super) endpoint: &'a Endpoint,
    /// The flag that sets the node's own port.
    pub(super) listen_flag: &'static str,
}

/// Runs a node until a signal asks for a stop. When an unused data directory becomes usable, restarts the
/// node within this process.
///
/// After each start, Kafka clients wait until `prepare` has ended. It gets the settings with the real ports.
pub(super) async fn serve(
    mut settings: SpuSettings,
    host: &Host,
    process: Process<'_>,
    mut prepare: impl AsyncFnMut(&SpuSettings),
) -> Outcome {
    let Process { signals, endpoint, listen_flag } = process;
    let limits = limits(&host.memory.read());
    settings.doubt_about_memory(&limits).into_iter().for_each(|doubt| tracing::warn!("{doubt}"));
    let _trimming = super::heap::keep_trimming(host, settings.memory_within(&limits).0);
    // Growing pauses: a disk that comes and goes must not keep the other disks from serving.
    let mut pauses = Backoff::new(Duration::from_millis(100), Duration::from_secs(300), &host.random);
    let mut held_max = KILLED_WAIT_MAX;
    loop {
        let (spu, listeners) = tokio::select! {
            started = start(&mut settings, host, held_max, listen_flag) => started?,
            // Nothing runs yet that needs an orderly stop.
            () = signals.stop_asked() => return Ok(()),
        };
        endpoint.spu(Some(spu.node()));
        let mut kafka: Option<Serving> = None;
        let open = async {
            prepare(&settings).await;
            kafka = Some(listeners.serve(host, &spu));
            std::future::pending().await
        };
        let back = async {
            spu.directory_back().await;
            host.clock.sleep(pauses.next_pause()).await;
        };
        let ended: Option<Outcome> = tokio::select! {
            () = signals.stop_asked() => Some(Ok(())),
            failed = spu.failed() => Some(Err(failed.into())),
            () = back => None,
            never = open => never,
        };
        if ended.is_none() {
            tracing::info!("a data directory is available again; the node restarts to use it");
            held_max = PORT_WAIT_MAX;
        }
        spu.stop().await;
        // Clients still get the answers to their last requests.
        if let Some(kafka) = kafka {
            kafka.stop().await;
        }
        endpoint.spu(None);
        if let Some(ended) = ended {
            return ended;
        }
    }
}

/// Starts a node. Retries for `held_max` if its ports or directories are in use, because the former run may
/// still be ending. Writes the real ports into the settings, so that the node keeps them after a restart.
async fn start(
    settings: &mut SpuSettings,
    host: &Host,
    held_max: Duration,
    listen_flag: &str,
) -> Result<(Spu, KafkaListeners), Failure> {
    let ends = host.clock.now() + held_max;
    let listeners = loop {
        match KafkaListeners::bind(host, settings).await {
            Err(error) if error.is_in_use() && host.clock.now() < ends => host.clock.sleep(TRY_AGAIN).await,
            bound => break bound.map_err(|error| Failure::new(Code::PortInUse, error.to_string()))?,
        }
    };
    loop {
        let disks = settings.open_disks()?;
        match Spu::start(host.clone(), settings.clone(), disks).await {
            Ok(spu) => {
                settings.listen = spu.address().to_string();
                return Ok((spu, listeners));
            }
            Err(StartError::PortInUse { .. } | StartError::Locked { .. }) if host.clock.now() < ends => {
                host.clock.sleep(TRY_AGAIN).await;
            }
            Err(StartError::PortInUse { address }) => {
                return Err(Failure::of_port(&BindError::AddressInUse { address }, listen_flag));
            }
            Err(StartError::Unusable(error)) => return Err(Failure::of_port(&error, listen_flag)),
            Err(error) => return Err(error.into()),
        }
    }
}
