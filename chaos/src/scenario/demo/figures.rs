//! The figures of a run and the verdict on them.

use plimsoll_proto::numbers::saturate;
use serde::Serialize;

use crate::flights::FLIGHTS;

/// The measured figures. If a figure is missing, the run fails.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Figures {
    /// Distinct flights acknowledged.
    pub acked: u64,
    /// Distinct flights that were read back by the consumer and from every replica.
    pub read: u64,
    /// Acknowledged flights that a reader did not find.
    pub lost: u64,
    /// Flights that a reader found more than once.
    pub duplicates: u64,
    /// Flights that a reader found out of order.
    pub reordered: u64,
    /// Typed refusals that all clients received.
    pub refused: u64,
    /// Typed refusals that the client without backoff received.
    pub refused_hammer: u64,
    /// Number of batches that the producer sent to another leader.
    pub rerouted: u64,
    /// Longest time between two acknowledgements of the replaying producer, without act 4.
    pub longest_stall_ms: Option<u64>,
    /// Time from the crossed mark, or from ENOSPC, to the first typed refusal, on the slowest disk.
    pub detect_ms: Option<u64>,
    /// Time from that refusal until a new leader acknowledged records of the last moved partition.
    pub reroute_ms: Option<u64>,
    /// Time from the deletion of a file or topic until the volume acknowledged a batch. The slower of acts 3
    /// and 4.
    pub recover_ms: Option<u64>,
    /// Time from the deletion of the foreign file until the node is in every in-sync set.
    pub in_sync_ms: Option<u64>,
    /// Time from the deletion of the foreign file until the node leads as many partitions as before.
    pub leaders_back_ms: Option<u64>,
    /// Number of log lines of the worst storage node in one episode.
    pub log_lines: u64,
    /// Refusals of the small topic in act 5.
    pub beside_refused: Option<u64>,
    /// Its p99 during the flood, in percent of that before it.
    pub beside_p99_percent: Option<u64>,
    /// The kind of the disks: `tmpfs` or `simulated`.
    pub disks: &'static str,
    /// Duration of the run.
    pub seconds: u64,
    /// Number of finished acts, of 5.
    pub acts: u32,
    /// The reasons for a failed run. Empty if it passed.
    pub failures: Vec<String>,
}

/// The verdict on a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The run passed.
    Pass,
    /// The run failed.
    Fail,
}

impl Figures {
    /// Adds the missed limits to the failures that were noted before.
    pub fn judge(&mut self) -> Verdict {
        let all = saturate::<u64>(FLIGHTS);
        let mut failures = std::mem::take(&mut self.failures);
        let mut need = |holds: bool, what: String| {
            if !holds {
                failures.push(what);
            }
        };
        need(self.acts == 5, format!("only {} of 5 acts ended", self.acts));
        need(self.acked == all, format!("acked={} instead of {all}", self.acked));
        need(self.read == all, format!("read={} instead of {all}", self.read));
        need(self.lost == 0, format!("lost={}", self.lost));
        need(self.duplicates == 0, format!("duplicates={}", self.duplicates));
        need(self.reordered == 0, format!("reordered={}", self.reordered));
        need(
            self.refused_hammer >= 50_000,
            format!("the client without backoff was refused {} times, not 50000", self.refused_hammer),
        );
        for (name, figure, limit) in [
            ("detect_ms", self.detect_ms, 1_000),
            ("reroute_ms", self.reroute_ms, 2_000),
            ("recover_ms", self.recover_ms, 2_000),
        ] {
            need(
                figure.is_some_and(|ms| ms <= limit),
                format!("{name}={} with a limit of {limit}", shown(figure)),
            );
        }
        for (name, figure) in [
            ("longest_stall_ms", self.longest_stall_ms),
            ("in_sync_ms", self.in_sync_ms),
            ("leaders_back_ms", self.leaders_back_ms),
        ] {
            need(figure.is_some(), format!("{name} was never reached"));
        }
        need(self.log_lines <= 10, format!("log_lines={} with a limit of 10", self.log_lines));
        need(self.beside_refused == Some(0), format!("beside_refused={}", shown(self.beside_refused)));
        self.failures = failures;
        if self.failures.is_empty() { Verdict::Pass } else { Verdict::Fail }
    }

    /// The last line of a run.
    pub fn line(&self, verdict: Verdict) -> String {
        format!(
            "RESULT acked={} read={} lost={} duplicates={} reordered={} refused={} rerouted={} longest_stall_ms={} \
             detect_ms={} reroute_ms={} recover_ms={} in_sync_ms={} leaders_back_ms={} log_lines={} \
             beside_refused={} beside_p99_percent={}{} {}",
            self.acked,
            self.read,
            self.lost,
            self.duplicates,
            self.reordered,
            self.refused,
            self.rerouted,
            shown(self.longest_stall_ms),
            shown(self.detect_ms),
            shown(self.reroute_ms),
            shown(self.recover_ms),
            shown(self.in_sync_ms),
            shown(self.leaders_back_ms),
            self.log_lines,
            shown(self.beside_refused),
            shown(self.beside_p99_percent),
            if self.disks == "simulated" { " simulated" } else { "" },
            word(verdict),
        )
    }

    /// The same as one JSON object.
    pub fn json(&self, verdict: Verdict) -> String {
        let mut object = serde_json::to_value(self).unwrap_or_default();
        if let Some(object) = object.as_object_mut() {
            object.insert("result".to_owned(), word(verdict).into());
        }
        object.to_string()
    }
}

fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => "PASS",
        Verdict::Fail => "FAIL",
    }
}

/// Shows a missing figure as `none`.
fn shown(figure: Option<u64>) -> String {
    figure.map_or_else(|| "none".to_owned(), |ms| ms.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn good() -> Figures {
        Figures {
            acked: 336_776,
            read: 336_776,
            refused: 60_000,
            refused_hammer: 55_000,
            rerouted: 1,
            longest_stall_ms: Some(900),
            detect_ms: Some(1_000),
            reroute_ms: Some(2_000),
            recover_ms: Some(2_000),
            in_sync_ms: Some(5_000),
            leaders_back_ms: Some(9_000),
            log_lines: 10,
            disks: "tmpfs",
            acts: 5,
            beside_refused: Some(0),
            beside_p99_percent: Some(150),
            ..Figures::default()
        }
    }

    #[test]
    fn each_rule_of_pass_can_fail_a_run() {
        assert_eq!(good().judge(), Verdict::Pass);
        type Spoil = fn(&mut Figures);
        let spoils: [Spoil; 16] = [
            |f| f.acked -= 1,
            |f| f.read -= 1,
            |f| f.lost = 1,
            |f| f.duplicates = 1,
            |f| f.reordered = 1,
            |f| f.refused_hammer = 49_999,
            |f| f.detect_ms = Some(1_001),
            |f| f.reroute_ms = Some(2_001),
            |f| f.recover_ms = None,
            |f| f.recover_ms = Some(2_001),
            |f| f.in_sync_ms = None,
            |f| f.leaders_back_ms = None,
            |f| f.log_lines = 11,
            |f| f.acts = 4,
            |f| f.beside_refused = Some(1),
            |f| f.failures.push("two write-offline entries".to_owned()),
        ];
        for (i, spoil) in spoils.into_iter().enumerate() {
            let mut figures = good();
            spoil(&mut figures);
            assert_eq!(figures.judge(), Verdict::Fail, "rule {i}");
            assert_eq!(figures.failures.len(), 1, "rule {i}: {:?}", figures.failures);
        }
    }

    #[test]
    fn the_last_line_is_as_documented() {
        let mut figures = good();
        let verdict = figures.judge();
        assert_eq!(
            figures.line(verdict),
            "RESULT acked=336776 read=336776 lost=0 duplicates=0 reordered=0 refused=60000 rerouted=1 \
             longest_stall_ms=900 detect_ms=1000 reroute_ms=2000 recover_ms=2000 in_sync_ms=5000 \
             leaders_back_ms=9000 log_lines=10 beside_refused=0 beside_p99_percent=150 PASS"
        );
        let json: serde_json::Value = serde_json::from_str(&figures.json(verdict)).expect("JSON");
        assert_eq!(json["result"], "PASS");
        assert_eq!(json["acked"], 336_776);
    }
}
