//! Notices that the whole cluster is being stopped. Its servers would otherwise wait for each other for ever.
//!
//! A controller that waits for its turn leaves a *mark*: a maintenance window of a millisecond that lies a little ahead, and so
//! mutes no alert. In a rolling restart, a controller without a mark is running, or returns soon.

use std::time::Duration;

use plimsoll_client::{AddMaintenance, Admin, AdminError, ControllerStatus, MaintenanceWindow};

const MARK_OF: &str = "waits to stop: ";
const MARK_MS: u64 = 15_000;
const RENEW: Duration = Duration::from_secs(5);
/// Time that a stopped controller gets to return, while all others wait to stop.
const RETURN_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct ShutdownWatch {
    marked_at: Option<Duration>,
    all_wait: bool,
    /// Since then one controller is away, and all others wait.
    stuck_since: Option<Duration>,
}

impl ShutdownWatch {
    /// Looks at the controllers while `server` waits, and leaves its mark if it is one of them.
    pub(super) async fn look(
        &mut self,
        admin: &Admin,
        server: &str,
        now: Duration,
    ) -> Result<(), AdminError> {
        let controllers = admin.cluster_status().await?.controllers;
        self.note(&controllers, &admin.maintenance().await?, now);
        if controllers.iter().any(|it| it.address == server)
            && self.marked_at.is_none_or(|at| now >= at + RENEW)
        {
            let mark = AddMaintenance {
                in_ms: MARK_MS,
                for_ms: 1,
                reason: format!("{MARK_OF}{server}"),
                ..Default::default()
            };
            // A missing mark only makes the wait longer.
            self.marked_at = admin.add_maintenance(mark).await.is_ok().then_some(now);
        }
        Ok(())
    }

    fn note(&mut self, controllers: &[ControllerStatus], windows: &[MaintenanceWindow], now: Duration) {
        let waits = |it: &ControllerStatus| {
            windows.iter().any(|mark| mark.reason.strip_prefix(MARK_OF) == Some(&it.address))
        };
        self.all_wait = controllers.len() > 1 && controllers.iter().filter(|it| it.reachable).all(waits);
        let is_stuck = self.all_wait && controllers.iter().any(|it| !it.reachable);
        self.stuck_since = is_stuck.then(|| self.stuck_since.unwrap_or(now));
    }

    /// True if every running controller waits to stop.
    pub(super) fn all_wait(&self) -> bool {
        self.all_wait
    }

    pub(super) fn is_shutdown(&self, now: Duration) -> bool {
        self.stuck_since.is_some_and(|since| now >= since + RETURN_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_stop_only_if_a_controller_stays_away_and_all_others_wait() {
        let mut watch = ShutdownWatch::default();
        let mut look = |second, away: &str, waiting: &str| {
            let controller = |name: &str| ControllerStatus {
                address: name.to_owned(),
                reachable: name != away,
                ..Default::default()
            };
            let mark = |name| MaintenanceWindow { reason: format!("{MARK_OF}{name}"), ..Default::default() };
            let now = Duration::from_secs(second);
            watch.note(&["a", "b", "c"].map(controller), &waiting.chars().map(mark).collect::<Vec<_>>(), now);
            watch.is_shutdown(now)
        };
        assert!(!look(0, "a", "b") && !look(900, "a", "b"), "an upgrade waits for a controller that is down");
        assert!(!look(1000, "a", "bc") && !look(1050, "", "bc") && !look(1100, "b", "c"), "a restart of all");
        assert!(!look(2000, "a", "bc") && look(2060, "a", "bc"));
    }
}
