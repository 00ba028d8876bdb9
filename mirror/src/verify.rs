//! `mirror verify`: reads both sides, and compares them record by record.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use plimsoll_client::{Consumer, OnTrimmed, StartAt};
use plimsoll_proto::batch::{self, Limits, Record, RecordHeader};
use plimsoll_proto::ids::Offset;
use serde::Serialize;

use crate::source::Connection;
use crate::source::logs::{self, Ends};
use crate::topics::{self, Pair, TAKEN};
use crate::{Mirror, MirrorError, rewrite};

const AT_ONCE: usize = 8;
const FETCH_BYTES: i32 = 1 << 20;
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The result of [`Mirror::verify`].
#[derive(Debug, Default, Serialize)]
pub struct Verification {
    /// Partitions without a difference.
    pub partitions: usize,
    /// Records that are equal on both sides.
    pub records: u64,
    /// Offsets of the source behind the end of the copy.
    pub not_copied: u64,
    /// Offsets that the source still has, but that this cluster has deleted.
    pub deleted_here: u64,
    /// The first difference of each partition, or the reason why it could not be compared.
    pub differences: Vec<String>,
}

type Difference = Box<dyn std::error::Error + Send + Sync>;

pub(crate) async fn verify(mirror: &Mirror) -> Result<Verification, MirrorError> {
    let (found, mut all) = (topics::compare(mirror, &mirror.source.layout().await?), Verification::default());
    all.differences
        .extend(found.missing.iter().map(|name| format!("{name}: it is not here, or lacks partitions")));
    all.differences
        .extend(found.taken.iter().map(|name| format!("{name}: {TAKEN}")).chain(found.orphans.into_values()));
    let mut checks = Vec::new();
    for pair in found.mirrored.into_iter().chain(found.promoted) {
        checks.push(async move {
            Box::pin(partition(mirror, &pair)).await.map_err(|why| format!("{pair}: {why}"))
        });
    }
    for result in stream::iter(checks).buffer_unordered(AT_ONCE).collect::<Vec<_>>().await {
        let one =
            result.unwrap_or_else(|why| Verification { differences: vec![why], ..Verification::default() });
        all.partitions += one.partitions;
        all.records += one.records;
        all.not_copied = all.not_copied.saturating_add(one.not_copied);
        all.deleted_here = all.deleted_here.saturating_add(one.deleted_here);
        all.differences.extend(one.differences);
    }
    all.differences.sort();
    Ok(all)
}

async fn ends_of(mirror: &Mirror, pair: &Pair) -> Result<Ends, Difference> {
    Ok(logs::ends(&mirror.source, std::slice::from_ref(pair)).await[&pair.id].clone()?)
}

async fn partition(mirror: &Mirror, pair: &Pair) -> Result<Verification, Difference> {
    let (ours, theirs) = (mirror.client.partition_ends(pair.id, None).await?, ends_of(mirror, pair).await?);
    if ours.high_watermark > theirs.end
        && plimsoll_proto::mirror::is_mirrored(&mirror.client.metadata(), pair.id.topic_id)
    {
        return Err(
            format!("the copy ends at {}, but the source at {}", ours.high_watermark, theirs.end).into()
        );
    }
    let (from, to) = (ours.log_start.max(theirs.start), ours.high_watermark.min(theirs.stable));
    Ok(Verification {
        partitions: 1,
        records: if from < to { compare(mirror, pair, from, to).await? } else { 0 },
        not_copied: theirs.end.saturating_sub(ours.high_watermark.max(theirs.start)),
        deleted_here: ours.log_start.min(theirs.end).saturating_sub(theirs.start),
        differences: Vec::new(),
    })
}

/// Each side cleans at its own pace. So in a compacted topic, only the last value of each key must be on both.
async fn compare(mirror: &Mirror, pair: &Pair, from: u64, to: u64) -> Result<u64, Difference> {
    let reader = mirror
        .client
        .consumer(pair.name.as_str())
        .partitions([pair.id.index])
        .read_committed()
        .on_trimmed(OnTrimmed::Fail);
    let mut ours = Box::pin(reader.start(StartAt::Offset(Offset::new(from)?)).until_end().build()).await?;
    let connection = mirror.source.connect(&pair.leader.address).await?;
    let mut theirs =
        SourceReader { mirror, pair, connection, next: from, batches: VecDeque::new(), records: None };
    // The offset of the last value on each side, by a hash of the key.
    let (mut values, hasher, mut equal) =
        (BTreeMap::<u64, [Option<Offset>; 2]>::new(), RandomState::new(), 0);
    let mut heads = [theirs.next_before(to).await?, next_here(&mut ours).await?];
    while let Some(offset) =
        heads.iter().flatten().map(|record| record.offset).min().filter(|it| it.get() < to)
    {
        let both = heads.each_mut().map(|head| head.take_if(|record| record.offset == offset));
        match &both {
            [Some(one), Some(other)] if one == other => equal += 1,
            [Some(_), Some(_)] => return Err(format!("the records at offset {offset} differ").into()),
            _ if pair.keeps.tombstones_ms.is_some() => {}
            [Some(_), None] => return Err(format!("only the source has a record at offset {offset}").into()),
            [None, _] => return Err(format!("only the copy has a record at offset {offset}").into()),
        }
        for (side, record) in both.into_iter().enumerate() {
            let Some(record) = record else { continue };
            if pair.keeps.tombstones_ms.is_some() && record.key.is_some() {
                values.entry(hasher.hash_one(&record.key)).or_default()[side] = record.value.map(|_| offset);
            }
            heads[side] =
                if side == 0 { theirs.next_before(to).await? } else { next_here(&mut ours).await? };
        }
    }
    values.retain(|_, [one, other]| one != other);
    // A later record may have replaced the value that one side lacks.
    let end = if values.is_empty() { to } else { ends_of(mirror, pair).await?.stable };
    while !values.is_empty() {
        heads.iter().flatten().for_each(|record| _ = values.remove(&hasher.hash_one(&record.key)));
        heads = [theirs.next_before(end).await?, next_here(&mut ours).await?];
        if heads == [None, None]
            && let Some(offset) = values.values().flatten().flatten().min()
        {
            return Err(format!(
                "the key of the record at offset {offset} has another last value on the other side"
            )
            .into());
        }
    }
    Ok(equal)
}

async fn next_here(consumer: &mut Consumer) -> Result<Option<Record>, Difference> {
    Ok(consumer.next().await.transpose()?.map(|it| Record {
        offset: it.offset,
        timestamp_ms: it.timestamp_ms,
        key: it.key,
        value: it.value,
        headers: it.headers.into_iter().map(|(key, value)| RecordHeader { key, value }).collect(),
    }))
}

struct SourceReader<'a> {
    mirror: &'a Mirror,
    pair: &'a Pair,
    connection: Connection,
    next: u64,
    batches: VecDeque<Bytes>,
    records: Option<batch::Records>,
}

impl SourceReader<'_> {
    /// The next committed record. It fetches only before `end`, but may have fetched more.
    async fn next_before(&mut self, end: u64) -> Result<Option<Record>, Difference> {
        loop {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next) {
                return Ok(Some(record?));
            }
            match self.batches.pop_front() {
                Some(bytes) => self.records = Some(batch::records(&bytes, &Limits::REPLICA)?),
                None if self.next >= end => return Ok(None),
                None => Box::pin(self.fetch()).await?,
            }
        }
    }

    async fn fetch(&mut self) -> Result<(), Difference> {
        let (clock, from) = (&self.mirror.host.clock, self.next);
        let deadline = clock.now() + SILENCE_MAX;
        while self.next == from {
            if clock.now() > deadline {
                return Err(format!("the source sends nothing for offset {from}").into());
            }
            for answer in
                logs::fetch(&self.mirror.source, &mut self.connection, &[(self.pair, from)], FETCH_BYTES)
                    .await?
                    .0
                    .into_values()
            {
                let rewritten = rewrite::rewrite(&answer?, from, u64::MAX)?;
                let batches = rewritten.runs.iter().flat_map(batch::iter_batches).flatten();
                self.batches.extend(batches.filter(|(header, _)| !header.control).map(|(_, bytes)| bytes));
                self.next = rewritten.end;
            }
        }
        Ok(())
    }
}
