//! `plimsoll cluster status`.

use std::path::Path;

use clap::Args;
use plimsoll_advice::status::{ask_each_controller, status_of};
use plimsoll_client::ClusterStatusResponse;
use plimsoll_host::Host;
use plimsoll_proto::v1::ControllerStatus;
use serde::Serialize;

use super::local::{DirArgs, Local};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, print_wide, say, table};
use crate::volume::{Volume, gauge, gauge_of, volumes_of};
use crate::{width, words};

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Shows the cluster that was started on this machine, with its processes
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
pub(crate) struct Status {
    cluster_id: String,
    leader: Option<u64>,
    /// True if the controller that answered does not lead, so the state may be old.
    stale: bool,
    no_quorum: bool,
    answered_by: Option<u64>,
    term: u64,
    applied_index: u64,
    controllers: Vec<Controller>,
    spus: Vec<Spu>,
    topics: u32,
    partitions: u32,
    partitions_without_leader: u32,
    partitions_under_replicated: u32,
    partitions_below_min_in_sync: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    processes: Option<Vec<Process>>,
}

/// A controller, as `cluster status` and `controller list` print it.
#[derive(Serialize)]
pub(crate) struct Controller {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) leader: bool,
    pub(crate) reachable: bool,
    pub(crate) applied_index: u64,
    /// True if its disk has too little room for more topics.
    pub(crate) disk_full: bool,
    /// Reason for which the controller runs but takes no part.
    pub(crate) failure: Option<String>,
}

impl From<ControllerStatus> for Controller {
    fn from(controller: ControllerStatus) -> Self {
        Self {
            id: controller.controller_id,
            address: controller.address,
            leader: controller.leader,
            reachable: controller.reachable,
            applied_index: controller.applied_index,
            disk_full: controller.disk_full,
            failure: Some(controller.failure).filter(|why| !why.is_empty()),
        }
    }
}

#[derive(Serialize)]
struct Spu {
    id: u32,
    state: &'static str,
    address: String,
    rack: String,
    incarnation: u64,
    heartbeat_age_ms: Option<u64>,
    volumes: Vec<Volume>,
}

#[derive(Serialize)]
struct Process {
    name: String,
    address: String,
    pid: Option<u32>,
}

pub(crate) async fn run(args: StatusArgs, host: &Host) -> Outcome {
    let mut connect = args.connect.clone();
    let mut processes = None;
    if args.local || args.dir.dir.is_some() {
        let dir = args.dir.path()?;
        let Some(local) = Local::load(&dir)? else {
            let why = format!(
                "{} has no cluster; start one with `plimsoll cluster start --local --dir {}`",
                dir.display(),
                crate::typed::quoted_path(&dir)
            );
            return Err(Failure::new(Code::NotFound, why));
        };
        let found = look(&local, &dir);
        if found.iter().all(|process| process.pid.is_none()) {
            say(format!("the cluster in {} is stopped", dir.display()));
            return Err(Failure { code: Code::NoConnection as u8, message: String::new() });
        }
        connect.controllers = local.controllers();
        processes = Some(found);
    }
    let client = connect.connect(host).await?;
    let mut answer = status_of(&client).await?;
    ask_each_controller(&client, &mut answer).await;
    let status = Status { processes, ..Status::from(answer) };
    print_wide(args.show, &status, |status, wide| show(status, wide, width::columns()))?;
    if status.no_quorum {
        let why = "NO_QUORUM: no controller leads; more than half of the controllers must run and reach each other\nstart the controllers that are down; until then, no partition gets a new leader";
        return Err(Failure::new(Code::NoConnection, why));
    }
    Ok(())
}

fn look(local: &Local, dir: &Path) -> Vec<Process> {
    let look = |member: &super::local::Member| Process {
        name: member.name(),
        address: member.address.clone(),
        pid: member.running(dir),
    };
    local.members.iter().map(look).collect()
}

impl From<ClusterStatusResponse> for Status {
    fn from(answer: ClusterStatusResponse) -> Self {
        let controllers = answer.controllers.into_iter().map(Controller::from);
        let spus = answer.spus.iter().map(|spu| {
            let info = spu.info.clone().unwrap_or_default();
            let volumes = volumes_of(spu);
            Spu {
                id: info.spu_id,
                state: words::spu_state(info.state()),
                address: info.address,
                rack: info.rack,
                incarnation: info.incarnation,
                heartbeat_age_ms: (spu.heartbeat_age_ms > 0).then_some(spu.heartbeat_age_ms),
                volumes,
            }
        });
        Self {
            cluster_id: words::hex(&answer.cluster_id),
            leader: (answer.leader > 0).then_some(answer.leader),
            stale: answer.stale,
            no_quorum: answer.no_quorum || answer.leader == 0,
            answered_by: (answer.answered_by > 0).then_some(answer.answered_by),
            term: answer.term,
            applied_index: answer.applied_index,
            controllers: controllers.collect(),
            spus: spus.collect(),
            topics: answer.topics,
            partitions: answer.partitions,
            partitions_without_leader: answer.partitions_without_leader,
            partitions_under_replicated: answer.partitions_under_replicated,
            partitions_below_min_in_sync: answer.partitions_below_min_in_sync,
            processes: None,
        }
    }
}

fn show(status: &Status, wide: bool, columns: Option<usize>) -> String {
    let leader = match status.leader {
        Some(leader) => format!("controller {leader} leads in term {}", status.term),
        None => "no controller leads".to_owned(),
    };
    let mut text =
        format!("cluster {}: {leader}, entry {} applied\n", status.cluster_id, status.applied_index);
    if status.stale {
        let who =
            status.answered_by.map_or_else(|| "a controller".to_owned(), |id| format!("controller {id}"));
        text.push_str(&format!("{who} reported this state; it does not lead, so the state may be old\n"));
    }
    text.push('\n');
    let rows: Vec<Vec<String>> = status
        .controllers
        .iter()
        .map(|controller| {
            let state = match (controller.leader, controller.reachable) {
                _ if controller.failure.is_some() => "failed",
                (true, _) => "leads",
                (false, _) if status.leader.is_none() => "unknown",
                (false, true) => "follows",
                (false, false) => "unreachable",
            };
            let mut row = vec![controller.id.to_string(), controller.address.clone(), state.to_owned()];
            if wide {
                row.push(controller.applied_index.to_string());
            }
            row
        })
        .collect();
    let header = ["controller", "address", "state", "applied"];
    text.push_str(&table(if wide { &header } else { &header[..3] }, &rows));
    text.push('\n');
    text.push_str(&spus(&status.spus, if wide { None } else { columns }));
    text.push_str(&format!(
        "\ntopics {}, partitions {}: {} without leader, {} under-replicated, {} below min in sync\n",
        status.topics,
        status.partitions,
        status.partitions_without_leader,
        status.partitions_under_replicated,
        status.partitions_below_min_in_sync
    ));
    if let Some(processes) = &status.processes {
        let rows: Vec<Vec<String>> = processes
            .iter()
            .map(|process| {
                let pid = process.pid.map_or_else(|| "stopped".to_owned(), |pid| pid.to_string());
                vec![process.name.clone(), process.address.clone(), pid]
            })
            .collect();
        text.push('\n');
        text.push_str(&table(&["process", "address", "pid"], &rows));
    }
    width::fitted(&text, columns.filter(|_| !wide), 4)
}

/// Cells of a gauge where there is little room.
const NARROW_CELLS: u64 = 20;

/// A line for each volume; where that is too wide, one for each node and those of its volumes below it.
fn spus(spus: &[Spu], columns: Option<usize>) -> String {
    let mut rows = Vec::new();
    for spu in spus {
        let age = spu.heartbeat_age_ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms} ms"));
        let mut first = Some(vec![
            spu.id.to_string(),
            spu.address.clone(),
            spu.state.to_owned(),
            spu.incarnation.to_string(),
            age,
        ]);
        for volume in &spu.volumes {
            let mut row = first.take().unwrap_or_else(|| vec![String::new(); 5]);
            let level = volume.level.unwrap_or("unknown");
            row.extend([volume.path.clone(), level.to_owned(), gauge(volume)]);
            rows.push(row);
        }
        rows.extend(first);
    }
    let header = ["spu", "address", "state", "incarnation", "heard", "volume", "level", "not free"];
    let text = table(&header, &rows);
    if width::fits(&text, columns) {
        return text;
    }
    rows.retain(|row| !row[0].is_empty());
    rows.iter_mut().for_each(|row| row.truncate(5));
    let lines = table(&header[..5], &rows);
    let mut lines = lines.lines();
    let mut text = lines.next().unwrap_or_default().to_owned() + "\n";
    for (line, spu) in lines.zip(spus) {
        text.push_str(&format!("{line}\n"));
        for volume in &spu.volumes {
            let (gauge, level) = (gauge_of(volume, NARROW_CELLS), volume.level.unwrap_or("unknown"));
            text.push_str(&format!("     {gauge} {level}  {}\n", volume.path));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{SpuInfo, SpuState, SpuStatus, VolumeFacts};

    use super::*;

    #[test]
    fn it_is_readable_in_80_columns_and_has_one_line_a_volume_where_there_is_room() {
        let volume =
            |path: &str| VolumeFacts { path: path.to_owned(), capacity_bytes: 1 << 40, ..Default::default() };
        let spu = |id: u32| SpuStatus {
            info: Some(SpuInfo {
                spu_id: id,
                state: SpuState::Online.into(),
                address: format!("10.77.0.{id}:7011"),
                incarnation: 12,
                ..Default::default()
            }),
            volumes: vec![volume("/srv/a/plimsoll"), volume("/srv/b/plimsoll")],
            heartbeat_age_ms: 123,
            ..Default::default()
        };
        let status = ClusterStatusResponse {
            cluster_id: vec![7; 16].into(),
            leader: 1,
            term: 3,
            applied_index: 1_234_567,
            spus: vec![spu(11), spu(12)],
            ..Default::default()
        };
        let status = Status::from(status);
        let narrow = show(&status, false, Some(80));
        assert!(width::fits(&narrow, Some(80)), "{narrow}");
        let all = show(&status, false, None);
        for text in [&narrow, &all] {
            assert_eq!(text.matches("/srv/b/plimsoll").count(), 2, "{text}");
            assert_eq!(text.matches("10.77.0.12:7011").count(), 1, "{text}");
        }
        assert!(all.lines().any(|line| line.contains("10.77.0.11:7011") && line.contains("/srv/a/plimsoll")));
    }
}
