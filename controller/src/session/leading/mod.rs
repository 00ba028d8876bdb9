//! The loops that run while this controller leads.

pub(super) mod background_moves;
pub(super) mod former;
pub(super) mod judging;
pub(super) mod main_loop;
pub(super) mod notify;
pub(super) mod probe;
pub(super) mod reach;
