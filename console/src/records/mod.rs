//! Reading, searching and sending records.

mod filter;
pub(crate) mod list;
pub(crate) mod one;
mod payload;
pub(crate) mod search;
pub(crate) mod send;

use plimsoll_client::ConsumedRecord;
use plimsoll_schema::{DecodeError, Decoder};
pub(crate) use search::Searches;

/// The time of a record. Producers may give any number.
fn time(timestamp_ms: i64) -> String {
    u64::try_from(timestamp_ms).map_or_else(|_| format!("@{timestamp_ms}"), plimsoll_advice::events::utc)
}

/// Turns the key and the value into JSON, if the console has a schema registry and they name a schema.
async fn decode(decoder: Option<&Decoder>, record: &mut ConsumedRecord) -> Vec<DecodeError> {
    match decoder {
        Some(decoder) => decoder.decode(&mut record.key, &mut record.value, &record.headers).await,
        None => Vec::new(),
    }
}

fn undecoded(errors: &[DecodeError]) -> maud::Markup {
    let lines: String = errors.iter().map(|error| format!("Not decoded: {error}.\n")).collect();
    crate::parts::warning("undecoded", &lines)
}
