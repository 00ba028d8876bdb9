//! Lets each storage node test its object store.

use futures::future::join_all;
use plimsoll_client::{Client, ClusterStatusResponse, NodeError, Reason, SpuId, SpuState};

use super::Check;
use crate::uploads::Uploads;

/// Uploads that are further behind get a warning.
const BEHIND_MS_MAX: u64 = 5 * 60_000;

/// Nothing is checked in a cluster that does not use a store.
pub(super) async fn checks(client: &Client, status: &ClusterStatusResponse) -> Vec<Check> {
    let (image, uploads) = (client.metadata(), Uploads::of(status, None));
    if image.object_store.is_none() && uploads.is_none() {
        return Vec::new();
    }
    let online = image.spus.iter().filter(|(_, spu)| spu.state() == SpuState::Online);
    let mut checks = join_all(online.map(|(spu, _)| of_node(client, *spu))).await;
    checks.extend(uploads.map(|uploads| match uploads.upload_behind_ms {
        ..=BEHIND_MS_MAX => Check::pass("remote storage", uploads.to_string()),
        _ => Check::warn("remote storage", uploads.to_string(), "give the nodes a faster way to the store"),
    }));
    checks
}

async fn of_node(client: &Client, spu: SpuId) -> Check {
    let name = format!("object store of spu {spu}");
    match client.node(spu).check_object_store().await {
        Ok(answer) if answer.url.is_empty() => {
            Check::warn(name, "the node has none", "give it the setting object_store of the other nodes")
        }
        Ok(answer) if answer.failure.is_empty() => Check::pass(
            name,
            format!("{}: wrote, read, listed and deleted in {} ms", answer.url, answer.took_ms),
        ),
        Ok(answer) => {
            let remedy = "check the store, and the node's settings object_store*; the node keeps trying";
            Check::fail(name, format!("{}: {}", answer.url, answer.failure), remedy)
        }
        Err(NodeError::Refused { refusal, .. }) if refusal.reason() == Reason::PermissionDenied => {
            Check::warn(name, "not tested", "run this as a user with the permission admin")
        }
        Err(error) => Check::warn(name, error.to_string(), "try again when the node answers"),
    }
}
