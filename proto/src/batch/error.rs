//! Errors for bytes that are not a valid record batch.

/// A problem of a record batch. The same bytes will fail again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// There are fewer bytes than a header has, or than the header announces.
    #[error("batch is cut off: {have} bytes of {need}")]
    Truncated {
        /// Number of available bytes.
        have: usize,
        /// Number of bytes that the whole header or batch needs.
        need: usize,
    },
    /// There are more bytes than the one expected batch.
    #[error("{extra} bytes follow the batch")]
    TrailingBytes {
        /// Number of bytes after the batch.
        extra: usize,
    },
    /// The length field has an impossible value.
    #[error("batch length {length} is impossible")]
    Length {
        /// Value of the field.
        length: i32,
    },
    /// The batch is larger than allowed.
    #[error("batch of {bytes} bytes is over the limit of {limit}")]
    TooLarge {
        /// Size of the batch in bytes, or of its decompressed records.
        bytes: u64,
        /// The exceeded limit in bytes.
        limit: u64,
    },
    /// The topic allows the batch, but the node has too little memory for it.
    #[error(
        "batch of {bytes} bytes is over the limit of {limit}, which follows from the node's memory: give the node 16 times the size of the batch"
    )]
    BeyondMemory {
        /// Size of the batch in bytes.
        bytes: usize,
        /// Size of the largest batch that the node takes.
        limit: u64,
    },
    /// The batch does not have version 2 of the RecordBatch format.
    #[error("magic is {magic}, not 2")]
    Magic {
        /// Value of the magic byte.
        magic: i8,
    },
    /// The checksum does not match.
    #[error("checksum is {found:08x}, the header says {expected:08x}")]
    Checksum {
        /// Checksum in the header.
        expected: u32,
        /// Checksum of the bytes.
        found: u32,
    },
    /// A header field has an impossible or forbidden value.
    #[error("header field {field} {why}")]
    Header {
        /// Name of the field in the format.
        field: &'static str,
        /// Description of the problem, as the rest of the sentence.
        why: &'static str,
    },
    /// A record violates the format.
    #[error("record {index}: {why}")]
    Record {
        /// Position of the record in the batch, from 0.
        index: u32,
        /// Description of the problem.
        why: &'static str,
    },
    /// A record has no key, but its topic needs keys.
    #[error("record {index} has no key, but the topic has cleanup.policy=compact: give every record a key")]
    WithoutKey {
        /// Position of the first such record in the batch, from 0.
        index: u32,
    },
    /// A record of a producer has more than [`RECORD_HEADERS_MAX`](super::RECORD_HEADERS_MAX) headers.
    #[error("record {index} has {count} headers; the limit is 65,536")]
    TooManyHeaders {
        /// Position of the first such record in the batch, from 0.
        index: u32,
        /// Number of its headers.
        count: u32,
    },
    /// The timestamp of a record is further from the leader's clock than its topic allows.
    #[error(
        "record {index} has the timestamp {timestamp_ms}, which is further from the leader's clock than the topic allows"
    )]
    Timestamp {
        /// Position of the first such record in the batch, from 0.
        index: u32,
        /// Its timestamp.
        timestamp_ms: i64,
    },
    /// The compressed records can't be decompressed.
    #[error("{codec} data can't be decompressed")]
    Decompress {
        /// Name of the codec.
        codec: &'static str,
    },
    /// The records can't be compressed, or do not fit into a batch.
    #[error("records can't be encoded: {why}")]
    Encode {
        /// Description of the problem.
        why: &'static str,
    },
}
