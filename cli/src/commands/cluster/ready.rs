//! `plimsoll cluster ready`.

use clap::Args;
use plimsoll_client::ClusterStatusResponse;
use plimsoll_host::Host;
use plimsoll_proto::v1::{DiskLevel, ObjectStoreInfo, SpuState, SpuStatus, VolumeFacts, VolumeState};
use serde::Serialize;

use crate::connect::QueryArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::print;

#[derive(Debug, Args)]
pub(crate) struct ReadyArgs {
    /// Succeeds if consumers can read all partitions, also on a full disk
    #[arg(long)]
    consumers: bool,
    #[command(flatten)]
    query: QueryArgs,
}

#[derive(Serialize)]
struct Readable {
    partitions: u32,
}

#[derive(Serialize)]
struct Ready {
    writable_volumes: usize,
}

pub(crate) async fn run(args: ReadyArgs, host: &Host) -> Outcome {
    let client = args.query.connect.connect(host).await?;
    // Only a leading controller answers this.
    let status = client.admin().cluster_status().await?;
    if !args.consumers {
        return print(args.query.show, &judge(&status)?, |_| "clients can write\n".to_owned());
    }
    if let Some(why) = obstacle_to_reads(&status) {
        return Err(Failure::new(Code::Failed, format!("not ready for consumers: {why}")));
    }
    print(args.query.show, &Readable { partitions: status.partitions }, |_| "consumers can read\n".to_owned())
}

const RECOVERING: &str = "the cluster waits for the end of its recovery";

fn is_recovering(status: &ClusterStatusResponse) -> bool {
    status.is_adopting || status.object_store.as_ref().is_some_and(ObjectStoreInfo::is_recovering)
}

/// A full disk is no obstacle. Consumers that wait for a healthy server may be the ones that free it.
fn obstacle_to_reads(status: &ClusterStatusResponse) -> Option<String> {
    let is_online = |spu: &&SpuStatus| spu.info.as_ref().is_some_and(|info| info.state() == SpuState::Online);
    let volumes: Vec<&VolumeFacts> =
        status.spus.iter().filter(is_online).flat_map(|spu| &spu.volumes).collect();
    if volumes.iter().all(|facts| facts.level() == DiskLevel::Failed) {
        Some("no storage node with a working volume is online".to_owned())
    } else if is_recovering(status) {
        Some(RECOVERING.to_owned())
    } else if let Some(replica) = volumes.iter().find_map(|facts| facts.unopened.first()) {
        Some(format!("a replica can't be opened: {}", replica.why))
    } else if status.partitions_without_leader > 0 {
        Some("a partition has no leader; see `plimsoll cluster health`".to_owned())
    } else {
        None
    }
}

/// A cluster that is degraded is ready as long as some of it takes records.
fn judge(status: &ClusterStatusResponse) -> Result<Ready, Failure> {
    let refusal = |code, why: &str| Err(Failure::new(code, format!("clients can't write: {why}")));
    let mut online = 0;
    let mut writable_volumes = 0;
    let mut is_full = false;
    for spu in &status.spus {
        let Some(info) = spu.info.as_ref().filter(|info| info.state() == SpuState::Online) else { continue };
        online += 1;
        for volume in &info.volumes {
            let facts = spu.volumes.iter().find(|facts| facts.volume_id == volume.volume_id);
            is_full |= facts.is_some_and(|facts| facts.level() == DiskLevel::ReadOnly);
            if volume.state() == VolumeState::Writable && facts.is_some_and(takes_records) {
                writable_volumes += 1;
            }
        }
    }
    if online == 0 {
        return refusal(Code::Failed, "no storage node is online");
    }
    if is_recovering(status) {
        return refusal(Code::Failed, RECOVERING);
    }
    if writable_volumes == 0 {
        let code = if is_full { Code::DiskFull } else { Code::Failed };
        return refusal(code, "no volume takes records; see `plimsoll disk`");
    }
    if status.partitions > 0 && status.partitions_without_leader == status.partitions {
        return refusal(Code::Failed, "no partition has a leader");
    }
    Ok(Ready { writable_volumes })
}

fn takes_records(facts: &VolumeFacts) -> bool {
    matches!(facts.level(), DiskLevel::Normal | DiskLevel::Reclaim | DiskLevel::Throttle)
}

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::{SpuInfo, UnopenedReplica, VolumeInfo};

    use super::*;

    fn node(state: SpuState, level: Option<DiskLevel>) -> SpuStatus {
        let volumes = vec![VolumeInfo { state: VolumeState::Writable.into(), ..Default::default() }];
        SpuStatus {
            info: Some(SpuInfo { state: state.into(), volumes, ..Default::default() }),
            volumes: level
                .iter()
                .map(|level| VolumeFacts { level: (*level).into(), ..Default::default() })
                .collect(),
            ..Default::default()
        }
    }

    #[test]
    fn consumers_need_every_partition_and_no_room() {
        let changes: [fn(&mut ClusterStatusResponse); 6] = [
            |status| status.partitions_without_leader = 1,
            |status| status.spus[0].volumes[0].unopened.push(UnopenedReplica::default()),
            |status| status.object_store.get_or_insert_default().awaits_recovery = true,
            |status| status.spus = vec![node(SpuState::Online, Some(DiskLevel::Failed))],
            |status| status.spus = vec![node(SpuState::Online, None)],
            |status| status.spus = vec![node(SpuState::Joining, Some(DiskLevel::Normal))],
        ];
        for change in changes {
            let spus = vec![node(SpuState::Online, Some(DiskLevel::ReadOnly))];
            let mut status = ClusterStatusResponse { spus, partitions: 2, ..Default::default() };
            assert_eq!(obstacle_to_reads(&status), None);
            change(&mut status);
            assert!(obstacle_to_reads(&status).is_some(), "{status:?}");
        }
    }

    #[test]
    fn a_cluster_is_ready_if_an_online_node_is_known_to_take_records() {
        let good = || node(SpuState::Online, Some(DiskLevel::Normal));
        let full = || node(SpuState::Online, Some(DiskLevel::ReadOnly));
        for (spus, partitions_without_leader, code) in [
            (vec![good()], 0, 0),
            (vec![full(), good()], 1, 0),
            (vec![good()], 2, 1),
            (vec![full()], 0, 20),
            (vec![node(SpuState::Online, None)], 0, 1),
            (vec![node(SpuState::Joining, Some(DiskLevel::Normal))], 0, 1),
            (Vec::new(), 0, 1),
        ] {
            let status = ClusterStatusResponse {
                spus,
                partitions: 2,
                partitions_without_leader,
                ..Default::default()
            };
            assert_eq!(judge(&status).map_or_else(|failure| failure.code, |_| 0), code, "{status:?}");
        }
    }
}
