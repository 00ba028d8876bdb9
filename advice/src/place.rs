//! Places in a topic as people type them: an end, an offset or a time.

use std::time::Duration;

use chrono::{FixedOffset, Local, NaiveDate, NaiveDateTime, NaiveTime, TimeZone, Utc};
use plimsoll_client::Offset;
use plimsoll_host::config::Span;
use plimsoll_proto::numbers::saturate;

use crate::events::utc;

/// Place at which reading begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Earliest,
    Latest,
    Offset(Offset),
    /// This long ago.
    Ago(Duration),
    /// Milliseconds since 1970.
    At(i64),
}

/// Explains the valid places, in `--help` and in error messages.
pub const PLACES: &str = "earliest, latest, an offset, an age such as 1h, a time such as \
     2026-12-17T23:00:00Z (local without a zone), or @MILLISECONDS since 1970";

impl Place {
    /// Parses a place for a page that shows times in UTC. A time without a zone is in UTC, too.
    pub fn in_utc(text: &str) -> Result<Self, String> {
        parse(text, &Utc).map_err(|why| why.replace("(local without a zone)", "(UTC without a zone)"))
    }

    /// A line of a dry run with the time that this place means. Empty if it is not a time.
    pub(crate) fn understood(self, now_ms: u64) -> String {
        let Some(ms) = self.time_ms(now_ms).map(|ms| u64::try_from(ms).unwrap_or(0)) else {
            return String::new();
        };
        let future = if ms > now_ms { ", which is in the future" } else { "" };
        format!("\n  the time is {}{future}", utc(ms))
    }

    /// The time of this place in milliseconds since 1970; `None` if it is not a time.
    pub fn time_ms(self, now_ms: u64) -> Option<i64> {
        match self {
            Self::Earliest | Self::Latest | Self::Offset(_) => None,
            Self::At(ms) => Some(ms),
            Self::Ago(time) => {
                let now = saturate::<i64>(now_ms);
                Some(now.saturating_sub(saturate::<i64>(time.as_millis())))
            }
        }
    }
}

impl std::str::FromStr for Place {
    type Err = String;

    /// A time without a zone is local.
    fn from_str(text: &str) -> Result<Self, String> {
        parse(text, &Local)
    }
}

fn parse(text: &str, usual_zone: &impl TimeZone) -> Result<Place, String> {
    let wrong = || format!("expected {PLACES}");
    match text {
        "earliest" | "beginning" | "oldest" | "start" | "first" => return Ok(Place::Earliest),
        "latest" | "end" | "newest" | "last" | "now" => return Ok(Place::Latest),
        _ => {}
    }
    if let Some(ms) = text.strip_prefix('@') {
        return ms.parse().map(Place::At).map_err(|_| wrong());
    }
    if let Ok(offset) = text.parse() {
        return Offset::new(offset).map(Place::Offset).map_err(|_| wrong());
    }
    if let Some((date, rest)) = date(text) {
        return time(date, rest, usual_zone).map(Place::At);
    }
    text.parse::<Span>().map(|ago| Place::Ago(ago.0)).map_err(|_| wrong())
}

/// Splits off the date at the beginning.
fn date(text: &str) -> Option<(NaiveDate, &str)> {
    let (date, rest) = text.split_at_checked("2026-12-17".len())?;
    Some((NaiveDate::parse_from_str(date, "%Y-%m-%d").ok()?, rest))
}

/// Parses a time of day, with or without a time zone (RFC 3339, and the shorter forms of ISO 8601). Returns
/// milliseconds since 1970.
fn time(date: NaiveDate, rest: &str, usual_zone: &impl TimeZone) -> Result<i64, String> {
    let wrong = || {
        format!("'{date}{rest}' is not a valid time; write it like {date}T23:00:00Z, {date}T23:00 or {date}")
    };
    let clock =
        if rest.is_empty() { "00:00" } else { rest.strip_prefix(['T', 't', ' ']).ok_or_else(wrong)? };
    let parsed =
        ["%H:%M:%S%.f", "%H:%M"].iter().find_map(|format| NaiveTime::parse_and_remainder(clock, format).ok());
    let (clock, zone) = parsed.ok_or_else(wrong)?;
    let time = date.and_time(clock);
    match zone {
        "" => local(time, usual_zone),
        "Z" | "z" | " UTC" => Ok(time.and_utc().timestamp_millis()),
        zone => local(time, &zone.parse::<FixedOffset>().map_err(|_| wrong())?),
    }
}

/// Converts a local time. When the clock is set back, a time occurs twice, and the first one counts. When the
/// clock is set forward, a skipped time is an error.
fn local(time: NaiveDateTime, zone: &impl TimeZone) -> Result<i64, String> {
    let at = zone.from_local_datetime(&time).earliest();
    at.map(|at| at.timestamp_millis()).ok_or_else(|| {
        format!("{time} does not exist in this time zone, because the clock is set forward then; write it with a zone, such as Z")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_ends_offsets_and_times() {
        let offset = |offset| Place::Offset(Offset::new(offset).expect("small"));
        for (text, place) in [
            ("earliest", Place::Earliest),
            ("beginning", Place::Earliest),
            ("oldest", Place::Earliest),
            ("latest", Place::Latest),
            ("end", Place::Latest),
            ("12", offset(12)),
            ("2026", offset(2026)),
            ("@1700000000000", Place::At(1_700_000_000_000)),
            ("1h", Place::Ago(Duration::from_secs(3600))),
            ("2026-12-17T23:00:00Z", Place::At(1_797_548_400_000)),
            ("2026-12-17 23:00:00.250z", Place::At(1_797_548_400_250)),
            ("2026-12-18T00:00:00+01:00", Place::At(1_797_548_400_000)),
            ("2026-12-17T18:30-0430", Place::At(1_797_548_400_000)),
        ] {
            assert_eq!(text.parse(), Ok(place), "{text}");
        }
        for bad in [
            "",
            "soon",
            "-1",
            "@x",
            "18446744073709551615",
            "99999999999999999999999",
            "1 fortnight",
            "2026-13-01",
            "2026-12-17T",
            "2026-12-17T25:00",
            "2026-12-17T23:00+",
            "2026-12-17T23:00 Berlin",
            "2026-12-17x",
        ] {
            assert!(bad.parse::<Place>().is_err(), "{bad}");
        }
        assert_eq!(Place::Ago(Duration::from_secs(2)).time_ms(3_000), Some(1_000));
        assert_eq!(Place::Latest.time_ms(3_000), None);
    }

    #[test]
    fn a_page_means_utc_and_a_dry_run_repeats_the_time() {
        for text in ["2026-12-17 23:00", "2026-12-17 23:00:00 UTC", "2026-12-18T00:00+01:00"] {
            assert_eq!(Place::in_utc(text), Ok(Place::At(1_797_548_400_000)), "{text}");
        }
        assert!(Place::in_utc("soon").expect_err("no place").contains("(UTC without a zone)"));
        let hour_ago = Place::Ago(Duration::from_secs(3600)).understood(7_200_000);
        assert_eq!(hour_ago, "\n  the time is 1970-01-01T01:00:00.000Z");
        assert!(Place::At(2).understood(1).ends_with("in the future"));
        assert_eq!(Place::Latest.understood(1), "");
    }

    #[test]
    fn a_time_without_a_zone_is_local() {
        let at = |text: &str| match text.parse() {
            Ok(Place::At(ms)) => ms,
            other => panic!("{text}: {other:?}"),
        };
        let noon =
            NaiveDate::from_ymd_opt(2026, 6, 1).and_then(|day| day.and_hms_opt(12, 0, 0)).expect("a day");
        let noon =
            Local.from_local_datetime(&noon).earliest().expect("no clock is set at noon").timestamp_millis();
        assert_eq!([at("2026-06-01T12:00"), at("2026-06-01 12:00:00")], [noon; 2]);
        assert_eq!(at("2026-06-01T13:00") - noon, 3_600_000);
        assert!(at("2026-06-01") <= noon - 11 * 3_600_000);
    }
}
