//! The input of the demo: every departure from New York City in 2013. `chaos/data/ORIGIN.md` names its source
//! and its licence.

use std::io::Cursor;

use anyhow::{Context as _, bail};
use bytes::Bytes;

/// Departures in the data set.
pub const FLIGHTS: usize = 336_776;

/// The demo makes and reads millions of events. In an unoptimised build, a JSON library is too slow for that.
const BEFORE_NUMBER: &str = "{\"n\":";

static PACKED: &[u8] = include_bytes!("../data/flights.csv.xz");

/// One departure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flight {
    /// Tail number of the aircraft. It is empty if the source has none. Then all these flights are in one
    /// partition, and the order by key can be checked for every record.
    pub key: Bytes,
    /// A JSON object. Its field `n` is the number of the departure, in order of time.
    pub value: Bytes,
}

/// Returns all departures in order of time. The index of a departure is its number.
///
/// # Errors
/// If the embedded file is damaged.
pub fn load() -> anyhow::Result<Vec<Flight>> {
    let mut plain = Vec::with_capacity(16 << 20);
    lzma_rs::xz_decompress(&mut Cursor::new(PACKED), &mut plain).context("flights.csv.xz is damaged")?;
    let text = std::str::from_utf8(&plain).context("flights.csv is not text")?;
    let mut rows = text.lines();
    if rows.next() != Some("hour,carrier,flight,tailnum,origin,dest,dep_delay,arr_delay,distance") {
        bail!("flights.csv has other columns than expected");
    }
    let flights = rows.enumerate().map(|(n, row)| flight(n, row)).collect::<anyhow::Result<Vec<_>>>()?;
    if flights.len() != FLIGHTS {
        bail!("flights.csv has {} rows instead of {FLIGHTS}", flights.len());
    }
    Ok(flights)
}

fn flight(n: usize, row: &str) -> anyhow::Result<Flight> {
    let columns: Vec<&str> = row.split(',').collect();
    let [hour, carrier, flight, tail, origin, dest, dep_delay, arr_delay, distance] = columns[..] else {
        bail!("row {n} of flights.csv has {} columns", columns.len());
    };
    // A cancelled flight has no delays. No text of the data set needs an escape.
    let [flight, dep_delay, arr_delay, distance] =
        [flight, dep_delay, arr_delay, distance].map(|text| if text.is_empty() { "null" } else { text });
    let known_tail = if tail.is_empty() { "null".to_owned() } else { format!("\"{tail}\"") };
    let event = format!(
        "{BEFORE_NUMBER}{n},\"hour\":\"{hour}\",\"carrier\":\"{carrier}\",\"flight\":{flight},\"tail\":{known_tail},\
         \"origin\":\"{origin}\",\"dest\":\"{dest}\",\"dep_delay\":{dep_delay},\"arr_delay\":{arr_delay},\
         \"distance\":{distance}}}"
    );
    Ok(Flight { key: Bytes::copy_from_slice(tail.as_bytes()), value: event.into() })
}

/// Returns the number of a flight from the start of its JSON. `None` if the bytes do not begin like a flight.
pub fn number(value: &[u8]) -> Option<usize> {
    let (digits, _) = std::str::from_utf8(value).ok()?.strip_prefix(BEFORE_NUMBER)?.split_once(',')?;
    digits.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn every_flight_is_a_json_event_with_its_number() {
        let flights = load().expect("the embedded data are whole");
        assert_eq!(flights.len(), FLIGHTS);
        for (n, flight) in flights.iter().enumerate() {
            assert_eq!(number(&flight.value), Some(n));
            if n % 997 == 0 || flight.key.is_empty() {
                let event: Value = serde_json::from_slice(&flight.value).expect("JSON");
                assert_eq!(event["tail"].as_str().unwrap_or_default().as_bytes(), &flight.key[..]);
            }
        }
    }

    #[test]
    fn what_is_no_event_has_no_number() {
        for bytes in [&b""[..], b"{", b"{\"n\":", b"{\"n\":12", b"{\"n\":x}", b"{\"n\":99999999999999999999,"]
        {
            assert_eq!(number(bytes), None);
        }
    }
}
