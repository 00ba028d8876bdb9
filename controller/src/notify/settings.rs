//! Settings of notifications, with their defaults and checks.

use std::time::Duration;

use plimsoll_health::{Code, DELAY_MIN};
use plimsoll_host::HttpUrl;
use plimsoll_host::config::Span;
use plimsoll_proto::numbers::saturate;

use super::board::ALERTS_MAX;
use super::line::BATCH_MAX;

/// Pause between two looks at the applied state.
pub(crate) const EVALUATION: Duration = Duration::from_secs(1);

/// Receivers and timings. [`NotifySettings::default`] has no receiver, so nothing is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotifySettings {
    /// URLs of Alertmanagers, such as `http://HOST:9093`. Default none. The authorities of `https` receivers are those of
    /// the controller's [`Network`](plimsoll_host::Network).
    pub alertmanager: Vec<HttpUrl>,
    /// URLs that get the same JSON, but each change only once. Default none.
    pub webhook: Vec<HttpUrl>,
    /// A fault is sent when it has lasted for this time in total. Default 30 s.
    pub pending_for: Duration,
    /// Pause between two notifications of the same state. Default 60 s.
    pub resend_every: Duration,
    /// Time limit of one request. Default 4 s.
    pub timeout: Duration,
}

/// A receiver of notifications.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Receiver {
    /// Name for people: the URL without its secrets, and a number if an earlier receiver looks the same.
    pub name: String,
    /// URL of the requests.
    pub url: HttpUrl,
    /// True if the receiver forgets an alert that is not repeated, as Alertmanager does.
    pub repeats: bool,
}

impl Receiver {
    /// Identifies the receiver in the state of the cluster. Never show it: it has the path.
    pub fn key(&self) -> &str {
        self.url.without_login().expose()
    }
}

impl Default for NotifySettings {
    fn default() -> Self {
        Self {
            alertmanager: Vec::new(),
            webhook: Vec::new(),
            pending_for: DELAY_MIN,
            resend_every: Duration::from_secs(60),
            timeout: Duration::from_secs(4),
        }
    }
}

impl NotifySettings {
    /// Time after which a receiver takes the watchdog for resolved if it hears no more of it.
    pub fn validity(&self) -> Duration {
        self.resend_every.max(EVALUATION) * 4
    }

    /// Time for which an alert must have lasted in total before it is sent. `pending_for` shifts the delays of all codes alike.
    pub(super) fn delay(&self, code: Code) -> Duration {
        let delay = code.alerting().map_or(DELAY_MIN, |alerting| alerting.delay);
        self.pending_for.saturating_add(delay.saturating_sub(DELAY_MIN))
    }

    /// Time for which a finding must be over before its end is sent. By default 5 minutes, as in the rules for Prometheus.
    pub(super) fn end_after(&self) -> Duration {
        self.pending_for.saturating_mul(10)
    }

    /// All receivers.
    pub fn receivers(&self) -> Vec<Receiver> {
        let managers = self.alertmanager.iter().map(|url| (url.join("/api/v2/alerts"), true));
        let mut receivers: Vec<Receiver> = Vec::new();
        for (url, repeats) in managers.chain(self.webhook.iter().map(|url| (url.clone(), false))) {
            let shown = url.to_string();
            let name = match receivers.iter().filter(|earlier| earlier.url.to_string() == shown).count() {
                0 => shown,
                earlier => format!("{shown} ({})", earlier + 1),
            };
            receivers.push(Receiver { name, url, repeats });
        }
        receivers
    }

    /// Checks the settings, also those that depend on each other.
    ///
    /// # Errors
    /// A message for people that names the settings and their values.
    pub fn check(&self) -> Result<(), String> {
        let urls: Vec<&HttpUrl> = self.alertmanager.iter().chain(&self.webhook).collect();
        for (at, url) in urls.iter().enumerate() {
            if urls.iter().take(at).any(|earlier| earlier.without_login() == url.without_login()) {
                let key = if at < self.alertmanager.len() { "alertmanager" } else { "webhook" };
                return Err(format!("{key}: {url} is given twice"));
            }
        }
        let (second, day) = (Duration::from_secs(1), Duration::from_secs(86_400));
        for (key, given, min) in [
            ("pending_for", self.pending_for, Duration::ZERO),
            ("resend_every", self.resend_every, second),
            ("notify_timeout", self.timeout, Duration::from_millis(10)),
        ] {
            if !(min..=day).contains(&given) {
                return Err(format!(
                    "{key} is {}, it must be from {} to {}",
                    Span(given),
                    Span(min),
                    Span(day)
                ));
            }
        }
        self.check_round()
    }

    /// While every request takes as long as it may, the watchdog must still be repeated before its validity ends.
    fn check_round(&self) -> Result<(), String> {
        let batches = saturate::<u32>(ALERTS_MAX.div_ceil(BATCH_MAX));
        let round = self.timeout.saturating_mul(batches);
        let room = self.validity().saturating_sub(self.resend_every);
        if round <= room {
            return Ok(());
        }
        Err(format!(
            "notify_timeout {} and resend_every {} do not fit together: {ALERTS_MAX} alerts may take {batches} \
             requests and {}, but a receiver waits only {} for the next one before it takes the watchdog for \
             resolved; lower notify_timeout or raise resend_every",
            Span(self.timeout),
            Span(self.resend_every),
            Span(round),
            Span(room),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(set: impl Fn(&mut NotifySettings)) -> Result<(), String> {
        let mut settings = NotifySettings::default();
        set(&mut settings);
        settings.check()
    }

    #[test]
    fn receivers_differ_and_their_names_have_no_secrets() {
        let urls = |texts: &[&str]| texts.iter().map(|text| text.parse().expect("a URL")).collect::<Vec<_>>();
        let webhook = urls(&["https://a/first", "https://a/second"]);
        let settings = NotifySettings { alertmanager: urls(&["http://a:1"]), webhook, ..Default::default() };
        assert_eq!(settings.check(), Ok(()));
        let names: Vec<String> = settings.receivers().into_iter().map(|receiver| receiver.name).collect();
        assert_eq!(names, ["http://a:1", "https://a/(hidden)", "https://a/(hidden) (2)"]);
        let why = with(|of| of.webhook = urls(&["http://a/first", "http://me:x@a/first"]));
        assert_eq!(why, Err("webhook: http://(hidden)@a/(hidden) is given twice".to_owned()));
    }

    #[test]
    fn a_validity_below_the_longest_round_is_refused_with_the_numbers() {
        let why = with(|of| of.timeout = Duration::from_secs(10)).expect_err("too slow");
        for number in ["10000 alerts", "40 requests", "10s", "400s", "3min"] {
            assert!(why.contains(number), "{number}: {why}");
        }
        assert!(with(|of| of.resend_every = Duration::from_secs(10)).is_err());
        let short = |of: &mut NotifySettings| {
            (of.resend_every, of.timeout) = (Duration::from_secs(10), Duration::from_millis(500));
        };
        assert_eq!(with(short), Ok(()));
    }
}
