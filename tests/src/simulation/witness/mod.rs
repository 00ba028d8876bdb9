//! Asks for health during the whole run, and lets the [`Witness`] compare it with the faults, the disks and the clients.

mod causes;
mod groups;
pub(super) mod trials;
mod troubles;

use std::collections::BTreeSet;
use std::time::Duration;

use plimsoll_advice::health::{self, Finding, Severity};
use plimsoll_history::{Said, Trouble, Victim, Witness};

use super::observer::{Observer, Problem};

/// Pause between two looks at the real troubles. A restart counts as one for a second.
const TRUTH_EVERY: Duration = Duration::from_millis(500);
/// Pause between two questions for health, unless a phase waits for an answer.
const HEALTH_EVERY: Duration = Duration::from_secs(2);

/// The witness of a run.
#[derive(Default)]
pub(super) struct WitnessFacts {
    witness: Witness,
    /// The troubles that a phase has caused, until it ends them.
    pub(super) lasting: BTreeSet<Trouble>,
}

/// Runs until health says something that is not so.
pub(super) async fn watch(observer: &Observer) -> Problem {
    let clock = &observer.host.clock;
    let truth = async {
        loop {
            note_troubles(observer);
            clock.sleep(TRUTH_EVERY).await;
        }
    };
    let health = async {
        loop {
            clock.sleep(HEALTH_EVERY).await;
            if let Err(problem) = ask(observer).await {
                return problem;
            }
        }
    };
    tokio::select! {
        biased;
        never = truth => never,
        problem = health => problem,
    }
}

pub(super) fn note_troubles(observer: &Observer) {
    let now = observer.host.clock.now();
    let mut told = observer.told.borrow_mut();
    for (trouble, node) in troubles::present(&told, now) {
        told.witness.witness.trouble(now, trouble, node);
    }
}

/// Tells the witness of a trouble that is over too soon for its next look.
pub(super) fn has_happened(observer: &Observer, trouble: Trouble) {
    observer.told.borrow_mut().witness.witness.trouble(observer.host.clock.now(), trouble, None);
}

/// Asks for health once. Returns false if no controller answers.
async fn ask(observer: &Observer) -> Result<bool, Problem> {
    let Ok(looked) = Box::pin(health::look(&observer.client, &observer.host)).await else { return Ok(false) };
    let faults = looked.findings.into_iter().filter(|finding| finding.severity > Severity::Note);
    note_troubles(observer);
    observer.told.borrow_mut().witness.witness.hear(observer.host.clock.now(), said(faults))?;
    Ok(true)
}

/// The members of these findings.
pub(super) fn said(findings: impl Iterator<Item = Finding>) -> Vec<Said> {
    let members = findings.flat_map(|finding| {
        let code = finding.code;
        finding.members.into_iter().map(|member| Said {
            code: code.to_owned(),
            member: member.name,
            detail: member.detail,
        })
    });
    members.collect()
}

/// Waits until each finding has a present trouble. The witness ends the wait after a minute.
pub(super) async fn settle(observer: &Observer) -> Result<(), Problem> {
    let clock = &observer.host.clock;
    while !(ask(observer).await? && observer.told.borrow_mut().witness.witness.settle(clock.now())) {
        clock.sleep(TRUTH_EVERY).await;
    }
    Ok(())
}

/// Tells the witness how clients were served.
pub(super) fn served(observer: &Observer, victim: Victim, wanted: u64, got: u64) -> Result<(), Problem> {
    Ok(observer.told.borrow_mut().witness.witness.served(observer.host.clock.now(), victim, wanted, got)?)
}

/// True if the last findings name these clients.
pub(super) fn is_named(observer: &Observer, victim: &Victim) -> bool {
    observer.told.borrow().witness.witness.is_named(victim)
}

/// Waits until health names all clients that suffer. `suffering` asks them anew each time.
pub(super) async fn await_named(
    observer: &Observer,
    suffering: impl AsyncFn() -> Vec<Victim>,
) -> Result<(), Problem> {
    loop {
        let victims = suffering().await;
        ask(observer).await?;
        victims.iter().try_for_each(|victim| served(observer, victim.clone(), 1, 0))?;
        if victims.iter().all(|victim| observer.told.borrow().witness.witness.is_named(victim)) {
            return Ok(());
        }
        observer.host.clock.sleep(TRUTH_EVERY).await;
    }
}
