//! Behaviour of one partition's log, from the configuration of its topic.

use std::time::Duration;

use plimsoll_proto::ids::Offset;

use super::CleaningPolicy;

/// Time at which appended bytes are made durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum FlushPolicy {
    /// When the operating system decides. Records survive a crash of the process, but not of the machine. The
    /// default.
    #[default]
    Os,
    /// At least this often.
    Interval(Duration),
    /// Before an append is acknowledged. Several appends can share one [`crate::volume::Volume::sync`].
    Ack,
}

/// Data that may be deleted when the volume is short of space and retention alone does not free enough.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum OnPressure {
    /// Only what retention allows. Produce requests are refused. The default.
    #[default]
    Refuse,
    /// The oldest data, but nothing younger than `min_retention` and nothing that active groups have not
    /// read.
    Trim,
    /// Like `Trim`, but also data that active groups have not read.
    TrimPastActiveGroups,
}

/// The limits of a log whose old records move to another place, and are then evicted here.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Tiering {
    /// No record before this offset needs to stay.
    pub uploaded_to: Offset,
    /// Uploaded records are evicted soon after they are older than this.
    pub age_max: Option<Duration>,
    /// Uploaded segments are evicted while the remaining ones have at least this many bytes of batches.
    pub bytes_max: Option<u64>,
}

/// Settings of one log.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogSettings {
    /// When appended bytes are made durable.
    pub flush: FlushPolicy,
    /// Size at which a segment is sealed. Default 128 MiB. See [`Self::effective_segment_bytes`].
    pub segment_bytes_max: u64,
    /// Age at which a segment is sealed at the latest. Default 7 days.
    pub segment_age_max: Duration,
    /// Largest batch that a producer may send, in bytes. Default 1 MiB.
    pub batch_bytes_max: usize,
    /// Bytes of batches beyond which the oldest ones are deleted. A change takes effect with the next tick. Default
    /// none.
    pub retention_bytes_max: Option<u64>,
    /// The size limit deletes no record from this offset on. Default none.
    pub unread_from: Option<Offset>,
    /// Segments are sized for at least this limit, because unread records can keep a log far above its own. Default 0.
    pub usual_limit_bytes: u64,
    /// If true, the reclaim of an operator trims nothing. Default false.
    pub is_protected: bool,
    /// Records are deleted soon after they are older than this. Default 7 days.
    pub retention_age_max: Option<Duration>,
    /// Data younger than this is never deleted for lack of space. Default 1 hour.
    pub min_retention: Duration,
    /// Data that may be deleted for lack of space.
    pub on_pressure: OnPressure,
    /// True if the writer stops before the mark of Reclaim. Its growth then makes no level begin early. Default false.
    pub stops_before_reclaim: bool,
    /// If set, the log is an offset store of this size in bytes; see [`crate::offsets`]. Default none: an
    /// ordinary log.
    pub offsets_area_bytes: Option<u64>,
    /// If set, the log keeps the last value of each key. Default none.
    pub cleaning: Option<CleaningPolicy>,
    /// If set, uploaded records are evicted. Default none.
    pub tiering: Option<Tiering>,
}

impl LogSettings {
    /// Smallest effective segment size.
    pub const SEGMENT_BYTES_MIN: u64 = 64 * 1024;

    /// Leaves out the settings that would delete the last value of a key against the cleaning policy.
    pub(crate) fn in_force(self) -> Self {
        let Some(CleaningPolicy { deletes, .. }) = self.cleaning else { return self };
        Self {
            retention_bytes_max: self.retention_bytes_max.filter(|_| deletes),
            retention_age_max: self.retention_age_max.filter(|_| deletes),
            on_pressure: OnPressure::Refuse,
            ..self
        }
    }

    /// Segment size on a volume of this capacity: at most 1/32 of it and at most [`Self::overshoot_bytes`], but never
    /// less than 64 KiB.
    pub fn effective_segment_bytes(&self, capacity_bytes: u64) -> u64 {
        // With a power of two, the segments that were made in advance still fit after a small change of the limit.
        let limit = self.retention_bytes_max.map(|limit| limit.max(self.usual_limit_bytes));
        let by_limit = limit.map_or(u64::MAX, |limit| 1 << overshoot_of(limit).ilog2());
        self.segment_bytes_max.min(capacity_bytes / 32).min(by_limit).max(Self::SEGMENT_BYTES_MIN)
    }

    /// Bytes by which a log may exceed its size limit while the volume has room: 1/16 of the limit, at least 256 KiB.
    /// `None` without a limit.
    pub fn overshoot_bytes(&self) -> Option<u64> {
        self.retention_bytes_max.map(overshoot_of)
    }

    /// Time for which a record may outlive its retention: a tenth of it, at least a minute. `None` without a limit.
    pub fn overtime(&self) -> Option<Duration> {
        self.retention_age_max.map(|age| (age / 10).max(Duration::from_secs(60)))
    }
}

fn overshoot_of(limit_bytes: u64) -> u64 {
    (limit_bytes / 16).max(256 * 1024)
}

impl Default for LogSettings {
    fn default() -> Self {
        const DAY: Duration = Duration::from_secs(24 * 60 * 60);
        Self {
            flush: FlushPolicy::Os,
            segment_bytes_max: plimsoll_proto::topic::SEGMENT_BYTES_DEFAULT,
            segment_age_max: 7 * DAY,
            batch_bytes_max: 1 << 20,
            retention_bytes_max: None,
            unread_from: None,
            usual_limit_bytes: 0,
            is_protected: false,
            retention_age_max: Some(7 * DAY),
            min_retention: Duration::from_secs(60 * 60),
            on_pressure: OnPressure::Refuse,
            stops_before_reclaim: false,
            offsets_area_bytes: None,
            cleaning: None,
            tiering: None,
        }
    }
}
