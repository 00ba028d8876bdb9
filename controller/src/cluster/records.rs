//! Encoding of the state as records: one for each node, topic, deleted topic and event, one for the counters,
//! and one for users and permissions if there ever were any.
//!
//! ```text
//! key                                    value (version byte, then protobuf)
//! 'a'                                    users and permissions
//! 'c'                                    counters
//! 'd' index:u64be                        topic that the entry at `index` deleted: its id
//! 'm'                                    progress of mirrored topics, if there are any
//! 'o'                                    defaults for topics and settings of groups, if there are any
//! 'q'                                    quotas, if there are any
//! 's' spu_id:u32be                       node
//! 't' topic_id:[u8;16]                   topic with its partitions
//! 'e' index:u64be ordinal:u32be          event
//! ```
//! A snapshot is `"PLSN"`, a version, the CRC-32C of the rest, then the records in order of their keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use plimsoll_proto::access::Access;
use plimsoll_proto::ids::{
    ClusterId, ControllerId, Incarnation, LeaderEpoch, PartitionEpoch, SpuId, TopicId, TopicName, VolumeId,
};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::quota::Quotas;
use plimsoll_proto::v1;
use prost::Message;

use super::apply::Touched;
use super::controllers::Controllers;
use super::event_log::{DroppedEvents, EventLog};
use super::feature_level::{RULES_VERSION, level_of, rules_of};
use super::maintenance::Maintenance;
use super::node::{Duty, Spu, SpuState, Volume, VolumeState};
use super::partition::{CacheLoss, MoveCause, Partition, Reassignment, Replica, Topic};
use super::state::ClusterState;

const VERSION: u8 = 1;
const SNAPSHOT_MAGIC: &[u8; 4] = b"PLSN";
/// Most bytes that the record of an event adds to it in a snapshot.
const EVENT_FRAME_BYTES: usize = 26;

/// The stored state can't be read: its bytes are damaged or a newer build wrote them. The caller refuses to
/// start, or takes a snapshot from another controller; it never goes on with an empty state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the stored cluster state is corrupt: {what}")]
pub struct CorruptState {
    /// Description of the damage.
    pub what: &'static str,
}

const NEWER: &str = "a newer version wrote it; upgrade this controller";

impl CorruptState {
    /// True if the state is whole, but of a feature level that this build does not support.
    pub fn is_newer(&self) -> bool {
        self.what == NEWER
    }
}

const fn corrupt(what: &'static str) -> CorruptState {
    CorruptState { what }
}

#[derive(Clone, PartialEq, Message)]
struct CountersRecord {
    #[prost(bytes = "bytes", tag = "1")]
    cluster_id: Bytes,
    #[prost(uint64, tag = "2")]
    version: u64,
    #[prost(uint64, tag = "3")]
    next_producer_id: u64,
    #[prost(uint64, tag = "4")]
    no_ops: u64,
    #[prost(uint32, tag = "5")]
    rules: u32,
    #[prost(message, repeated, tag = "6")]
    controllers: Vec<v1::ControllerMember>,
    #[prost(uint64, tag = "7")]
    controllers_since: u64,
    #[prost(uint64, repeated, tag = "8")]
    former_controllers: Vec<u64>,
    #[prost(message, repeated, tag = "9")]
    event_counts: Vec<v1::EventCount>,
    #[prost(message, optional, tag = "10")]
    maintenance: Option<v1::SetMaintenance>,
    #[prost(message, optional, tag = "11")]
    object_store: Option<v1::ObjectStoreInfo>,
    #[prost(bool, tag = "12")]
    moves_paused: bool,
    /// Earlier versions ignore these two notes, and do not write them again; see [`EventLog::infer_dropped`].
    #[prost(message, optional, tag = "13")]
    newest_dropped: Option<v1::DroppedEvent>,
    #[prost(message, optional, tag = "14")]
    newest_dropped_change: Option<v1::DroppedEvent>,
    #[prost(bool, tag = "30")]
    is_adopting: bool,
}

#[derive(Clone, PartialEq, Message)]
struct SpuRecord {
    #[prost(message, optional, tag = "1")]
    info: Option<v1::SpuInfo>,
    #[prost(bytes = "bytes", tag = "2")]
    start_nonce: Bytes,
    #[prost(message, repeated, tag = "3")]
    notified: Vec<v1::Notified>,
    #[prost(message, repeated, tag = "4")]
    holdings: Vec<v1::Holding>,
    #[prost(message, repeated, tag = "5")]
    runaways: Vec<super::RunawayNote>,
    #[prost(bool, tag = "6")]
    lacks_memory: bool,
}

#[derive(Clone, PartialEq, Message)]
struct TopicRecord {
    #[prost(message, optional, tag = "1")]
    info: Option<v1::TopicInfo>,
    #[prost(message, repeated, tag = "2")]
    cache_lost: Vec<CacheLostRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct CacheLostRecord {
    #[prost(uint32, tag = "1")]
    partition: u32,
    #[prost(uint32, tag = "2")]
    spu_id: u32,
    #[prost(uint32, tag = "3")]
    last_epoch: u32,
    #[prost(uint64, tag = "4")]
    log_end: u64,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotBody {
    #[prost(message, repeated, tag = "1")]
    records: Vec<SnapshotRecord>,
}

#[derive(Clone, PartialEq, Message)]
struct SnapshotRecord {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

/// The stored form of one state of the cluster.
#[derive(Clone, Copy, Debug)]
pub struct StateRecords<'a>(&'a ClusterState);

impl StateRecords<'_> {
    /// All records of the state, in order of keys.
    pub fn all(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut records: Vec<_> =
            self.access_value().map(|value| (access_key(), value)).into_iter().collect();
        records.push((counters_key(), self.counters_value()));
        records.extend(self.0.deleted.iter().map(|(index, id)| (deletion_key(*index), deletion_value(*id))));
        records.extend(self.0.events.iter().map(|e| (event_key(e.index, e.ordinal), value(e))));
        records.extend(mirrors_value(self.0).map(|value| (mirrors_key(), value)));
        records.extend(self.settings_value().map(|value| (settings_key(), value)));
        records.extend(self.quotas_value().map(|value| (quotas_key(), value)));
        records.extend(self.0.spus.iter().map(|(id, spu)| (spu_key(*id), spu_value(*id, spu))));
        records.extend(self.0.topics.iter().map(|(id, topic)| (topic_key(*id), topic_value(*id, topic))));
        debug_assert!(records.is_sorted_by(|a, b| a.0 < b.0));
        records
    }

    /// Returns the records that must be written (`Some`) or deleted (`None`) after entries changed `touched`.
    /// The record of the counters is always among them.
    pub fn changed(&self, touched: &Touched) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let mut records = vec![(counters_key(), Some(self.counters_value()))];
        if touched.access {
            records.push((access_key(), self.access_value()));
        }
        for id in &touched.spus {
            records.push((spu_key(*id), self.0.spu(*id).map(|spu| spu_value(*id, spu))));
        }
        if touched.mirrors {
            records.push((mirrors_key(), mirrors_value(self.0)));
        }
        if touched.settings {
            records.push((settings_key(), self.settings_value()));
        }
        if touched.quotas {
            records.push((quotas_key(), self.quotas_value()));
        }
        for id in &touched.topics {
            records.push((topic_key(*id), self.0.topic(*id).map(|topic| topic_value(*id, topic))));
        }
        for index in &touched.deletions {
            let at = self.0.deleted.binary_search_by_key(index, |(index, _)| *index).ok();
            let deleted = at.and_then(|at| self.0.deleted.get(at));
            records.push((deletion_key(*index), deleted.map(|(_, id)| deletion_value(*id))));
        }
        for (index, ordinal) in touched.events_added.difference(&touched.events_dropped) {
            if let Some(event) = self.0.events.get(*index, *ordinal) {
                records.push((event_key(*index, *ordinal), Some(value(event))));
            }
        }
        for (index, ordinal) in &touched.events_dropped {
            records.push((event_key(*index, *ordinal), None));
        }
        records
    }

    /// Encodes the whole state for another controller.
    pub fn snapshot(&self) -> Vec<u8> {
        let records = self
            .all()
            .into_iter()
            .map(|(key, value)| SnapshotRecord { key: key.into(), value: value.into() })
            .collect();
        let body = SnapshotBody { records }.encode_to_vec();
        let mut snapshot = SNAPSHOT_MAGIC.to_vec();
        snapshot.push(VERSION);
        snapshot.extend_from_slice(&checksum(&body).to_be_bytes());
        snapshot.extend_from_slice(&body);
        snapshot
    }

    /// As [`Self::snapshot`], but with only the events that fit into `event_bytes_max`. No entry depends on them.
    pub fn snapshot_within(&self, event_bytes_max: u64) -> Vec<u8> {
        let bytes_max = saturate::<usize>(event_bytes_max);
        let bytes_of = |event: &v1::ClusterEvent| EVENT_FRAME_BYTES + event.encoded_len();
        let mut shortened = self.0.clone();
        shortened.events = self.0.events.within(bytes_max, bytes_of);
        shortened.records().snapshot()
    }

    /// They have a record of their own, because the record of the counters is written with every entry. An
    /// earlier build refuses to open a state with this record. It would let everyone in.
    fn access_value(&self) -> Option<Vec<u8>> {
        (self.0.access.since_index() > 0).then(|| value(&self.0.access.to_wire()))
    }

    fn counters_value(&self) -> Vec<u8> {
        value(&CountersRecord {
            cluster_id: self.0.cluster_id.map_or_else(Bytes::new, ClusterId::to_bytes),
            version: self.0.version,
            next_producer_id: self.0.next_producer_id,
            no_ops: self.0.no_ops,
            rules: rules_of(self.0.feature_level),
            controllers: self.0.controllers.to_wire(),
            controllers_since: self.0.controllers.since_index,
            former_controllers: self.0.controllers.former.iter().map(|id| id.0).collect(),
            event_counts: self.0.event_counts(),
            maintenance: self.0.maintenance.to_wire(),
            object_store: self.0.object_store.clone(),
            moves_paused: self.0.moves_paused,
            is_adopting: self.0.is_adopting,
            newest_dropped: self.0.events.dropped().newest,
            newest_dropped_change: self.0.events.dropped().newest_change,
        })
    }

    fn settings_value(&self) -> Option<Vec<u8>> {
        (*self.0.settings != v1::ClusterSettings::default()).then(|| value(self.0.settings.as_ref()))
    }

    fn quotas_value(&self) -> Option<Vec<u8>> {
        (!self.0.quotas.all().is_empty()).then(|| value(&self.0.quotas.to_wire()))
    }
}

impl ClusterState {
    /// The state as records, or as a snapshot.
    pub fn records(&self) -> StateRecords<'_> {
        StateRecords(self)
    }

    /// Reads the state from its records, in any order.
    ///
    /// # Errors
    /// [`CorruptState`]; no part of the state can be recovered from such records.
    pub fn from_records<K, V>(records: impl IntoIterator<Item = (K, V)>) -> Result<Self, CorruptState>
    where
        K: AsRef<[u8]>,
        V: AsRef<[u8]>,
    {
        let mut state = Self::empty();
        let (mut events, mut deleted) = (BTreeMap::new(), BTreeMap::new());
        // The counters name the feature level. A higher level explains the records that this build can't read.
        let mut records: Vec<_> = records.into_iter().collect();
        records.sort_by_key(|(key, _)| key.as_ref() != counters_key());
        for (key, value) in records {
            let (kind, rest) = key.as_ref().split_first().ok_or(corrupt("empty key"))?;
            match kind {
                b'a' => state.take_access(decode(value.as_ref())?)?,
                b'c' => state.take_counters(decode(value.as_ref())?)?,
                b'm' => state.mirrors = Arc::new(decode(value.as_ref())?),
                b'o' => state.settings = Arc::new(decode(value.as_ref())?),
                b'q' => state.take_quotas(&decode(value.as_ref())?)?,
                b's' => state.take_spu(decode(value.as_ref())?)?,
                b't' => state.take_topic(decode(value.as_ref())?)?,
                b'd' => {
                    let (index, id) = deletion(rest, value.as_ref())?;
                    deleted.insert(index, id);
                }
                b'e' => {
                    let event: v1::ClusterEvent = decode(value.as_ref())?;
                    events.insert((event.index, event.ordinal), Arc::new(event));
                }
                _ => return Err(corrupt("unknown kind of key")),
            }
        }
        state.events = EventLog::new(events.into_values().collect(), state.events.dropped());
        let events_ever = state.event_counts.values().copied().fold(0, u64::saturating_add);
        state.events.infer_dropped(events_ever, state.version);
        state.deleted = deleted.into_iter().collect();
        Ok(state)
    }

    /// Reads a snapshot.
    ///
    /// # Errors
    /// [`CorruptState`]; the caller asks for another snapshot.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<Self, CorruptState> {
        let rest = bytes.strip_prefix(SNAPSHOT_MAGIC).ok_or(corrupt("the snapshot has no valid header"))?;
        let (version, rest) = rest.split_first().ok_or(corrupt("the snapshot is incomplete"))?;
        if *version != VERSION {
            return Err(corrupt("the snapshot has an unknown version"));
        }
        let (crc, body) = rest.split_first_chunk::<4>().ok_or(corrupt("the snapshot is incomplete"))?;
        if checksum(body) != u32::from_be_bytes(*crc) {
            return Err(corrupt("the snapshot has a wrong checksum"));
        }
        let body = SnapshotBody::decode(body).map_err(|_| corrupt("the snapshot is malformed"))?;
        Self::from_records(body.records.into_iter().map(|record| (record.key, record.value)))
    }

    fn take_access(&mut self, record: v1::Access) -> Result<(), CorruptState> {
        let access = Access::from_wire(record).map_err(|_| corrupt("users and permissions"))?;
        self.access = Arc::new(access);
        Ok(())
    }

    fn take_counters(&mut self, record: CountersRecord) -> Result<(), CorruptState> {
        if !record.cluster_id.is_empty() {
            let id = ClusterId::from_slice(&record.cluster_id).map_err(|_| corrupt("invalid cluster id"))?;
            self.cluster_id = Some(id);
        }
        if record.rules > RULES_VERSION {
            // Newer rules may keep data in these records that this build does not know and would drop.
            return Err(corrupt(NEWER));
        }
        self.controllers =
            Controllers::from_wire(&record.controllers).ok_or(corrupt("invalid list of controllers"))?;
        self.controllers.since_index = record.controllers_since;
        self.controllers.former = record.former_controllers.into_iter().map(ControllerId).collect();
        self.feature_level = level_of(record.rules);
        self.version = record.version;
        self.next_producer_id = record.next_producer_id;
        self.no_ops = record.no_ops;
        self.object_store = record.object_store;
        self.moves_paused = record.moves_paused;
        self.is_adopting = record.is_adopting;
        let dropped =
            DroppedEvents { newest: record.newest_dropped, newest_change: record.newest_dropped_change };
        self.events = EventLog::new(VecDeque::new(), dropped);
        self.maintenance = Maintenance::from_wire(record.maintenance);
        self.event_counts = record.event_counts.into_iter().map(|count| (count.kind, count.total)).collect();
        Ok(())
    }

    fn take_quotas(&mut self, record: &v1::QuotaList) -> Result<(), CorruptState> {
        self.quotas = Arc::new(Quotas::from_wire(record).map_err(|_| corrupt("invalid quotas"))?);
        Ok(())
    }

    fn take_spu(&mut self, record: SpuRecord) -> Result<(), CorruptState> {
        let info = record.info.ok_or(corrupt("a storage node without content"))?;
        let mut volumes = BTreeMap::new();
        for volume in &info.volumes {
            let id = VolumeId::from_slice(&volume.volume_id).map_err(|_| corrupt("invalid volume id"))?;
            let state = VolumeState::from_wire(volume.state(), &volume.reason)
                .ok_or(corrupt("invalid state of a volume"))?;
            let known = Volume {
                path: volume.path.clone(),
                state,
                since_index: volume.since_index,
                since_ms: volume.since_ms,
                borrowed_bytes: volume.borrowed_bytes,
                is_drained: volume.is_drained,
            };
            volumes.insert(id, known);
        }
        let spu = Spu {
            incarnation: Incarnation(info.incarnation),
            start_nonce: record.start_nonce.to_vec(),
            state: SpuState::from_wire(info.state()).ok_or(corrupt("invalid state of a storage node"))?,
            address: info.address,
            rack: info.rack,
            kafka_address: info.kafka_address,
            kafka_listeners: info.kafka_listeners,
            volumes,
            duty: Duty::from_wire(info.duty).ok_or(corrupt("invalid duty of a storage node"))?,
            since_index: info.since_index,
            since_ms: info.since_ms,
            notified: record.notified,
            holdings: record.holdings,
            runaways: record.runaways,
            lacks_memory: record.lacks_memory,
        };
        self.spus.for_change().insert(SpuId(info.spu_id), Arc::new(spu));
        Ok(())
    }

    fn take_topic(&mut self, record: TopicRecord) -> Result<(), CorruptState> {
        let info = record.info.ok_or(corrupt("a topic without content"))?;
        let id = TopicId::from_slice(&info.topic_id).map_err(|_| corrupt("invalid topic id"))?;
        TopicName::new(info.name.clone()).map_err(|_| corrupt("invalid topic name"))?;
        let mut partitions =
            info.partitions.iter().map(partition_from).collect::<Result<Vec<_>, CorruptState>>()?;
        for lost in &record.cache_lost {
            let replica = usize::try_from(lost.partition)
                .ok()
                .and_then(|index| partitions.get_mut(index))
                .and_then(|partition| partition.replicas.iter_mut().find(|r| r.spu.0 == lost.spu_id))
                .ok_or(corrupt("a lost page cache without a replica"))?;
            replica.cache_lost =
                Some(CacheLoss { last_epoch: LeaderEpoch(lost.last_epoch), log_end: lost.log_end });
        }
        let config = info.config.ok_or(corrupt("a topic without configuration"))?;
        self.names.insert(info.name.clone(), id);
        let v1::TopicInfo { name, kafka_settings, inherited, mirror, was_not_synced, .. } = info;
        self.topics.insert(
            id,
            Arc::new(Topic { name, config, kafka_settings, inherited, mirror, partitions, was_not_synced }),
        );
        Ok(())
    }
}

fn partition_from(info: &v1::PartitionInfo) -> Result<Partition, CorruptState> {
    let places = |assignments: &[v1::ReplicaAssignment]| {
        let place = |at: &v1::ReplicaAssignment| {
            let volume = VolumeId::from_slice(&at.volume_id).map_err(|_| corrupt("invalid volume id"))?;
            Ok((SpuId(at.spu_id), volume))
        };
        assignments.iter().map(place).collect::<Result<Vec<_>, CorruptState>>()
    };
    let replicas = places(&info.replicas)?
        .into_iter()
        .map(|(spu, volume)| Replica { spu, volume, cache_lost: None })
        .collect();
    let reassignment = match &info.reassignment {
        None => None,
        Some(moving) => Some(Reassignment {
            to: places(&moving.to)?,
            from: places(&moving.from)?,
            cause: MoveCause::from_wire(moving.cause()).ok_or(corrupt("invalid cause of a move"))?,
            since_index: moving.since_index,
        }),
    };
    let in_sync: BTreeSet<_> = info.in_sync.iter().map(|id| SpuId(*id)).collect();
    if in_sync.is_empty() {
        return Err(corrupt("empty in-sync set"));
    }
    let eligible = info.eligible.iter().map(|id| SpuId(*id)).collect();
    let leader = (info.leader != 0).then_some((SpuId(info.leader), Incarnation(info.leader_incarnation)));
    Ok(Partition {
        replicas,
        in_sync,
        eligible,
        former: info.former.iter().map(|id| SpuId(*id)).collect(),
        leader,
        leader_epoch: LeaderEpoch(info.leader_epoch),
        partition_epoch: PartitionEpoch(info.partition_epoch),
        lossy_epoch: LeaderEpoch(info.lossy_epoch),
        remote: info.remote.clone(),
        shortened: info.shortened.clone(),
        is_placed_by_hand: info.is_placed_by_hand,
        reassignment,
    })
}

fn spu_value(id: SpuId, spu: &Spu) -> Vec<u8> {
    value(&SpuRecord {
        info: Some(spu.to_info(id)),
        start_nonce: Bytes::from(spu.start_nonce.clone()),
        notified: spu.notified.clone(),
        holdings: spu.holdings.clone(),
        runaways: spu.runaways.clone(),
        lacks_memory: spu.lacks_memory,
    })
}

fn topic_value(id: TopicId, topic: &Topic) -> Vec<u8> {
    let cache_lost = (0u32..)
        .zip(&topic.partitions)
        .flat_map(|(partition, p)| p.replicas.iter().map(move |replica| (partition, replica)))
        .filter_map(|(partition, replica)| {
            let lost = replica.cache_lost?;
            let last_epoch = lost.last_epoch.0;
            Some(CacheLostRecord { partition, spu_id: replica.spu.0, last_epoch, log_end: lost.log_end })
        })
        .collect();
    value(&TopicRecord { info: Some(topic.to_info(id)), cache_lost })
}

fn access_key() -> Vec<u8> {
    b"a".to_vec()
}

fn counters_key() -> Vec<u8> {
    b"c".to_vec()
}

fn mirrors_key() -> Vec<u8> {
    vec![b'm']
}

fn mirrors_value(state: &ClusterState) -> Option<Vec<u8>> {
    (state.mirrors != Arc::default()).then(|| value(state.mirrors.as_ref()))
}

fn settings_key() -> Vec<u8> {
    vec![b'o']
}

fn quotas_key() -> Vec<u8> {
    b"q".to_vec()
}

fn spu_key(id: SpuId) -> Vec<u8> {
    [b"s".as_slice(), &id.0.to_be_bytes()].concat()
}

fn topic_key(id: TopicId) -> Vec<u8> {
    [b"t".as_slice(), &id.0].concat()
}

fn deletion_key(index: u64) -> Vec<u8> {
    [b"d".as_slice(), &index.to_be_bytes()].concat()
}

fn deletion_value(id: TopicId) -> Vec<u8> {
    [&[VERSION], id.0.as_slice()].concat()
}

fn deletion(key: &[u8], value: &[u8]) -> Result<(u64, TopicId), CorruptState> {
    let index =
        key.try_into().map(u64::from_be_bytes).map_err(|_| corrupt("invalid key of a deleted topic"))?;
    match value.split_first() {
        Some((&VERSION, id)) => {
            Ok((index, TopicId::from_slice(id).map_err(|_| corrupt("invalid id of a deleted topic"))?))
        }
        Some(_) | None => Err(corrupt("a record has an unknown version")),
    }
}

fn event_key(index: u64, ordinal: u32) -> Vec<u8> {
    [b"e".as_slice(), &index.to_be_bytes(), &ordinal.to_be_bytes()].concat()
}

fn value(message: &impl Message) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    message.encode(&mut bytes).expect("a vector grows as needed");
    bytes
}

fn decode<M: Message + Default>(value: &[u8]) -> Result<M, CorruptState> {
    match value.split_first() {
        Some((&VERSION, body)) => M::decode(body).map_err(|_| corrupt("malformed record")),
        Some(_) => Err(corrupt("a record has an unknown version")),
        None => Err(corrupt("empty record")),
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes)
}
