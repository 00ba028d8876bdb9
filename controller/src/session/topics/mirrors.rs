//! Requests of `plimsoll mirror`.

use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::feature::Feature;
use plimsoll_proto::mirror::CLUSTER_BYTES_MAX;
use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};
use prost::Message as _;

use crate::cluster::mirrors;
use crate::session::clocks;
use crate::session::{Shared, answer};

/// A promotion of 10,000 topics fits.
const REQUEST_BYTES_MAX: usize = 256 << 10;

/// Checks the origin of a new topic.
pub(crate) fn check(mirror: &v1::TopicMirror) -> Result<(), ErrorDetail> {
    if mirror.source_cluster.len() > CLUSTER_BYTES_MAX || mirror.source_topic_id.len() != 16 {
        return Err(answer::invalid("a source has a cluster id of at most 200 bytes, and a topic id of 16"));
    }
    Ok(())
}

pub(crate) async fn list(shared: &Shared, scope: &Scope) -> Result<v1::ListMirrorsResponse, ErrorDetail> {
    // Only the leader keeps the cluster time.
    shared.leading()?;
    let state = &shared.read().await?.state;
    let topics =
        mirrors::progress(state).filter(|(name, _)| scope.sees(name)).map(|(_, it)| it.clone()).collect();
    let (version, now_ms) = (state.version().0, clocks::date_ms(shared));
    let mut listed = v1::ListMirrorsResponse { topics, version, now_ms, ..Default::default() };
    if let Some(notes) = mirrors::notes(state) {
        let seen = notes.topics().filter(|(name, _)| scope.sees(name));
        listed.notes = seen.map(|(_, notes)| visible(notes.clone(), scope)).collect();
        listed.acls = notes.acls().filter(|_| is_admin(scope)).collect();
    }
    Ok(listed)
}

fn is_admin(scope: &Scope) -> bool {
    scope.allows(v1::Operation::Admin, Resource::Cluster)
}

/// Leaves out the commits and the shortfalls that the caller may not see, and counts these shortfalls.
fn visible(mut notes: v1::MirrorNotes, scope: &Scope) -> v1::MirrorNotes {
    if is_admin(scope) {
        return notes;
    }
    let sees_group = |group: &str| scope.allows(v1::Operation::Describe, Resource::Group(group));
    notes.source_commits.retain(|commits| sees_group(&commits.group));
    let Some(account) = &mut notes.account else { return notes };
    account.shortfalls.retain(|shortfall| {
        let is_visible = !shortfall.topic.is_empty()
            && scope.sees(&shortfall.topic)
            && (shortfall.group.is_empty() || sees_group(&shortfall.group));
        account.unlisted = account.unlisted.saturating_add((!is_visible).into());
        is_visible
    });
    notes
}

pub(crate) async fn change(
    shared: &Shared,
    request: v1::ChangeMirrorsRequest,
) -> Result<v1::ChangeMirrorsResponse, ErrorDetail> {
    if request.encoded_len() > REQUEST_BYTES_MAX {
        return Err(answer::invalid("the request is larger than 256 KiB; choose fewer topics"));
    }
    if request.notes.iter().any(|notes| notes.source_ends.len() + notes.source_commits.len() > 0) {
        let level = shared.current().await?.state.feature_level();
        level.require(Feature::SourceAtPromotion).map_err(|detail| *detail)?;
    }
    Ok(v1::ChangeMirrorsResponse { version: shared.change(Change::ChangeMirrors(request)).await?.0 })
}
