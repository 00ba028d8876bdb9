//! Storage nodes that can't use the object store, or have stopped a job for it; lost objects; a late back-up.

use std::collections::BTreeSet;

use plimsoll_proto::v1::{SpuState, SpuStatus, VolumeFacts};

use super::Picture;
use crate::finding::{Member, Occurrences};
use crate::words;
use crate::{Code, Subject};

pub(super) fn look(spu: &SpuStatus, found: &mut Occurrences) {
    let Some(info) = spu.info.as_ref().filter(|info| info.state() != SpuState::Offline) else { return };
    let reports = || spu.volumes.iter().filter_map(|facts| facts.remote.as_ref());
    let member = |detail: &str| Member {
        name: format!("spu {}", info.spu_id),
        detail: format!("Node {} reports: {detail}.", info.spu_id),
        since_ms: None,
    };
    if let Some(remote) = reports().find(|remote| !remote.failure.is_empty()) {
        let failure =
            found.add_at(Subject::ObjectStore, Code::ObjectStoreFailed, member(&remote.failure), Vec::new());
        failure.places.push(Subject::Backup);
    }
    if let Some(remote) = reports().find(|remote| !remote.stopped_job.is_empty()) {
        found.add_at(
            Subject::Node(info.spu_id),
            Code::TieringStopped,
            member(&remote.stopped_job),
            Vec::new(),
        );
    }
}

/// Adds the partitions whose leaders can't read their uploaded records.
pub(super) fn unread_objects(picture: &Picture<'_>, found: &mut Occurrences) {
    let fails = |facts: &VolumeFacts| facts.remote.as_ref().is_some_and(|remote| !remote.failure.is_empty());
    let cut_off: BTreeSet<u32> =
        picture.volumes().filter(|(_, facts)| fails(facts)).map(|(spu, _)| spu).collect();
    for topic in
        picture.topics.iter().filter(|topic| topic.config.is_some_and(|config| config.remote_storage))
    {
        for partition in topic.partitions.iter().filter(|partition| cut_off.contains(&partition.leader)) {
            let Some(log) = partition.remote.as_ref().filter(|log| !log.is_empty()) else { continue };
            let name = format!("{}/{}", topic.name, partition.index);
            let detail = format!("The offsets of {name} before {} may be only in the store.", log.end);
            let member = Member { name, detail, since_ms: None };
            found.add_at(
                Subject::ObjectStore,
                Code::ObjectStoreFailed,
                member,
                vec![("TOPIC", topic.name.clone())],
            );
        }
    }
}

pub(super) fn look_at_content(picture: &Picture<'_>, found: &mut Occurrences) {
    for topic in picture.topics {
        for partition in &topic.partitions {
            let Some(log) = partition.remote.as_ref().filter(|log| log.lost_records > 0) else { continue };
            let name = format!("{}/{}", topic.name, partition.index);
            let detail = format!(
                "{name} lacks {}, and no disk has a copy.",
                words::counted(log.lost_records, "record")
            );
            found.add(
                Code::ObjectsLost,
                Member { name, detail, since_ms: None },
                vec![("TOPIC", topic.name.clone())],
            );
        }
    }
    let Some(store) = &picture.status.object_store else { return };
    let (detail, since_ms) = match store.backup {
        Some(backup) if backup.behind_index > 0 => {
            (words::stated(&words::backup_state(store, picture.now_ms)), backup.behind_ms)
        }
        Some(_) | None => return,
    };
    found.add_at(
        Subject::Backup,
        Code::BackupBehind,
        Member { name: "the back-up".to_owned(), detail, since_ms: Some(since_ms) },
        Vec::new(),
    );
}
