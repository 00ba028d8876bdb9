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

#[cfg(test)]
mod tests {
    use plimsoll_proto::batch::{gap, stamp};
    use plimsoll_proto::ids::{LeaderEpoch, Offset};

    use super::*;
    use crate::runtime::testing::batch;

    #[test]
    fn an_older_client_gets_all_batches_before_a_cleaned_one_and_then_a_refusal() {
        let at = |offset| Offset::new(offset).expect("small");
        let mut whole = batch(b"x").to_vec();
        stamp(&mut whole, at(4), LeaderEpoch(1)).expect("a batch");
        let removed = gap(at(5), at(9), LeaderEpoch(1)).expect("a short range");
        let fetched =
            |batches: Vec<u8>| Fetched { batches: batches.into(), next_offset: at(9), ..Fetched::default() };
        let both = [&whole[..], &removed].concat();

        let cut = readable(fetched(both.clone()), FeatureLevel::FIRST).expect("the first batch is whole");
        assert_eq!((&cut.batches[..], cut.next_offset), (&whole[..], at(5)));
        let refusal =
            readable(fetched(removed.to_vec()), FeatureLevel::FIRST).expect_err("it would stop there");
        assert_eq!(refusal.reason(), Reason::UnsupportedProtocol);
        let all = readable(fetched(both.clone()), Feature::Compaction.level()).expect("it reads both");
        assert_eq!((&all.batches[..], all.next_offset), (&both[..], at(9)));
    }
}
