//! Health for `grpc.health.v1`: services for producing and for fetching, and the services of the protocol.

use plimsoll_host::Health;
use tokio::sync::watch;

/// Service name for the health of producing. It is NOT_SERVING only if no volume is writable.
pub const PRODUCE_SERVICE: &str = "plimsoll.produce";
/// Service name for the health of fetching. It is SERVING until the node stops.
pub const FETCH_SERVICE: &str = "plimsoll.fetch";
/// Services that are SERVING until the node stops. The empty name stands for the whole node.
const NODE: [&str; 7] = [
    "",
    FETCH_SERVICE,
    "plimsoll.v1.Spu",
    "plimsoll.v1.Group",
    "plimsoll.v1.Transaction",
    "plimsoll.v1.Volumes",
    "plimsoll.v1.Peer",
];

/// Keeps the health of every service up to date until the node stops.
pub async fn report_health(
    health: Health,
    mut produce: watch::Receiver<bool>,
    mut stopping: watch::Receiver<bool>,
) {
    health.set(&NODE, true);
    loop {
        health.set(&[PRODUCE_SERVICE], *produce.borrow_and_update());
        let gone = tokio::select! {
            changed = produce.changed() => changed.is_err(),
            _ = stopping.wait_for(|stopping| *stopping) => true,
        };
        if gone {
            break;
        }
    }
    health.set(&[PRODUCE_SERVICE], false);
    health.set(&NODE, false);
}
