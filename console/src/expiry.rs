//! The table cells that tell how far a group is behind, and when its unread records expire.

use maud::{Markup, html};
use plimsoll_advice::lags::Lag;
use plimsoll_advice::limits::bytes_max;
use plimsoll_advice::words::span;
use plimsoll_client::{MetadataImage, OnPressure};

use crate::parts::{Tone, tag};
use crate::text::count;

/// Columns of [`lag_cells`].
pub(crate) const LAG_COLUMNS: [&str; 3] = ["Unread records", "Behind by", "Unread records expire"];

/// The lack of room that deletes records of a topic, whatever their age. The last one usually comes soonest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoomLimit {
    #[default]
    None,
    Disk,
    Size,
}

impl RoomLimit {
    pub(crate) fn of(image: &MetadataImage, topic: &str) -> Self {
        let config = image.topic_by_name(topic).and_then(|topic| topic.config).unwrap_or_default();
        if bytes_max(&config, 1).is_some() {
            Self::Size
        } else if matches!(config.on_pressure(), OnPressure::Trim | OnPressure::TrimPastGroups) {
            Self::Disk
        } else {
            Self::None
        }
    }
}

pub(crate) fn lag_cells(lag: &Lag, limit: RoomLimit) -> Markup {
    html! {
        td { (lag.unread().worded(count)) }
        td { @if lag.is_partial { "at least " } (span(lag.lag_ms)) }
        td {
            @if lag.expires_in_ms == Some(0) { (tag(Tone::Bad, "now")) } @else { (expiry(lag.expires_in_ms, limit)) }
            @if lag.next_to_go { " " (tag(Tone::Warn, "first to be deleted")) }
        }
    }
}

fn expiry(in_ms: Option<u64>, limit: RoomLimit) -> String {
    let by_room = match limit {
        RoomLimit::None => None,
        RoomLimit::Disk => Some("when a disk fills"),
        RoomLimit::Size => Some("at the topic's size limit"),
    };
    match (in_ms, by_room) {
        (Some(ms), Some(by_room)) => format!("in {}, or {by_room}", span(ms)),
        (Some(ms), None) => format!("in {}", span(ms)),
        (None, Some(by_room)) => by_room.to_owned(),
        (None, None) => "neither by age nor by size".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_names_each_limit_of_the_topic() {
        assert_eq!(expiry(None, RoomLimit::Size), "at the topic's size limit");
        assert_eq!(expiry(Some(5000), RoomLimit::Disk), "in 5 s, or when a disk fills");
        assert_eq!(expiry(None, RoomLimit::None), "neither by age nor by size");
    }
}
