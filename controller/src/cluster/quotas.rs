//! Limits for the traffic of clients.

use std::sync::Arc;

use plimsoll_proto::quota::Quotas;
use plimsoll_proto::v1;

use super::apply::{Applying, Effect};
use super::expectation::Mismatch;
use super::state::ClusterState;

impl ClusterState {
    /// All quotas. As long as they stay the same, all versions of the state share them.
    pub fn quotas(&self) -> &Arc<Quotas> {
        &self.quotas
    }
}

impl Applying<'_> {
    /// The changes set limits whatever they were before, so changes of other quotas do not collide with them.
    pub(super) fn change_quotas(&mut self, changes: &v1::QuotaList) -> Result<Effect, Mismatch> {
        let changed = self.state.quotas.changed(&changes.quotas).map_err(|_| Mismatch::OtherState)?;
        self.state.quotas = Arc::new(changed);
        self.touched.quotas = true;
        Ok(Effect::Done)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::Cluster;

    fn limit(bytes_per_s: u64) -> Change {
        let user = Some("app".to_owned());
        let quota = v1::Quota { user, produce_bytes_per_s: Some(bytes_per_s), ..Default::default() };
        Change::ChangeQuotas(v1::QuotaList { quotas: vec![quota] })
    }

    #[test]
    fn quotas_survive_in_the_store_and_in_snapshots() {
        let mut cluster = Cluster::of(1);
        let mut store: BTreeMap<_, _> = cluster.state.records().all().into_iter().collect();
        for (bytes_per_s, count) in [(5, 1), (6, 1), (0, 0)] {
            let touched = cluster.apply(limit(bytes_per_s)).touched;
            assert_eq!(cluster.state.quotas().all().len(), count);
            for (key, value) in cluster.state.records().changed(&touched) {
                match value {
                    Some(value) => store.insert(key, value),
                    None => store.remove(&key),
                };
            }
            assert_eq!(ClusterState::from_records(&store).as_ref(), Ok(&cluster.state));
            let snapshot = cluster.state.records().snapshot();
            assert_eq!(ClusterState::decode_snapshot(&snapshot).as_ref(), Ok(&cluster.state));
        }
    }
}
