//! Sessions of producers and consumers: the service `plimsoll.v1.Spu` and the node's health.
//!
//! Sessions decide nothing about a partition. They check requests, keep within their memory limits, and pass
//! everything else to the node.
//!
//! Start at [`SpuService`].

mod credit;
mod fetch;
mod health;
mod mirror;
mod produce;
mod request;
mod sample;
mod service;
mod slowed;
mod throttle;
mod trim;
mod volumes;

pub use health::{FETCH_SERVICE, PRODUCE_SERVICE, report_health};
pub use service::{SessionSettings, SpuService};
pub use volumes::VolumesService;
