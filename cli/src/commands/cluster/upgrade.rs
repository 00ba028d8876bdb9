//! `plimsoll cluster upgrade --check`: whether the next server may be restarted.

use std::time::Duration;

use clap::Args;
use plimsoll_client::{Client, ClusterStatusResponse};
use plimsoll_host::Host;
use plimsoll_host::config::Span;
use plimsoll_proto::v1::SpuState;
use serde::Serialize;

use super::node_restart::Obstacles;
use super::{Levels, ask_each_controller, status_of};
use crate::connect::ConnectArgs;
use crate::exit::{Code, Failure, Outcome};
use crate::output::{ShowArgs, print};
use crate::words;

/// Pause between two looks with `--wait`.
const LOOK_AGAIN: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(crate) struct UpgradeArgs {
    /// Shows whether you may restart the next server, or the reasons against it; changes nothing
    #[arg(long, required = true)]
    check: bool,
    /// Asks about this storage node only; replicas on full disks are then no reason to wait
    #[arg(long, value_name = "ID")]
    spu: Option<u32>,
    /// Waits until you may restart the next server, at most for this time
    #[arg(long, value_name = "TIME")]
    wait: Option<Span>,
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(flatten)]
    show: ShowArgs,
}

#[derive(Serialize)]
struct Check {
    may_restart: bool,
    /// Each names a condition that must end before the next restart.
    reasons: Vec<String>,
    /// The node that was asked about.
    #[serde(skip_serializing_if = "Option::is_none")]
    spu: Option<u32>,
    /// Effects of its restart that no waiting avoids.
    warnings: Vec<String>,
    #[serde(flatten)]
    levels: Levels,
}

pub(crate) async fn run(args: UpgradeArgs, host: &Host) -> Outcome {
    let client = args.connect.connect(host).await?;
    let wait = args.wait.map_or(Duration::ZERO, |wait| wait.0);
    let until = host.clock.now().saturating_add(wait);
    let check = loop {
        let check = look(&client, args.spu).await?;
        if check.may_restart || host.clock.now() >= until {
            break check;
        }
        host.clock.sleep(LOOK_AGAIN).await;
    };
    print(args.show, &check, text)?;
    match (check.may_restart, wait.is_zero()) {
        (true, _) => Ok(()),
        (false, true) => Err(Failure::silent(Code::Failed)),
        (false, false) => Err(Failure::silent(Code::TimedOut)),
    }
}

async fn look(client: &Client, spu: Option<u32>) -> Result<Check, Failure> {
    let mut status = status_of(client).await?;
    ask_each_controller(client, &mut status).await;
    let Obstacles { reasons, warnings, .. } = match spu {
        Some(spu) if !has_no_leader(&status) => {
            Obstacles::of_node(spu, &status, &client.admin().list_topics().await?).ok_or_else(|| {
                let why = format!(
                    "storage node {spu} does not exist\nlist the storage nodes with `plimsoll spu list`"
                );
                Failure::new(Code::NotFound, why)
            })?
        }
        Some(_) | None => Obstacles { reasons: reasons(&status), ..Obstacles::default() },
    };
    Ok(Check { may_restart: reasons.is_empty(), reasons, spu, warnings, levels: Levels::of(&status) })
}

fn has_no_leader(status: &ClusterStatusResponse) -> bool {
    status.leader == 0 || status.no_quorum || status.stale
}

/// One reason for each controller that takes no part, and one if none leads.
pub(super) fn missing_controllers(status: &ClusterStatusResponse) -> Vec<String> {
    let mut reasons = Vec::new();
    if has_no_leader(status) {
        reasons.push("no controller leads".to_owned());
    }
    for controller in status.controllers.iter().filter(|controller| !controller.reachable) {
        let why = if controller.failure.is_empty() { "does not answer" } else { &controller.failure };
        reasons.push(format!("controller {}: {why}", controller.controller_id));
    }
    reasons
}

/// The reasons not to stop one more server now.
fn reasons(status: &ClusterStatusResponse) -> Vec<String> {
    let mut reasons = missing_controllers(status);
    for info in status.spus.iter().filter_map(|spu| spu.info.as_ref()) {
        let state = info.state();
        if state != SpuState::Online {
            reasons.push(format!("spu {} is {}", info.spu_id, words::spu_state(state)));
        }
    }
    for (count, what) in [
        (status.partitions_without_leader, "without a leader"),
        (status.partitions_under_replicated, "with replicas that are not in sync"),
    ] {
        if count > 0 {
            reasons.push(format!("partitions {what}: {count}"));
        }
    }
    reasons
}

fn text(check: &Check) -> String {
    let level = check
        .levels
        .advice()
        .map(|advice| format!("{}: {advice}\n", check.levels.found()))
        .unwrap_or_default();
    if let Some(spu) = check.spu.filter(|_| check.may_restart) {
        let warnings: String =
            check.warnings.iter().map(|warning| format!("  warning: {warning}\n")).collect();
        return format!("yes: you may restart spu {spu}\n{warnings}{level}");
    }
    if check.may_restart {
        return format!(
            "yes: every server answers and every replica is in sync; restart one server, then run this command again\n{level}"
        );
    }
    let reasons: String = check.reasons.iter().map(|reason| format!("  {reason}\n")).collect();
    format!("no, not yet:\n{reasons}{level}")
}

#[cfg(test)]
mod tests {
    use plimsoll_client::{SpuInfo, SpuStatus};
    use plimsoll_proto::v1::ControllerStatus;

    use super::*;

    fn healthy() -> ClusterStatusResponse {
        let info = SpuInfo { spu_id: 4, state: SpuState::Online.into(), ..SpuInfo::default() };
        ClusterStatusResponse {
            leader: 1,
            controllers: vec![ControllerStatus { controller_id: 1, reachable: true, ..Default::default() }],
            spus: vec![SpuStatus { info: Some(info), ..SpuStatus::default() }],
            ..ClusterStatusResponse::default()
        }
    }

    #[test]
    fn a_server_may_stop_only_when_nothing_else_is_missing() {
        assert_eq!(reasons(&healthy()), Vec::<String>::new());
        type Change = fn(&mut ClusterStatusResponse);
        let cases: [(Change, &str); 6] = [
            (|status| status.leader = 0, "no controller leads"),
            (|status| status.controllers[0].reachable = false, "controller 1: does not answer"),
            (
                |status| {
                    status.controllers[0].reachable = false;
                    status.controllers[0].failure = "the journal is full".to_owned();
                },
                "controller 1: the journal is full",
            ),
            (
                |status| status.spus[0].info.as_mut().expect("set").set_state(SpuState::Joining),
                "spu 4 is joining",
            ),
            (|status| status.partitions_without_leader = 2, "partitions without a leader: 2"),
            (
                |status| status.partitions_under_replicated = 3,
                "partitions with replicas that are not in sync: 3",
            ),
        ];
        for (change, expected) in cases {
            let mut status = healthy();
            change(&mut status);
            assert_eq!(reasons(&status), [expected]);
        }
    }
}
