//! Counts refusals, and tells of them in the log.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use plimsoll_proto::access::Caller;
use plimsoll_proto::status::reason_name;
use plimsoll_proto::v1::Reason;

use super::attempts::network;
use crate::log_budget::{Key, LogBudget};

static NOT_LOGGED_IN: AtomicU64 = AtomicU64::new(0);
static PERMISSION_DENIED: AtomicU64 = AtomicU64::new(0);

/// Longest text of others in a line of the log, in characters.
const CHARACTERS_MAX: usize = 600;

/// Requests that gates of this process refused, by the reason that clients get.
pub fn refusals() -> [(&'static str, u64); 2] {
    let count = |reason, count: &AtomicU64| (reason_name(reason), count.load(Ordering::Relaxed));
    [count(Reason::NotLoggedIn, &NOT_LOGGED_IN), count(Reason::PermissionDenied, &PERMISSION_DENIED)]
}

/// The audit lines of one gate.
#[derive(Debug, Default)]
pub(super) struct Audit {
    budget: LogBudget,
}

impl Audit {
    pub(super) fn refused(
        &self,
        reason: Reason,
        caller: &Caller,
        address: Option<SocketAddr>,
        what: &str,
        now: Duration,
    ) {
        let count = if reason == Reason::NotLoggedIn { &NOT_LOGGED_IN } else { &PERMISSION_DENIED };
        count.fetch_add(1, Ordering::Relaxed);
        if let Some(suppressed) = self.budget.report(key(caller, address, reason_name(reason)), now) {
            let text = one_line(&format!("{caller} may not {what}"));
            tracing::warn!(address = shown(address), suppressed, "refused: {text}");
        }
    }

    /// Logs a request that is served only because of the audit mode.
    pub(super) fn let_through(
        &self,
        caller: &Caller,
        address: Option<SocketAddr>,
        what: &str,
        now: Duration,
    ) {
        if let Some(suppressed) = self.budget.report(key(caller, address, "audit"), now) {
            let text = one_line(&format!("{caller} may not {what}"));
            tracing::warn!(
                address = shown(address),
                suppressed,
                "permissions are not enforced; would refuse: {text}"
            );
        }
    }
}

/// Each caller gets lines for each of its addresses. A stranger can choose any name, but not any address. So the number of
/// lines stays small.
fn key(caller: &Caller, address: Option<SocketAddr>, kind: &'static str) -> Key {
    let network = network(address.map(|address| address.ip()));
    Key::new("access", one_line(&format!("{network} {caller}")), kind)
}

/// Writes a line about a change that a caller made.
pub(super) fn changed(caller: &Caller, address: Option<SocketAddr>, what: &str) {
    let text = one_line(&format!("{caller} {what}"));
    tracing::info!(address = shown(address), "access changed: {text}");
}

pub(super) fn shown(address: Option<SocketAddr>) -> String {
    address.map_or_else(
        || "unknown".to_owned(),
        |at| SocketAddr::new(at.ip().to_canonical(), at.port()).to_string(),
    )
}

/// Text of others for a line of the log: short, and without characters that could forge a line or hide a part of it.
fn one_line(text: &str) -> String {
    let mut line = String::new();
    for letter in text.chars().take(CHARACTERS_MAX) {
        match letter {
            ' '..='~' => line.push(letter),
            _ if letter.is_alphanumeric() => line.push(letter),
            other => line.extend(other.escape_default()),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_forge_no_line() {
        assert_eq!(one_line("user 'a\n2026 INFO b\u{1b}[2K'"), "user 'a\\n2026 INFO b\\u{1b}[2K'");
        assert_eq!(one_line("Zo\u{eb}"), "Zo\u{eb}");
        assert_eq!(one_line("\u{202e}x"), "\\u{202e}x");
        assert_eq!(one_line(&"x".repeat(10_000)).len(), CHARACTERS_MAX);
    }
}
