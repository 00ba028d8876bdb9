//! Cordons, drains and brings back storage nodes.

use plimsoll_client::{Client, MetadataImage, PartitionInfo, SpuDuty, SpuId, SpuInfo, SpuState};

use crate::{ChangeSummary, PlanError, words};

/// The error for a node that does not exist.
pub fn unknown(spu: u32) -> PlanError {
    PlanError::NotFound(format!(
        "storage node {spu} does not exist\nlist the storage nodes with `plimsoll spu list`"
    ))
}

/// Sets the duty of a node. `force` takes it offline even if it has the only live in-sync replica of a partition.
pub async fn set(
    client: &Client,
    id: SpuId,
    duty: SpuDuty,
    force: bool,
    dry_run: bool,
) -> Result<ChangeSummary, PlanError> {
    let known = client.metadata().spus.get(&id).map(SpuInfo::duty).ok_or_else(|| unknown(id.0))?;
    let before = if dry_run { known } else { client.admin().set_spu_duty(id, duty, force).await? };
    let (would, done) = match duty {
        SpuDuty::Serving => ("bring back", "brought back"),
        SpuDuty::Cordoned => ("cordon", "cordoned"),
        SpuDuty::Draining => ("drain", "draining"),
        SpuDuty::Offline => ("take offline", "took offline"),
    };
    let preview = match duty == SpuDuty::Draining && dry_run {
        true => crate::moves::course_of_drain(client.admin().moves().plan_drain(id).await?),
        false => String::new(),
    };
    let of = |verb: &str| format!("{verb} storage node {id}, which was {}{preview}", words::duty(before));
    let back = match before {
        _ if before == duty => None,
        SpuDuty::Serving => Some("online"),
        SpuDuty::Cordoned => Some("cordon"),
        SpuDuty::Draining => Some("drain"),
        SpuDuty::Offline => Some("offline"),
    };
    let undo = back.map(|verb| format!("plimsoll spu {verb} {id}").into()).into_iter().collect();
    Ok(ChangeSummary { would: of(would), done: of(done), deletes: None, undo })
}

/// Tells how much room a drain of this node lacks. `None` if it lacks none, or if the controllers are too old to say.
pub async fn missing_room(client: &Client, id: SpuId) -> Option<String> {
    let summary = client.admin().moves().plan_drain(id).await.ok()?.summary?;
    summary.shortfalls.iter().find(|it| it.missing_bytes > 0).map(crate::moves::shortfall)
}

/// Replicas that are still on a draining node.
pub struct Left {
    pub all: usize,
    /// Partitions that no other node can take, even with free space.
    pub stuck: Vec<String>,
    pub duty: SpuDuty,
}

impl Left {
    pub fn of(image: &MetadataImage, id: SpuId) -> Self {
        let on = |partition: &PartitionInfo, spu: SpuId| {
            partition.replicas.iter().any(|replica| replica.spu_id == spu.0)
        };
        let takes = |info: &SpuInfo| {
            let comes = matches!(info.state(), SpuState::Online | SpuState::Joining | SpuState::Suspect);
            comes && info.duty() == SpuDuty::Serving
        };
        let (mut all, mut stuck) = (0, Vec::new());
        for topic in image.topics.values() {
            for partition in topic.partitions.iter().filter(|partition| on(partition, id)) {
                all += 1;
                let free = image.spus.iter().any(|(spu, info)| takes(info) && !on(partition, *spu));
                if !free && partition.reassignment.is_none() {
                    stuck.push(format!("{}/{}", topic.name, partition.index));
                }
            }
        }
        Self { all, stuck, duty: image.spus.get(&id).map_or(SpuDuty::Draining, SpuInfo::duty) }
    }
}
