//! The one judgement of a cluster's health (`docs/design/health.md`). The command line, the console, the alerts of
//! the controllers and the rules for Prometheus all show its result.
//!
//! This crate is pure. It asks no server, sends nothing and reads no clock.
//!
//! ```text
//! Picture --rules--> occurrences --causes--> findings(): for people, one for each code
//!                                       '--> Judgement:  for alerts and the metric, one alarm for each code and subject
//! ```
//!
//! To add a finding, give it a row in `codes`, a rule in `rules`, and a case in `rules::tests`. Then run the tests with
//! `PLIMSOLL_WRITE_DOCS=1`, which writes its runbook and its rule for Prometheus.

mod alerting;
mod causes;
mod code;
mod codes;
mod finding;
#[cfg(test)]
mod generated;
pub mod held;
mod judgement;
mod rules;
mod subject;
pub mod typed;
pub mod words;

pub use alerting::{Alerting, DELAY_MIN, Urgency};
pub use code::{Page, Severity, runbook};
pub use codes::{CODES, Code};
pub use finding::{Case, Finding, Incident, Verdict, findings_about, incidents, verdict};
pub use judgement::{Alarm, Judgement};
pub use rules::{OFFLINE_STALLED, OFFLINE_UNHEARD, Picture, findings, take_own_answer};
pub use subject::Subject;
