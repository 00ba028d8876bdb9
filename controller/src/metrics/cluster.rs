//! Counters and alerts of committed transitions. `plimsoll cluster metrics` prints the same families from the
//! answer of a controller.

use std::collections::BTreeSet;

use plimsoll_host::metrics::{Family, Sheet, Source, counter, gauge};
use plimsoll_proto::access::{Access, Caller};
use plimsoll_proto::v1::MetricsResponse;
use plimsoll_proto::v1::MirrorSummary;

use crate::cluster::ClusterState;
use crate::session::access::hidden::filter_alert;

const EVENTS: Family = counter("plimsoll_events", &["kind"], "Events of applied entries, by kind.");
const NO_OPS: Family = counter(
    "plimsoll_no_ops",
    &[],
    "Entries that had no effect, because the state had changed in the meantime.",
);
const ALERT: Family = gauge(
    "plimsoll_alert",
    &["code", "subject"],
    "1 for each node or volume that is out of service, by health code.",
);
const SINCE: Family = gauge(
    "plimsoll_alert_since_seconds",
    &["code", "subject"],
    "Start of this fault, in seconds since 1970.",
);

type Count = (Family, fn(&MetricsResponse) -> u32);

const PARTITIONS: [Count; 4] = [
    (gauge("plimsoll_partitions", &[], "Partitions of all topics."), |answer| answer.partitions),
    (
        gauge("plimsoll_partitions_without_leader", &[], "Partitions without a leader on a live node."),
        |answer| answer.partitions_without_leader,
    ),
    (
        gauge(
            "plimsoll_partitions_under_replicated",
            &[],
            "Partitions with fewer in-sync replicas than replicas. Those that a move adds do not count.",
        ),
        |answer| answer.partitions_under_replicated,
    ),
    (
        gauge(
            "plimsoll_partitions_below_min_in_sync",
            &[],
            "Partitions with fewer in-sync replicas than their topic asks for.",
        ),
        |answer| answer.partitions_below_min_in_sync,
    ),
];

const OUT_OF_SYNC: Family = gauge(
    "plimsoll_replicas_out_of_sync",
    &["spu", "volume"],
    "Replicas on a volume that are outside their in-sync sets; absent if there are none. Replicas that a move is still filling do not count.",
);

type MirrorFigure = (Family, fn(&MirrorSummary) -> u64);

const MIRROR: [MirrorFigure; 3] = [
    (
        gauge(
            "plimsoll_mirror_lag_records",
            &[],
            "Offsets that mirrors have not copied yet; absent without mirrored topics.",
        ),
        |it| it.lag_records,
    ),
    (gauge("plimsoll_mirror_stopped_partitions", &[], "Partitions that a mirror can't keep exact."), |it| {
        it.stopped_partitions.into()
    }),
    (
        gauge(
            "plimsoll_mirror_complete_seconds",
            &[],
            "Mirrored topics have all records and commits from before this time, in seconds since 1970.",
        ),
        |it| it.complete_ms / 1000,
    ),
];

/// State that the controllers agreed on. Every controller has the same values.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetrics(pub MetricsResponse);

impl ClusterMetrics {
    pub(crate) fn of(state: &ClusterState) -> Self {
        let counts = state.counts();
        Self(MetricsResponse {
            version: state.version().0,
            events: state.event_counts(),
            no_ops_total: state.no_ops(),
            alerts: state.alerts().all(),
            partitions: counts.partitions,
            partitions_without_leader: counts.without_leader,
            partitions_under_replicated: counts.under_replicated,
            partitions_below_min_in_sync: counts.below_min_in_sync,
            out_of_sync: state.out_of_sync(),
            mirror: crate::cluster::mirrors::summary(state),
        })
    }
}

impl Source for ClusterMetrics {
    fn write(&self, sheet: &mut Sheet<'_>) {
        let answer = &self.0;
        sheet.family(&EVENTS, |rows| {
            answer.events.iter().for_each(|count| rows.add(&[&count.kind], count.total));
        });
        sheet.one(&NO_OPS, answer.no_ops_total);
        for (family, count) in PARTITIONS {
            sheet.one(&family, count(answer));
        }
        for (family, figure) in MIRROR {
            sheet.family(&family, |rows| {
                answer.mirror.iter().for_each(|mirror| rows.add(&[], figure(mirror)))
            });
        }
        sheet.family(&OUT_OF_SYNC, |rows| {
            for place in &answer.out_of_sync {
                rows.add(&[&place.spu_id.to_string(), &place.volume], place.replicas);
            }
        });
        let mut alerts = answer.alerts.clone();
        if sheet.hides_names() {
            let nobody = Access::default().scope(&Caller::Nobody);
            alerts.iter_mut().for_each(|alert| filter_alert(alert, &nobody));
            let mut seen = BTreeSet::new();
            alerts.retain(|alert| seen.insert((alert.code.clone(), alert.subject.clone())));
        }
        sheet.family(&ALERT, |rows| {
            alerts.iter().for_each(|alert| rows.add(&[&alert.code, &alert.subject], 1_u32));
        });
        sheet.family(&SINCE, |rows| {
            for alert in &alerts {
                rows.add(&[&alert.code, &alert.subject], alert.since_ms / 1000);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use plimsoll_host::metrics::{Format, Page};
    use plimsoll_proto::v1::Alert;

    use super::*;

    #[test]
    fn the_alerts_of_hidden_topics_share_one_sample() {
        let alert =
            |subject: &str| Alert { code: "C".to_owned(), subject: subject.to_owned(), ..Alert::default() };
        let alerts = ["topic secret-1", "spu 1", "topic secret-2"].map(alert).to_vec();
        let metrics = ClusterMetrics(MetricsResponse { alerts, ..MetricsResponse::default() });
        let text = Page::new(vec![Arc::new(metrics)]).hiding_names(true).text(Format::Prometheus);
        let samples: Vec<&str> =
            text.lines().filter_map(|line| line.strip_prefix("plimsoll_alert{")).collect();
        assert_eq!(samples, [r#"code="C",subject="a topic"} 1"#, r#"code="C",subject="spu 1"} 1"#]);
        assert!(!text.contains("secret"), "{text}");
    }
}
