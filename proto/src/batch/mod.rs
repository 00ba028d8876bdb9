//! The record batch: the unit of appends, checksums, compression and replication.
//!
//! The format is exactly that of an Apache Kafka RecordBatch v2 (source: "Record Batch" in Kafka's protocol
//! documentation, and `DefaultRecordBatch.java`). All integers are big-endian.
//!
//! ```text
//!  0        8       12      16 17      21   23       27          35           43          51    53     57     61
//!  +--------+-------+-------+--+-------+----+--------+-----------+------------+-----------+-----+------+------+----
//!  | base   | batch |leader |2 |CRC-32C|attr| last   | base      | max        | producer  |prod.| base |record| records
//!  | offset | length|epoch  |  |       |    | offset | timestamp | timestamp  | id        |epoch| seq. |count |
//!  |        |       |       |  |       |    | delta  |           |            |           |     |      |      |
//!  +--------+-------+-------+--+-------+----+--------+-----------+------------+-----------+-----+------+------+----
//!           |<- counted by batch length ...         |<- covered by the CRC ...
//!  |<- stamp ->|    |stamp|
//! ```
//!
//! The CRC does not cover the base offset and the leader epoch. So the leader writes these fields into the
//! batch, and the batch is never encoded again on its way from the producer to disks, followers and
//! consumers, unless its topic asks for another compression.
//!
//! The functions in this module accept malicious input: they never panic, they check a length before they
//! allocate memory for it, and decompression is limited in size.

mod build;
mod codec;
mod error;
mod growing;
mod header;
mod legacy;
mod lz4;
mod marker;
mod mirrored;
mod recompress;
mod record;
mod split;
mod thin;
mod timestamps;
mod varint;
mod verify;

pub use build::{BatchBuilder, NewRecord, RecordParts};
pub use codec::{Compression, decompress};
pub use error::BatchError;
pub use header::{BatchHeader, HEADER_BYTES, ProducerSequence, Sequence};
pub use marker::{Decision, Marker};
pub use mirrored::ForeignBatch;
pub use recompress::recompressed;
pub use record::{RECORD_HEADERS_MAX, Record, RecordHeader, Records, omitted_headers, records};
pub use split::{Batches, first_batch, iter_batches};
pub use thin::{KeyedRecord, Thinning, emptied, gap, last_record_up_to};
pub use timestamps::Timestamps;
pub use verify::{CheckedBatch, IfUnknown, Limits, Mirrored, TopicRules, stamp, verify};
