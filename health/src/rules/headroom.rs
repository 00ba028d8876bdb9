//! A cluster that has no room to rebuild its fullest node.

use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{DiskLevel, SpuState, SpuStatus, VolumeFacts};

use super::Picture;
use crate::Code;
use crate::finding::{Member, Occurrences};

pub(super) fn look(picture: &Picture<'_>, found: &mut Occurrences) {
    let normal = |facts: &VolumeFacts| facts.level() == DiskLevel::Normal;
    if !picture.status.spus.iter().flat_map(|spu| &spu.volumes).all(normal) {
        // The findings of these volumes already report the lack of space.
        return;
    }
    let is_unheard = |spu: &SpuStatus| {
        let is_online = spu.info.as_ref().is_some_and(|info| info.state() == SpuState::Online);
        is_online && (spu.volumes.is_empty() || spu.volumes.iter().any(|facts| facts.capacity_bytes == 0))
    };
    if picture.status.spus.iter().any(is_unheard) {
        // A new leading controller has no figures yet. That is no lack of room.
        return;
    }
    let online = picture.status.spus.iter().filter(|spu| {
        let info = spu.info.clone().unwrap_or_default();
        info.state() == SpuState::Online
    });
    // (id, bytes of records, bytes free above the throttle marks)
    let nodes: Vec<(u32, u64, u64)> = online
        .map(|spu| {
            let used = spu.volumes.iter().map(|facts| facts.used_bytes).sum();
            let spare = |facts: &VolumeFacts| facts.free_bytes.saturating_sub(facts.throttle_enter_bytes);
            let spare = spu.volumes.iter().map(spare).sum();
            (spu.info.as_ref().map_or(0, |info| info.spu_id), used, spare)
        })
        .collect();
    if nodes.len() < 2 {
        return;
    }
    let Some((id, used, own)) = nodes.iter().max_by_key(|(_, used, _)| *used) else { return };
    let all: u64 = nodes.iter().map(|(_, _, spare)| *spare).sum();
    let others = all.saturating_sub(*own);
    if *used > others {
        let detail = format!("holds {}, the others have room for {}", ByteSize(*used), ByteSize(others));
        let member = Member { name: format!("spu {id}"), detail, since_ms: None };
        found.add(Code::ClusterHeadroom, member, vec![("SPU", id.to_string())]);
    }
}
