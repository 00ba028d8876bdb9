//! Keeps batches from clients that would misread them.

use plimsoll_proto::batch::{BatchHeader, iter_batches};
use plimsoll_proto::feature::{Feature, FeatureLevel};
use plimsoll_proto::v1::{ErrorDetail, Reason};

use crate::runtime::Fetched;

/// Cuts an answer before the first batch that a client of this `format_level` can't read.
///
/// # Errors
/// UNSUPPORTED_PROTOCOL if that is the first batch.
pub(super) fn readable(mut fetched: Fetched, format_level: FeatureLevel) -> Result<Fetched, ErrorDetail> {
    if format_level.has(Feature::Compaction) {
        return Ok(fetched);
    }
    let mut whole_bytes = 0;
    for (header, _) in iter_batches(&fetched.batches).map_while(Result::ok) {
        if header.record_count > header.last_offset_delta {
            whole_bytes += header.size_bytes;
            continue;
        }
        if whole_bytes == 0 {
            return Err(cleaned(&header));
        }
        fetched.batches.truncate(whole_bytes);
        fetched.next_offset = header.base_offset;
        break;
    }
    Ok(fetched)
}

fn cleaned(header: &BatchHeader) -> ErrorDetail {
    let why = format!(
        "the topic is compacted, and records between offsets {} and {} were removed; this client is too old to read such a \
         log: build it with a current SDK, or set format_level in FetchOpen",
        header.base_offset,
        header.last_offset()
    );
    ErrorDetail::not_written(Reason::UnsupportedProtocol, why)
}
