//! Users and their permissions.
//!
//! Each entry contains all users, and either all rules or those that change.

use std::sync::Arc;

use plimsoll_proto::access::Access;
use plimsoll_proto::invalid::Invalid;
use plimsoll_proto::v1;

use super::apply::{Applying, Effect, expect};
use super::expectation::Mismatch;
use super::state::ClusterState;

impl ClusterState {
    /// Users and permissions. As long as they stay the same, all versions of the state share them.
    pub fn access(&self) -> &Arc<Access> {
        &self.access
    }
}

impl Applying<'_> {
    /// Replaces all users and permissions.
    pub(super) fn set_access(&mut self, change: &v1::Access) -> Result<Effect, Mismatch> {
        self.change_access(change, |_, wire| Access::from_wire(wire))
    }

    /// Replaces all users, and some permissions.
    pub(super) fn patch_access(&mut self, change: &v1::Access) -> Result<Effect, Mismatch> {
        self.change_access(change, Access::patched)
    }

    fn change_access(
        &mut self,
        change: &v1::Access,
        read: fn(&Access, v1::Access) -> Result<Access, Invalid>,
    ) -> Result<Effect, Mismatch> {
        expect(change.since_index >= self.state.access.since_index(), Mismatch::OtherState)?;
        let wire = v1::Access { since_index: self.index, ..change.clone() };
        let access = read(&self.state.access, wire).map_err(|_| Mismatch::Malformed)?;
        self.state.access = Arc::new(access);
        self.touched.access = true;
        Ok(Effect::Done)
    }
}
