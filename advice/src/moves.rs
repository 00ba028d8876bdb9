//! The plan of moves in words, and its pause.

use std::collections::BTreeSet;

use plimsoll_client::{
    Client, ListMovesResponse, MetadataImage, MoveCause, MoveStatus, MoveSummary, ReplicaAssignment, SpuId,
};
pub use plimsoll_health::words::shortfall;
use plimsoll_host::config::ByteSize;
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
    /// Number of moves that have a reason, but are not planned.
    pub withheld: u32,
    /// At most 1,000 of them. They have an `obstacle`, and no `to`.
    pub withheld_moves: Vec<PlannedMove>,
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
    /// The reason why a running move makes no progress, or why another move does not begin.
    pub obstacle: Option<String>,
}

impl MovePlan {
    pub fn of(image: &MetadataImage, listed: ListMovesResponse) -> Self {
        let MoveSummary { running, planned, left_bytes, left_ms, is_paused, shortfalls, withheld, .. } =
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
            withheld,
            withheld_moves: listed.withheld.into_iter().map(one).collect(),
            shortfalls: shortfalls
                .iter()
                .map(|it| format!("storage node {}: {}", it.spu_id, shortfall(it)))
                .collect(),
        }
    }

    /// The running, the planned and the withheld moves.
    pub fn rows(&self) -> impl Iterator<Item = &PlannedMove> {
        self.moves.iter().chain(&self.withheld_moves)
    }

    /// One sentence about all moves, without a full stop.
    pub fn headline(&self) -> String {
        let paused = if self.paused { "; automatic moves are paused" } else { "" };
        let withheld =
            if self.withheld > 0 { format!("; {} withheld", self.withheld) } else { String::new() };
        if self.running + self.planned == 0 {
            return format!("no replica is moving, and no move is planned{withheld}{paused}");
        }
        let time = self
            .left_ms
            .filter(|_| !self.paused)
            .map(|ms| format!(", in about {}", words::span(ms.max(1000))));
        let (running, planned, bytes) = (self.running, self.planned, ByteSize(self.left_bytes));
        format!(
            "moves: {running} running, {planned} planned; {bytes} left to copy{}{withheld}{paused}",
            time.unwrap_or_default()
        )
    }
}

impl PlannedMove {
    /// Such as "planned", "40 %", or "withheld: no volume has room for it".
    pub fn progress(&self) -> String {
        let percent = (u128::from(self.copied_bytes) * 100).checked_div(self.bytes.into()).unwrap_or(100);
        match &self.obstacle {
            Some(obstacle) if !self.running && self.to.is_empty() => format!("withheld: {obstacle}"),
            Some(obstacle) if !self.running => format!("planned: {obstacle}"),
            None if !self.running => "planned".to_owned(),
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

/// The lines of a dry run that tell what the planner would do in a drain, and which replicas would stay.
pub(crate) fn course_of_drain(plan: ListMovesResponse) -> String {
    let summary = plan.summary.unwrap_or_default();
    let bytes = ByteSize(summary.left_bytes);
    let work = match summary.planned {
        0 => "no replica moves".to_owned(),
        1 => format!("1 move copies {bytes}"),
        planned => format!("{planned} moves copy {bytes}"),
    };
    let time = match (summary.is_paused, summary.left_ms) {
        (true, _) => "; moves are paused, so none begins before `plimsoll partition resume-moves`".to_owned(),
        (false, 0) => String::new(),
        (false, ms) => format!(" in about {}", words::span(ms.max(1000))),
    };
    let obstacles: BTreeSet<String> = plan.withheld.into_iter().map(|it| it.obstacle).collect();
    let staying = match summary.withheld {
        0 => String::new(),
        count => format!("\n  {count} of its replicas stay: {}", Vec::from_iter(obstacles).join("; ")),
    };
    let lacking = summary.shortfalls.iter().filter(|it| it.missing_bytes > 0);
    let lacking: String = lacking.map(|it| format!("\n  {}", shortfall(it))).collect();
    format!("\n  {work}{time}{staying}{lacking}")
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

#[cfg(test)]
mod tests {
    use plimsoll_proto::v1::Shortfall;

    use super::*;

    #[test]
    fn a_drain_tells_its_work_and_whether_it_lacks_room_or_a_node() {
        let summary = MoveSummary { planned: 3, left_bytes: 1 << 30, left_ms: 20_000, ..Default::default() };
        let course = |summary, withheld| {
            course_of_drain(ListMovesResponse { summary: Some(summary), withheld, ..Default::default() })
        };
        let work = course(summary.clone(), Vec::new());
        assert!(work.starts_with("\n  3 moves copy 1GiB in about 20"), "{work}");
        let paused = course(MoveSummary { is_paused: true, ..summary }, Vec::new());
        assert!(paused.contains("moves are paused") && !paused.contains("in about"), "{paused}");
        let withheld = vec![MoveStatus { obstacle: "no leader".to_owned(), ..Default::default() }; 2];
        let stuck = course(MoveSummary { withheld: 2, ..Default::default() }, withheld);
        assert_eq!(stuck, "\n  no replica moves\n  2 of its replicas stay: no leader");
        for (missing_bytes, replicas_without_node, end) in [
            (1024, 0, "; 1KiB of room are missing"),
            (0, 2, "; another node is missing"),
            (1024, 1, "; 1KiB of room are missing, and another node for 1 of them"),
        ] {
            let text = shortfall(&Shortfall {
                replicas: 2,
                missing_bytes,
                replicas_without_node,
                ..Default::default()
            });
            assert!(text.ends_with(end), "{text}");
        }
    }

    #[test]
    fn a_withheld_move_is_listed_with_its_reason() {
        let listed = ListMovesResponse {
            withheld: vec![MoveStatus { obstacle: "no room".to_owned(), ..Default::default() }],
            summary: Some(MoveSummary { withheld: 1, ..Default::default() }),
            ..Default::default()
        };
        let plan = MovePlan::of(&MetadataImage::empty(), listed);
        assert_eq!(plan.headline(), "no replica is moving, and no move is planned; 1 withheld");
        assert_eq!(plan.rows().map(PlannedMove::progress).collect::<Vec<_>>(), ["withheld: no room"]);
    }
}
