//! Prediction for volumes that fill: the next steps of the cluster, and when they come.

use std::collections::BTreeMap;

use plimsoll_client::ClusterStatusResponse;
use plimsoll_proto::forecast::{Next, Step, upcoming};
use plimsoll_proto::numbers::millis;
use serde::Serialize;

use crate::words;

/// A volume that is full within this time gets attention, whatever its level.
pub const SOON_MS: u64 = 3_600_000;

/// A step of the cluster, and the time until it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Coming {
    pub step: &'static str,
    pub in_ms: u64,
    #[serde(skip)]
    pub verb: &'static str,
}

/// Coming steps, by node and volume.
pub type Forecast = BTreeMap<(u32, String), Vec<Coming>>;

pub fn forecast(status: &ClusterStatusResponse) -> Forecast {
    let volumes = status.spus.iter().flat_map(|spu| {
        let id = spu.info.as_ref().map_or(0, |info| info.spu_id);
        spu.volumes.iter().map(move |facts| ((id, words::hex(&facts.volume_id)), facts))
    });
    let can_move = volumes.clone().count() > 1;
    let steps = |facts| upcoming(facts).into_iter().filter(|next| can_move || next.step != Step::Move);
    volumes.map(|(volume, facts)| (volume, steps(facts).map(coming).collect())).collect()
}

fn coming(next: Next) -> Coming {
    let verb = match next.step {
        Step::Reclaim => "deletes expired records",
        Step::Throttle => "limits the growth of topics",
        Step::Move => "moves replicas where there is room",
        Step::Refuse => "refuses records",
    };
    Coming { step: next.step.name(), in_ms: millis(next.within), verb }
}
