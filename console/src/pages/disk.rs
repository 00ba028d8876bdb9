//! A volume as a bar, and its state in words.

use maud::{Markup, html};
use plimsoll_advice::forecast::SOON_MS;
use plimsoll_advice::volume::Volume;
use plimsoll_advice::words::span;
use plimsoll_host::config::ByteSize;

use crate::parts::{Tone, per_mille, percent, rate, tag};

/// The present rate says nothing about later times.
const HORIZON_MS: u64 = 30 * 86_400_000;

pub(super) fn tone(volume: &Volume, is_old: bool) -> Tone {
    match volume.level {
        _ if is_old => Tone::Plain,
        Some("read-only" | "failed") => Tone::Bad,
        Some("normal") if volume.time_to_full_ms.is_none_or(|ms| ms > SOON_MS) => Tone::Good,
        _ => Tone::Warn,
    }
}

pub(super) fn is_pressing(volume: &Volume, is_old: bool) -> bool {
    matches!(tone(volume, is_old), Tone::Warn | Tone::Bad)
}

/// The level, and its meaning for producers.
pub(super) fn level(volume: &Volume, is_old: bool) -> Markup {
    let level = volume.level.unwrap_or("unknown");
    html! {
        span.level {
            @match level {
                _ if is_old => (tag(Tone::Plain, &format!("old: {level}"))),
                "normal" => (tag(Tone::Good, level)),
                "reclaim" => (tag(Tone::Warn, "reclaim: short of room")),
                "throttle" => (tag(Tone::Warn, "throttle: nearly full")),
                "read-only" => (tag(Tone::Bad, "read-only: refuses records")),
                _ => (tag(Tone::Bad, level)),
            }
        }
    }
}

/// Answers the first question about a disk: how long will it last?
pub(super) fn outlook(volume: &Volume, is_old: bool) -> String {
    let label = match (volume.level, volume.time_to_full_ms) {
        _ if is_old => "No recent figures",
        (Some("failed"), _) => "Failed",
        (Some("read-only"), _) if volume.drill_ms.is_some() => "Full in a drill",
        (Some("read-only"), _) if volume.hold_ms.is_some() => "On hold",
        (Some("read-only"), _) => "Full",
        _ if !volume.refused_topic_ids.is_empty() => "Refuses a topic",
        (_, Some(ms)) if ms <= SOON_MS => return format!("Full in {}", span(ms)),
        (Some("normal"), Some(ms)) if ms <= HORIZON_MS => return format!("Lasts about {}", span(ms)),
        (Some("normal"), _) if !volume.forecast_known => "Time left not known yet",
        (Some("normal"), _) => "Not filling",
        _ => "Nearly full",
    };
    label.to_owned()
}

pub(super) fn bar(volume: &Volume) -> Markup {
    let (capacity, marks) = (volume.capacity_bytes, volume.marks);
    let taken = capacity.saturating_sub(volume.free_bytes);
    let ours = taken.saturating_sub(volume.others_bytes.unwrap_or(0));
    let marks = [
        ("reclaim", marks.reclaim_enter_bytes),
        ("throttle", marks.throttle_enter_bytes),
        ("read-only", marks.read_only_enter_bytes),
    ];
    html! {
        svg.bar role="img" aria-label={ (per_mille(taken, capacity) / 10) " % taken" } {
            rect.free y="4" width="100%" height="16" {}
            rect.others y="4" width=(percent(taken, capacity)) height="16" {}
            rect.ours y="4" width=(percent(ours, capacity)) height="16" {}
            @for (mark, free) in marks.into_iter().filter(|(_, free)| *free > 0) {
                @let x = percent(capacity.saturating_sub(free), capacity);
                line class=(mark) x1=(x) x2=(x) y1="0" y2="24" {
                    title { (mark) " below " (ByteSize(free).to_string()) " free" }
                }
            }
        }
    }
}

pub(super) fn legend() -> Markup {
    html! {
        ul.legend id="legend" {
            li.ours { "records" }
            li.others { "other files" }
            li.mark.reclaim { "from here on: reclaims" }
            li.mark.throttle { "limits the growth of topics" }
            li.mark.read-only { "refuses records" }
        }
    }
}

/// The way in which the volume changes, and its rate.
pub(super) fn pace(volume: &Volume) -> (&'static str, String) {
    let way = if volume.fill_bytes_per_s < 0 { "empties at" } else { "fills at" };
    (way, rate(volume.fill_bytes_per_s.unsigned_abs()))
}
