//! The Kafka clients that this node has lately turned away, because they are too old. Heartbeats name them for health.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use plimsoll_proto::locks::IgnorePoison as _;
use plimsoll_proto::v1::ProcessFacts;

/// A client is named for this long after its last attempt.
const NAMED_FOR: Duration = Duration::from_secs(600);

/// The description of each client, with the time of its last attempt.
#[derive(Debug, Default)]
pub(crate) struct OldClients(Mutex<BTreeMap<String, Duration>>);

impl OldClients {
    pub(crate) fn note(&self, client: String, now: Duration) {
        let mut clients = self.0.lock().ignore_poison();
        clients.retain(|_, attempt| now < *attempt + NAMED_FOR);
        if clients.len() < ProcessFacts::OLD_CLIENTS_MAX || clients.contains_key(&client) {
            clients.insert(client, now);
        }
    }

    pub(crate) fn recent(&self, now: Duration) -> Vec<String> {
        let mut clients = self.0.lock().ignore_poison();
        clients.retain(|_, attempt| now < *attempt + NAMED_FOR);
        clients.keys().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_clients_are_named_until_they_stop_trying() {
        let clients = OldClients::default();
        for number in 0..100 {
            clients.note(number.to_string(), Duration::ZERO);
        }
        clients.note("3".to_owned(), NAMED_FOR / 2);
        assert_eq!(clients.recent(NAMED_FOR / 2).len(), ProcessFacts::OLD_CLIENTS_MAX);
        clients.note("late".to_owned(), NAMED_FOR);
        assert_eq!(clients.recent(NAMED_FOR), ["3", "late"]);
        assert!(clients.recent(NAMED_FOR * 2).is_empty());
    }
}
