//! Lets a queue go on while its dead letters can't be written, and reports them.
//!
//! ```text
//!   the letter waits --> its record is postponed, if it holds something up --> if no more fit: records are given up
//!                        after 3 s                                             after 10 min, or 20 s on a full disk
//! ```

use std::time::Duration;

use plimsoll_proto::disk::DiskLevel;
use plimsoll_proto::queue::DeadRecord;
use plimsoll_proto::v1::{OnPressure, WaitingLetters};

use super::copies::LetterCopies;
use super::letters::{letter_bytes_max, wants_copies};
use super::originals;
use super::state::Queue;
use super::window::Window;
use crate::runtime::NodeHandle;

const LOOK_EVERY: Duration = Duration::from_millis(200);
/// Longer than a change of leaders.
const POSTPONE_AFTER: Duration = Duration::from_secs(3);
/// Time for an operator to answer the alert.
const GIVE_UP_AFTER: Duration = Duration::from_secs(600);
/// A disk that only this queue can free does not get room by waiting.
const GIVE_UP_FOR_ROOM_AFTER: Duration = Duration::from_secs(20);

/// The way in which the records of a topic depend on the start of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hold {
    /// The start does not matter for the records that the topic deletes.
    None,
    /// It makes room only before the start.
    Records,
    /// The same, and its disk needs that room now.
    FullDisk,
}

/// A queue whose letters wait.
#[derive(Clone, Copy, Debug)]
struct Delay {
    waited: Duration,
    is_stopped: bool,
    hold: Hold,
}

impl Delay {
    fn postpones(self) -> bool {
        self.waited >= POSTPONE_AFTER && (self.is_stopped || self.hold != Hold::None)
    }

    fn gives_up(self) -> bool {
        (self.is_stopped && self.waited >= GIVE_UP_AFTER)
            || (self.hold == Hold::FullDisk && self.waited >= GIVE_UP_FOR_ROOM_AFTER)
    }
}

/// Never returns.
pub(super) async fn relieve(node: &NodeHandle, queue: &Queue, copies: &LetterCopies) {
    // The queue of an earlier leader epoch may have left a report.
    let mut is_reported = true;
    loop {
        if !is_reported {
            queue.until(|signals| signals.has_dead).await;
        }
        node.clock().sleep(LOOK_EVERY).await;
        let waiting = Box::pin(make_way(node, queue, copies)).await;
        is_reported = waiting.is_some();
        node.note_letters(&queue.group, queue.partition, waiting);
    }
}

/// Postpones or gives up the letters that hold something up. Returns those that still wait.
async fn make_way(node: &NodeHandle, queue: &Queue, copies: &LetterCopies) -> Option<WaitingLetters> {
    let blockage = queue.look(|state| state.blockage)?;
    let delay = Delay {
        waited: node.clock().now().saturating_sub(blockage.since),
        is_stopped: queue.look(|state| state.window.is_stopped()),
        hold: hold_of(node, queue),
    };
    let has_room = delay.postpones() && postpone(node, queue, copies).await;
    queue.change(|state| {
        // The letters may have been written meanwhile.
        let blockage = state.blockage.filter(|now| now.since == blockage.since)?;
        if !has_room && delay.gives_up() {
            state.window.give_up();
        }
        let letters = state.window.dead().count() as u64;
        (letters > 0).then(|| WaitingLetters {
            letters,
            obstacle: blockage.obstacle.into(),
            waited_ms: delay.waited.as_millis().try_into().unwrap_or(u64::MAX),
            stopped_partitions: state.window.is_stopped().into(),
        })
    })
}

fn hold_of(node: &NodeHandle, queue: &Queue) -> Hold {
    let config = node.metadata().topics.get(&queue.partition.topic_id).and_then(|topic| topic.config);
    let config = config.unwrap_or_default();
    // A topic that keeps unread records also keeps those of postponed letters.
    let is_trimmed = config.on_pressure() == OnPressure::Trim && !config.keeps_unread;
    let is_short = matches!(node.level_of(&queue.partition), Some(DiskLevel::Throttle | DiskLevel::ReadOnly));
    if is_trimmed && is_short {
        Hold::FullDisk
    } else if is_trimmed {
        Hold::Records
    } else {
        Hold::None
    }
}

/// Postpones the dead records before the first open one. Returns false if the stored state has no room for them.
async fn postpone(node: &NodeHandle, queue: &Queue, copies: &LetterCopies) -> bool {
    queue.change(|state| {
        if !state.wants_room && state.window.has_dead_start() {
            state.wants_room = true;
            state.want_save();
        }
    });
    // The save also brings the room.
    queue.saved().await;
    let records = queue.saved_dead(Window::postponable).await;
    if records.is_empty() {
        return !queue.look(|state| state.window.postponable().is_empty());
    }
    if wants_copies(&node.metadata(), &queue.group) {
        keep_copies(node, queue, copies, &records).await;
    }
    queue.change(|state| state.window.postpone(&records));
    true
}

/// A letter whose copy is not kept here gets it from the log later, if the record is still there.
async fn keep_copies(node: &NodeHandle, queue: &Queue, copies: &LetterCopies, mut records: &[DeadRecord]) {
    let name = (queue.partition, queue.group.clone());
    let bytes_max = letter_bytes_max(&node.metadata(), &queue.group);
    while !records.is_empty() {
        let Ok(letters) = originals::read(node, queue, records, bytes_max).await else { return };
        records = &records[letters.len()..];
        for letter in letters {
            // The letter may have been written during the read.
            let waits = queue.look(|state| state.window.dead().any(|record| record == letter.record));
            if waits && letter.copied_bytes() > 0 && !copies.keep(&name, letter) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_letter_gives_way_only_if_it_holds_something_up() {
        for (waited_s, is_stopped, hold, expected) in [
            (2, true, Hold::FullDisk, (false, false)),
            (9999, false, Hold::None, (false, false)),
            (9999, false, Hold::Records, (true, false)),
            (599, true, Hold::Records, (true, false)),
            (600, true, Hold::None, (true, true)),
            (19, true, Hold::FullDisk, (true, false)),
            (20, false, Hold::FullDisk, (true, true)),
        ] {
            let delay = Delay { waited: Duration::from_secs(waited_s), is_stopped, hold };
            assert_eq!((delay.postpones(), delay.gives_up()), expected, "{delay:?}");
        }
    }
}
