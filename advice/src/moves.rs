//! The plan of moves in words, and its pause.

use plimsoll_client::{
    Client, ListMovesResponse, MetadataImage, MoveCause, MoveStatus, MoveSummary, ReplicaAssignment, SpuId,
};
use plimsoll_host::config::ByteSize;
use plimsoll_proto::v1::Shortfall;
use serde::Serialize;

use crate::{ChangeSummary, PlanError, words};

/// The moves that run or are planned.
#[derive(Debug, Serialize)]
pub struct MovePlan {
    pub paused: bool,
    pub running: u32,
    pub planned: u32,
    pub left_bytes: u64,
    /// At the present rate. Absent if it is not known.
    pub left_ms: Option<u64>,
    /// At most 1,000.
    pub moves: Vec<PlannedMove>,
    /// Replicas that should leave a node and fit nowhere, a sentence for each node.
    pub shortfalls: Vec<String>,
}

#[derive(Debug, Serialize)]
pub struct PlannedMove {
    pub topic: String,
    pub partition: u32,
    /// Such as "spu 1 /data".
    pub from: Vec<String>,
    pub to: Vec<String>,
    pub cause: &'static str,
    pub reason: String,
    pub running: bool,
    pub bytes: u64,
    pub copied_bytes: u64,
    /// The reason why a running move makes no progress.
    pub obstacle: Option<String>,
}

impl MovePlan {
    pub fn of(image: &MetadataImage, listed: ListMovesResponse) -> Self {
        let MoveSummary { running, planned, left_bytes, left_ms, is_paused, shortfalls, .. } =
            listed.summary.unwrap_or_default();
        let place = |replica: &ReplicaAssignment| {
            let mut volumes = image.spus.get(&SpuId(replica.spu_id)).into_iter().flat_map(|spu| &spu.volumes);
            let path = volumes
                .find(|volume| volume.volume_id == replica.volume_id)
                .map(|volume| format!(" {}", volume.path));
            format!("spu {}{}", replica.spu_id, path.unwrap_or_default())
        };
        let one = |status: MoveStatus| PlannedMove {
            cause: cause(status.cause()),
            from: status.leaving.iter().map(place).collect(),
            to: status.arriving.iter().map(place).collect(),
            topic: status.topic,
            partition: status.partition,
            reason: status.reason,
            running: status.is_running,
            bytes: status.bytes,
            copied_bytes: status.copied_bytes,
            obstacle: Some(status.obstacle).filter(|obstacle| !obstacle.is_empty()),
        };
        Self {
            paused: is_paused,
            running,
            planned,
            left_bytes,
            left_ms: (left_ms > 0).then_some(left_ms),
            moves: listed.moves.into_iter().map(one).collect(),
            shortfalls: shortfalls
                .iter()
                .map(|it| format!("storage node {}: {}", it.spu_id, shortfall(it)))
                .collect(),
        }
    }

    /// One sentence about all moves, without a full stop.
    pub fn headline(&self) -> String {
        let paused = if self.paused { "; automatic moves are paused" } else { "" };
        if self.running + self.planned == 0 {
            return format!("no replica is moving, and no move is planned{paused}");
        }
        let time = self
            .left_ms
            .filter(|_| !self.paused)
            .map(|ms| format!(", in about {}", words::span(ms.max(1000))));
        let (running, planned, bytes) = (self.running, self.planned, ByteSize(self.left_bytes));
        format!(
            "moves: {running} running, {planned} planned; {bytes} left to copy{}{paused}",
            time.unwrap_or_default()
        )
    }
}

impl PlannedMove {
    /// Such as "planned" or "40 %".
    pub fn progress(&self) -> String {
        let percent = (u128::from(self.copied_bytes) * 100).checked_div(self.bytes.into()).unwrap_or(100);
        match &self.obstacle {
            _ if !self.running => "planned".to_owned(),
            Some(obstacle) => format!("{percent} %, waits: {obstacle}"),
            None => format!("{percent} %"),
        }
    }
}

/// Name of a cause in tables and in JSON.
pub fn cause(cause: MoveCause) -> &'static str {
    match cause {
        MoveCause::Unspecified => "unknown",
        MoveCause::Asked => "asked",
        MoveCause::Drain => "drain",
        MoveCause::Relief => "relief",
        MoveCause::Rebuild => "rebuild",
        MoveCause::Racks => "racks",
        MoveCause::Balance => "balance",
    }
}

/// Tells which replicas of a node fit nowhere.
pub fn shortfall(shortfall: &Shortfall) -> String {
    let replicas = if shortfall.replicas == 1 {
        "1 replica".to_owned()
    } else {
        format!("{} replicas", shortfall.replicas)
    };
    let work = if shortfall.cause() == MoveCause::Rebuild { "rebuild" } else { "drain" };
    format!(
        "the {work} finds no place for {replicas}; {} of room are missing",
        ByteSize(shortfall.missing_bytes)
    )
}

/// Pauses or resumes the moves that the controllers begin by themselves.
pub async fn pause(client: &Client, is_paused: bool, dry_run: bool) -> Result<ChangeSummary, PlanError> {
    let was_paused = match dry_run {
        true => client.admin().moves().list().await?.summary.is_some_and(|summary| summary.is_paused),
        false => client.admin().moves().pause(is_paused).await?,
    };
    let (would, done, back) =
        if is_paused { ("pause", "paused", "resume") } else { ("resume", "resumed", "pause") };
    let rest = match (was_paused == is_paused, is_paused) {
        (true, true) => ", which were paused already",
        (true, false) => ", which were not paused",
        (false, true) => "; running ones end as usual",
        (false, false) => "",
    };
    let of = |verb: &str| format!("{verb} the automatic moves of replicas{rest}");
    let undo = (was_paused != is_paused).then(|| format!("plimsoll partition {back}-moves").into());
    Ok(ChangeSummary { would: of(would), done: of(done), deletes: None, undo: undo.into_iter().collect() })
}
