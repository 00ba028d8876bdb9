//! Consumer groups of Kafka clients. Members and offsets are in the groups of the node.

pub(crate) mod consumers;
pub(crate) mod coordinator;
pub(crate) mod listing;
pub(crate) mod members;
pub(crate) mod offsets;

use std::future::Future;
use std::time::Duration;

use plimsoll_proto::v1::{Outcome, Reason};
use plimsoll_spu::group::{GroupError, Groups};

use crate::broker::Broker;

/// Longest wait for a coordinator that is not ready yet.
const READY_MAX: Duration = Duration::from_secs(5);
const LOOK_AGAIN: Duration = Duration::from_millis(20);

/// Repeats a request while its coordinator is loading. Some clients hand that refusal to their application.
async fn when_loaded<T, F>(broker: &Broker, run: impl Fn() -> F) -> Result<T, GroupError>
where
    F: Future<Output = Result<T, GroupError>>,
{
    let clock = &broker.host.clock;
    let until = clock.now() + READY_MAX;
    loop {
        match run().await {
            Err(GroupError::Node(detail))
                if detail.reason() == Reason::NoLeader
                    && detail.outcome() != Outcome::Unknown
                    && clock.now() < until => {}
            result => return result,
        }
        clock.sleep(LOOK_AGAIN).await;
    }
}

/// Runs a request on the groups of this node.
async fn with<T, E, F>(broker: &Broker, run: impl FnOnce(Groups) -> F) -> Result<T, GroupError>
where
    F: Future<Output = Result<T, E>>,
    GroupError: From<E>,
{
    Ok(run(broker.groups.clone()).await?)
}
