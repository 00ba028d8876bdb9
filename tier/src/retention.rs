//! The limits of a partition across both tiers. Pure.

use plimsoll_proto::v1::RemoteLog;

/// Clocks of nodes differ by less. A later time comes from a wrong clock, or stands for an unknown one.
const AHEAD_MS_MAX: u64 = 60_000;

/// The limits of a partition at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    /// Older records expire.
    pub age_ms_max: Option<u64>,
    /// The oldest records expire while the others have at least this size.
    pub bytes_max: Option<u64>,
    /// Size of the records behind the uploaded ones, at least.
    pub waiting_bytes: u64,
    /// Cluster time. While it is not known, nothing expires by its age.
    pub now_ms: Option<u64>,
}

impl Retention {
    /// True if the manifest of this log lists something that it should not.
    pub(crate) fn is_due(&self, log: &RemoteLog) -> bool {
        !log.manifest.is_empty()
            && (log.start > log.listed_from
                || self.expires(
                    (log.first_bytes, log.first_appended_ms),
                    log.bytes.saturating_sub(self.slack_bytes()),
                )
                || self.corrected(log.first_appended_ms) != log.first_appended_ms)
    }

    /// A smaller surplus waits for the next upload. Otherwise each block that expires would cost a manifest.
    fn slack_bytes(&self) -> u64 {
        self.bytes_max.map_or(0, |max| ((max / 8) >> 20).min(32) << 20)
    }

    /// True if the oldest block must go, when all uploaded blocks together have `uploaded_bytes`.
    pub(crate) fn expires(&self, (bytes, appended_ms): (u64, u64), uploaded_bytes: u64) -> bool {
        let left = uploaded_bytes.saturating_sub(bytes).saturating_add(self.waiting_bytes);
        let age_ms = self.now_ms.map_or(0, |now_ms| now_ms.saturating_sub(appended_ms));
        self.bytes_max.is_some_and(|max| left >= max) || self.age_ms_max.is_some_and(|max| age_ms > max)
    }

    /// A record with a time in the future counts as appended now.
    pub(crate) fn corrected(&self, appended_ms: u64) -> u64 {
        self.now_ms.filter(|now_ms| appended_ms > now_ms.saturating_add(AHEAD_MS_MAX)).unwrap_or(appended_ms)
    }
}
