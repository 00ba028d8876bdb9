//! Storage nodes that can't use the object store.

use plimsoll_client::{SpuState, SpuStatus};

use super::codes::Code;
use super::evaluate::{Found, Member};

pub(super) fn look(spu: &SpuStatus, found: &mut Found) {
    let Some(info) = spu.info.as_ref().filter(|info| info.state() != SpuState::Offline) else { return };
    let mut reports = spu.volumes.iter().filter_map(|facts| facts.remote.as_ref());
    if let Some(remote) = reports.find(|remote| !remote.failure.is_empty()) {
        let member =
            Member { name: format!("spu {}", info.spu_id), detail: remote.failure.clone(), since_ms: None };
        found.add(Code::ObjectStoreFailed, member, Vec::new());
    }
}
