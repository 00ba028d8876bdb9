//! Copies topics and groups from Apache Kafka or another Plimsoll, with the same offsets (`docs/design/mirror.md`).
//!
//! This crate keeps no files, never writes to the source, and does not trust its answers. Start at [`Mirror`].
//!
//! ```text
//!   source --> lane: fetch, rewrite, append --> our leaders          plan, verify and promote need no running mirror
//!        |        |
//!        |      ledger
//!        v        v
//!   run: topics, ACLs, rounds of commits, reports --> our controllers and coordinators
//!
//!   account: the one comparison of both sides, from which every verdict comes
//! ```

mod account;
mod acls;
mod bookkeeper;
mod commits;
mod error;
mod lane;
mod ledger;
mod limits;
mod notes;
mod patience;
mod plan;
mod promote;
mod recopy;
mod records;
mod rewrite;
mod run;
mod security;
mod settings;
mod source;
mod standing;
mod starts;
mod target;
mod topics;
mod verify;
mod way_back;

use std::sync::Arc;

pub use account::{Acceptance, Account, Kind, Shortfall, State};
pub use error::MirrorError;
use futures::future::BoxFuture;
pub use plan::{Plan, PlannedTopic};
use plimsoll_client::Client;
use plimsoll_host::Host;
pub use promote::{Promotion, promote_by_force};
pub use recopy::OwnRecords;
pub use run::{Progress, RunOptions};
pub use security::{ClientFile, Security};
pub use source::SourceSettings;
pub use topics::{Pattern, Selection};
pub use verify::Verification;

/// A source, a choice of its topics, and our cluster. Cheap to clone. All calls may be cancelled, and may run side by side.
#[derive(Clone)]
pub struct Mirror {
    host: Host,
    client: Client,
    source: Arc<source::Source>,
    selection: Selection,
}

// The boxes keep the code of these calls in this crate.
impl Mirror {
    /// Connects to nothing yet.
    pub fn new(host: Host, client: Client, source: SourceSettings, selection: Selection) -> Self {
        Self { source: Arc::new(source::Source::new(host.clone(), source)), host, client, selection }
    }

    /// Tells what [`Mirror::run`] would copy. Changes nothing.
    pub fn plan(&self) -> BoxFuture<'_, Result<Plan, MirrorError>> {
        Box::pin(plan::plan(self))
    }

    /// Copies until all topics are promoted, and calls `tell` after each round. Only the start can fail.
    pub fn run<'a>(
        &'a self,
        options: RunOptions,
        tell: &'a mut (dyn FnMut(Progress) + Send),
    ) -> BoxFuture<'a, Result<(), MirrorError>> {
        Box::pin(run::run(self, options, tell))
    }

    /// The chosen topics that must go before a mirror can copy them afresh. Changes nothing.
    pub fn own_records(&self) -> BoxFuture<'_, Result<Vec<OwnRecords>, MirrorError>> {
        Box::pin(recopy::own_records(self))
    }

    /// Checks that the former source has got all our records and commits back, under other offsets.
    pub fn verify_way_back(&self) -> BoxFuture<'_, Result<Verification, MirrorError>> {
        Box::pin(way_back::verify(self))
    }

    /// Compares both sides record by record.
    pub fn verify(&self) -> BoxFuture<'_, Result<Verification, MirrorError>> {
        Box::pin(verify::verify(self))
    }

    /// Checks that nothing is missing, and opens the topics for producers.
    pub fn promote(&self, dry_run: bool) -> BoxFuture<'_, Result<Promotion, MirrorError>> {
        Box::pin(promote::promote(self, dry_run))
    }
}
