//! Storage nodes that can't use the object store, or have stopped a job for it.

use plimsoll_client::{SpuState, SpuStatus};

use super::codes::Code;
use super::evaluate::{Findings, Member};

pub(super) fn look(spu: &SpuStatus, found: &mut Findings) {
    let Some(info) = spu.info.as_ref().filter(|info| info.state() != SpuState::Offline) else { return };
    let reports = || spu.volumes.iter().filter_map(|facts| facts.remote.as_ref());
    let member = |detail: &str| Member {
        name: format!("spu {}", info.spu_id),
        detail: detail.to_owned(),
        since_ms: None,
    };
    if let Some(remote) = reports().find(|remote| !remote.failure.is_empty()) {
        found.add(Code::ObjectStoreFailed, member(&remote.failure), Vec::new());
    }
    if let Some(remote) = reports().find(|remote| !remote.stopped_job.is_empty()) {
        found.add(Code::TieringStopped, member(&remote.stopped_job), Vec::new());
    }
}
