//! Data for tests of tables and screens.

use plimsoll_client::{SpuInfo, SpuStatus, VolumeFacts};

use crate::volume::{Volume, volumes_of};

/// A volume of 300 bytes on node 1.
pub(crate) fn volume(free_bytes: u64) -> Volume {
    let facts = VolumeFacts {
        capacity_bytes: 300,
        free_bytes,
        reclaim_enter_bytes: 45,
        throttle_enter_bytes: 30,
        read_only_enter_bytes: 15,
        ..Default::default()
    };
    let info = Some(SpuInfo { spu_id: 1, ..Default::default() });
    volumes_of(&SpuStatus { info, volumes: vec![facts], heartbeat_age_ms: 1, ..Default::default() }).remove(0)
}
