//! Fills an unused cluster from its object store, and from the disks of the old cluster (`docs/design/recovery.md`).
//!
//! ```text
//!   order    for a command: looks, fences the old cluster, and commits the begin
//!   topics   for the cluster, from the begin on: users, topics, and the end
//!   disks    what the old disks add to both, and the whole recovery if no catalog is left
//! ```
//!
//! Each step is safe to repeat. After the end, the leaders of the partitions take their groups and records.

mod disks;
mod order;
mod other_backups;
mod steps;
mod topics;
mod unread;

use std::sync::Arc;
use std::time::Duration;

use plimsoll_host::Task;
use plimsoll_proto::v1::{self, ErrorDetail};
use plimsoll_tier::{SignsOfLife, Tier};
use tokio::sync::{mpsc, watch};

use super::reports::Reports;
use crate::runtime::RecoveryCall;
use order::Order;
use steps::Steps;

/// Clients wait 5 s for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(1);

type Outcome = Result<v1::RecoverResponse, ErrorDetail>;

struct Running {
    request: v1::RecoverRequest,
    outcome: watch::Receiver<Outcome>,
    _task: Task,
}

pub(super) async fn run(reports: Reports, tier: Arc<Tier>, calls: mpsc::Receiver<RecoveryCall>) {
    let steps = Steps { reports, tier };
    futures::join!(
        serve(steps.reports.clone(), Some(steps.tier.clone()), calls),
        Box::pin(topics::run(&steps)),
        Box::pin(other_backups::tell(&steps))
    );
}

/// Works for the latest request, and tells its result to each repetition of it.
pub(super) async fn serve(
    reports: Reports,
    tier: Option<Arc<Tier>>,
    mut calls: mpsc::Receiver<RecoveryCall>,
) {
    let host = &reports.host;
    let silent_since = watch::Sender::default();
    let mut latest: Option<Running> = None;
    while let Some((request, reply)) = calls.recv().await {
        latest.take_if(|running| running.request != request);
        let running = latest.get_or_insert_with(|| {
            let (tell, outcome) = watch::channel(Ok(v1::RecoverResponse::default()));
            let order = carry_out(reports.clone(), tier.clone(), request.clone(), silent_since.clone());
            let work = async move { drop(tell.send_replace(Box::pin(order).await)) };
            Running { request, outcome, _task: host.tasks.spawn("recover", work) }
        });
        let _ = host.clock.timeout(ANSWER_MAX, running.outcome.changed()).await;
        drop(reply.send(running.outcome.borrow().clone()));
    }
}

async fn carry_out(
    reports: Reports,
    tier: Option<Arc<Tier>>,
    request: v1::RecoverRequest,
    silent_since: watch::Sender<Option<SignsOfLife>>,
) -> Outcome {
    match tier.map(|tier| Steps { reports: reports.clone(), tier }) {
        store if request.disks_only => disks::recover(&reports, store.as_ref(), &request).await,
        Some(steps) => Order { steps, request, silent_since }.run().await,
        None => Err(invalid(format!("the node has no setting object_store; {}", disks::WITHOUT_CATALOG))),
    }
}

fn invalid(why: String) -> ErrorDetail {
    ErrorDetail::not_written(v1::Reason::InvalidArgument, why)
}
