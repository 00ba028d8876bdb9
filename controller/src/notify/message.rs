//! The JSON that receivers get: that of Alertmanager's `POST /api/v2/alerts`.

use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use plimsoll_health::runbook;
use plimsoll_proto::numbers::millis;
use plimsoll_proto::v1;
use serde_json::{Value, json};

use super::line::{Batch, Item};
use super::{Severity, WATCHDOG};

const TEST: &str = "TEST";
/// A fault lasts until the controllers tell its end. Controllers that are dead or cut off must not resolve it.
const FAULT_VALIDITY: Duration = Duration::from_secs(365 * 86_400);

/// The body of a request that is sent at `date_ms`. A receiver that hears no more of the watchdog or of a test takes
/// it for resolved after `validity`.
pub fn body(cluster: &str, batch: &Batch, date_ms: u64, validity: Duration) -> String {
    let alert = |item: &Item| {
        let is_fault = ![WATCHDOG, TEST].contains(&item.alert.code.as_str());
        let validity = if is_fault { FAULT_VALIDITY } else { validity };
        let valid_ms = date_ms.saturating_add(millis(validity));
        let ends_ms = item.ended_ms.map_or(valid_ms, |ended_ms| ended_ms.min(date_ms));
        let state = if item.ended_ms.is_some() { "resolved" } else { "firing" };
        message(cluster, &item.alert, state, ends_ms)
    };
    Value::Array(batch.items.iter().map(alert).collect()).to_string()
}

/// The body of a test notification. It ends by itself after `validity`.
pub fn test_body(cluster: &str, id: u64, date_ms: u64, validity: Duration) -> String {
    let alert = v1::Alert {
        id: format!("TEST/{id:016x}"),
        code: TEST.to_owned(),
        subject: "notifications".to_owned(),
        since_ms: date_ms,
        reason: "an operator sent this with `plimsoll alert test`".to_owned(),
        ..v1::Alert::default()
    };
    body(cluster, &Batch { items: vec![Item { alert, ended_ms: None }] }, date_ms, validity)
}

/// Labels identify the alert for the receiver, so they never change while it lasts.
fn message(cluster: &str, alert: &v1::Alert, state: &str, ends_ms: u64) -> Value {
    let mut labels = json!({
        "alertname": alert.code,
        "cluster": cluster,
        "id": alert.id,
        "severity": Severity::of(&alert.code).name(),
        "subject": alert.subject,
    });
    if alert.spu_id > 0 {
        labels["spu"] = alert.spu_id.to_string().into();
    }
    let why = if alert.reason.is_empty() { String::new() } else { format!(": {}", alert.reason) };
    let mut annotations = json!({
        "summary": format!("{} {}{why}", alert.subject, alert.code),
        "state": state,
    });
    if ![WATCHDOG, TEST].contains(&alert.code.as_str()) {
        annotations["remedy"] = format!("plimsoll health explain {}", alert.code).into();
    }
    if alert.code != TEST {
        annotations["runbook"] = runbook(&alert.code).into();
    }
    json!({
        "labels": labels,
        "annotations": annotations,
        "startsAt": date(alert.since_ms.min(ends_ms)),
        "endsAt": date(ends_ms),
    })
}

fn date(ms: u64) -> String {
    let date = i64::try_from(ms).ok().and_then(DateTime::from_timestamp_millis).unwrap_or_default();
    date.to_rfc3339_opts(SecondsFormat::Millis, true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_the_fields_of_alertmanager() {
        let alert = v1::Alert {
            id: "DISK_FULL/3/ab/77".to_owned(),
            code: "DISK_FULL".to_owned(),
            subject: "spu 3 /data".to_owned(),
            spu_id: 3,
            since_ms: 1_700_000_000_000,
            reason: "bytes".to_owned(),
            ..v1::Alert::default()
        };
        let sent = |ended_ms| {
            let batch = Batch { items: vec![Item { alert: alert.clone(), ended_ms }] };
            let text = body("c1", &batch, 1_700_000_100_000, Duration::from_secs(240));
            serde_json::from_str::<Value>(&text).unwrap()[0].clone()
        };
        let (firing, resolved) = (sent(None), sent(Some(1_700_000_050_000)));
        assert_eq!(firing["startsAt"], "2023-11-14T22:13:20.000Z");
        assert_eq!(firing["endsAt"], "2024-11-13T22:15:00.000Z", "silence does not resolve a fault");
        let test = test_body("c1", 1, 1_700_000_100_000, Duration::from_secs(240));
        assert!(test.contains("2023-11-14T22:19:00.000Z"), "a test ends by itself: {test}");
        assert_eq!(resolved["endsAt"], "2023-11-14T22:14:10.000Z", "when the fault ended");
        assert_eq!(firing["labels"], resolved["labels"]);
        assert_eq!(firing["labels"]["severity"], "critical");
        assert_eq!(
            (&firing["annotations"]["state"], &resolved["annotations"]["state"]),
            (&"firing".into(), &"resolved".into())
        );
        assert_eq!(firing["annotations"]["summary"], "spu 3 /data DISK_FULL: bytes");
        assert_eq!(firing["annotations"]["runbook"], "docs/runbooks.md#disk_full");
    }
}
