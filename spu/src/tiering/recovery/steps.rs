//! Requests to the controllers and to the store, each repeated for a while.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::Host;
use plimsoll_host::retry::Backoff;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, change_backup_request::Step};
use plimsoll_tier::{StoreError, Tier};

use crate::tiering::reports::Reports;

/// A step ends with its error when it has failed for this long.
const STEP_MAX: Duration = Duration::from_secs(30);
/// Pauses between the attempts after a failure.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Steps {
    pub(super) reports: Reports,
    pub(super) tier: Arc<Tier>,
}

impl Steps {
    pub(super) async fn send(&self, step: Step) -> Result<v1::ChangeBackupResponse, ErrorDetail> {
        send(&self.reports, step).await
    }

    pub(super) async fn read<T, F: Future<Output = Result<T, StoreError>>>(
        &self,
        read: impl Fn() -> F,
    ) -> Result<T, ErrorDetail> {
        let passes = |error: &StoreError| !matches!(error, StoreError::Damaged(_));
        patiently(&self.reports.host, passes, read)
            .await
            .map_err(|error| ErrorDetail::unknown(Reason::TimedOut, error.to_string()))
    }
}

pub(super) async fn send(reports: &Reports, step: Step) -> Result<v1::ChangeBackupResponse, ErrorDetail> {
    let passes = |detail: &ErrorDetail| {
        matches!(
            detail.reason(),
            Reason::NoQuorum | Reason::NoPlacement | Reason::TopicExists | Reason::StaleIncarnation
        )
    };
    patiently(&reports.host, passes, || reports.change_backup(step.clone())).await
}

async fn patiently<T, E, F: Future<Output = Result<T, E>>>(
    host: &Host,
    passes: impl Fn(&E) -> bool,
    step: impl Fn() -> F,
) -> Result<T, E> {
    let until = host.clock.now() + STEP_MAX;
    let mut backoff = Backoff::new(FIRST_PAUSE, PAUSE_MAX, &host.random);
    loop {
        match step().await {
            Err(error) if passes(&error) && host.clock.now() < until => {}
            outcome => return outcome,
        }
        host.clock.sleep(backoff.next_pause()).await;
    }
}
