//! Service for storage nodes: registration, heartbeats, in-sync sets, volume states, and the handover of
//! leaderships.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use futures::Stream;
use plimsoll_host::Permit;
use plimsoll_proto::ids::{PartitionId, SpuId, VolumeId};
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Reason, control_server::Control, entry::Change};
use tonic::{Request, Response, Status, Streaming};

use super::heartbeat::HeartbeatStream;
use super::{duplicates, missing};
use crate::cluster::{ClusterState, Effect, Mismatch, Outcome, VolumeState};
use crate::decisions::declared_volumes;
use crate::decisions::old_copies;
use crate::decisions::{holdings, losses, returning};
use crate::session::controllers::feature_level;
use crate::session::shared::Shared;
use crate::session::{answer, request};

/// Service `plimsoll.v1.Control`.
#[derive(Clone, Debug)]
pub struct ControlService {
    shared: Shared,
}

impl ControlService {
    /// Creates the service.
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }

    async fn register(&self, mut request: v1::RegisterRequest) -> Result<v1::RegisterResponse, ErrorDetail> {
        let view = self.shared.leading()?;
        request::cluster(&view.state, &request.cluster_id)?;
        request::registration(&request)?;
        feature_level::admit_node(view.state.feature_level(), &request)?;
        self.refuse_unknown(&request)?;
        crate::session::store::remote::admit_node(&view.state, &request.object_store)?;
        duplicates::refuse_beside_live_run(&self.shared, &view.state, &request).await?;
        // The ping may have taken a second.
        let view = self.shared.leading()?;
        let missing = declared_volumes::taken_out(&mut request);
        self.refuse_rival(&view.state, &request)?;
        crate::session::store::adoption::refuse_late(&view.state, &request)?;
        if request.volumes.is_empty() {
            return Err(missing::waits(&self.shared, SpuId(request.spu_id), missing).await);
        }
        refuse_stuck(&view.state, &request, self.shared.settings.liveness.volume_stalled_after)?;
        let spu = SpuId(request.spu_id);
        let doubts = returning::doubts(
            &view.state,
            &request,
            self.shared.facts.get(spu).as_ref(),
            &self.shared.facts.sizes(),
        );
        old_copies::refuse_old_copy(&view.state, &request, &doubts)?;
        if !doubts.replicas.is_empty() {
            tracing::info!(
                %spu, replicas = doubts.replicas.len(), old_directories = doubts.old_volumes.len(),
                "the storage node restarted without some of its records; these replicas can lead again when they have caught up"
            );
        }
        if let Some(note) = losses::note(&view.state, spu, doubts.losses) {
            self.shared.change(Change::NoteActions(note)).await?;
        }
        if doubts.synced {
            self.end_former_run(&view.state, spu).await?;
        }
        let change = Change::RegisterSpu(v1::RegisterSpu {
            has_former_logs: crate::session::store::adoption::has_former_logs(&view.state, &request.replicas),
            spu_id: request.spu_id,
            start_nonce: request.start_nonce,
            address: request.address,
            rack: request.rack,
            kafka_address: request.kafka_address,
            kafka_listeners: request.kafka_listeners,
            volumes: declared_volumes::declared(&view.state, spu, request.volumes, &missing),
            replicas: [doubts.replicas, doubts.damaged_stores].concat(),
            feature_level_max: request.protocol_max,
        });
        match self.shared.change(change).await? {
            (_, Effect::Registered { incarnation, .. }) => {
                missing::fail(&self.shared, spu, &missing).await;
                Ok(v1::RegisterResponse {
                    cluster_id: view.state.cluster_id().map(|id| id.to_bytes()).unwrap_or_default(),
                    incarnation: incarnation.0,
                    protocol: view.state.feature_level().to_wire(),
                    old_volumes: doubts.old_volumes.iter().map(|id| id.to_bytes()).collect(),
                })
            }
            (_, Effect::Done | Effect::ProducerIds(_) | Effect::HandedOver { .. }) => {
                Err(answer::no_quorum("the registration failed; try again"))
            }
        }
    }

    /// Refuses nodes that the settings do not name, and nodes without the join token of the cluster.
    fn refuse_unknown(&self, request: &v1::RegisterRequest) -> Result<(), ErrorDetail> {
        let (spu, named) = (SpuId(request.spu_id), &self.shared.settings.spus);
        if !named.is_empty() && !named.contains(&spu) {
            return Err(answer::invalid(format!(
                "SPU {spu} may not register; add its id to spus (--spu) of every controller"
            )));
        }
        let Some(token) = &self.shared.settings.join_token else { return Ok(()) };
        if token.matches(request.join_token.as_bytes()) {
            return Ok(());
        }
        let text = if request.join_token.is_empty() {
            "the cluster requires a join token; give the storage node the join_token of the cluster"
        } else {
            "the join_token of the storage node is wrong; give it the join_token of the cluster"
        };
        Err(ErrorDetail::not_written(Reason::WrongJoinToken, text))
    }

    /// Refuses a second process with the id of a live node: the two would fence each other for ever. The
    /// registered process stays while it sends heartbeats, and it hears of the other one.
    fn refuse_rival(&self, state: &ClusterState, request: &v1::RegisterRequest) -> Result<(), ErrorDetail> {
        let spu = SpuId(request.spu_id);
        let now = self.shared.host.clock.now();
        let fresh = self.shared.settings.facts_fresh;
        let (Some(record), Some(heard)) = (state.spu(spu), self.shared.facts.get(spu)) else { return Ok(()) };
        let heard_now = heard.is_open && now.saturating_sub(heard.at) < fresh;
        let lives = record.state.is_live() && heard.incarnation == record.incarnation && heard_now;
        if !lives || request.start_nonce[..] == record.start_nonce[..] {
            return Ok(());
        }
        let declared: BTreeSet<_> =
            request.volumes.iter().filter_map(|v| VolumeId::from_slice(&v.volume_id).ok()).collect();
        let shares_a_volume = record.volumes.keys().any(|id| declared.contains(id));
        let took_its_place =
            request.former_incarnation != 0 && request.former_incarnation < record.incarnation.0;
        let text = if !shares_a_volume {
            format!("the storage node at {} already uses the id {spu}; choose another --id", record.address)
        } else if record.address != request.address || took_its_place {
            format!(
                "a process at {} runs as SPU {spu} with the same data directory or a copy of it: stop one of the two",
                record.address
            )
        } else {
            return Ok(());
        };
        self.shared.facts.note_rival(spu, request.address.clone(), now);
        Err(ErrorDetail::not_written(Reason::InvalidArgument, text))
    }

    /// Declares the former run offline before the node registers again. The new process has another nonce, so
    /// the former one is gone. Its leaderships then move to complete replicas before the new run could lead.
    async fn end_former_run(&self, state: &ClusterState, spu: SpuId) -> Result<(), ErrorDetail> {
        let Some(record) = state.spu(spu).filter(|record| record.state.is_live()) else { return Ok(()) };
        let change = v1::SetSpuState {
            spu_id: spu.0,
            incarnation: record.incarnation.0,
            expected: record.state.to_wire().into(),
            wanted: v1::SpuState::Offline.into(),
            reason: "restarted without some of its records".to_owned(),
        };
        // The outcome does not matter: if this entry is a no-op, another one has changed the state of that
        // run already.
        self.shared.propose(Change::SetSpuState(change)).await.map(drop)
    }

    async fn change_in_sync(
        &self,
        request: v1::ChangeInSyncRequest,
    ) -> Result<v1::ChangeInSyncResponse, ErrorDetail> {
        let view = self.shared.leading()?;
        request::cluster(&view.state, &request.cluster_id)?;
        let (spu, incarnation) = request::sender(&view.state, request.spu_id, request.incarnation)?;
        let id = PartitionId { topic_id: request::topic_id(&request.topic_id)?, index: request.partition };
        let Some(partition) = view.state.partition(id) else {
            let text = format!("partition {id} does not exist");
            return Err(ErrorDetail::not_written(Reason::UnknownPartition, text));
        };
        let limit = saturate::<usize>(crate::cluster::REPLICAS_MAX);
        if !(1..=2 * limit).contains(&request.in_sync.len()) {
            return Err(answer::invalid(
                "an in-sync set must have 1 to 16 members, and their future replicas",
            ));
        }
        let change = v1::SetInSync {
            topic_id: request.topic_id,
            partition: request.partition,
            leader: spu.0,
            leader_incarnation: incarnation.0,
            leader_epoch: request.leader_epoch,
            partition_epoch: request.partition_epoch,
            in_sync: request.in_sync,
            reason: request::reason(&request.reason),
            fence: false,
        };
        // If the leader runs on an old directory, only the members that it calls late have all committed records.
        let names = |spu: SpuId| change.in_sync.iter().any(|member| member.spu_id == spu.0);
        let stays = |spu: SpuId| names(spu) && !names(spu.twin());
        let may_have_more = |spu: SpuId| {
            view.state.spus().state(spu).is_live()
                && self.shared.facts.may_have_more(spu, id, partition.leader_epoch)
        };
        let needed = partition.in_sync.iter().any(|spu| !stays(*spu) && may_have_more(*spu));
        let mut applied = false;
        if !needed && view.state.with_in_sync(&change).is_ok() {
            let proposed = self.shared.propose(Change::SetInSync(change.clone())).await?;
            applied = matches!(proposed.applied, Outcome::Changed(_));
        }
        let state = self.shared.raft.view().state.clone();
        if let Some(fence) = state.fence(&change).filter(|_| !applied) {
            self.shared.propose(Change::SetInSync(fence)).await?;
        }
        let state = self.shared.raft.view().state.clone();
        let partition_epoch = state.partition(id).map_or(0, |partition| partition.partition_epoch.0);
        Ok(v1::ChangeInSyncResponse { applied, version: state.version().0, partition_epoch })
    }

    async fn change_volume(
        &self,
        request: v1::ChangeVolumeRequest,
    ) -> Result<v1::ChangeVolumeResponse, ErrorDetail> {
        let view = self.shared.leading()?;
        request::cluster(&view.state, &request.cluster_id)?;
        let (spu, incarnation) = request::sender(&view.state, request.spu_id, request.incarnation)?;
        let volume = request::volume_id(&request.volume_id)?;
        let current =
            |state: &ClusterState| state.spus().volume(spu, volume).map(|volume| volume.state.to_wire());
        let now = current(&view.state)
            .ok_or_else(|| answer::invalid("the storage node has not registered this volume"))?;
        let reason = request::reason(&request.reason);
        let wanted = VolumeState::from_wire(request.wanted(), &reason)
            .ok_or_else(|| answer::invalid("wanted must be a state of a volume"))?;
        if now == wanted.to_wire() || now != request.expected() {
            let version = view.state.version().0;
            return Ok(v1::ChangeVolumeResponse { applied: false, current: now.into(), version });
        }
        let proposed = self
            .shared
            .propose(Change::SetVolumeState(v1::SetVolumeState {
                spu_id: spu.0,
                volume_id: volume.to_bytes(),
                incarnation: incarnation.0,
                expected: request.expected,
                wanted: request.wanted,
                reason,
            }))
            .await?;
        if proposed.applied == Outcome::NoOp(Mismatch::StaleIncarnation) {
            return Err(answer::stale_incarnation(self.shared.raft.view().state.spus().incarnation(spu)));
        }
        let applied = matches!(proposed.applied, Outcome::Changed(_));
        let after = current(&self.shared.raft.view().state).unwrap_or(now);
        Ok(v1::ChangeVolumeResponse { applied, current: after.into(), version: proposed.index })
    }

    async fn hand_over(&self, request: v1::HandOverRequest) -> Result<v1::HandOverResponse, ErrorDetail> {
        let view = self.shared.leading()?;
        request::cluster(&view.state, &request.cluster_id)?;
        let (spu, incarnation) = request::sender(&view.state, request.spu_id, request.incarnation)?;
        request::volumes(&request.volumes)?;
        self.shared.facts.refresh(spu, incarnation, request.volumes);
        // The controllers may be the next to stop.
        let heard = |other| self.shared.facts.get(other).filter(|_| other == spu);
        if let Some(note) = holdings::next_note(&view.state, heard, true) {
            self.shared.propose(Change::NoteHoldings(note)).await?;
        }
        let change = v1::HandOverLeaders { spu_id: spu.0, incarnation: incarnation.0 };
        match self.shared.change(Change::HandOver(change)).await? {
            (_, Effect::HandedOver { moved, kept }) => Ok(v1::HandOverResponse { moved, kept }),
            (_, Effect::Done | Effect::Registered { .. } | Effect::ProducerIds(_)) => {
                Err(answer::no_quorum("the handover failed; try again"))
            }
        }
    }
}

/// Refuses an offline node as long as all its disks are stuck.
fn refuse_stuck(
    state: &ClusterState,
    request: &v1::RegisterRequest,
    limit: Duration,
) -> Result<(), ErrorDetail> {
    let offline = state.spu(SpuId(request.spu_id)).is_some_and(|spu| !spu.state.is_live());
    let stuck = request::data_paths(&request.volumes).iter().all(|(_, age)| *age >= limit);
    if offline && stuck {
        let detail =
            ErrorDetail::not_written(Reason::VolumeFailed, "none of the storage node's disks responds");
        return Err(detail.retry_after(Duration::from_secs(1)));
    }
    Ok(())
}

#[tonic::async_trait]
impl Control for ControlService {
    type HeartbeatStream = Pin<Box<dyn Stream<Item = Result<v1::HeartbeatResponse, Status>> + Send>>;

    async fn register(
        &self,
        request: Request<v1::RegisterRequest>,
    ) -> Result<Response<v1::RegisterResponse>, Status> {
        Ok(Response::new(Self::register(self, request.into_inner()).await?))
    }

    async fn register_in_parts(
        &self,
        request: Request<Streaming<v1::RegisterRequest>>,
    ) -> Result<Response<v1::RegisterResponse>, Status> {
        let known = |first: &_| self.refuse_unknown(first);
        let whole = request::registration_of(request.into_inner(), known).await?;
        Ok(Response::new(Self::register(self, whole).await?))
    }

    async fn heartbeat(
        &self,
        request: Request<Streaming<v1::HeartbeatRequest>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        let encrypted = Permit::of(&request)?.is_encrypted();
        let stream = HeartbeatStream::new(self.shared.clone(), request.into_inner(), encrypted);
        let answers = futures::stream::unfold(stream, |mut stream| async {
            let answer = stream.next().await?;
            Some((answer, stream))
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn change_in_sync(
        &self,
        request: Request<v1::ChangeInSyncRequest>,
    ) -> Result<Response<v1::ChangeInSyncResponse>, Status> {
        Ok(Response::new(Self::change_in_sync(self, request.into_inner()).await?))
    }

    async fn change_volume(
        &self,
        request: Request<v1::ChangeVolumeRequest>,
    ) -> Result<Response<v1::ChangeVolumeResponse>, Status> {
        Ok(Response::new(Self::change_volume(self, request.into_inner()).await?))
    }

    async fn hand_over(
        &self,
        request: Request<v1::HandOverRequest>,
    ) -> Result<Response<v1::HandOverResponse>, Status> {
        Ok(Response::new(Self::hand_over(self, request.into_inner()).await?))
    }

    async fn change_backup(
        &self,
        request: Request<v1::ChangeBackupRequest>,
    ) -> Result<Response<v1::ChangeBackupResponse>, Status> {
        Ok(Response::new(crate::session::store::backup::change(&self.shared, request.into_inner()).await?))
    }

    async fn change_remote(
        &self,
        request: Request<v1::ChangeRemoteRequest>,
    ) -> Result<Response<v1::ChangeRemoteResponse>, Status> {
        Ok(Response::new(crate::session::store::remote::change(&self.shared, request.into_inner()).await?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::testing::{Cluster, volume};
    use crate::decisions::cluster_time::ClockHeard;
    use crate::decisions::heard::Heard;
    use crate::session::SessionSettings;
    use crate::session::testing::Alone;

    /// Somebody starts a copy of a data directory at another port while the node runs.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_second_process_of_a_live_node_is_refused() {
        let alone = Alone::start(SessionSettings::default()).await;
        let (shared, cluster, spu) = (&alone.shared, Cluster::with_topic(), SpuId(1));
        let service = ControlService::new(shared.clone());
        let record = cluster.state.spu(spu).expect("it is registered");
        let request = |nonce: &[u8], address: &str, id| v1::RegisterRequest {
            spu_id: spu.0,
            start_nonce: nonce.to_vec().into(),
            address: address.to_owned(),
            volumes: vec![v1::VolumeFacts { volume_id: volume(id).to_bytes(), ..Default::default() }],
            ..Default::default()
        };
        for (is_open, request, refused) in [
            (true, request(&record.start_nonce, "copy:1", 1), None),
            (true, request(&[9], &record.address, 1), None),
            (false, request(&[9], "copy:1", 1), None),
            (true, request(&[9], "copy:1", 1), Some("stop one of the two")),
            (true, request(&[9], "other:1", 77), Some("choose another --id")),
        ] {
            let heard = Heard {
                incarnation: record.incarnation,
                at: shared.host.clock.now(),
                volumes: Vec::new(),
                clock: ClockHeard::default(),
                process: None,
                is_open,
                encrypted: false,
            };
            shared.facts.put(spu, heard);
            let told = service.refuse_rival(&cluster.state, &request).err().map(|detail| detail.message);
            assert_eq!(told.is_some(), refused.is_some(), "{request:?}: {told:?}");
            assert!(told.unwrap_or_default().contains(refused.unwrap_or_default()), "{request:?}");
            // The running process hears of the other one with its next heartbeat.
            let rival = shared.facts.rival(spu, Duration::ZERO);
            assert_eq!(rival, refused.map(|_| request.address));
        }
        alone.raft.stop(Duration::from_secs(1)).await;
    }
}
