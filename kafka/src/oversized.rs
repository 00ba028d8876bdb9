//! Reads a Produce request that is larger than the memory for one request.
//!
//! A closed connection would make the client send the same request again until its time-out. So the node reads it to the end,
//! and keeps only the header of each batch that does not fit. The result is a smaller request of the same version. The usual
//! checks then refuse these batches, and accept the others.

use std::time::Duration;

use bytes::{BufMut as _, Bytes};
use kafka_protocol::messages::ApiKey;
use plimsoll_host::Clock;
use plimsoll_host::memory::Arrival;
use plimsoll_proto::batch::HEADER_BYTES;
use plimsoll_proto::numbers::saturate;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::connection::{Ended, STEP, STEP_MAX, TRANSFER_MAX};
use crate::wire;

/// Largest request that gets an answer, in bytes. librdkafka sends no larger one.
pub(crate) const BYTES_MAX: u32 = 1 << 30;
/// Part of the smaller request that batches leave free for names, numbers and headers.
const RESERVED_BYTES: usize = 2 << 20;
/// First version with compact lengths and tagged fields.
const COMPACT: i16 = 9;

/// Reads the `bytes` of a request that follow its length, and keeps at most `kept_max` of them.
pub(crate) async fn arrive(
    clock: &Clock,
    read: &mut (impl AsyncRead + Unpin),
    bytes: usize,
    kept_max: usize,
    memory: &mut Arrival,
) -> Result<Bytes, Ended> {
    let mut shrinker = Shrinker {
        clock,
        read,
        memory,
        bytes,
        unread: bytes,
        time_left: TRANSFER_MAX,
        compact: false,
        kept: Vec::new(),
        kept_max,
    };
    shrinker.request().await?;
    Ok(shrinker.kept.into())
}

struct Shrinker<'a, R> {
    clock: &'a Clock,
    read: &'a mut R,
    memory: &'a mut Arrival,
    bytes: usize,
    unread: usize,
    time_left: Duration,
    compact: bool,
    kept: Vec<u8>,
    kept_max: usize,
}

impl<R: AsyncRead + Unpin> Shrinker<'_, R> {
    async fn request(&mut self) -> Result<(), Ended> {
        let (key, version) = (self.number(2).await?, self.number(2).await?);
        if key != ApiKey::Produce as i32 {
            return Err(self.refusal());
        }
        // The correlation id and the client id, which is never compact.
        self.keep(4).await?;
        self.text().await?;
        self.compact = version >= COMPACT.into();
        self.tags().await?;
        // The transactional id, the acks and the time-out.
        self.text().await?;
        self.keep(6).await?;
        for _ in 0..self.length(4).await? {
            if version >= wire::PRODUCE_IDS.into() {
                self.keep(size_of::<uuid::Uuid>()).await?
            } else {
                self.text().await?
            }
            for _ in 0..self.length(4).await? {
                self.keep(4).await?;
                self.batch().await?;
                self.tags().await?;
            }
            self.tags().await?;
        }
        self.keep(self.unread).await
    }

    async fn batch(&mut self) -> Result<(), Ended> {
        let at = self.kept.len();
        let length = self.length(4).await?;
        if length <= HEADER_BYTES || length + RESERVED_BYTES <= self.room() {
            return self.keep(length).await;
        }
        self.kept.truncate(at);
        let header = u8::try_from(HEADER_BYTES).expect("61");
        if self.compact {
            self.kept.put_u8(header + 1)
        } else {
            self.kept.put_u32(header.into())
        }
        self.keep(HEADER_BYTES).await?;
        let (end, mut dropped) = (self.kept.len(), HEADER_BYTES);
        while dropped < length {
            let step = STEP.min(length - dropped);
            self.fill(step).await?;
            self.kept.truncate(end);
            dropped += step;
        }
        Ok(())
    }

    async fn text(&mut self) -> Result<(), Ended> {
        let length = self.length(2).await?;
        self.keep(length).await
    }

    async fn tags(&mut self) -> Result<(), Ended> {
        for _ in 0..if self.compact { self.varint().await? } else { 0 } {
            self.varint().await?;
            let length = self.varint().await?;
            self.keep(length).await?;
        }
        Ok(())
    }

    /// The length of a text, a list or a batch. Null counts as empty.
    async fn length(&mut self, plain_bytes: usize) -> Result<usize, Ended> {
        if self.compact {
            return Ok(self.varint().await?.saturating_sub(1));
        }
        Ok(usize::try_from(self.number(plain_bytes).await?).unwrap_or(0))
    }

    async fn varint(&mut self) -> Result<usize, Ended> {
        let mut value = 0;
        for group in 0..5 {
            let byte = self.number(1).await?.to_be_bytes()[3];
            value |= usize::from(byte & 0x7f) << (group * 7);
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(self.refusal())
    }

    /// Keeps a signed number of 1 to 4 bytes, and returns it.
    async fn number(&mut self, bytes: usize) -> Result<i32, Ended> {
        self.keep(bytes).await?;
        let digits = &self.kept[self.kept.len() - bytes..];
        Ok(digits[1..]
            .iter()
            .fold(digits[0].cast_signed().into(), |high: i32, low| high << 8 | i32::from(*low)))
    }

    async fn keep(&mut self, bytes: usize) -> Result<(), Ended> {
        if bytes > self.room() {
            return Err(self.refusal());
        }
        let end = self.kept.len() + bytes;
        while self.kept.len() < end {
            let step = STEP.min(end - self.kept.len());
            self.memory.admit(self.kept.len() + step).await;
            self.fill(step).await?;
        }
        Ok(())
    }

    /// Appends the next bytes of the request to the kept ones.
    async fn fill(&mut self, bytes: usize) -> Result<(), Ended> {
        self.unread = self.unread.checked_sub(bytes).ok_or_else(|| self.refusal())?;
        let (at, began) = (self.kept.len(), self.clock.now());
        self.kept.try_reserve(bytes).map_err(|_| Ended::Memory(self.bytes))?;
        self.kept.resize(at + bytes, 0);
        let filled =
            self.clock.timeout(self.time_left.min(STEP_MAX), self.read.read_exact(&mut self.kept[at..]));
        filled.await.map_err(|_| Ended::Slow)??;
        self.time_left = self.time_left.saturating_sub(self.clock.now().saturating_sub(began));
        Ok(())
    }

    fn room(&self) -> usize {
        self.kept_max.saturating_sub(self.kept.len())
    }

    fn refusal(&self) -> Ended {
        Ended::Length(saturate::<i32>(self.bytes))
    }
}
