//! One volume as the last heartbeat and the metadata describe it.

use plimsoll_client::VolumeFacts;
use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::{SpuStatus, VolumeInfo};
use serde::Serialize;

use crate::words::{self, span};

#[derive(Clone, Debug, Serialize)]
pub struct Volume {
    pub spu: u32,
    pub volume_id: String,
    pub path: String,
    /// Level that the node itself enforces. Absent if the node did not report it.
    pub level: Option<&'static str>,
    pub cause: Option<&'static str>,
    /// State that the controllers have committed.
    pub volume_state: &'static str,
    pub reason: Option<String>,
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    pub used_bytes: u64,
    /// Space that is neither free nor used by this node: other files, and the filesystem's own data. Absent
    /// if not known.
    pub others_bytes: Option<u64>,
    pub capacity_inodes: u64,
    pub free_inodes: u64,
    pub pending_bytes: u64,
    pub preallocated_unused_bytes: u64,
    /// Forecast of the time until the volume refuses records.
    pub time_to_full_ms: Option<u64>,
    /// False while the node has seen too little for a forecast.
    pub forecast_known: bool,
    /// Length of the past on which the forecast rests.
    pub forecast_observed_ms: Option<u64>,
    pub fill_bytes_per_s: i64,
    pub unreserved: bool,
    pub unknown: bool,
    pub hold_ms: Option<u64>,
    pub leaders: u32,
    pub replicas: u32,
    pub refused_total: u64,
    /// Number of times since the node started that a replica here stopped because its history differs from
    /// its leader's.
    pub replica_stops_total: u64,
    /// Number of replicas here that lack records.
    pub replicas_damaged: u32,
    /// Progress of the running scrub, or of the last one.
    pub scrubbed_bytes: u64,
    pub scrub_total_bytes: u64,
    /// Time since the last scrub ended; absent if none has.
    pub scrub_ended_ms: Option<u64>,
    /// Remaining time of a drill. During a drill the free bytes are not real.
    pub drill_ms: Option<u64>,
    pub borrowed_bytes: u64,
    pub borrow_ms: Option<u64>,
    pub reclaim_missing_bytes: u64,
    /// The end of a refusal in words, such as "takes records again with 2GiB more".
    pub recovery: Option<String>,
    /// Ids of the topics that the volume refuses because of their growth. It takes the records of the others.
    pub refused_topic_ids: Vec<String>,
    /// The figures of each of them, in words.
    pub refused_topic_reasons: Vec<String>,
    pub since_ms: u64,
    pub marks: Marks,
    /// Age of these figures. Absent if the leading controller never heard from the node.
    pub heartbeat_age_ms: Option<u64>,
}

/// Free bytes at which the node enters a level, and at which it leaves read-only.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Marks {
    pub reclaim_enter_bytes: u64,
    pub throttle_enter_bytes: u64,
    // Not spelled "read-only", so that a search for that level in the output finds only levels.
    #[serde(rename = "readonly_enter_bytes")]
    pub read_only_enter_bytes: u64,
    #[serde(rename = "readonly_exit_bytes")]
    pub read_only_exit_bytes: u64,
}

/// The volumes of a node: those that it reports, and those that are only in the metadata.
pub fn volumes_of(spu: &SpuStatus) -> Vec<Volume> {
    let info = spu.info.clone().unwrap_or_default();
    let heard = spu.heartbeat_age_ms > 0 || !spu.volumes.is_empty();
    let age = heard.then_some(spu.heartbeat_age_ms);
    let mut volumes: Vec<Volume> = spu
        .volumes
        .iter()
        .map(|facts| {
            let known = info.volumes.iter().find(|known| known.volume_id == facts.volume_id);
            from_facts(info.spu_id, facts, known, age)
        })
        .collect();
    for known in &info.volumes {
        if !spu.volumes.iter().any(|facts| facts.volume_id == known.volume_id) {
            let facts = VolumeFacts {
                volume_id: known.volume_id.clone(),
                path: known.path.clone(),
                ..Default::default()
            };
            volumes.push(Volume { level: None, ..from_facts(info.spu_id, &facts, Some(known), age) });
        }
    }
    volumes.sort_by(|a, b| a.path.cmp(&b.path));
    volumes
}

fn from_facts(spu: u32, facts: &VolumeFacts, known: Option<&VolumeInfo>, age: Option<u64>) -> Volume {
    let some = |value: u64| (value > 0).then_some(value);
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    Volume {
        spu,
        volume_id: words::hex(&facts.volume_id),
        path: facts.path.clone(),
        level: Some(words::level(facts.level())),
        cause: words::cause(facts.cause()),
        volume_state: known.map_or("unknown", |known| words::volume_state(known.state())),
        reason: text(&facts.failure).or_else(|| known.and_then(|known| text(&known.reason))),
        capacity_bytes: facts.capacity_bytes,
        free_bytes: facts.free_bytes,
        used_bytes: facts.used_bytes,
        others_bytes: facts.others_bytes(),
        capacity_inodes: facts.capacity_inodes,
        free_inodes: facts.free_inodes,
        pending_bytes: facts.pending_bytes,
        preallocated_unused_bytes: facts.preallocated_unused_bytes,
        time_to_full_ms: plimsoll_proto::forecast::full_in_ms(facts),
        forecast_known: facts.forecast.is_none_or(|forecast| forecast.is_known),
        forecast_observed_ms: facts.forecast.map(|forecast| forecast.observed_ms),
        fill_bytes_per_s: facts.fill_bytes_per_s,
        unreserved: facts.unreserved,
        unknown: facts.unknown,
        hold_ms: some(facts.hold_ms),
        leaders: facts.leaders,
        replicas: facts.replicas,
        refused_total: facts.refused_total,
        replica_stops_total: facts.replica_stops_total,
        replicas_damaged: facts.count_damaged(),
        scrubbed_bytes: facts.scrubbed_bytes,
        scrub_total_bytes: facts.scrub_total_bytes,
        scrub_ended_ms: some(facts.scrub_ended_ms),
        drill_ms: some(facts.drill_ms),
        borrowed_bytes: facts.borrowed_bytes,
        borrow_ms: some(facts.borrow_ms),
        reclaim_missing_bytes: facts.reclaim_missing_bytes,
        recovery: text(&facts.recovery),
        refused_topic_ids: facts.runaways.iter().map(|runaway| words::hex(&runaway.topic_id)).collect(),
        refused_topic_reasons: facts.runaways.iter().map(|runaway| runaway.reason.clone()).collect(),
        since_ms: facts.since_ms,
        marks: Marks {
            reclaim_enter_bytes: facts.reclaim_enter_bytes,
            throttle_enter_bytes: facts.throttle_enter_bytes,
            read_only_enter_bytes: facts.read_only_enter_bytes,
            read_only_exit_bytes: facts.read_only_exit_bytes,
        },
        heartbeat_age_ms: age,
    }
}

/// The forecast, for a table.
pub fn full_in(volume: &Volume) -> String {
    match volume.time_to_full_ms {
        _ if matches!(volume.level, Some("read-only" | "failed")) => "-".to_owned(),
        Some(ms) => span(ms),
        None => if volume.forecast_known { "-" } else { "not known" }.to_owned(),
    }
}

/// Width of a gauge in cells.
const CELLS: u64 = 30;

/// A bar of the space that is not free, with the marks of reclaim, throttle and read-only:
/// `[##########....r.t.o]`. A mark is a capital letter once the bar has passed it.
pub fn gauge(volume: &Volume) -> String {
    gauge_of(volume, CELLS)
}

/// As [`gauge`], with `cells` cells.
pub fn gauge_of(volume: &Volume, cells: u64) -> String {
    if volume.capacity_bytes == 0 {
        return format!("[{}]", "?".repeat(usize::try_from(cells).unwrap_or(0)));
    }
    let capacity = u128::from(volume.capacity_bytes);
    let cell_of = |free: u64| {
        let taken = capacity.saturating_sub(u128::from(free));
        u64::try_from(taken * u128::from(cells) / capacity).unwrap_or(cells)
    };
    let filled = cell_of(volume.free_bytes);
    let marks = [
        (volume.marks.read_only_enter_bytes, 'o', 'O'),
        (volume.marks.throttle_enter_bytes, 't', 'T'),
        (volume.marks.reclaim_enter_bytes, 'r', 'R'),
    ];
    let shown: String = (0..cells)
        .map(|cell| {
            let taken = cell < filled;
            let mark = marks
                .iter()
                .find(|(free, _, _)| *free > 0 && cell_of(*free).min(cells.saturating_sub(1)) == cell);
            match (mark, taken) {
                (Some((_, open, _)), false) => *open,
                (Some((_, _, passed)), true) => *passed,
                (None, true) => '#',
                (None, false) => '.',
            }
        })
        .collect();
    format!("[{shown}]")
}

/// Progress of the running scrub, or the time since the last one ended.
pub fn scrubbed(volume: &Volume) -> String {
    let percent = (u128::from(volume.scrubbed_bytes) * 100).checked_div(volume.scrub_total_bytes.into());
    match (percent.filter(|_| volume.scrubbed_bytes < volume.scrub_total_bytes), volume.scrub_ended_ms) {
        (Some(percent), _) => format!("{percent} %"),
        (None, Some(ms)) => format!("{} ago", span(ms)),
        (None, None) => "-".to_owned(),
    }
}

/// If figures are older than this, their age is shown. Heartbeats come every half second.
pub const STALE_MS: u64 = 3_000;

/// Describes the reason for the volume's level. The time until it is full has a column of its own.
pub fn why(volume: &Volume) -> String {
    let mut parts = Vec::new();
    match volume.heartbeat_age_ms {
        _ if volume.level.is_none() => parts.push("no report".to_owned()),
        Some(age) if age > STALE_MS => parts.push(format!("no heartbeat for {}", span(age))),
        _ => {}
    }
    if volume.unknown {
        parts.push("free space was not measured recently".to_owned());
    }
    if volume.replicas_damaged > 0 {
        parts.push(format!("{} damaged", words::counted(volume.replicas_damaged, "replica")));
    }
    if let Some(ms) = volume.drill_ms {
        parts.push(format!("DRILL for {} more", span(ms)));
    }
    if let Some(ms) = volume.borrow_ms {
        let bytes = ByteSize(volume.borrowed_bytes);
        parts.push(format!("mark lowered by {bytes} for {} more", span(ms)));
    }
    // The level says that a volume is full.
    parts.extend(volume.recovery.clone().or_else(|| volume.reason.clone()));
    if volume.cause == Some("inodes") {
        parts.push("short of inodes".to_owned());
    }
    if let Some(ms) = volume.hold_ms {
        parts.push(format!("held {}.{} s more", ms / 1000, ms % 1000 / 100));
    }
    if volume.volume_state != "writable" && !matches!(volume.level, Some("read-only" | "failed")) {
        parts.push(format!("marked {} by the controllers", volume.volume_state));
    }
    if volume.unreserved {
        parts.push("preallocation reserves no space here".to_owned());
    }
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(free: u64) -> Volume {
        let facts = VolumeFacts {
            capacity_bytes: 300,
            free_bytes: free,
            reclaim_enter_bytes: 45,
            throttle_enter_bytes: 30,
            read_only_enter_bytes: 15,
            ..Default::default()
        };
        from_facts(1, &facts, None, Some(1))
    }

    #[test]
    fn gauges_show_what_is_taken_and_where_the_marks_are() {
        for (free, expected) in [
            (300, "[.........................r.to.]"),
            (150, "[###############..........r.to.]"),
            (20, "[#########################R#To.]"),
            (0, "[#########################R#TO#]"),
        ] {
            let shown = gauge(&volume(free));
            assert_eq!(shown.len(), 32);
            assert_eq!(shown, expected, "{free}");
        }
        assert_eq!(gauge(&Volume { capacity_bytes: 0, ..volume(0) }).matches('?').count(), 30);
    }

    #[test]
    fn a_scrub_is_told_by_its_progress_and_then_by_its_age() {
        let of = |scrubbed_bytes, scrub_total_bytes, scrub_ended_ms| {
            scrubbed(&Volume { scrubbed_bytes, scrub_total_bytes, scrub_ended_ms, ..volume(150) })
        };
        assert_eq!(of(0, 0, None), "-");
        assert_eq!(of(45, 200, Some(60_000)), "22 %");
        assert_eq!(of(200, 200, Some(60_000)), "1 min 0 s ago");
        assert_eq!(of(0, 0, Some(60_000)), "1 min 0 s ago", "by a process before this one");
    }

    #[test]
    fn the_reason_is_told_once_and_old_figures_with_their_age() {
        let full = Volume {
            level: Some("read-only"),
            cause: Some("bytes"),
            reason: Some("disk full: bytes".to_owned()),
            volume_state: "write_offline",
            time_to_full_ms: Some(1),
            ..volume(0)
        };
        assert_eq!(why(&full), "disk full: bytes");
        let told = Volume { recovery: Some("takes records again with 3B more".to_owned()), ..full };
        assert_eq!(why(&told), "takes records again with 3B more");
        let healthy = |age| {
            let volume_state = "writable";
            why(&Volume { heartbeat_age_ms: Some(age), volume_state, ..volume(150) })
        };
        assert_eq!(healthy(400), "");
        assert_eq!(healthy(75_000), "no heartbeat for 1 min 15 s");
    }
}
