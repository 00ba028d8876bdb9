//! Keys of notifications, which every process with a controller has.

use super::{Key, Kind, key};

pub(in crate::commands::server) const ALERTMANAGER: Key = key(
    "alertmanager",
    Kind::Urls,
    "",
    "URL of an Alertmanager that is notified of alerts; repeat it for each",
);
pub(in crate::commands::server) const WEBHOOK: Key =
    key("webhook", Kind::Urls, "", "URL that gets each change of an alert once, as JSON; repeat it for each");
pub(in crate::commands::server) const PENDING_FOR: Key = key(
    "pending_for",
    Kind::Span,
    "0s; at most 1d",
    "A fault is sent when it has lasted for this time in total",
);
pub(in crate::commands::server) const RESEND_EVERY: Key =
    key("resend_every", Kind::Span, "1s; at most 1d", "Pause between two notifications of the same state");
pub(in crate::commands::server) const NOTIFY_TIMEOUT: Key = key(
    "notify_timeout",
    Kind::Span,
    "10ms; at most resend_every / 14",
    "Time limit of one notification request",
);
pub(in crate::commands::server) const NOTIFY_CA: Key =
    key("notify_ca", Kind::File, "", "File with the CA certificates of `https` receivers")
        .absent("those that this machine trusts");
