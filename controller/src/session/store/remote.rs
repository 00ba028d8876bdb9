//! Requests about the object store: commits of storage nodes, and the checks of nodes and topics.

use std::time::Duration;

use plimsoll_proto::remote::{self, CHANGES_MAX, MANIFEST_NAME_BYTES_MAX, NAME_BYTES_MAX};
use plimsoll_proto::v1::entry::Change;
use plimsoll_proto::v1::{self, ErrorDetail, Reason};

use crate::cluster::{ClusterState, changes_remote, object_store};
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// A node records its store moments after its registration.
const RECORDED_WITHIN: Duration = Duration::from_secs(3);

/// Proposes the request, unless it would change nothing.
pub(crate) async fn change(
    shared: &Shared,
    mut asked: v1::ChangeRemoteRequest,
) -> Result<v1::ChangeRemoteResponse, ErrorDetail> {
    let view = shared.leading()?;
    request::cluster(&view.state, &asked.cluster_id)?;
    request::sender(&view.state, asked.spu_id, asked.incarnation)?;
    let manifests = asked.changes.iter().filter_map(|change| Some(&change.next.as_ref()?.manifest));
    let names = asked.store.iter().flat_map(|store| [&store.url, &store.marker]);
    if names.map(String::len).max() > Some(NAME_BYTES_MAX) || asked.changes.len() > CHANGES_MAX {
        let why = format!("a request has at most {CHANGES_MAX} changes, and a name {NAME_BYTES_MAX} bytes");
        return Err(answer::invalid(why));
    }
    if manifests.map(String::len).max() > Some(MANIFEST_NAME_BYTES_MAX) {
        return Err(answer::invalid(format!(
            "the name of a manifest has at most {MANIFEST_NAME_BYTES_MAX} bytes"
        )));
    }
    asked.failure = asked.failure.as_deref().map(request::reason);
    if changes_remote(&view.state, &asked) {
        shared.propose(Change::ChangeRemote(asked)).await?;
    }
    let view = shared.current().await?;
    Ok(v1::ChangeRemoteResponse { claim: object_store(&view.state).and_then(|store| store.claim) })
}

/// Refuses a node that names another place than the cluster. A node without the setting may join, so that an operator can
/// add it to one node after the other.
///
/// A node that gets this reason ends with the exit code for a wrong configuration.
pub(crate) fn admit_node(state: &ClusterState, url: &str) -> Result<(), ErrorDetail> {
    match object_store(state) {
        Some(store) if !url.is_empty() && url != store.url => Err(ErrorDetail::not_written(
            Reason::UnsupportedProtocol,
            format!(
                "the cluster keeps its records in {}, but the storage node names {}; correct its object_store",
                store.url,
                request::reason(url)
            ),
        )),
        Some(_) | None => Ok(()),
    }
}

/// Checks that the cluster has a store if the topic needs one.
pub(crate) async fn allow(shared: &Shared, config: &v1::TopicConfig) -> Result<(), ErrorDetail> {
    let check = |state: &ClusterState| remote::allow(object_store(state), config).map_err(|detail| *detail);
    if check(&shared.raft.view().state).is_ok() {
        return Ok(());
    }
    let mut views = shared.raft.watch();
    let recorded = async { drop(views.wait_for(|view| object_store(&view.state).is_some()).await) };
    let _ = shared.host.clock.timeout(RECORDED_WITHIN, recorded).await;
    check(&shared.raft.view().state)
}
