//! Notifications: which alert is sent to which receiver, and when.
//!
//! Pure: events and the time go in, batches come out. Only the leading controller runs this code, and
//! `session::leading::notify` does its IO.
//!
//! ```text
//! judgement ------.
//! applied state --+--> OpenAlerts --> Board (one entry for each alert, newest state wins)
//!                                       |-- Line (cursor of receiver 1) --> Batch --> message::body --> POST
//!                                       '-- Line (cursor of receiver 2) --> ...
//! ```
//!
//! There is no queue. A receiver that was away gets the present state of each alert, not its history.

mod board;
mod line;
mod message;
mod open_alerts;
mod settings;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tests_of_findings;

pub use board::{Board, Deliveries, Now};
pub use line::{Batch, Delivery, Item};
pub use message::{body, test_body};
pub use open_alerts::{OpenAlerts, is_finding};
use plimsoll_health::{Code, Urgency};
pub(crate) use settings::EVALUATION;
pub use settings::{NotifySettings, Receiver};

/// Code of the alert that always fires. Its absence shows that notifications do not arrive.
pub const WATCHDOG: &str = "WATCHDOG";

/// Importance of an alert. The most important ones are sent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// A person should act at once.
    Critical,
    /// A person should act on the next working day.
    Warning,
    /// No fault.
    None,
}

impl Severity {
    /// Severity of an alert by its code.
    pub fn of(code: &str) -> Self {
        let urgency = || Code::named(code).and_then(Code::alerting).map(|alerting| alerting.urgency);
        match code {
            WATCHDOG => Self::None,
            _ if urgency() == Some(Urgency::Page) => Self::Critical,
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
