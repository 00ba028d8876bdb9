//! Reading, searching and sending records.

mod filter;
pub(crate) mod list;
pub(crate) mod one;
mod payload;
pub(crate) mod search;
pub(crate) mod send;

pub(crate) use search::Searches;

/// The time of a record. Producers may give any number.
fn time(timestamp_ms: i64) -> String {
    u64::try_from(timestamp_ms).map_or_else(|_| format!("@{timestamp_ms}"), plimsoll_advice::events::utc)
}
