//! Defaults for new topics, and settings of groups.

use std::sync::Arc;

use plimsoll_proto::v1;

use super::apply::{Applying, Effect};
use super::expectation::Mismatch;
use super::state::ClusterState;

impl ClusterState {
    /// All of these settings. As long as they stay the same, all versions of the state share them.
    pub fn settings(&self) -> &Arc<v1::ClusterSettings> {
        &self.settings
    }
}

impl Applying<'_> {
    pub(super) fn change_settings(&mut self, changes: &v1::SettingChanges) -> Result<Effect, Mismatch> {
        self.state.settings =
            Arc::new(self.state.settings.changed(changes).map_err(|_| Mismatch::OtherState)?);
        self.touched.settings = true;
        Ok(Effect::Done)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use plimsoll_proto::settings::table::RETENTION;
    use plimsoll_proto::v1::entry::Change;

    use super::*;
    use crate::cluster::testing::Cluster;

    fn retention(value: Option<u64>) -> Change {
        let topic_defaults = vec![v1::TopicDefaultChange { field: RETENTION.field.to_owned(), value }];
        Change::ChangeSettings(v1::SettingChanges { topic_defaults, ..Default::default() })
    }

    #[test]
    fn defaults_survive_in_the_store_and_in_snapshots() {
        let mut cluster = Cluster::of(1);
        let records = cluster.state.records().all().into_iter();
        let mut store: BTreeMap<_, _> = records.map(|(key, value)| (key, Some(value))).collect();
        for value in [Some(5), Some(0), None] {
            let touched = cluster.apply(retention(value)).touched;
            assert_eq!(cluster.state.settings().defaults().get(RETENTION), value);
            store.extend(cluster.state.records().changed(&touched));
            let stored = store.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
            assert_eq!(ClusterState::from_records(stored).as_ref(), Ok(&cluster.state));
            assert_eq!(
                ClusterState::decode_snapshot(&cluster.state.records().snapshot()).as_ref(),
                Ok(&cluster.state)
            );
        }
    }
}
