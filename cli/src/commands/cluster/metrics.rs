//! `plimsoll cluster metrics`: counters and alerts that the controllers agreed on, and what nodes say of the copies on their
//! disks, as Prometheus reads them.

use std::sync::Arc;

use plimsoll_client::ClusterStatusResponse;
use plimsoll_controller::metrics::ClusterMetrics;
use plimsoll_host::Host;
use plimsoll_host::metrics::{Format, Page};
use plimsoll_proto::v1::{MetricsResponse, SpuState, VolumeFacts};
use plimsoll_spu::runtime::VolumeMetrics;
use serde::Serialize;

use crate::connect::QueryArgs;
use crate::exit::Outcome;
use crate::output::print;
use crate::words::hex;

#[derive(Serialize)]
struct Metrics {
    applied_index: u64,
    events: Vec<EventCount>,
    no_ops_total: u64,
    alerts: Vec<Alert>,
    partitions: u32,
    partitions_without_leader: u32,
    partitions_under_replicated: u32,
    partitions_below_min_in_sync: u32,
    /// Of nodes that are not offline; totals begin anew with the process of each.
    volumes: Vec<Copies>,
}

/// State of the copies on a volume.
#[derive(Serialize)]
struct Copies {
    spu: u32,
    volume: String,
    replicas_damaged: u32,
    mended_bytes_total: u64,
    lost_records_total: u64,
    /// The scrub that runs, or the last one.
    scrubbed_bytes: u64,
    scrub_total_bytes: u64,
    /// When the last one ended, milliseconds since 1970; absent when none did.
    scrub_ended_at_ms: Option<u64>,
}

/// The volumes of nodes that are not offline, as the leading controller heard of them last.
fn live(status: &ClusterStatusResponse) -> impl Iterator<Item = (u32, &VolumeFacts)> {
    let nodes = status.spus.iter().filter_map(|spu| {
        let info = spu.info.as_ref().filter(|info| info.state() != SpuState::Offline)?;
        Some((info.spu_id, &spu.volumes))
    });
    nodes.flat_map(|(spu, volumes)| volumes.iter().map(move |facts| (spu, facts)))
}

fn copies(status: &ClusterStatusResponse) -> Vec<Copies> {
    let copies = live(status).map(|(spu, facts)| Copies {
        spu,
        volume: facts.path.clone(),
        replicas_damaged: facts.count_damaged(),
        mended_bytes_total: facts.mended_bytes_total,
        lost_records_total: facts.lost_records_total,
        scrubbed_bytes: facts.scrubbed_bytes,
        scrub_total_bytes: facts.scrub_total_bytes,
        scrub_ended_at_ms: Some(facts.scrub_ended_at_ms).filter(|at| *at > 0),
    });
    copies.collect()
}

#[derive(Serialize)]
struct EventCount {
    kind: String,
    total: u64,
}

#[derive(Serialize)]
struct Alert {
    id: String,
    code: String,
    subject: String,
    spu: u32,
    volume_id: Option<String>,
    index: u64,
    since_ms: u64,
    reason: String,
}

impl Metrics {
    fn new(answer: MetricsResponse, volumes: Vec<Copies>) -> Self {
        let events =
            answer.events.into_iter().map(|count| EventCount { kind: count.kind, total: count.total });
        let alerts = answer.alerts.into_iter().map(|alert| Alert {
            id: alert.id,
            code: alert.code,
            subject: alert.subject,
            spu: alert.spu_id,
            volume_id: (!alert.volume_id.is_empty()).then(|| hex(&alert.volume_id)),
            index: alert.index,
            since_ms: alert.since_ms,
            reason: alert.reason,
        });
        Self {
            applied_index: answer.version,
            events: events.collect(),
            no_ops_total: answer.no_ops_total,
            alerts: alerts.collect(),
            partitions: answer.partitions,
            partitions_without_leader: answer.partitions_without_leader,
            partitions_under_replicated: answer.partitions_under_replicated,
            partitions_below_min_in_sync: answer.partitions_below_min_in_sync,
            volumes,
        }
    }
}

pub(super) async fn run(args: QueryArgs, host: &Host) -> Outcome {
    let admin = args.connect.connect(host).await?.admin();
    let answer = admin.metrics().await?;
    let status = admin.cluster_status().await?;
    print(args.show, &Metrics::new(answer.clone(), copies(&status)), |_| text(answer, &status))
}

/// The families that servers also show over HTTP.
fn text(answer: MetricsResponse, status: &ClusterStatusResponse) -> String {
    let volumes = live(status).map(|(spu, facts)| (spu, facts.clone())).collect();
    let page = Page::new(vec![Arc::new(ClusterMetrics(answer)), Arc::new(VolumeMetrics(volumes))]);
    page.text(Format::Prometheus)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1;

    use super::*;

    #[test]
    fn released_names_stay_and_a_dead_node_has_no_samples() {
        let answer = MetricsResponse {
            version: 9,
            events: vec![v1::EventCount { kind: "volume_state".to_owned(), total: 3 }],
            no_ops_total: 2,
            alerts: vec![v1::Alert {
                code: "DISK_FULL".to_owned(),
                subject: "spu 1 /a \"b\" \\c".to_owned(),
                since_ms: 5_999,
                ..v1::Alert::default()
            }],
            partitions: 4,
            partitions_under_replicated: 1,
            ..MetricsResponse::default()
        };
        let info = v1::SpuInfo { spu_id: 2, state: SpuState::Online.into(), ..Default::default() };
        let damaged = v1::DamagedReplica { from: 1, to: 2, ..Default::default() };
        let facts = v1::VolumeFacts {
            path: "/data".to_owned(),
            damaged_replicas: vec![damaged],
            replicas_damaged: 1,
            mended_bytes_total: 700,
            scrubbed_bytes: 40,
            scrub_total_bytes: 50,
            scrub_ended_at_ms: 7_999,
            ..Default::default()
        };
        let new = v1::VolumeFacts { path: "/new".to_owned(), ..Default::default() };
        let heard = v1::SpuStatus { info: Some(info), volumes: vec![facts, new], ..Default::default() };
        // The last figures of a dead node say nothing about the present.
        let dead = v1::SpuInfo { spu_id: 3, state: SpuState::Offline.into(), ..Default::default() };
        let dead = v1::SpuStatus { info: Some(dead), ..heard.clone() };
        let status = ClusterStatusResponse { spus: vec![heard, dead], ..Default::default() };
        let text = text(answer, &status);
        assert!(!text.contains(r#"spu="3""#), "{text}");
        let lines: Vec<&str> = text.lines().collect();
        for line in [
            "# TYPE plimsoll_events_total counter",
            r#"plimsoll_events_total{kind="volume_state"} 3"#,
            "plimsoll_no_ops_total 2",
            "plimsoll_partitions 4",
            "plimsoll_partitions_without_leader 0",
            "plimsoll_partitions_under_replicated 1",
            "plimsoll_partitions_below_min_in_sync 0",
            r#"plimsoll_alert{code="DISK_FULL",subject="spu 1 /a \"b\" \\c"} 1"#,
            r#"plimsoll_alert_since_seconds{code="DISK_FULL",subject="spu 1 /a \"b\" \\c"} 5"#,
            r#"plimsoll_replicas_damaged{spu="2",volume="/data"} 1"#,
            r#"plimsoll_replicas_damaged{spu="2",volume="/new"} 0"#,
            r#"plimsoll_mended_bytes_total{spu="2",volume="/data"} 700"#,
            r#"plimsoll_lost_records_total{spu="2",volume="/data"} 0"#,
            r#"plimsoll_scrub_read_bytes{spu="2",volume="/data"} 40"#,
            r#"plimsoll_scrub_size_bytes{spu="2",volume="/data"} 50"#,
            r#"plimsoll_scrub_ended_seconds{spu="2",volume="/data"} 7"#,
        ] {
            assert!(lines.contains(&line), "{line} in\n{text}");
        }
    }
}
