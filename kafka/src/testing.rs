//! A storage node with handmade metadata, and a client that speaks to it byte by byte.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind, ResponseHeader, ResponseKind};
use kafka_protocol::protocol::{Decodable as _, StrBytes, encode_request_header_into_buffer};
use plimsoll_host::Host;
use plimsoll_host::net::Io;
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::ids::{ClusterId, Incarnation, MetadataVersion, PartitionId, ProducerId, SpuId, TopicId};
use plimsoll_proto::image::MetadataImage;
use plimsoll_proto::v1;
use plimsoll_spu::SpuSettings;
use plimsoll_spu::group::GroupService;
use plimsoll_spu::runtime::{ListOffsetsJob, Node, NodeHandle, NodeSettings, VolumeTuning};
use plimsoll_spu::transaction::{ProducerIds, TransactionService};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::watch;

use crate::broker::Broker;
use crate::connection;

pub(crate) const CLUSTER: ClusterId = ClusterId([7; 16]);
pub(crate) const TOPIC: &str = "t";
pub(crate) const TOPIC_ID: TopicId = TopicId([9; 16]);
pub(crate) const TOPIC_UUID: uuid::Uuid = uuid::Uuid::from_bytes(TOPIC_ID.0);
/// Partitions of a topic for which a client gives no number.
pub(crate) const DEFAULT_PARTITIONS: u32 = 3;
const OFFSETS_ID: TopicId = TopicId([8; 16]);
const INCARNATION: u64 = 10;

/// One node that leads every partition.
pub(crate) struct TestBroker {
    pub(crate) broker: Arc<Broker>,
    _groups: GroupService,
    _transactions: TransactionService,
    closed: watch::Sender<bool>,
    folder: PathBuf,
}

impl Drop for TestBroker {
    fn drop(&mut self) {
        // Files that stay in the folder for temporary files do no harm.
        drop(std::fs::remove_dir_all(&self.folder));
    }
}

impl TestBroker {
    pub(crate) async fn start() -> Self {
        Self::start_with(|_| {}).await
    }

    /// `prepare` gets the node before its services do.
    pub(crate) async fn start_with(prepare: impl FnOnce(&NodeHandle)) -> Self {
        let folder =
            std::env::temp_dir().join(format!("plimsoll-kafka-{:x}", Host::real().random.next_u64()));
        std::fs::create_dir_all(&folder).expect("a folder");
        Self::start_in(folder, prepare).await
    }

    /// Stops the node in order, and starts it again with the same files.
    pub(crate) async fn restart(mut self) -> Self {
        self.broker.node.shut_down().await;
        let folder = std::mem::take(&mut self.folder);
        drop(self);
        Self::start_in(folder, |_| {}).await
    }

    /// As [`Self::restart`], and changes this byte of the first segment while the node is stopped.
    #[expect(clippy::disallowed_methods, reason = "the test plays a faulty disk")]
    pub(crate) async fn restart_with_damage(mut self, at: usize) -> Self {
        self.broker.node.shut_down().await;
        let folder = std::mem::take(&mut self.folder);
        drop(self);
        let partition = PartitionId { topic_id: TOPIC_ID, index: 0 };
        let segment = folder.join(format!("partitions/{partition}/{:020}.log", 0));
        let mut bytes = std::fs::read(&segment).expect("the segment");
        bytes[at] ^= 1;
        std::fs::write(&segment, bytes).expect("the segment");
        Self::start_in(folder, |_| {}).await
    }

    async fn start_in(folder: PathBuf, prepare: impl FnOnce(&NodeHandle)) -> Self {
        let host = Host::real();
        let disks = SpuSettings { data_dirs: vec![folder.clone()], ..SpuSettings::default() }.open_disks();
        let settings = NodeSettings {
            cluster_id: CLUSTER,
            spu_id: SpuId(1),
            disks: disks.expect("the folder opens"),
            missing: Vec::new(),
            byte_limit: Some(64 << 20),
            tuning: VolumeTuning::default(),
        };
        let (node, _) = Node::open(host.clone(), settings).await.expect("the node opens");
        prepare(&node);
        let groups = GroupService::new(host.clone(), node.clone(), Some(Duration::from_secs(3600)));
        node.control().set_incarnation(CLUSTER, Incarnation(INCARNATION));
        node.control().heartbeat_answered(host.clock.now());
        node.control().apply_metadata(Arc::new(image(&node.volume_facts()[0].volume_id)));
        let random = host.random.clone();
        let producer_ids: ProducerIds = Arc::new(move || {
            Box::pin(std::future::ready(Ok(ProducerId(random.below(1 << 40).cast_signed()))))
        });
        let transactions = TransactionService::new(host.clone(), node.clone(), groups.groups(), producer_ids);
        let queues = plimsoll_spu::queue::Queues::new(
            node.clone(),
            groups.groups(),
            Arc::new(|| Box::pin(async { Some(0) })),
        );
        let mut broker = Broker::new(host, node, groups.groups(), transactions.transactions(), queues);
        broker.default_partitions = DEFAULT_PARTITIONS;
        let broker = Arc::new(broker);
        until_it_leads(&broker).await;
        Self {
            broker,
            _groups: groups,
            _transactions: transactions,
            closed: watch::Sender::new(false),
            folder,
        }
    }

    /// Changes the metadata.
    pub(crate) fn change(&self, change: impl FnOnce(&mut MetadataImage)) {
        let mut image = MetadataImage::clone(&self.broker.image());
        change(&mut image);
        image.version.0 += 1;
        self.broker.node.control().heartbeat_answered(self.broker.host.clock.now());
        self.broker.node.control().apply_metadata(Arc::new(image));
    }

    /// Opens a connection.
    pub(crate) fn connect(&self) -> Wire {
        self.connect_to(self.broker.clone())
    }

    /// Opens a connection to another listener of this node.
    pub(crate) fn connect_to(&self, broker: Arc<Broker>) -> Wire {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        let io = Io::new(theirs, None);
        let serving = connection::serve(broker, io, self.closed.subscribe());
        self.broker.host.tasks.spawn("kafka connection", serving).detach();
        Wire { stream: ours }
    }
}

/// The volume applies the metadata a moment later.
async fn until_it_leads(broker: &Broker) {
    let partition = PartitionId { topic_id: TOPIC_ID, index: 0 };
    let ends = ListOffsetsJob { partition, any_replica: false, timestamp_ms: None };
    let offsets = || v1::FetchOffsetsRequest { group: "g".to_owned(), partitions: Vec::new() };
    let began = broker.host.clock.now();
    while broker.node.list_offsets(ends).await.is_err() || broker.groups.fetch(offsets()).await.is_err() {
        assert!(broker.host.clock.now() < began + Duration::from_secs(20), "the node does not lead");
        broker.host.clock.sleep(Duration::from_millis(10)).await;
    }
}

/// A topic of one partition, and the topic for offsets.
fn image(volume_id: &Bytes) -> MetadataImage {
    let spu = v1::SpuInfo {
        spu_id: 1,
        incarnation: INCARNATION,
        state: v1::SpuState::Online.into(),
        address: "node-1:1".to_owned(),
        kafka_address: "node-1:9092".to_owned(),
        rack: "r1".to_owned(),
        volumes: vec![v1::VolumeInfo {
            volume_id: volume_id.clone(),
            state: v1::VolumeState::Writable.into(),
            ..v1::VolumeInfo::default()
        }],
        ..v1::SpuInfo::default()
    };
    let topic = |id: TopicId, name: &str, offsets_area_bytes| {
        let partition = v1::PartitionInfo {
            replicas: vec![v1::ReplicaAssignment { spu_id: 1, volume_id: volume_id.clone() }],
            in_sync: vec![1],
            leader: 1,
            leader_epoch: 1,
            partition_epoch: 1,
            leader_incarnation: INCARNATION,
            ..v1::PartitionInfo::default()
        };
        let config = v1::TopicConfig {
            partitions: 1,
            replicas: 1,
            min_in_sync: 1,
            flush: v1::FlushPolicy::Os.into(),
            on_pressure: v1::OnPressure::Refuse.into(),
            batch_bytes_max: 1 << 20,
            offsets_area_bytes,
            ..v1::TopicConfig::default()
        };
        let (topic_id, name) = (id.to_bytes(), name.to_owned());
        (
            id,
            v1::TopicInfo {
                topic_id,
                name,
                config: Some(config),
                partitions: vec![partition],
                ..v1::TopicInfo::default()
            },
        )
    };
    MetadataImage {
        cluster_id: CLUSTER,
        version: MetadataVersion(1000),
        spus: [(SpuId(1), spu)].into(),
        topics: [topic(TOPIC_ID, TOPIC, 0), topic(OFFSETS_ID, OFFSETS_TOPIC, 256 << 10)].into(),
        ..MetadataImage::empty()
    }
}

/// The client's end of a connection.
pub(crate) struct Wire {
    stream: DuplexStream,
}

/// A request as bytes, with its length in front.
pub(crate) fn frame(api: ApiKey, version: i16, request: &RequestKind) -> BytesMut {
    let header = RequestHeader::default()
        .with_request_api_key(api as i16)
        .with_request_api_version(version)
        .with_correlation_id(77)
        .with_client_id(Some(StrBytes::from_static_str("test")));
    let mut bytes = BytesMut::new();
    bytes.put_u32(0);
    encode_request_header_into_buffer(&mut bytes, &header).expect("a good header");
    request.encode(&mut bytes, version).unwrap_or_else(|error| panic!("{api:?} {version}: {error}"));
    let length = u32::try_from(bytes.len() - 4).expect("short");
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    bytes
}

impl Wire {
    pub(crate) async fn write(&mut self, bytes: &[u8]) {
        // An error means that the listener has closed the connection; the answer shows that.
        drop(self.stream.write_all(bytes).await);
    }

    /// Reads the next answer. `None` if the listener closes the connection instead.
    pub(crate) async fn answer(&mut self) -> Option<Bytes> {
        let length = self.stream.read_u32().await.ok()?;
        let mut bytes = vec![0; usize::try_from(length).expect("short")];
        self.stream.read_exact(&mut bytes).await.ok()?;
        Some(bytes.into())
    }

    /// Sends a request, and reads its answer to the last byte.
    pub(crate) async fn ask(&mut self, api: ApiKey, version: i16, request: &RequestKind) -> ResponseKind {
        self.write(&frame(api, version, request)).await;
        let answer = self.answer().await;
        let mut answer = answer.unwrap_or_else(|| panic!("{api:?} {version} closed the connection"));
        let header =
            ResponseHeader::decode(&mut answer, api.response_header_version(version)).expect("a header");
        assert_eq!(header.correlation_id, 77);
        let response = ResponseKind::decode(api, &mut answer, version);
        assert!(!answer.has_remaining(), "{api:?} {version} has more bytes than fields");
        response.unwrap_or_else(|error| panic!("{api:?} {version}: {error}"))
    }
}
