//! Raises a cluster whose level is below those of this release (`docs/design/feature-levels.md`).
//!
//! The first leader does that by an ordinary entry, once it has applied all earlier ones. Until a controller has applied that
//! entry, it shows an empty state, and stops if it meets a server of an older version.

use std::time::Duration;

use futures::future::{join, join_all};
use plimsoll_proto::feature::{FeatureLevel, OlderServer};
use plimsoll_proto::v1::{self, entry::Change};

use super::node::Node;
use super::vantage::{Vantage, status_of};

/// Time that a storage node has to answer. A node of this version does not answer before the migration.
const PING_MAX: Duration = Duration::from_secs(2);

impl Node {
    /// Asks the other servers, if the cluster may be below the levels of this release. Changes nothing.
    pub(super) async fn refuse_older_servers(&self) -> Result<(), OlderServer> {
        let is_joining = self.raw.store().voters().is_empty();
        if !self.state.awaits_migration() && !is_joining {
            return Ok(());
        }
        let others = self.peers.iter().filter(|(id, _)| **id != self.settings.id);
        let controllers = others.map(|(id, peer)| async move {
            let status = status_of(&self.host, &peer.address).await?;
            let is_older =
                !status.cluster_id.is_empty() && status.feature_level < FeatureLevel::OLDEST.to_wire();
            is_older.then(|| format!("controller {id}"))
        });
        let vantage = &Vantage::new(self.host.clone(), self.settings.id, None);
        // The state of a restored controller names the nodes of the original cluster.
        let nodes = self.state.spus().iter().filter(|_| !self.awaits_restore()).map(|(id, spu)| async move {
            let answer = vantage.ping(self.state.cluster_id(), &spu.address, "", PING_MAX).await?;
            (answer.feature_level_min < FeatureLevel::OLDEST.to_wire()).then(|| format!("storage node {id}"))
        });
        let (controllers, nodes) = join(join_all(controllers), join_all(nodes)).await;
        let older = controllers.into_iter().chain(nodes).flatten().next();
        older.map_or(Ok(()), |server| Err(OlderServer { server }))
    }

    /// The entry that raises the level. `None` if the cluster needs no migration.
    pub(super) fn migration_change(&self) -> Option<Change> {
        self.state.awaits_migration().then(|| {
            let controllers = self.state.controllers().members.keys().map(|id| id.0).collect();
            Change::RaiseFeatureLevel(v1::RaiseFeatureLevel {
                controllers,
                ..self.state.raise_to(FeatureLevel::OLDEST)
            })
        })
    }
}
