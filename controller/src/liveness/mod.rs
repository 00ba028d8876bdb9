//! Judges which storage nodes are alive and which volumes are stuck.
//!
//! Pure: events with their times go in, commands come out. The judge never changes the state itself. The
//! leading controller proposes the commands as entries, and each entry names the incarnation and the state
//! that the judge saw. So a late verdict can't affect a new run of the node.
//!
//! ```text
//! heartbeat ............ silence 6 s: suspect, probed directly and through two others every 500 ms
//!                        (other nodes; controllers where there are not two)
//!                        silence 9 s: offline   (39 s while many are silent, or while a probe is answered)
//! stream closed ........ probed at once; refused from two vantage points: offline
//! a run after one that died  online after 3 s of heartbeats; the third within 10 min after 10 s, then 20 s, ... 300 s
//! data path of a volume  stuck 5 s: stalled;  of all volumes 20 s: offline (disk_stall)
//! ```

mod flaps;
mod judge;
mod settings;
#[cfg(test)]
mod tests;
mod track;

use std::time::Duration;

use plimsoll_proto::ids::{Incarnation, SpuId, VolumeId};

use crate::cluster::{SpuState, VolumeState};

pub use judge::{JOINED_NEW_CLUSTER, Judge};
pub use settings::LivenessSettings;

/// Input of the judge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A heartbeat arrived. Its time was taken on arrival, before it waited in any queue.
    Heartbeat {
        /// The node.
        spu: SpuId,
        /// Its run.
        incarnation: Incarnation,
        /// Time since the worker of each volume last finished a turn.
        data_paths: Vec<(VolumeId, Duration)>,
    },
    /// The heartbeat stream ended. The judge then probes the node; it does not take the node for dead.
    StreamClosed {
        /// The node.
        spu: SpuId,
        /// Its run.
        incarnation: Incarnation,
    },
    /// A probe round ended.
    Probed {
        /// The node.
        spu: SpuId,
        /// Its run.
        incarnation: Incarnation,
        /// When the round began.
        started: Duration,
        /// Result of this controller's own probe.
        direct: Sight,
        /// Results of other nodes or controllers. Those that did not answer are left out.
        through: Vec<Sight>,
    },
    /// Time passed.
    Tick,
}

/// Result of a probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Sight {
    /// The node answered.
    Answered,
    /// The connection was refused: nothing listens on the port.
    Refused,
    /// No answer in time.
    Silent,
}

/// Output of the judge.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Command {
    /// Probe the node: directly on a new connection, and through two others.
    Probe {
        /// The node.
        spu: SpuId,
        /// Its run.
        incarnation: Incarnation,
    },
    /// Log that a node came back too often and therefore stays at joining for longer. Once for each run.
    Held {
        /// The node.
        spu: SpuId,
        /// Number of its returns within the window.
        returns: u32,
        /// Time for which it must send heartbeats before it is online.
        hold: Duration,
    },
    /// Propose another state for a node.
    SetSpuState {
        /// The node.
        spu: SpuId,
        /// Its run.
        incarnation: Incarnation,
        /// State that the judge saw.
        expected: SpuState,
        /// New state.
        wanted: SpuState,
        /// Reason, for events.
        reason: &'static str,
    },
    /// Propose another state for a volume.
    SetVolumeState {
        /// The node.
        spu: SpuId,
        /// Its run.
        incarnation: Incarnation,
        /// The volume.
        volume: VolumeId,
        /// State that the judge saw.
        expected: VolumeState,
        /// New state.
        wanted: VolumeState,
    },
}
