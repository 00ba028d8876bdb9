//! Storage nodes and their volumes in the cluster state. Both are state machines.
//!
//! ```text
//! SPU:     registration -> joining -> online <-> suspect -> offline -> (registration)
//!                                        \-> draining ------^       (back to online when a drain is called off)
//! duty:    serving <-> cordoned | draining | offline       what an operator wants; stays across runs
//! volume:  writable <-> write_offline{reason} | stalled{reason} | failed{cause}
//! ```

use std::collections::BTreeMap;
use std::fmt;

use plimsoll_proto::ids::{Incarnation, SpuId, VolumeId};
use plimsoll_proto::v1;

/// State of a storage node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum SpuState {
    /// Registered, but gets no new replicas yet.
    Joining,
    /// In full service.
    Online,
    /// Sends no heartbeats; the controllers probe it.
    Suspect,
    /// Stopping, or its replicas are moving away. Leads only partitions that no other node can lead.
    Draining,
    /// Out of service until it registers again.
    Offline,
}

impl SpuState {
    /// True unless the node is offline. Only a live node may get leaderships.
    pub fn is_live(self) -> bool {
        self != Self::Offline
    }

    /// Converts the state to its wire format.
    pub fn to_wire(self) -> v1::SpuState {
        match self {
            Self::Joining => v1::SpuState::Joining,
            Self::Online => v1::SpuState::Online,
            Self::Suspect => v1::SpuState::Suspect,
            Self::Draining => v1::SpuState::Draining,
            Self::Offline => v1::SpuState::Offline,
        }
    }

    /// Reads the state from its wire format; `None` if the sender left it out.
    pub fn from_wire(state: v1::SpuState) -> Option<Self> {
        match state {
            v1::SpuState::Unspecified => None,
            v1::SpuState::Joining => Some(Self::Joining),
            v1::SpuState::Online => Some(Self::Online),
            v1::SpuState::Suspect => Some(Self::Suspect),
            v1::SpuState::Draining => Some(Self::Draining),
            v1::SpuState::Offline => Some(Self::Offline),
        }
    }
}

impl fmt::Display for SpuState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Joining => "joining",
            Self::Online => "online",
            Self::Suspect => "suspect",
            Self::Draining => "draining",
            Self::Offline => "offline",
        })
    }
}

/// Duty that an operator gives to a node. It outlives restarts of the node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Duty {
    /// In full service.
    #[default]
    Serving,
    /// Keeps its replicas. Gets no new ones, and leads only where no other node can.
    Cordoned,
    /// Its leaderships, then its replicas, move to other nodes.
    Draining,
    /// Out of service: the node may not register.
    Offline,
}

impl Duty {
    /// Converts the duty to its wire format.
    pub fn to_wire(self) -> v1::SpuDuty {
        match self {
            Self::Serving => v1::SpuDuty::Serving,
            Self::Cordoned => v1::SpuDuty::Cordoned,
            Self::Draining => v1::SpuDuty::Draining,
            Self::Offline => v1::SpuDuty::Offline,
        }
    }

    /// Reads the duty from its wire format; `None` for a value that this build does not know.
    pub fn from_wire(duty: i32) -> Option<Self> {
        Some(match v1::SpuDuty::try_from(duty).ok()? {
            v1::SpuDuty::Serving => Self::Serving,
            v1::SpuDuty::Cordoned => Self::Cordoned,
            v1::SpuDuty::Draining => Self::Draining,
            v1::SpuDuty::Offline => Self::Offline,
        })
    }
}

impl fmt::Display for Duty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Serving => "serving",
            Self::Cordoned => "cordoned",
            Self::Draining => "draining",
            Self::Offline => "offline",
        })
    }
}

/// State of a volume, with the reason if it takes no writes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum VolumeState {
    /// Takes writes.
    Writable,
    /// Full: refuses produce requests, serves everything else.
    WriteOffline {
        /// The resource that ran out.
        reason: String,
    },
    /// Its data path makes no progress.
    Stalled {
        /// Sign by which the stall was detected.
        reason: String,
    },
    /// Its device failed. A full volume is not a failed one.
    Failed {
        /// Cause of the failure.
        cause: String,
    },
}

impl VolumeState {
    /// True if the volume takes writes.
    pub fn is_writable(&self) -> bool {
        *self == Self::Writable
    }

    /// Converts the kind of state to its wire format.
    pub fn to_wire(&self) -> v1::VolumeState {
        match self {
            Self::Writable => v1::VolumeState::Writable,
            Self::WriteOffline { .. } => v1::VolumeState::WriteOffline,
            Self::Stalled { .. } => v1::VolumeState::Stalled,
            Self::Failed { .. } => v1::VolumeState::Failed,
        }
    }

    /// Reason why the volume is not writable; empty if it is.
    pub fn reason(&self) -> &str {
        match self {
            Self::Writable => "",
            Self::WriteOffline { reason } | Self::Stalled { reason } => reason,
            Self::Failed { cause } => cause,
        }
    }

    /// Reads the state from its wire format; `None` if the sender left it out.
    pub fn from_wire(state: v1::VolumeState, reason: &str) -> Option<Self> {
        let reason = reason.to_owned();
        match state {
            v1::VolumeState::Unspecified => None,
            v1::VolumeState::Writable => Some(Self::Writable),
            v1::VolumeState::WriteOffline => Some(Self::WriteOffline { reason }),
            v1::VolumeState::Stalled => Some(Self::Stalled { reason }),
            v1::VolumeState::Failed => Some(Self::Failed { cause: reason }),
        }
    }

    /// Name of the state, for events.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Writable => "writable",
            Self::WriteOffline { .. } => "write_offline",
            Self::Stalled { .. } => "stalled",
            Self::Failed { .. } => "failed",
        }
    }
}

/// One data directory of a storage node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Volume {
    /// Path of the directory on its node, for people.
    pub path: String,
    /// State of the volume.
    pub state: VolumeState,
    /// Index of the entry that set this state.
    pub since_index: u64,
    /// Time of that entry, in milliseconds since 1970.
    pub since_ms: u64,
    /// Bytes by which an operator has lowered the read-only threshold of the volume, as last recorded. 0 if
    /// it is not lowered.
    pub borrowed_bytes: u64,
    /// True if an operator wants all replicas to leave this volume. It outlives restarts of the node.
    pub is_drained: bool,
}

impl Volume {
    /// True if the present run of the node does not use this volume: its directory is empty, or no longer configured.
    pub fn is_undeclared(&self) -> bool {
        matches!(&self.state, VolumeState::Failed { cause } if cause == super::NOT_DECLARED)
    }
}

/// One storage node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Spu {
    /// The registered run of the node.
    pub incarnation: Incarnation,
    /// Random bytes of that run. They distinguish a repeated registration from a new run.
    pub start_nonce: Vec<u8>,
    /// State of the node.
    pub state: SpuState,
    /// Address at which clients and other nodes reach it.
    pub address: String,
    /// Failure domain; empty if the operator named none.
    pub rack: String,
    /// Address for Kafka clients; empty if the node does not speak Kafka's protocol.
    pub kafka_address: String,
    /// Addresses of its further listeners for Kafka clients, by their names.
    pub kafka_listeners: BTreeMap<String, String>,
    /// Its data directories.
    pub volumes: BTreeMap<VolumeId, Volume>,
    /// Duty that its operator gave it.
    pub duty: Duty,
    /// True if it refuses records for lack of memory, or did so lately. It outlives restarts of the node.
    pub lacks_memory: bool,
    /// Index of the entry that set its state.
    pub since_index: u64,
    /// Time of that entry, in milliseconds since 1970.
    pub since_ms: u64,
    /// Notifications about the node and its volumes that receivers have taken.
    pub notified: Vec<v1::Notified>,
    /// Amounts that the volumes of this run held, as last recorded.
    pub holdings: Vec<v1::Holding>,
    /// The refused topics that this node has reported first.
    pub runaways: Vec<super::RunawayNote>,
}

impl Spu {
    /// True unless an operator keeps new replicas away from the node, or from all its volumes.
    pub fn gets_replicas(&self) -> bool {
        self.duty == Duty::Serving && self.volumes.values().any(|volume| !volume.is_drained)
    }

    /// Converts the node to the form in which metadata shows it.
    pub fn to_info(&self, id: SpuId) -> v1::SpuInfo {
        v1::SpuInfo {
            spu_id: id.0,
            incarnation: self.incarnation.0,
            state: self.state.to_wire().into(),
            address: self.address.clone(),
            rack: self.rack.clone(),
            kafka_address: self.kafka_address.clone(),
            kafka_listeners: self.kafka_listeners.clone(),
            volumes: self
                .volumes
                .iter()
                .map(|(id, volume)| v1::VolumeInfo {
                    volume_id: id.to_bytes(),
                    path: volume.path.clone(),
                    state: volume.state.to_wire().into(),
                    reason: volume.state.reason().to_owned(),
                    since_index: volume.since_index,
                    borrowed_bytes: volume.borrowed_bytes,
                    since_ms: volume.since_ms,
                    is_drained: volume.is_drained,
                })
                .collect(),
            duty: self.duty.to_wire().into(),
            since_index: self.since_index,
            since_ms: self.since_ms,
        }
    }
}
