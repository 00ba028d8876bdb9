//! `mirror recopy`: makes way for a fresh copy, and first saves the records that only this side has.

use plimsoll_client::{ConsumedRecord, Delivery, OnPressure, Producer, TopicSettings};
use plimsoll_proto::batch::Record;
use plimsoll_proto::ids::{LeaderEpoch, PartitionId, TopicId};
use plimsoll_proto::protection;
use plimsoll_proto::v1::{TopicConfig, TopicInfo};
use serde::Serialize;

use crate::account::SourceView;
use crate::records::{self, BothSides, OurReader, ReadError};
use crate::source::SourceTopic;
use crate::topics::{self, Pair};
use crate::{Mirror, MirrorError};

const SUFFIX: &str = ".only-here";
const FETCH_BYTES: i32 = 1 << 20;
/// Most saved records whose acknowledgement is not checked yet.
const IN_FLIGHT: usize = 10_000;

/// The fate of the records that only this side has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OwnRecords {
    /// They go into a new topic.
    Save,
    /// They are deleted.
    Discard,
}

/// A topic that [`Mirror::recopy`] has deleted here, or would delete.
#[derive(Debug, Serialize)]
pub struct Recopied {
    /// Its name.
    pub topic: String,
    /// Number of its records that the source does not have at the same offset.
    pub only_here: u64,
    /// The new topic with these records. `None` if there are none, or if they are discarded.
    pub saved_in: Option<String>,
}

pub(crate) async fn recopy(
    mirror: &Mirror,
    own: OwnRecords,
    dry_run: bool,
) -> Result<Vec<Recopied>, MirrorError> {
    let layout = SourceView::read_layout(mirror).await?;
    let image = mirror.client.metadata();
    let chosen = image.topics.iter().filter(|(_, topic)| mirror.selection.has(&topic.name));
    let chosen: Vec<_> =
        chosen.filter_map(|(id, ours)| Some((*id, ours, layout.topics.get(&ours.name)?))).collect();
    if chosen.is_empty() {
        return Err(MirrorError::Short(vec![
            "both sides have none of the chosen topics in common".to_owned(),
        ]));
    }
    for (_, ours, _) in &chosen {
        protection::allow_deletion(&ours.name, &ours.config.unwrap_or_default())
            .map_err(|detail| MirrorError::Short(vec![detail.message]))?;
    }
    let mut all = Vec::new();
    for (id, ours, theirs) in chosen {
        let mut saver = Saver::new(mirror, ours, own == OwnRecords::Save && !dry_run);
        if let Err(error) = Box::pin(replace(mirror, (id, ours), theirs, &mut saver, dry_run)).await {
            let mut lines: Vec<String> =
                all.iter().map(|done: &Recopied| format!("{}: done", done.topic)).collect();
            lines.push(format!("{}: it is not deleted: {error}", ours.name));
            return Err(MirrorError::Short(lines));
        }
        let saved_in = Some(saver.name).filter(|_| own == OwnRecords::Save && saver.count > 0);
        all.push(Recopied { topic: ours.name.clone(), only_here: saver.count, saved_in });
    }
    Ok(all)
}

async fn replace(
    mirror: &Mirror,
    (topic_id, ours): (TopicId, &TopicInfo),
    theirs: &SourceTopic,
    saver: &mut Saver<'_>,
    dry_run: bool,
) -> Result<(), ReadError> {
    let pairs: Vec<Pair> = topics::pairs(topic_id, ours, theirs).collect();
    let mut ends = Vec::new();
    for id in ours.partitions.iter().map(|info| PartitionId { topic_id, index: info.index }) {
        let before = Box::pin(mirror.client.partition_ends(id, None)).await?;
        match pairs.get(id.index as usize) {
            Some(pair) => Box::pin(save_differing(mirror, pair, before.log_start, saver)).await?,
            None => {
                let mut reader = OurReader::open(mirror, &ours.name, id.index, before.log_start).await?;
                while let Some(record) = reader.next().await? {
                    saver.take(id.index, record).await?;
                }
            }
        }
        ends.push((id, before.log_end));
    }
    saver.confirm().await?;
    if dry_run {
        return Ok(());
    }
    // A mirror appends only records that the source has.
    for (id, end) in ends.into_iter().filter(|_| !ours.is_mirrored()) {
        if Box::pin(mirror.client.partition_ends(id, None)).await?.log_end != end {
            return Err("a producer still writes to it here; stop that producer first".into());
        }
    }
    Ok(mirror.client.admin().delete_topic(ours.name.clone()).await?)
}

async fn save_differing(
    mirror: &Mirror,
    pair: &Pair,
    our_start: u64,
    saver: &mut Saver<'_>,
) -> Result<(), ReadError> {
    let our_end = Box::pin(mirror.client.partition_ends(pair.id, None)).await?.high_watermark;
    let (pair, theirs) = Box::pin(records::locate(mirror, pair, true)).await?;
    let range = theirs.start.max(our_start)..theirs.stable.min(our_end);
    let mut both = BothSides::open(mirror, &pair, range, our_start, FETCH_BYTES).await?;
    while let Some(at) = both.next().await? {
        if let Some(ours) = at.ours.filter(|ours| at.theirs.as_ref() != Some(ours)) {
            saver.take(pair.id.index, ours).await?;
        }
    }
    Ok(())
}

/// Counts records, and writes them to a new topic that has no limits.
struct Saver<'a> {
    mirror: &'a Mirror,
    name: String,
    /// `None` if the records are only counted.
    config: Option<TopicConfig>,
    producer: Option<Producer>,
    unconfirmed: Vec<Delivery>,
    count: u64,
}

impl<'a> Saver<'a> {
    fn new(mirror: &'a Mirror, topic: &TopicInfo, writes: bool) -> Self {
        let image = mirror.client.metadata();
        // The name of a topic has at most 249 letters.
        let stem = format!("{:.230}{SUFFIX}", topic.name);
        let mut names =
            (1..).map(|number| if number == 1 { stem.clone() } else { format!("{stem}-{number}") });
        let name = names.find(|name| image.topic_by_name(name).is_none()).expect("the numbers do not end");
        let unlimited = TopicSettings::new()
            .retention(None)
            .retention_bytes(None)
            .retention_topic_bytes(None)
            .timestamp_after_max(None);
        let TopicConfig { partitions, batch_bytes_max, .. } = topic.config.unwrap_or_default();
        let config =
            TopicConfig { partitions, batch_bytes_max, ..unlimited.on_pressure(OnPressure::Refuse).build() };
        Self {
            mirror,
            name,
            config: writes.then_some(config),
            producer: None,
            unconfirmed: Vec::new(),
            count: 0,
        }
    }

    async fn take(&mut self, partition: u32, record: Record) -> Result<(), ReadError> {
        self.count += 1;
        let Some(config) = self.config else { return Ok(()) };
        let producer = match &mut self.producer {
            Some(producer) => producer,
            None => {
                let client = &self.mirror.client;
                Box::pin(client.admin().create_topic(self.name.clone(), config)).await?;
                self.producer.insert(Box::pin(client.producer(self.name.clone()).build()).await?)
            }
        };
        let copy = ConsumedRecord {
            partition,
            offset: record.offset,
            key: record.key,
            value: record.value,
            headers: record.headers.into_iter().map(|header| (header.key, header.value)).collect(),
            timestamp_ms: record.timestamp_ms,
            leader_epoch: LeaderEpoch(0),
        };
        self.unconfirmed.push(producer.send_copy(&copy).await?);
        if self.unconfirmed.len() >= IN_FLIGHT { self.confirm().await } else { Ok(()) }
    }

    async fn confirm(&mut self) -> Result<(), ReadError> {
        for delivery in std::mem::take(&mut self.unconfirmed) {
            delivery.await?;
        }
        Ok(())
    }
}
