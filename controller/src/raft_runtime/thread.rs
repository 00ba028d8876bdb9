//! Event loop of the Raft thread. It handles events one by one, and several before each write to the journal.

use std::time::Duration;

use tokio::sync::mpsc;

use super::handle::Command;
use super::node::Node;
use super::peers::PeerEvent;
use super::service::Incoming;

/// Most events of one kind that are handled before the journal is written. They share one sync.
const BATCH: usize = 256;
/// Time that the metadata store has to finish when the thread stops.
const FINISH: Duration = Duration::from_secs(5);

/// Queues from which the thread receives events.
pub(super) struct Events {
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) messages: mpsc::Receiver<Incoming>,
    pub(super) peers: mpsc::Receiver<PeerEvent>,
}

#[expect(clippy::large_enum_variant, reason = "one lives at a time, for one turn of the loop")]
enum Event {
    Tick,
    Command(Command),
    Message(Incoming),
    Peer(PeerEvent),
    /// All handles were dropped.
    Orphaned,
}

/// Runs until a handle sends `Stop` or all handles are dropped.
pub(super) async fn run(mut node: Node, mut events: Events) {
    let clock = node.host.clock.clone();
    let tick = node.settings.tick;
    let mut next_tick = clock.now().saturating_add(tick);
    loop {
        let event = tokio::select! {
            () = clock.sleep_until(next_tick) => Event::Tick,
            command = events.commands.recv() => command.map_or(Event::Orphaned, Event::Command),
            Some(message) = events.messages.recv() => Event::Message(message),
            Some(event) = events.peers.recv() => Event::Peer(event),
        };
        let now = clock.now();
        if matches!(event, Event::Tick) {
            next_tick = next_tick.saturating_add(tick).max(now.saturating_add(tick / 2));
        }
        let go_on = take(&mut node, event, now) && take_waiting(&mut node, &mut events, now);
        node.drive(now);
        if !go_on {
            break;
        }
    }
    stop(node).await;
}

fn take(node: &mut Node, event: Event, now: Duration) -> bool {
    match event {
        Event::Tick => node.tick(now),
        Event::Command(command) => return node.command(command, now),
        Event::Message(message) => node.step(message, now),
        Event::Peer(event) => node.peer_event(event),
        Event::Orphaned => return false,
    }
    true
}

fn take_waiting(node: &mut Node, events: &mut Events, now: Duration) -> bool {
    for _ in 0..BATCH {
        let Ok(message) = events.messages.try_recv() else { break };
        node.step(message, now);
    }
    for _ in 0..BATCH {
        let Ok(event) = events.peers.try_recv() else { break };
        node.peer_event(event);
    }
    for _ in 0..BATCH {
        let Ok(command) = events.commands.try_recv() else { break };
        if !node.command(command, now) {
            return false;
        }
    }
    true
}

/// Stops the node. Acknowledged entries are in the journal already; the metadata store gets the rest of the
/// applied state. The lock of the data directory is released last.
async fn stop(mut node: Node) {
    node.settle();
    let Node { host, feed, state, applied, raw, identity, .. } = node;
    let thread = feed.close(&state, applied, host.clock.now());
    if host.clock.timeout(FINISH, thread).await.is_err() {
        tracing::warn!(
            "the metadata store did not close in time; the next start rebuilds it from the journal"
        );
    }
    drop(raw);
    drop(identity);
}
