//! The facts that the controllers keep for mirrors.

use std::collections::BTreeMap;

use bytes::Bytes;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_client::{AdminError, Client};
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::v1::{self, CopyFlaw, FlawKind, MirrorNotes};
use prost::Message as _;

use crate::source::Layout;

/// Half of the largest request.
const REQUEST_BYTES: usize = 128 << 10;

/// One answer of the controllers.
pub(crate) struct StoredNotes {
    /// The version of the metadata.
    pub(crate) version: u64,
    pub(crate) now_ms: u64,
    progress: BTreeMap<Bytes, v1::MirrorProgress>,
    notes: BTreeMap<Bytes, MirrorNotes>,
    acls: Vec<v1::CopiedAcls>,
}

impl StoredNotes {
    pub(crate) async fn read(client: &Client) -> Result<Self, AdminError> {
        let v1::ListMirrorsResponse { topics, version, now_ms, notes, acls } =
            Box::pin(MirrorCalls(client).list()).await?;
        Ok(Self {
            version,
            now_ms,
            progress: topics.into_iter().map(|progress| (progress.topic_id.clone(), progress)).collect(),
            notes: notes.into_iter().map(|notes| (notes.topic_id.clone(), notes)).collect(),
            acls,
        })
    }

    /// `None` unless the topic is mirrored.
    pub(crate) fn progress(&self, topic: TopicId) -> Option<&v1::MirrorProgress> {
        self.progress.get(&topic.0[..])
    }

    pub(crate) fn of(&self, topic_id: &[u8]) -> Option<&MirrorNotes> {
        self.notes.get(topic_id)
    }

    pub(crate) fn flaws(&self, id: PartitionId) -> impl Iterator<Item = &CopyFlaw> {
        let all = self.of(&id.topic_id.0).map_or(&[][..], |notes| &notes.flaws);
        all[all.partition_point(|flaw| flaw.partition < id.index)..]
            .iter()
            .take_while(move |flaw| flaw.partition == id.index)
    }

    pub(crate) fn flaw(&self, id: PartitionId, kind: FlawKind) -> Option<&CopyFlaw> {
        self.flaws(id).find(|flaw| flaw.kind() == kind)
    }

    /// The last accounts of all running mirrors.
    pub(crate) fn reported_shortfalls(&self) -> impl Iterator<Item = &v1::MirrorShortfall> {
        self.notes.values().flat_map(|notes| &notes.account).flat_map(|account| &account.shortfalls)
    }

    /// `None` if no mirror has copied the ACLs of this source.
    pub(crate) fn copied_acls(&self, source: &Layout) -> Option<&[u64]> {
        self.acls.iter().find(|acls| acls.source_cluster == source.cluster_id).map(|acls| &acls.copied[..])
    }
}

pub(crate) fn of_topic(topic: TopicId) -> MirrorNotes {
    MirrorNotes { topic_id: topic.to_bytes(), ..MirrorNotes::default() }
}

pub(crate) fn of_flaw(id: PartitionId, kind: FlawKind, offsets: std::ops::Range<u64>) -> MirrorNotes {
    let flaw = CopyFlaw { partition: id.index, kind: kind.into(), from: offsets.start, to: offsets.end };
    MirrorNotes { flaws: vec![flaw], ..of_topic(id.topic_id) }
}

pub(crate) async fn store(client: &Client, mut all: Vec<MirrorNotes>) -> Result<(), AdminError> {
    while !all.is_empty() {
        let mut bytes = 0;
        let fitting = all.iter().take_while(|notes| {
            bytes += notes.encoded_len();
            bytes <= REQUEST_BYTES
        });
        let count = fitting.count().max(1);
        let request = v1::ChangeMirrorsRequest { notes: all.drain(..count).collect(), ..Default::default() };
        Box::pin(MirrorCalls(client).change(request)).await?;
    }
    Ok(())
}
