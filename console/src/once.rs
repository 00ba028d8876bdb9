//! Makes each change at most once, however often a browser sends its form.
//!
//! ```text
//!   offer(id, change) --> offered --confirm(id)--> begun --outcome(id)--> the same answer each time
//! ```
//!
//! A change that has begun runs to its end, also if the browser goes away.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use maud::Markup;
use plimsoll_host::Host;
use plimsoll_proto::locks::IgnorePoison as _;

use crate::problem::Problem;
use crate::session::Answer;

/// The figures of an older dry run may be far from the truth.
const OFFER_MAX: Duration = Duration::from_secs(600);
/// Number of offers, and of outcomes, that a session keeps.
const KEPT_MAX: usize = 64;

/// A change that has not begun. Its answer tells what it has done.
pub(crate) type Change = BoxFuture<'static, Answer<Markup>>;

struct Offer {
    id: String,
    ends: Duration,
    change: Change,
}

/// Both queues have the oldest first.
#[derive(Default)]
struct Queues {
    offered: VecDeque<Offer>,
    begun: VecDeque<(String, Shared<Change>)>,
}

/// The changes of one session.
pub(crate) struct Once {
    host: Host,
    queues: Mutex<Queues>,
}

impl Once {
    pub(crate) fn new(host: &Host) -> Self {
        Self { host: host.clone(), queues: Mutex::default() }
    }

    /// Keeps a change until it is confirmed.
    pub(crate) fn offer(&self, id: String, change: Change) {
        let mut queues = self.queues();
        if queues.offered.len() >= KEPT_MAX {
            queues.offered.pop_front();
        }
        queues.offered.push_back(Offer { id, ends: self.host.clock.now() + OFFER_MAX, change });
    }

    /// Begins the change with this id, unless one has begun already.
    pub(crate) fn confirm(&self, id: &str) -> Answer<()> {
        let mut queues = self.queues();
        let at = queues.offered.iter().position(|offer| offer.id == id);
        let offer = at.and_then(|at| queues.offered.remove(at));
        if queues.begun.iter().any(|(begun, _)| begun == id) {
            return Ok(());
        }
        let offer =
            offer.filter(|offer| self.host.clock.now() < offer.ends).ok_or_else(Problem::out_of_date)?;
        if queues.begun.len() >= KEPT_MAX {
            let ended = queues.begun.iter().position(|(_, change)| change.peek().is_some());
            let busy = || Problem::unavailable("Too many changes are under way. This one was not made.");
            queues.begun.remove(ended.ok_or_else(busy)?);
        }
        let change = offer.change.shared();
        self.host.tasks.spawn("console", change.clone().map(drop)).detach();
        queues.begun.push_back((offer.id, change));
        Ok(())
    }

    /// Waits for the end of a change. Begins none.
    pub(crate) async fn outcome(&self, id: &str) -> Answer<Markup> {
        let change =
            self.queues().begun.iter().find(|(begun, _)| begun == id).map(|(_, change)| change.clone());
        let unknown = || Problem::not_found("The console no longer knows this change, or never did.");
        change.ok_or_else(unknown)?.await
    }

    fn queues(&self) -> MutexGuard<'_, Queues> {
        self.queues.lock().ignore_poison()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use maud::html;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_change_runs_once_after_its_confirmation_and_needs_no_visitor() {
        let host = Host::real();
        let (once, made) = (Once::new(&host), Arc::new(AtomicU32::new(0)));
        let offer = |id: &str| {
            let (clock, made) = (host.clock.clone(), made.clone());
            let change = async move {
                clock.sleep(Duration::from_secs(1)).await;
                let number = made.fetch_add(1, Ordering::Relaxed);
                Ok(html! { (number) })
            };
            once.offer(id.to_owned(), change.boxed());
        };
        offer("a");
        offer("old");
        assert!(once.outcome("a").await.is_err(), "a look at the outcome confirms nothing");
        once.confirm("a").unwrap();
        offer("a");
        once.confirm("a").unwrap();
        host.clock.sleep(OFFER_MAX).await;
        assert_eq!(made.load(Ordering::Relaxed), 1);
        once.confirm("a").unwrap();
        assert_eq!(once.outcome("a").await.unwrap().into_string(), "0");
        assert!(once.confirm("old").is_err() && once.confirm("unknown").is_err());

        for number in 0..=KEPT_MAX {
            offer(&number.to_string());
            assert_eq!(
                once.confirm(&number.to_string()).is_ok(),
                number < KEPT_MAX,
                "only ended ones make room"
            );
        }
        assert!(once.confirm("a").is_err(), "a change that is forgotten does not run again");
    }
}
