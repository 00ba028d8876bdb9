//! Notifications: which alert is sent to which receiver, and when.
//!
//! Pure: events and the time go in, batches come out. Only the leading controller runs this code, and
//! `session::notify` does its IO.
//!
//! ```text
//! applied state --> Board (one entry for each alert, newest state wins)
//!                     |-- Line (cursor of receiver 1) --> Batch --> message::body --> POST
//!                     '-- Line (cursor of receiver 2) --> ...
//! ```
//!
//! There is no queue. A receiver that was away gets the present state of each alert, not its history.

mod board;
mod line;
mod message;
mod settings;
mod subject;
#[cfg(test)]
mod tests;

pub use board::{Board, Deliveries, Now};
pub use line::{Batch, Delivery, Item};
pub use message::{body, test_body};
pub(crate) use settings::EVALUATION;
pub use settings::{NotifySettings, Receiver};

/// Code of the alert that always fires. Its absence shows that notifications do not arrive.
pub const WATCHDOG: &str = "WATCHDOG";
/// Code of the alert that stands for a subject with too many notifications.
pub const FLAPPING: &str = "FLAPPING";

/// Importance of an alert. The most important ones are sent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Something is not served, or records are at risk.
    Critical,
    /// Everything is served, with less protection than configured.
    Warning,
    /// No fault.
    None,
}

impl Severity {
    /// Severity of an alert by its code; the same as in `docs/health.md`.
    pub fn of(code: &str) -> Self {
        match code {
            "SPU_OFFLINE" | "DISK_FULL" | "VOLUME_STALLED" | "VOLUME_FAILED" | FLAPPING => Self::Critical,
            "OBJECT_STORE_FAILED" | plimsoll_proto::hold::RUNAWAY_CODE => Self::Critical,
            WATCHDOG => Self::None,
            _ => Self::Warning,
        }
    }

    /// Value of the label `severity`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::None => "none",
        }
    }
}
