//! Tests of `plimsoll-chaos` on this machine. They are one program, so that it is linked only once.

mod demo;
mod drill;
mod liveness;
mod operations;
mod rig;
mod scenarios;
mod systemd;
