//! Reads a partition on both sides, offset by offset.

use std::collections::VecDeque;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use plimsoll_client::{Client, ConsumedRecord, Consumer, OnTrimmed, StartAt};
use plimsoll_host::{Clock, Host};
use plimsoll_proto::batch::{self, Limits, Record, RecordHeader};
use plimsoll_proto::ids::Offset;

use crate::source::logs::{self, Ends, FetchSize};
use crate::topics::Pair;
use crate::{Mirror, rewrite};

const SILENCE_MAX: Duration = Duration::from_secs(30);
/// The last offsets that are compared. Some of them may be markers or gaps.
const TAIL_OFFSETS: u64 = 8;
const TAIL_BYTES: i32 = 64 << 10;
/// For a reader of whole logs.
pub(crate) const FETCH_BYTES: i32 = 1 << 20;

/// The reason why a side can't be read now. It is never a difference.
pub(crate) type ReadError = Box<dyn std::error::Error + Send + Sync>;

/// The records at one offset. At least one side has one.
pub(crate) struct AtOffset {
    pub(crate) offset: u64,
    pub(crate) theirs: Option<Record>,
    pub(crate) ours: Option<Record>,
}

/// The committed records of both sides. After an error, it must be dropped.
pub(crate) struct BothSides<'a> {
    theirs: SourceReader<'a>,
    ours: OurReader,
    their_next: Option<Record>,
    our_next: Option<Record>,
}

impl<'a> BothSides<'a> {
    /// Reads the source in `theirs`, and our log from `our_start` to its end. A fetch gets at most `fetch_bytes`.
    pub(crate) async fn open(
        mirror: &'a Mirror,
        pair: &'a Pair,
        theirs: Range<u64>,
        our_start: u64,
        fetch_bytes: i32,
    ) -> Result<Self, ReadError> {
        let ours =
            OurReader::open(&mirror.host, &mirror.client, &pair.name, pair.id.index, our_start).await?;
        let theirs = SourceReader::new(mirror, pair, theirs, fetch_bytes);
        Ok(Self { theirs, ours, their_next: None, our_next: None })
    }

    pub(crate) async fn next(&mut self) -> Result<Option<AtOffset>, ReadError> {
        if self.their_next.is_none() {
            self.their_next = self.theirs.next().await?;
        }
        if self.our_next.is_none() {
            self.our_next = self.ours.next().await?;
        }
        let Some(offset) = self.their_next.iter().chain(&self.our_next).map(|record| record.offset).min()
        else {
            return Ok(None);
        };
        Ok(Some(AtOffset {
            offset: offset.get(),
            theirs: self.their_next.take_if(|record| record.offset == offset),
            ours: self.our_next.take_if(|record| record.offset == offset),
        }))
    }
}

/// The result of [`compare_tail`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    Equal,
    /// No offset has a record on both sides. Cleaning may have removed them.
    Unknown,
    DiffersAt(u64),
}

/// Compares the last records in a range that both sides have.
pub(crate) async fn compare_tail(
    mirror: &Mirror,
    pair: &Pair,
    common: Range<u64>,
) -> Result<Tail, ReadError> {
    let from = common.end.saturating_sub(TAIL_OFFSETS).max(common.start);
    let mut tail = Tail::Unknown;
    if from >= common.end {
        return Ok(tail);
    }
    let mut both = BothSides::open(mirror, pair, from..common.end, from, TAIL_BYTES).await?;
    while let Some(at) = both.next().await?.filter(|at| at.offset < common.end) {
        match at.theirs.zip(at.ours) {
            Some((one, other)) if one != other => return Ok(Tail::DiffersAt(at.offset)),
            Some(_) => tail = Tail::Equal,
            None => {}
        }
    }
    Ok(tail)
}

/// The present leader and the ends of a partition in the source.
pub(crate) async fn locate(mirror: &Mirror, pair: &Pair, is_retry: bool) -> Result<(Pair, Ends), ReadError> {
    let mut pair = pair.clone();
    if is_retry {
        let layout = mirror.source.layout().await?;
        let topic = layout.topics.get(pair.name.as_str()).filter(|topic| topic.id == pair.source_id);
        let leader = topic.and_then(|topic| topic.leaders.get(pair.id.index as usize));
        pair.leader = leader.ok_or("the source does not show the partition")?.clone();
    }
    let ends = logs::ends(&mirror.source, std::slice::from_ref(&pair)).await[&pair.id].clone()?;
    Ok((pair, ends))
}

/// The committed records of one of our partitions, up to its present end.
pub(crate) struct OurReader {
    clock: Clock,
    /// `None` at the end.
    consumer: Option<Box<Consumer>>,
}

impl OurReader {
    pub(crate) async fn open(
        host: &Host,
        client: &Client,
        topic: &str,
        index: u32,
        from: u64,
    ) -> Result<Self, ReadError> {
        let reader = client.consumer(topic).partitions([index]).read_committed().on_trimmed(OnTrimmed::Fail);
        let building = Box::pin(reader.start(StartAt::Offset(Offset::new(from)?)).until_fixed_end().build());
        let consumer = host.clock.timeout(SILENCE_MAX, building).await.or(Err(SILENT))??;
        Ok(Self { clock: host.clock.clone(), consumer: Some(Box::new(consumer)) })
    }

    pub(crate) async fn next_consumed(&mut self) -> Result<Option<ConsumedRecord>, ReadError> {
        let Some(consumer) = &mut self.consumer else { return Ok(None) };
        let record = self.clock.timeout(SILENCE_MAX, consumer.next()).await.or(Err(SILENT))?.transpose()?;
        if record.is_none() {
            self.consumer = None;
        }
        Ok(record)
    }

    /// As the records of the source.
    pub(crate) async fn next(&mut self) -> Result<Option<Record>, ReadError> {
        Ok(self.next_consumed().await?.map(|record| Record {
            offset: record.offset,
            timestamp_ms: record.timestamp_ms,
            key: record.key,
            value: record.value,
            headers: record.headers.into_iter().map(|(key, value)| RecordHeader { key, value }).collect(),
        }))
    }
}

const SILENT: &str = "its leader here does not answer";

/// The committed records of a partition in the source.
pub(crate) struct SourceReader<'a> {
    mirror: &'a Mirror,
    pair: &'a Pair,
    next: u64,
    end: u64,
    fetch_bytes: i32,
    batches: VecDeque<Bytes>,
    records: Option<batch::Records>,
}

impl<'a> SourceReader<'a> {
    pub(crate) fn new(mirror: &'a Mirror, pair: &'a Pair, offsets: Range<u64>, fetch_bytes: i32) -> Self {
        Self {
            mirror,
            pair,
            next: offsets.start,
            end: offsets.end,
            fetch_bytes,
            batches: VecDeque::new(),
            records: None,
        }
    }

    /// It fetches only before `end`, but may have fetched more.
    pub(crate) async fn next(&mut self) -> Result<Option<Record>, ReadError> {
        loop {
            if let Some(record) = self.records.as_mut().and_then(Iterator::next) {
                return Ok(Some(record?));
            }
            match self.batches.pop_front() {
                Some(bytes) => self.records = Some(batch::records(&bytes, &Limits::REPLICA)?),
                None if self.next >= self.end => return Ok(None),
                None => Box::pin(self.fetch()).await?,
            }
        }
    }

    async fn fetch(&mut self) -> Result<(), ReadError> {
        let Mirror { host, source, .. } = self.mirror;
        let from = self.next;
        let mut connection = source.take(&self.pair.leader.address).await?;
        let mut deadline = host.clock.now() + SILENCE_MAX;
        while self.next == from {
            if host.clock.now() > deadline {
                return Err(format!("the source sends nothing for offset {from}").into());
            }
            let size = FetchSize::at_once(self.fetch_bytes);
            let (answers, _share) = logs::fetch(source, &mut connection, &[(self.pair, from)], size).await?;
            deadline += connection.throttled_for();
            for answer in answers.into_values() {
                let rewritten = rewrite::rewrite(&answer?, from, u64::MAX)?;
                let batches = rewritten.runs.iter().flat_map(batch::iter_batches).flatten();
                self.batches.extend(batches.filter(|(header, _)| !header.control).map(|(_, bytes)| bytes));
                self.next = rewritten.end;
            }
        }
        source.give_back(connection);
        Ok(())
    }
}
