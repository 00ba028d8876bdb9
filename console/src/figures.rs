//! The state of the whole cluster, as the controllers last told it.

use std::sync::Arc;
use std::time::Duration;

use plimsoll_advice::events::{Event, Names};
use plimsoll_advice::forecast::{Coming, Forecast, forecast};
use plimsoll_advice::health::{self, Code, Examined, Finding};
use plimsoll_advice::lags::Lags;
use plimsoll_advice::status::status_of;
use plimsoll_advice::volume::{STALE_MS, Volume, volumes_of};
use plimsoll_advice::words::span;
use plimsoll_client::{
    AdminError, AlertState, AlertStatus, Client, ClusterStatusResponse, ListAlertsResponse, Reason, SpuState,
    SpuStatus,
};
use plimsoll_host::Host;
use plimsoll_proto::numbers::millis;

const EVENTS_SHOWN: usize = 8;
/// Figures of this age are marked as old. Two of them give no rate either.
const OLD: Duration = Duration::from_secs(15);

/// The result of the last question to the controllers.
pub(crate) struct Look {
    /// While no controller answers, the last ones that one gave.
    pub(crate) figures: Option<Arc<Figures>>,
    pub(crate) trouble: Option<Trouble>,
}

pub(crate) enum Trouble {
    /// The login is no longer valid, or another cluster answers.
    Ended(String),
    /// The user may not describe the cluster.
    Denied,
    /// No controller answers.
    Silent(String),
}

pub(crate) struct Figures {
    at: Duration,
    pub(crate) status: ClusterStatusResponse,
    pub(crate) findings: Vec<Finding>,
    pub(crate) volumes: Vec<Volume>,
    /// Only the leading controller knows the volumes. Without one, they stay as they were at this time.
    volumes_at: Duration,
    forecast: Forecast,
    /// The newest first.
    pub(crate) events: Vec<Event>,
    pub(crate) lags: Lags,
    pub(crate) alerts: Option<ListAlertsResponse>,
    /// Bytes per second in and out, since the figures before.
    pub(crate) traffic: Option<(u64, u64)>,
}

impl Look {
    pub(crate) async fn ask(client: Client, host: Host, before: Option<Arc<Self>>) -> Self {
        let at = host.clock.now();
        let was_denied =
            before.as_ref().is_some_and(|before| matches!(before.trouble, Some(Trouble::Denied)));
        let before = before.and_then(|before| before.figures.clone());
        let failed = |error: AdminError| match error.reason() {
            Some(Reason::NotLoggedIn) => {
                Self { figures: None, trouble: Some(Trouble::Ended(error.to_string())) }
            }
            Some(Reason::PermissionDenied) => Self { figures: None, trouble: Some(Trouble::Denied) },
            _ => Self { figures: before.clone(), trouble: Some(Trouble::Silent(error.to_string())) },
        };
        // Servers count and log each refusal, so one question is enough for such a user.
        if was_denied && let Err(error) = status_of(&client).await {
            return failed(error);
        }
        match Box::pin(health::examine(&client, &host)).await {
            Err(error) => failed(error),
            Ok(found) if is_other_cluster(&client, &found.looked.status) => Self {
                figures: None,
                trouble: Some(Trouble::Ended("Another cluster answers now.".to_owned())),
            },
            Ok(found) => {
                let figures = Figures::new(found, &client, at, before.as_deref());
                Self { figures: Some(Arc::new(figures)), trouble: None }
            }
        }
    }

    /// Tells why the pages may be out of date.
    pub(crate) fn why_old(&self, client: &Client, now: Duration) -> Option<String> {
        let figures = self.figures.as_deref();
        let is_led = figures.map_or_else(|| client.metadata().controller_leader.is_some(), Figures::is_led);
        let age = figures.map(|figures| now.saturating_sub(figures.volumes_at));
        let why = match self.trouble {
            Some(Trouble::Silent(_)) => "No controller answers.",
            _ if !is_led => "No controller leads.",
            _ if age.is_some_and(|age| age > OLD) => "The cluster answers slowly.",
            _ => return None,
        };
        let ago = age.filter(|age| *age > OLD / 3).map(|age| span(millis(age)));
        Some(
            why.to_owned()
                + &ago.map(|ago| format!(" The disks were last seen {ago} ago.")).unwrap_or_default(),
        )
    }

    /// True if the figures of a volume say nothing about its present state.
    pub(crate) fn is_old(&self, volume: &Volume) -> bool {
        let is_current = self.trouble.is_none()
            && self
                .figures
                .as_ref()
                .is_some_and(|figures| figures.is_led() && !figures.is_offline(volume.spu));
        !is_current || volume.level.is_none() || volume.heartbeat_age_ms.is_none_or(|ms| ms > STALE_MS)
    }
}

/// A controller that has just started may not know the id yet.
fn is_other_cluster(client: &Client, status: &ClusterStatusResponse) -> bool {
    !status.stale && status.cluster_id != client.cluster_id().to_bytes()
}

impl Figures {
    fn new(found: Examined, client: &Client, at: Duration, before: Option<&Self>) -> Self {
        let Examined { looked, lags, alerts } = found;
        let status = looked.status;
        let (volumes, volumes_at) = match before.filter(|_| !is_led(&status)) {
            Some(before) => (before.volumes.clone(), before.volumes_at),
            None => (status.spus.iter().flat_map(volumes_of).collect(), at),
        };
        let mut names = Names::of(&client.metadata());
        let older = looked.events.len().saturating_sub(EVENTS_SHOWN);
        let mut events: Vec<Event> =
            looked.events.into_iter().skip(older).map(|event| names.name(event)).collect();
        events.reverse();
        let recent = before.filter(|before| is_led(&status) && at.saturating_sub(before.at) < OLD);
        let traffic =
            recent.and_then(|before| traffic(&before.status, &status, at.saturating_sub(before.at)));
        let (findings, forecast) = (looked.findings, forecast(&status));
        Self { at, status, findings, volumes, volumes_at, forecast, events, lags, alerts, traffic }
    }

    pub(crate) fn is_led(&self) -> bool {
        is_led(&self.status)
    }

    fn is_offline(&self, spu: u32) -> bool {
        let mut nodes = self.status.spus.iter().filter_map(|node| node.info.as_ref());
        nodes.any(|info| info.spu_id == spu && info.state() == SpuState::Offline)
    }

    /// Leaves out the alert that always fires.
    pub(crate) fn firing(&self) -> impl Iterator<Item = &AlertStatus> {
        self.alerts.iter().flat_map(|listed| &listed.alerts).filter(|status| {
            status.state() == AlertState::Firing
                && status.alert.as_ref().is_some_and(|alert| alert.code != Code::Watchdog.name())
        })
    }

    /// The next steps of the cluster against a volume that fills.
    pub(crate) fn coming(&self, volume: &Volume) -> &[Coming] {
        self.forecast.get(&(volume.spu, volume.volume_id.clone())).map_or(&[], Vec::as_slice)
    }
}

fn is_led(status: &ClusterStatusResponse) -> bool {
    status.leader != 0 && !status.stale
}

/// Adds up the rates of all nodes that have sent a heartbeat between the two answers. `None` if none has.
fn traffic(
    before: &ClusterStatusResponse,
    now: &ClusterStatusResponse,
    passed: Duration,
) -> Option<(u64, u64)> {
    let run = |spu: &SpuStatus| spu.info.as_ref().map(|info| (info.spu_id, info.incarnation));
    let rates = now.spus.iter().filter_map(|spu| {
        let earlier = before.spus.iter().find(|earlier| run(earlier) == run(spu))?;
        let (old, new) = (earlier.process.as_ref()?, spu.process.as_ref()?);
        let ms = millis(passed).saturating_add(earlier.heartbeat_age_ms).saturating_sub(spu.heartbeat_age_ms);
        let rate = |old: Option<u64>, new: Option<u64>| {
            new?.saturating_sub(old?).saturating_mul(1000).checked_div(ms)
        };
        Some((rate(old.in_bytes_total, new.in_bytes_total)?, rate(old.out_bytes_total, new.out_bytes_total)?))
    });
    rates.reduce(|sum, one| (sum.0.saturating_add(one.0), sum.1.saturating_add(one.1)))
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{ProcessFacts, SpuInfo};

    use super::*;

    #[test]
    fn rates_count_the_time_between_heartbeats_and_leave_out_a_restart() {
        let status = |incarnation, heartbeat_age_ms, bytes: Option<u64>| {
            let process =
                ProcessFacts { in_bytes_total: bytes, out_bytes_total: Some(7), ..Default::default() };
            let info = Some(SpuInfo { spu_id: 1, incarnation, ..Default::default() });
            let spu = SpuStatus { info, heartbeat_age_ms, process: Some(process), ..Default::default() };
            ClusterStatusResponse { spus: vec![spu], ..Default::default() }
        };
        let rate = |now| traffic(&status(1, 600, Some(1000)), &now, Duration::from_secs(2));
        assert_eq!(rate(status(1, 100, Some(6000))), Some((2000, 0)));
        assert_eq!(rate(status(2, 100, Some(6000))), None);
        assert_eq!(rate(status(1, 100, None)), None, "an older node");
    }
}
