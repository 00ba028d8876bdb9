//! Findings about those who depend on the cluster: consumer groups, and receivers of notifications.

use plimsoll_client::AlertReceiver;

use super::codes::Code;
use super::evaluate::{Finding, Findings, Member};
use crate::lags::Lag;
use crate::words;

/// A group that is further behind has a finding. The alert of Prometheus has the same limit.
const LAG_MAX_MS: u64 = 15 * 60_000;

pub(super) fn evaluate(lags: &[Lag], receivers: &[AlertReceiver]) -> Vec<Finding> {
    let mut found = Findings::default();
    for lag in lags.iter().filter(|lag| lag.lag_ms > LAG_MAX_MS) {
        let (behind, unread) = (words::span(lag.lag_ms), lag.unread_records);
        let detail = format!("{behind} behind in {}, {unread} records unread", lag.topic);
        let member = Member { name: lag.group.clone(), detail, since_ms: None };
        found.add(Code::GroupLag, member, vec![("GROUP", lag.group.clone())]);
    }
    for receiver in receivers.iter().filter(|receiver| !receiver.failure.is_empty()) {
        let (name, detail) = (receiver.receiver.clone(), receiver.failure.clone());
        found.add(Code::Watchdog, Member { name, detail, since_ms: None }, Vec::new());
    }
    found.findings()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_far_behind_is_a_note_and_a_receiver_that_fails_a_fault() {
        let lag = |group: &str, lag_ms| Lag {
            group: group.to_owned(),
            topic: "t".to_owned(),
            lag_ms,
            ..Lag::default()
        };
        let lags = [lag("slow", LAG_MAX_MS + 1), lag("fast", LAG_MAX_MS)];
        let receiver = |name: &str, failure: &str| AlertReceiver {
            receiver: name.to_owned(),
            failure: failure.to_owned(),
            ..AlertReceiver::default()
        };
        let receivers = [receiver("http://a:1", "no answer in time"), receiver("http://b:1", "")];
        let findings = evaluate(&lags, &receivers);
        let told: Vec<_> = findings.iter().map(|found| (found.code, found.summary.as_str())).collect();
        let expected = [
            ("WATCHDOG", "http://a:1: no answer in time"),
            ("GROUP_LAG", "slow: 15 min 0 s behind in t, 0 records unread"),
        ];
        assert_eq!(told, expected);
        assert_eq!(findings[1].next, "plimsoll group describe slow");
        assert_eq!(super::super::verdict(&findings[1..]), super::super::Verdict::Ok);
    }
}
