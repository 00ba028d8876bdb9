//! Users, permissions and quotas, and what each caller may see.

pub(super) mod actions;
pub(super) mod events;
pub(crate) mod hidden;
pub(super) mod logins;
pub(super) mod quotas;
pub(super) mod users;
