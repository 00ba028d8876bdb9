//! Settings of a storage node.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::TlsFiles;
use plimsoll_host::config::{Address, ByteSize, Secret, Span};
use plimsoll_host::memory::{Limit, LimitOf};
use plimsoll_host::net::ConnectionLimits;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::topic::PARTITIONS_MAX;
use plimsoll_storage::fs::SharedDisk;
use plimsoll_storage::fs::real::RealDisk;
use plimsoll_storage::space::MarkSettings;
use plimsoll_storage::space::marks::Mark;
use plimsoll_tier::{Store, StoreSettings};
use serde::{Deserialize, Serialize};

use super::error::StartError;
use super::named_listener::{self, NamedListener};
use super::unopened::UnopenedDisk;
use crate::control::{HeartbeatTimings, controller_authority};
use crate::runtime::{ScrubSettings, VolumeTuning};
use crate::session::SessionSettings;

/// Silence after which a controller suspects that a node is down.
const SUSPECT_AFTER: Duration = Duration::from_secs(6);
/// With less memory, the largest batches do not fit into their parts.
const MEMORY_NEEDED: ByteSize = ByteSize(384 << 20);
/// Length of a lease, counted from the sending of the last answered heartbeat.
const LEASE: Duration = Duration::from_secs(9);

/// All settings of a storage node. Unknown keys are errors.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct SpuSettings {
    /// Number of this node in its cluster, unique and never reused for another machine. Minimum 1. Required.
    pub id: u32,
    /// Data directories, one volume each; best on filesystems of their own. At least one. Required.
    pub data_dirs: Vec<PathBuf>,
    /// Address to listen at, `HOST:PORT`; port 0 takes a free one. Default "127.0.0.1:7011".
    pub listen: String,
    /// Address at which clients and other nodes reach this node, `HOST:PORT`. Default: the listen address,
    /// which must then not be a wildcard address.
    pub advertise: Option<String>,
    /// Address at which the cluster knows this node. Lets the node take that place from another address, although its data
    /// directories are older than those that ran there. Default none.
    pub moved_from: Option<String>,
    /// Controllers as `[ID@]HOST:PORT`; the same list on every node. At least one. Required.
    pub controllers: Vec<String>,
    /// Failure domain for placement, such as a rack or a zone. Default none.
    pub rack: String,
    /// Shared secret that the cluster requires of storage nodes that register. Default none.
    pub join_token: Option<Secret>,
    /// Bytes that each volume may use, even if its filesystem has more. Default none; minimum "16MiB". For
    /// one volume, the file `byte-limit` in its data directory takes precedence. The node reads that file
    /// again while it runs.
    pub byte_limit: Option<ByteSize>,
    /// Free share of a volume, in percent, below which pressure retention runs. Default 15; more than
    /// `throttle_percent`.
    pub reclaim_percent: u64,
    /// The same limit in bytes, which takes precedence on large volumes. Default "100GiB".
    pub reclaim_bytes_max: ByteSize,
    /// Free share of a volume, in percent, below which topics that grow much are refused. Default 10; more than
    /// `read_only_percent`.
    pub throttle_percent: u64,
    /// The same limit in bytes, which takes precedence on large volumes. Default "50GiB".
    pub throttle_bytes_max: ByteSize,
    /// Free share of a volume, in percent, below which produce is refused. Default 5; minimum 1.
    pub read_only_percent: u64,
    /// The same limit in bytes, which takes precedence on large volumes. Default "20GiB".
    pub read_only_bytes_max: ByteSize,
    /// A larger volume has the marks and the default reserve of a volume of this size. Default none; minimum "16MiB".
    pub mark_base: Option<ByteSize>,
    /// Bytes of each volume that are reserved for work that must go on when the volume is full. Default: 1 %
    /// of it, at least "2MiB".
    pub reserve: Option<ByteSize>,
    /// Pause between two retention runs over all logs, which retry failed deletions. Default "5min";
    /// minimum "100ms".
    pub retention_check_interval: Span,
    /// Pause after a scrub before the next one starts. A scrub reads every volume to find damage. Default
    /// "7d"; minimum "1min".
    pub scrub_interval: Span,
    /// Bytes of each volume that a scrub reads in a second. Default "16MiB"; minimum "64KiB".
    pub scrub_rate: ByteSize,
    /// Bytes that may wait in the page cache for the disks of a node. Default "64MiB"; minimum "16MiB".
    pub dirty_bytes_max: ByteSize,
    /// Keeps the thread of a volume awake between small batches that come quickly. Default no.
    pub busy_poll: bool,
    /// Turns `busy_poll` off, even if it is set. Default no.
    pub no_busy_poll: bool,
    /// Time for which an offset is kept if no member of its group reads its topic. Default: until its store needs
    /// the room, and at least 7 days. Minimum "1s", maximum "3650d".
    pub offsets_retention: Option<Span>,
    /// Pause between two heartbeats. Default "500ms"; minimum "50ms".
    pub heartbeat_interval: Span,
    /// If a controller answers no heartbeat for this long, the node tries the next one. Default "2s".
    /// Minimum: two heartbeat intervals. Maximum: half of the time after which a controller suspects this
    /// node (6 s).
    pub heartbeat_answer_wait_max: Span,
    /// Timeout for handing over leaderships when the node stops. Default "5s"; less than the lease (9 s).
    pub hand_over_max: Span,
    /// Memory of the node, which it divides into fixed parts. Default: the limit of its control group, or else "1GiB", but
    /// at most half of the machine. Minimum "64MiB".
    pub memory: Option<ByteSize>,
    /// Lowers the amount of requests in flight in the node, which `memory` sets. Default none; minimum "1MiB", maximum "2GiB".
    pub produce_in_flight_bytes_max: Option<ByteSize>,
    /// Largest amount of produce in flight on one stream. The node reads no further from a stream at its
    /// limit. Default "32MiB"; minimum "1MiB", maximum "2GiB". A stream gets at most 1/32 of `memory`.
    pub stream_in_flight_bytes_max: ByteSize,
    /// Largest size of the batches in one message to a consumer; a single larger batch is sent whole. Default
    /// "1MiB"; minimum "4KiB", maximum "64MiB".
    pub fetch_bytes_max: ByteSize,
    /// If a consumer gets no new records for this long, the node sends it an empty message. Default "1s";
    /// minimum "50ms", maximum "30s".
    pub fetch_heartbeat_interval: Span,
    /// Largest number of open connections of each port. Default 4,096; minimum 16.
    pub connections_max: u64,
    /// The same for one address. Default 1,024; minimum 16.
    pub connections_per_address_max: u64,
    /// Address on which the node listens for Kafka clients. Default none: it does not speak Kafka's protocol.
    pub kafka_listen: Option<String>,
    /// Address at which Kafka clients reach the node. Default `kafka_listen`.
    pub kafka_advertise: Option<String>,
    /// Further listeners for Kafka clients, each with its own address and security. Default none; at most 8.
    pub kafka_listeners: Vec<NamedListener>,
    /// Creates a topic when a Kafka client asks for one that does not exist. Default no.
    pub auto_create_topics: bool,
    /// Partitions of a topic for which a Kafka client gives no number. Default 1; maximum as for any topic.
    pub default_partitions: u32,
    /// Address on which the process serves metrics and health over HTTP. Default none.
    pub http_listen: Option<String>,
    /// Lets the metrics name topics, groups and users although permissions are enforced. Default no.
    pub monitoring: bool,
    /// Place for the old records of topics with remote storage: `s3://BUCKET/PREFIX` or `file:///DIR`. Default none.
    pub object_store: Option<String>,
    /// URL of a server that is compatible with S3. Default: Amazon's server of the region.
    pub object_store_endpoint: Option<String>,
    /// Region of the bucket. Default: `AWS_REGION`, or else "us-east-1".
    pub object_store_region: Option<String>,
    /// File with the access keys. Default none: they come from the environment.
    pub object_store_credentials: Option<PathBuf>,
    /// Takes the role of the machine or the pod, and asks a metadata service for it. Default no.
    pub object_store_role: bool,
    /// Authorities of the server's certificate. Default: those that the machine trusts.
    pub object_store_ca: Option<PathBuf>,
    /// Puts the name of the bucket before that of the server. Default no.
    pub object_store_virtual_host: bool,
    /// URL of an HTTP proxy. Default none.
    pub object_store_proxy: Option<Secret>,
    /// The key of AWS KMS for new objects. Default: that of the bucket.
    pub object_store_kms_key: Option<String>,
    /// The node writes and deletes no object. Default no.
    pub object_store_read_only: bool,
    /// A new cluster turns its clients away until it is recovered from the object store. Default no.
    pub await_recovery: bool,
    /// Id of a cluster whose controllers are lost. The node gives its data directories of that cluster to the new one. Default none.
    pub former_cluster: Option<String>,
    /// Certificates of the authority of the cluster. With this, `tls_cert` and `tls_key`, all ports and
    /// connections of the node are encrypted. Default none.
    pub tls_ca: Option<PathBuf>,
    /// The node's own certificate. Default none.
    pub tls_cert: Option<PathBuf>,
    /// The key of the certificate. Default none.
    pub tls_key: Option<PathBuf>,
    /// Names that mark a certificate of another authority as that of a server. Default none.
    pub tls_server_names: Vec<String>,
    /// Also takes and makes connections without encryption, while a running cluster changes to TLS. Default no.
    pub tls_optional: bool,
    /// File with revocation lists of the authorities.
    pub tls_crl: Option<PathBuf>,
    /// Not a key: `plimsoll standalone` sets it. See [`VolumeTuning::controller_bytes`].
    #[serde(skip)]
    pub controller_bytes: u64,
    /// Not a key: the simulation lowers it, because its batches are small. See [`VolumeTuning::small_batch_bytes`].
    #[serde(skip)]
    pub small_batch_bytes: usize,
}

impl Default for SpuSettings {
    fn default() -> Self {
        let marks = MarkSettings::default();
        Self {
            id: 0,
            data_dirs: Vec::new(),
            listen: "127.0.0.1:7011".to_owned(),
            advertise: None,
            moved_from: None,
            controllers: Vec::new(),
            rack: String::new(),
            join_token: None,
            byte_limit: None,
            reclaim_percent: marks.reclaim.percent,
            reclaim_bytes_max: ByteSize(marks.reclaim.bytes_max),
            throttle_percent: marks.throttle.percent,
            throttle_bytes_max: ByteSize(marks.throttle.bytes_max),
            read_only_percent: marks.read_only.percent,
            read_only_bytes_max: ByteSize(marks.read_only.bytes_max),
            mark_base: None,
            reserve: None,
            retention_check_interval: Span(VolumeTuning::default().retention_interval),
            scrub_interval: Span(ScrubSettings::default().interval),
            dirty_bytes_max: ByteSize(VolumeTuning::default().dirty_bytes_max),
            scrub_rate: ByteSize(ScrubSettings::default().bytes_a_second),
            busy_poll: false,
            no_busy_poll: false,
            offsets_retention: None,
            heartbeat_interval: Span(Duration::from_millis(500)),
            heartbeat_answer_wait_max: Span(Duration::from_secs(2)),
            hand_over_max: Span(Duration::from_secs(5)),
            memory: None,
            produce_in_flight_bytes_max: None,
            stream_in_flight_bytes_max: ByteSize(32 << 20),
            fetch_bytes_max: ByteSize(1 << 20),
            fetch_heartbeat_interval: Span(Duration::from_secs(1)),
            connections_max: ConnectionLimits::DEFAULT.port,
            connections_per_address_max: ConnectionLimits::DEFAULT.address,
            kafka_listen: None,
            kafka_advertise: None,
            kafka_listeners: Vec::new(),
            auto_create_topics: false,
            default_partitions: 1,
            http_listen: None,
            monitoring: false,
            object_store: None,
            object_store_endpoint: None,
            object_store_region: None,
            object_store_credentials: None,
            object_store_role: false,
            object_store_ca: None,
            object_store_virtual_host: false,
            object_store_proxy: None,
            object_store_kms_key: None,
            object_store_read_only: false,
            await_recovery: false,
            former_cluster: None,
            tls_ca: None,
            tls_cert: None,
            tls_key: None,
            tls_server_names: Vec::new(),
            tls_optional: false,
            tls_crl: None,
            controller_bytes: 0,
            small_batch_bytes: VolumeTuning::default().small_batch_bytes,
        }
    }
}

impl SpuSettings {
    /// Checks every value, and the relations between them.
    ///
    /// # Errors
    /// [`StartError::Configuration`] names the keys that are wrong.
    pub fn validate(&self) -> Result<(), StartError> {
        self.validate_identity().and_then(|()| self.validate_limits()).map_err(StartError::Configuration)
    }

    fn validate_identity(&self) -> Result<(), String> {
        need(self.id > 0, || "id must be given, from 1 (--id)".to_owned())?;
        need(!self.data_dirs.is_empty(), || {
            "data_dirs must name at least one directory (--data-dir)".to_owned()
        })?;
        for (at, dir) in self.data_dirs.iter().enumerate() {
            need(!self.data_dirs[..at].contains(dir), || {
                format!("data_dirs names {} twice; each volume needs a directory of its own", dir.display())
            })?;
        }
        need(!self.controllers.is_empty(), || {
            "controllers must name at least one controller (--controller)".to_owned()
        })?;
        for controller in &self.controllers {
            controller_authority(controller)
                .map_err(|error| format!("controllers: '{controller}': {error}"))?;
        }
        check_addresses("listen", &self.listen, "advertise", self.advertise.as_deref())?;
        if let Some(former) = &self.moved_from {
            Address::parse_reachable(former).map_err(|why| format!("moved_from '{former}' {why}"))?;
        }
        if let Some(id) =
            self.former_cluster.as_ref().filter(|id| id.parse::<plimsoll_proto::ids::ClusterId>().is_err())
        {
            return Err(format!("former_cluster '{id}' is not 32 hexadecimal digits"));
        }
        if let Some(listen) = &self.kafka_listen {
            check_addresses("kafka_listen", listen, "kafka_advertise", self.kafka_advertise.as_deref())?;
        }
        named_listener::check(&self.kafka_listeners, self.tls_cert.is_some())?;
        if let Some(listen) = &self.http_listen {
            Address::parse(listen).map_err(|why| format!("http_listen '{listen}' {why}"))?;
        }
        self.store().map(|store| store.check()).transpose()?;
        self.tls().map(drop).map_err(str::to_owned)
    }

    /// The limits that the process must give to its network before it binds a port.
    pub fn connection_limits(&self) -> ConnectionLimits {
        ConnectionLimits { port: self.connections_max, address: self.connections_per_address_max }
    }

    fn store(&self) -> Option<StoreSettings> {
        Some(StoreSettings {
            url: self.object_store.clone()?,
            endpoint: self.object_store_endpoint.clone(),
            region: self.object_store_region.clone(),
            credentials: self.object_store_credentials.clone(),
            role: self.object_store_role,
            ca: self.object_store_ca.clone(),
            virtual_host: self.object_store_virtual_host,
            proxy: self.object_store_proxy.clone(),
            kms_key: self.object_store_kms_key.clone(),
            read_only: self.object_store_read_only,
            awaits_recovery: self.await_recovery,
        })
    }

    /// Reads the credentials of the object store, if the node has one. Sends no request.
    ///
    /// # Errors
    /// A file or a variable that the settings need is missing or wrong.
    pub fn open_store(&self, host: &plimsoll_host::Host) -> Result<Option<Store>, StartError> {
        let opened = self.store().map(|store| store.open(host, &|name| std::env::var(name).ok()));
        opened.transpose().map_err(StartError::Configuration)
    }

    /// The files for TLS. `None` if the node does not use it.
    ///
    /// # Errors
    /// The mistake, if only some of the files are given.
    pub fn tls(&self) -> Result<Option<TlsFiles>, &'static str> {
        let (ca, cert, key) = (self.tls_ca.as_deref(), self.tls_cert.as_deref(), self.tls_key.as_deref());
        TlsFiles::of_server(ca, cert, key, self.tls_optional)
    }

    /// A warning for the log about settings that are valid but probably a mistake. The node runs with them.
    pub fn doubt(&self) -> Option<String> {
        let reached = self.advertise.as_ref().unwrap_or(&self.listen);
        let is_local = |text: &str| Address::parse(text).is_ok_and(|address| address.is_loopback());
        let controllers = self.controller_addresses().ok()?;
        let alone = is_local(reached) && !controllers.iter().any(|controller| is_local(controller));
        alone.then(|| {
            format!(
                "this node advertises {reached}, which only works on this machine, but the controllers are on other machines; give --advertise HOST:PORT"
            )
        })
    }

    /// The memory of a node with these settings under these limits.
    pub fn memory_within(&self, limits: &[Limit]) -> ByteSize {
        let groups = limits.iter().filter(|limit| limit.of != LimitOf::Machine);
        let given = groups.map(|limit| limit.bytes).chain(self.memory.map(|memory| memory.0)).min();
        let default =
            limits.iter().map(|limit| limit.bytes / 2).fold(VolumeTuning::default().memory_bytes, u64::min);
        ByteSize(given.unwrap_or(default))
    }

    /// As [`Self::doubt`], if the node has too little memory under these limits.
    pub fn doubt_about_memory(&self, limits: &[Limit]) -> Option<String> {
        let memory = self.memory_within(limits);
        (memory.0 < MEMORY_NEEDED.0).then(|| {
            format!("the node has {memory} of memory, but large batches need {MEMORY_NEEDED}: raise its limit, or the setting `memory`")
        })
    }

    fn validate_limits(&self) -> Result<(), String> {
        let bytes = |key, value: Option<ByteSize>, min: u64, max: u64| match value {
            Some(given) => need((min..=max).contains(&given.0), || {
                format!("{key} is {given}, but must be from {} to {}", ByteSize(min), ByteSize(max))
            }),
            None => Ok(()),
        };
        let span = |key, given: Span, min: Duration, max: Duration| {
            need((min..=max).contains(&given.0), || {
                format!("{key} is {given}, but must be from {} to {}", Span(min), Span(max))
            })
        };
        let (ms, s) = (Duration::from_millis, Duration::from_secs);
        bytes("byte_limit", self.byte_limit, 16 << 20, u64::MAX)?;
        bytes("memory", self.memory, 64 << 20, 1 << 40)?;
        bytes("produce_in_flight_bytes_max", self.produce_in_flight_bytes_max, 1 << 20, 2 << 30)?;
        bytes("stream_in_flight_bytes_max", Some(self.stream_in_flight_bytes_max), 1 << 20, 2 << 30)?;
        bytes("fetch_bytes_max", Some(self.fetch_bytes_max), 4 << 10, 64 << 20)?;
        span("fetch_heartbeat_interval", self.fetch_heartbeat_interval, ms(50), s(30))?;
        need((1..=PARTITIONS_MAX).contains(&self.default_partitions), || {
            format!(
                "default_partitions is {}, but must be from 1 to {PARTITIONS_MAX}",
                self.default_partitions
            )
        })?;
        self.connection_limits().check()?;
        bytes("mark_base", self.mark_base, 16 << 20, u64::MAX)?;
        bytes("reserve", self.reserve, 2 << 20, u64::MAX)?;
        span("retention_check_interval", self.retention_check_interval, ms(100), s(24 * 3600))?;
        span("scrub_interval", self.scrub_interval, s(60), s(3650 * 24 * 3600))?;
        bytes("dirty_bytes_max", Some(self.dirty_bytes_max), 16 << 20, u64::MAX)?;
        bytes("scrub_rate", Some(self.scrub_rate), 64 << 10, u64::MAX)?;
        if let Some(retention) = self.offsets_retention {
            span("offsets_retention", retention, s(1), s(3650 * 24 * 3600))?;
        }
        self.tuning().marks.check().map_err(|error| {
            format!("{error} (reclaim_percent, throttle_percent, read_only_percent and their _bytes_max)")
        })?;
        span("heartbeat_interval", self.heartbeat_interval, ms(50), SUSPECT_AFTER / 4)?;
        span(
            "heartbeat_answer_wait_max (two of heartbeat_interval, half of the 6s to suspicion)",
            self.heartbeat_answer_wait_max,
            self.heartbeat_interval.0 * 2,
            SUSPECT_AFTER / 2,
        )?;
        span("hand_over_max", self.hand_over_max, ms(100), LEASE)
    }

    /// Opens the data directories and creates those that don't exist. A directory that can't be opened is
    /// replaced by a disk on which everything fails, so that its volume counts as failed.
    ///
    /// # Errors
    /// If no directory can be opened, [`StartError::Directory`] names the first.
    pub fn open_disks(&self) -> Result<Vec<SharedDisk>, StartError> {
        let mut disks: Vec<SharedDisk> = Vec::new();
        let mut unopened = Vec::new();
        for path in &self.data_dirs {
            let label = path.display().to_string();
            match RealDisk::open(path) {
                Ok(disk) => disks.push(Arc::new(disk)),
                Err(error) => {
                    unopened.push(StartError::disk(&label, error.clone()));
                    disks.push(Arc::new(UnopenedDisk::new(label, error)));
                }
            }
        }
        match unopened.first() {
            Some(_) if unopened.len() == disks.len() => Err(unopened.swap_remove(0)),
            _ => Ok(disks),
        }
    }

    pub(super) fn controller_addresses(&self) -> Result<Vec<String>, StartError> {
        let address = |text: &String| {
            controller_authority(text).map_err(|error| StartError::Configuration(error.to_string()))
        };
        self.controllers.iter().map(address).collect()
    }

    pub(super) fn tuning(&self) -> VolumeTuning {
        let mark = |percent, bytes_max: ByteSize| Mark { percent, bytes_max: bytes_max.0 };
        VolumeTuning {
            marks: MarkSettings {
                reclaim: mark(self.reclaim_percent, self.reclaim_bytes_max),
                throttle: mark(self.throttle_percent, self.throttle_bytes_max),
                read_only: mark(self.read_only_percent, self.read_only_bytes_max),
                base_bytes_max: self.mark_base.map_or(u64::MAX, |base| base.0),
                ..MarkSettings::default()
            },
            reserve_bytes: self.reserve.map(|reserve| reserve.0),
            retention_interval: self.retention_check_interval.0,
            dirty_bytes_max: self.dirty_bytes_max.0,
            in_flight_bytes_max: self.produce_in_flight_bytes_max.map(|most| most.0),
            controller_bytes: self.controller_bytes,
            small_batch_bytes: self.small_batch_bytes,
            busy_poll: self.busy_poll && !self.no_busy_poll,
            scrub: ScrubSettings { interval: self.scrub_interval.0, bytes_a_second: self.scrub_rate.0 },
            ..VolumeTuning::default()
        }
    }

    pub(super) fn heartbeat(&self) -> HeartbeatTimings {
        HeartbeatTimings {
            interval: self.heartbeat_interval.0,
            answer_wait_max: self.heartbeat_answer_wait_max.0,
        }
    }

    pub(super) fn sessions(&self) -> SessionSettings {
        SessionSettings {
            stream_bytes_max: saturate::<usize>(self.stream_in_flight_bytes_max.0),
            fetch_bytes_max: saturate::<usize>(self.fetch_bytes_max.0),
            fetch_heartbeat: self.fetch_heartbeat_interval.0,
        }
    }
}

/// Checks an address to listen on, and the address at which others reach it.
///
/// # Errors
/// A message that names the wrong key.
pub fn check_addresses(
    key: &str,
    listen: &str,
    advertise_key: &str,
    advertise: Option<&str>,
) -> Result<(), String> {
    let listens = Address::parse(listen).map_err(|why| format!("{key} '{listen}' {why}"))?;
    match advertise {
        Some(advertise) => Address::parse_reachable(advertise)
            .map(drop)
            .map_err(|why| format!("{advertise_key} '{advertise}' {why}")),
        None => need(!listens.is_wildcard(), || {
            format!(
                "{key} '{listen}' is a wildcard address; also set {advertise_key} to the address at which others reach this node"
            )
        }),
    }
}

fn need(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

#[cfg(test)]
mod tests {
    use plimsoll_host::memory::Stalls;

    use super::*;

    fn good() -> SpuSettings {
        SpuSettings {
            id: 1,
            data_dirs: vec!["/d".into()],
            controllers: vec!["1@a:7".into()],
            ..SpuSettings::default()
        }
    }

    #[test]
    fn every_wrong_value_is_named() {
        assert!(good().validate().is_ok());
        type Change = fn(&mut SpuSettings);
        let cases: [(&str, Change); 35] = [
            ("id", |s| s.id = 0),
            ("data_dirs", |s| s.data_dirs.clear()),
            ("twice", |s| s.data_dirs.push("/d".into())),
            ("controllers", |s| s.controllers.clear()),
            ("controllers", |s| s.controllers.push("nowhere".into())),
            ("listen", |s| s.listen = "7301".into()),
            ("advertise", |s| s.listen = "0.0.0.0:7301".into()),
            ("advertise", |s| s.advertise = Some("0.0.0.0:7301".into())),
            ("advertise", |s| s.advertise = Some("a:0".into())),
            ("advertise", |s| s.advertise = Some("::1:7011".into())),
            ("advertise", |s| s.advertise = Some("[::0]:7011".into())),
            ("advertise", |s| s.listen = "[::0]:7011".into()),
            ("kafka_listen", |s| s.kafka_listen = Some("9092".into())),
            ("kafka_advertise", |s| s.kafka_listen = Some("0.0.0.0:9092".into())),
            ("kafka_advertise", |s| {
                (s.kafka_listen, s.kafka_advertise) = (Some("a:9092".into()), Some("a:0".into()));
            }),
            ("http_listen", |s| s.http_listen = Some("nowhere".into())),
            ("tls_key", |s| (s.tls_ca, s.tls_cert) = (Some("a.pem".into()), Some("b.pem".into()))),
            ("tls_optional", |s| s.tls_optional = true),
            ("byte_limit", |s| s.byte_limit = Some(ByteSize(1))),
            ("produce_in_flight_bytes_max", |s| s.produce_in_flight_bytes_max = Some(ByteSize(1))),
            ("memory", |s| s.memory = Some(ByteSize(1 << 20))),
            ("fetch_bytes_max", |s| s.fetch_bytes_max = ByteSize(0)),
            ("fetch_heartbeat_interval", |s| s.fetch_heartbeat_interval = Span(Duration::ZERO)),
            ("default_partitions", |s| s.default_partitions = 0),
            ("default_partitions", |s| s.default_partitions = PARTITIONS_MAX + 1),
            ("mark_base", |s| s.mark_base = Some(ByteSize(1))),
            ("connections_max", |s| s.connections_max = 0),
            ("connections_per_address_max", |s| s.connections_per_address_max = 15),
            ("reserve", |s| s.reserve = Some(ByteSize(1))),
            ("retention_check_interval", |s| s.retention_check_interval = Span(Duration::ZERO)),
            ("offsets_retention", |s| s.offsets_retention = Some(Span(Duration::ZERO))),
            ("throttle", |s| s.throttle_percent = 20),
            ("heartbeat_interval", |s| s.heartbeat_interval = Span(Duration::from_secs(2))),
            ("heartbeat_answer_wait_max", |s| s.heartbeat_answer_wait_max = Span(Duration::from_millis(600))),
            ("hand_over_max", |s| s.hand_over_max = Span(Duration::from_secs(60))),
        ];
        for (named, change) in cases {
            let mut settings = good();
            change(&mut settings);
            let error = settings.validate().expect_err(named);
            assert!(error.to_string().contains(named), "{named}: {error}");
            assert_eq!(error.exit_code(), 7);
        }
    }

    #[test]
    fn busy_polling_is_off_unless_it_is_asked_for_and_the_old_key_wins() {
        assert!(!good().tuning().busy_poll);
        for (busy_poll, no_busy_poll, polls) in
            [(true, false, true), (false, true, false), (true, true, false)]
        {
            let settings = SpuSettings { busy_poll, no_busy_poll, ..good() };
            assert_eq!((settings.validate().is_ok(), settings.tuning().busy_poll), (true, polls));
        }
    }

    #[test]
    fn the_memory_is_the_smallest_of_the_setting_and_the_control_groups_or_else_a_default() {
        let limit = |of, mib: u64| Limit { of, bytes: mib << 20, available: 0, stalls: Stalls::default() };
        for (setting, groups, machine, expected) in [
            (None, vec![], 8192, 1024),
            (None, vec![], 1024, 512),
            (None, vec![4096], 8192, 4096),
            (None, vec![384, 300], 8192, 300),
            (Some(2048), vec![], 3000, 2048),
            (Some(400), vec![512], 8192, 400),
            (Some(2048), vec![384], 8192, 384),
        ] {
            let groups = groups.into_iter().map(|mib| limit(LimitOf::Group("/a".into()), mib));
            let limits: Vec<Limit> = groups.chain([limit(LimitOf::Machine, machine)]).collect();
            let settings = SpuSettings { memory: setting.map(|mib: u64| ByteSize(mib << 20)), ..good() };
            assert_eq!(settings.memory_within(&limits), ByteSize(expected << 20), "{limits:?}");
            assert_eq!(settings.doubt_about_memory(&limits).is_some(), expected < 384);
        }
    }

    #[test]
    fn an_address_of_this_machine_only_is_doubted_when_the_controllers_are_elsewhere() {
        for (reached, controller, doubted) in [
            ("127.0.0.1:7011", "1@10.0.0.1:7001", true),
            ("localhost:7011", "ctl:7001", true),
            ("127.0.0.1:7011", "127.0.0.1:7001", false),
            ("[::1]:7011", "localhost:7001", false),
            ("10.0.0.2:7011", "10.0.0.1:7001", false),
        ] {
            let settings = SpuSettings {
                advertise: Some(reached.to_owned()),
                controllers: vec![controller.to_owned()],
                ..good()
            };
            assert_eq!(settings.doubt().is_some(), doubted, "{reached}, {controller}");
        }
    }
}
