//! `mirror recopy`: makes way for a fresh copy. It first hands out all records behind the point at which the two sides parted.
//!
//! | the topic here | the point |
//! |---|---|
//! | is a promoted copy of the source | our notes have it |
//! | is the original of a promoted topic in the source | the source tells it, as [`PARTED_AT`] |
//! | is a copy that has diverged | the first offset that the source has lost |
//! | is a copy that has not diverged | its end |
//! | is any other topic | unknown, so all records count |

use std::collections::VecDeque;

use plimsoll_client::ConsumedRecord;
use plimsoll_client::mirrors::MirrorCalls;
use plimsoll_proto::ids::{PartitionId, TopicId};
use plimsoll_proto::mirror::PARTED_AT;
use plimsoll_proto::protection;
use plimsoll_proto::v1::{self, FlawKind, ListOffsetsResponse, TopicInfo};

use crate::account::SourceView;
use crate::error::Trouble;
use crate::notes::StoredNotes;
use crate::records::{self, OurReader, ReadError, Tail};
use crate::source::{Layout, catalog};
use crate::standing::{self, Depth};
use crate::topics::{self, Pair};
use crate::{Mirror, MirrorError};

/// A topic that must go, with the records of which it may have the only copy.
pub struct OwnRecords {
    /// Its name.
    pub topic: String,
    /// Its id.
    pub topic_id: TopicId,
    /// Its number of partitions.
    pub partitions: u32,
    mirror: Mirror,
    /// The ends that the records reach to. `None` for a mirrored topic, which only gets records of its source.
    ends: Option<Vec<u64>>,
    /// The partitions that are not read to their end yet, with their first offset.
    unread: VecDeque<(PartitionId, u64)>,
    reader: Option<OurReader>,
}

/// The offset at which the two sides of a partition have parted.
#[derive(Clone, Copy)]
enum Parting {
    Never,
    /// A promotion has stored it. Unknown counts as 0.
    At(u64),
    /// The source may have lost earlier records, too.
    AtOrBefore(u64),
}

/// Checks all chosen topics, and changes nothing.
pub(crate) async fn own_records(mirror: &Mirror) -> Result<Vec<OwnRecords>, MirrorError> {
    // A missing permission ends the command at once.
    MirrorCalls(&mirror.client).change(v1::ChangeMirrorsRequest::default()).await?;
    let layout = SourceView::read_layout(mirror).await?;
    let notes = StoredNotes::read(&mirror.client).await?;
    let image = mirror.client.metadata();
    let mut all = Vec::new();
    for (id, ours) in image.topics.iter() {
        if mirror.selection.has(&ours.name) && layout.topics.contains_key(&ours.name) {
            all.push(Box::pin(OwnRecords::find(mirror, &layout, &notes, *id, ours)).await?);
        }
    }
    if all.is_empty() {
        return Err(MirrorError::Short(vec![
            "both sides have none of the chosen topics in common".to_owned(),
        ]));
    }
    Ok(all)
}

fn not_deleted(topic: &str, why: impl std::fmt::Display) -> MirrorError {
    MirrorError::Short(vec![format!("{topic}: it is not deleted: {why}")])
}

async fn our_ends(mirror: &Mirror, topic_id: TopicId) -> Result<Vec<ListOffsetsResponse>, MirrorError> {
    let image = mirror.client.metadata();
    let mut all = Vec::new();
    for info in image.topics.get(&topic_id).map_or(&[][..], |topic| &topic.partitions) {
        all.push(
            Box::pin(mirror.client.partition_ends(PartitionId { topic_id, index: info.index }, None)).await?,
        );
    }
    Ok(all)
}

impl OwnRecords {
    async fn find(
        mirror: &Mirror,
        layout: &Layout,
        notes: &StoredNotes,
        topic_id: TopicId,
        ours: &TopicInfo,
    ) -> Result<Self, MirrorError> {
        let name = &ours.name;
        protection::allow_deletion(name, &ours.config.unwrap_or_default())
            .map_err(|detail| MirrorError::Short(vec![detail.message]))?;
        let pairs: Vec<Pair> = topics::pairs(topic_id, ours, &layout.topics[name]).collect();
        let partings = partings(mirror, layout, notes, topic_id, ours, &pairs).await?;
        let ends = our_ends(mirror, topic_id).await?;
        let mut unread = VecDeque::new();
        for (index, log) in (0_u32..).zip(&ends) {
            // No reader of committed records gets past an open transaction.
            let readable_to = log.last_stable_offset.unwrap_or(log.high_watermark);
            if readable_to < log.log_end && !ours.is_mirrored() {
                let why = format!(
                    "partition {index} has an open transaction or a running producer at offset {readable_to}; wait for its end, or see `plimsoll transaction list` and `plimsoll transaction abort`"
                );
                return Err(not_deleted(name, why));
            }
            let from = match pairs.get(index as usize).zip(partings.get(index as usize)) {
                Some((pair, parting)) => Box::pin(first_own(mirror, pair, *parting, log))
                    .await
                    .map_err(|why| not_deleted(name, why))?,
                None => 0,
            };
            if from.max(log.log_start) < log.log_end {
                unread.push_back((PartitionId { topic_id, index }, from));
            }
        }
        Ok(Self {
            topic: name.clone(),
            topic_id,
            partitions: ends.len().try_into().unwrap_or(u32::MAX),
            mirror: mirror.clone(),
            ends: (!ours.is_mirrored()).then(|| ends.iter().map(|log| log.log_end).collect()),
            unread,
            reader: None,
        })
    }

    /// True if no record is left to read.
    pub fn is_empty(&self) -> bool {
        self.unread.is_empty()
    }

    /// The next committed record. After an error, drop this.
    ///
    /// # Errors
    /// [`MirrorError::Short`] if a partition can't be read whole.
    pub async fn next(&mut self) -> Result<Option<ConsumedRecord>, MirrorError> {
        self.read().await.map_err(|why| not_deleted(&self.topic, why))
    }

    async fn read(&mut self) -> Result<Option<ConsumedRecord>, ReadError> {
        let Mirror { host, client, .. } = &self.mirror;
        while let Some((id, from)) = self.unread.front().copied() {
            let reader = match &mut self.reader {
                Some(reader) => reader,
                None => {
                    let from = from.max(Box::pin(client.partition_ends(id, None)).await?.log_start);
                    self.reader.insert(OurReader::open(host, client, &self.topic, id.index, from).await?)
                }
            };
            if let Some(record) = reader.next_consumed().await? {
                return Ok(Some(record));
            }
            self.reader = None;
            self.unread.pop_front();
        }
        Ok(None)
    }

    /// Deletes the topic, with the offsets of its groups. Read all records first, and keep them safe.
    ///
    /// # Errors
    /// [`MirrorError::Short`] if the topic has records that the caller has not read.
    pub async fn delete_topic(self, dry_run: bool) -> Result<(), MirrorError> {
        let now: Vec<u64> =
            our_ends(&self.mirror, self.topic_id).await?.iter().map(|log| log.log_end).collect();
        if !self.is_empty() || self.ends.is_some_and(|before| before != now) {
            return Err(not_deleted(
                &self.topic,
                "it has got further records; stop its producers here first",
            ));
        }
        if !dry_run {
            self.mirror.client.admin().delete_topic(self.topic).await?;
        }
        Ok(())
    }
}

/// By partition. Those that are left out are unknown.
async fn partings(
    mirror: &Mirror,
    layout: &Layout,
    notes: &StoredNotes,
    topic_id: TopicId,
    ours: &TopicInfo,
    pairs: &[Pair],
) -> Result<Vec<Parting>, MirrorError> {
    if !topics::is_copy_of(ours, layout, &layout.topics[&ours.name]) {
        let names = [ours.name.clone()];
        let told =
            catalog::settings(&mirror.source, layout, &names, Some(PARTED_AT)).await?.remove(&ours.name);
        let origin = format!("{} {topic_id} ", mirror.client.cluster_id());
        let told = told.transpose()?.unwrap_or_default();
        let offsets = told.iter().find_map(|it| it.value.strip_prefix(&origin)).unwrap_or_default();
        return Ok(offsets.split(' ').map(|offset| Parting::At(offset.parse().unwrap_or(0))).collect());
    }
    if !ours.is_mirrored() {
        let stored = notes.of(&ours.topic_id).map(v1::MirrorNotes::parting_offsets);
        return Ok(stored.into_iter().flatten().map(Parting::At).collect());
    }
    let (standings, _) = standing::find(mirror, pairs, Depth::LastRecords).await?;
    let of = |pair: &Pair| match &standings[&pair.id] {
        Ok(_) => Ok(Parting::Never),
        Err(Trouble::Diverged(_, lost)) => Ok(Parting::AtOrBefore(lost.start)),
        Err(Trouble::Stop(_)) => {
            Ok(Parting::AtOrBefore(notes.flaw(pair.id, FlawKind::Diverged).map_or(0, |it| it.from)))
        }
        Err(trouble) => Err(not_deleted(&ours.name, trouble)),
    };
    pairs.iter().map(of).collect()
}

/// The first offset to keep. Either side may have lost its tail since the point was stored, so the records before it are compared.
async fn first_own(
    mirror: &Mirror,
    pair: &Pair,
    parting: Parting,
    ours: &ListOffsetsResponse,
) -> Result<u64, ReadError> {
    let (point, is_exact) = match parting {
        Parting::Never => return Ok(u64::MAX),
        Parting::At(point) => (point, true),
        Parting::AtOrBefore(point) => (point, false),
    };
    let (pair, theirs) = records::locate(mirror, pair, false).await?;
    let common = theirs.start.max(ours.log_start)..point.min(theirs.stable).min(ours.high_watermark);
    Ok(match records::compare_tail(mirror, &pair, common.clone()).await? {
        Tail::Equal => common.end,
        Tail::Unknown if is_exact && common.end == point => point,
        Tail::Unknown | Tail::DiffersAt(_) => 0,
    })
}
