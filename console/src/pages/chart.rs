//! The free space of a volume over time, drawn on the server.

use maud::{Markup, html};
use plimsoll_advice::volume::Volume;
use plimsoll_client::FreeSpace;
use plimsoll_host::config::ByteSize;

use crate::parts::{per_mille, percent};

const MINUTE_MS: u64 = 60_000;

/// The chart spans the samples, at most an hour. Its height is the capacity.
pub(super) fn chart(volume: &Volume, samples: &[FreeSpace]) -> Markup {
    let (capacity, marks) = (volume.capacity_bytes, volume.marks);
    let minutes = samples.first().map_or(0, |oldest| oldest.age_ms).div_ceil(MINUTE_MS).clamp(1, 60);
    let now = FreeSpace { age_ms: 0, free_bytes: volume.free_bytes };
    let points: Vec<(u64, u64)> = samples
        .iter()
        .chain([&now])
        .map(|at| {
            (1000 - per_mille(at.age_ms, minutes * MINUTE_MS), 1000 - per_mille(at.free_bytes, capacity))
        })
        .collect();
    let line: String = points.iter().map(|(x, y)| format!("{x},{y} ")).collect();
    let lowest = samples.iter().map(|at| at.free_bytes).fold(volume.free_bytes, u64::min);
    let words = format!(
        "Free space in the last {minutes} min: lowest {}, now {}",
        ByteSize(lowest),
        ByteSize(now.free_bytes)
    );
    let marks = [
        ("reclaim", marks.reclaim_enter_bytes),
        ("throttle", marks.throttle_enter_bytes),
        ("read-only", marks.read_only_enter_bytes),
    ];
    html! {
        figure.chart id="chart" {
            div.y aria-hidden="true" {
                span { (ByteSize(capacity).to_string()) } span { (ByteSize(capacity / 2).to_string()) } span { "0" }
            }
            svg role="img" aria-label=(words) {
                line.grid x1="0" x2="100%" y1="50%" y2="50%" {}
                svg viewBox="0 0 1000 1000" preserveAspectRatio="none" {
                    polygon points={ (points[0].0) ",1000 " (line) "1000,1000" } {}
                    polyline points=(line) {}
                }
                @for (mark, free) in marks {
                    @let y = percent(capacity.saturating_sub(free), capacity);
                    line class=(mark) x1="0" x2="100%" y1=(y) y2=(y) {}
                }
            }
            div.x aria-hidden="true" { span { (minutes) " min ago" } span { "now" } }
        }
    }
}
