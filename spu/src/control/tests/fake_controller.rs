//! A controller for tests. Unless it is told otherwise, it leads, grants every request and records it. It knows one node,
//! which leads one topic.

use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::{Stream, StreamExt as _, stream};
use plimsoll_host::{Clock, Host, ServerOptions, Task};
use plimsoll_proto::v1::control_server::{Control, ControlServer};
use plimsoll_proto::v1::metadata_server::{Metadata, MetadataServer};
use plimsoll_proto::v1::{self, ErrorDetail, Reason};
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

use crate::runtime::testing::{CLUSTER, PARTITION};

/// Short enough that a node does not treat a controller as silent.
const BOOKMARKS: Duration = Duration::from_millis(100);

type Boxed<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// A request to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Asked {
    Register { nonce: bytes::Bytes, address: String },
    ChangeVolume { wanted: v1::VolumeState },
    HandOver,
}

/// Reaction of the controller to a request.
#[derive(Clone)]
pub(super) enum Does {
    Lead,
    /// Names this address as that of the leader. It still serves metadata.
    Point(String),
    Refuse(Reason),
    Hang,
}

#[derive(Clone)]
pub(super) struct FakeController {
    clock: Clock,
    does: Does,
    state: Arc<Mutex<State>>,
    updates: watch::Sender<v1::MetadataUpdate>,
}

struct State {
    version: u64,
    feature_level: u32,
    leads: bool,
    volumes: Vec<v1::VolumeInfo>,
    address: String,
    own_address: String,
    asked: Vec<Asked>,
    stale: Vec<u64>,
    incarnation: u64,
}

impl FakeController {
    /// Starts the controller. Returns it with its address and the running server.
    pub(super) async fn start(host: &Host, does: Does) -> (Self, String, Task) {
        let listener = host.network.bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        let state = State {
            version: 1,
            feature_level: plimsoll_proto::feature::FeatureLevel::NEWEST.to_wire(),
            leads: true,
            volumes: Vec::new(),
            address: String::new(),
            own_address: address.clone(),
            asked: Vec::new(),
            stale: Vec::new(),
            incarnation: 0,
        };
        let fake = Self {
            clock: host.clock.clone(),
            does,
            state: Arc::new(Mutex::new(state)),
            updates: watch::Sender::default(),
        };
        fake.publish();
        let server = plimsoll_host::server(&ServerOptions::default())
            .add_service(ControlServer::new(fake.clone()))
            .add_service(MetadataServer::new(fake.clone()))
            .serve_with_incoming(listener.into_incoming());
        let task = host.tasks.spawn("fake controller", async move { drop(server.await) });
        (fake, address, task)
    }

    /// Requests so far, in order.
    pub(super) fn asked(&self) -> Vec<Asked> {
        self.state.lock().expect("no panic inside").asked.clone()
    }

    /// Treats the present incarnation as stale from now on.
    pub(super) fn declare_stale(&self) {
        let mut state = self.state.lock().expect("no panic inside");
        let incarnation = state.incarnation;
        state.stale.push(incarnation);
    }

    /// Acts as a controller that serves a cluster at this level.
    pub(super) fn serve_level(&self, level: u32) {
        self.change(|state| state.feature_level = level);
    }

    /// Serves this metadata in place of its own.
    pub(super) fn serve(&self, update: v1::MetadataUpdate) {
        self.updates.send_replace(update);
    }

    pub(super) fn is_watched(&self) -> bool {
        self.updates.receiver_count() > 0
    }

    async fn react(&self) -> Result<(), Status> {
        match &self.does {
            Does::Lead => Ok(()),
            Does::Point(address) => {
                let mut detail = ErrorDetail::not_written(Reason::NotControllerLeader, "not me");
                detail.controller_address = address.clone();
                Err(detail.into())
            }
            Does::Refuse(reason) => Err(ErrorDetail::not_written(*reason, "refused").into()),
            Does::Hang => std::future::pending().await,
        }
    }

    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let result = {
            let mut state = self.state.lock().expect("no panic inside");
            state.version += 1;
            change(&mut state)
        };
        self.publish();
        result
    }

    fn publish(&self) {
        let state = self.state.lock().expect("no panic inside");
        let registered = state.incarnation > 0;
        let volume = state.volumes.first().map(|volume| volume.volume_id.clone()).unwrap_or_default();
        let spu = v1::SpuInfo {
            spu_id: 1,
            incarnation: state.incarnation,
            state: v1::SpuState::Online.into(),
            address: state.address.clone(),
            rack: String::new(),
            volumes: state.volumes.clone(),
            ..Default::default()
        };
        let partition = v1::PartitionInfo {
            index: 0,
            replicas: vec![v1::ReplicaAssignment { spu_id: 1, volume_id: volume }],
            in_sync: vec![1],
            leader: u32::from(state.leads),
            leader_epoch: u32::try_from(state.incarnation).expect("few"),
            partition_epoch: u32::try_from(state.incarnation).expect("few"),
            leader_incarnation: state.incarnation,
            ..Default::default()
        };
        let topic = v1::TopicInfo {
            topic_id: PARTITION.topic_id.to_bytes(),
            name: "t".to_owned(),
            config: Some(v1::TopicConfig {
                partitions: 1,
                replicas: 1,
                min_in_sync: 1,
                flush: v1::FlushPolicy::Os.into(),
                on_pressure: v1::OnPressure::Refuse.into(),
                ..v1::TopicConfig::default()
            }),
            partitions: vec![partition],
            ..Default::default()
        };
        self.updates.send_replace(v1::MetadataUpdate {
            cluster_id: CLUSTER.to_bytes(),
            version: state.version,
            full: true,
            feature_level: state.feature_level,
            controller_leader: 1,
            controller_leader_address: state.own_address.clone(),
            spus: if registered { vec![spu] } else { Vec::new() },
            topics: if registered { vec![topic] } else { Vec::new() },
            ..v1::MetadataUpdate::default()
        });
    }

    fn check(&self, cluster_id: &[u8], incarnation: u64) -> Result<(), ErrorDetail> {
        if cluster_id != CLUSTER.0.as_slice() {
            return Err(ErrorDetail::not_written(Reason::WrongCluster, "this is another cluster"));
        }
        if self.state.lock().expect("no panic inside").stale.contains(&incarnation) {
            return Err(ErrorDetail::not_written(Reason::StaleIncarnation, "stale"));
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Control for FakeController {
    type HeartbeatStream = Boxed<v1::HeartbeatResponse>;

    async fn register(
        &self,
        request: Request<v1::RegisterRequest>,
    ) -> Result<Response<v1::RegisterResponse>, Status> {
        self.react().await?;
        let request = request.into_inner();
        self.check(&request.cluster_id, 0)?;
        let incarnation = self.change(|state| {
            state.incarnation += 1;
            state.address.clone_from(&request.address);
            state.volumes = request
                .volumes
                .iter()
                .map(|facts| v1::VolumeInfo {
                    volume_id: facts.volume_id.clone(),
                    path: facts.path.clone(),
                    state: v1::VolumeState::Writable.into(),
                    ..v1::VolumeInfo::default()
                })
                .collect();
            state.asked.push(Asked::Register { nonce: request.start_nonce, address: request.address });
            state.incarnation
        });
        Ok(Response::new(v1::RegisterResponse {
            cluster_id: CLUSTER.to_bytes(),
            incarnation,
            protocol: 1,
            ..v1::RegisterResponse::default()
        }))
    }

    async fn register_in_parts(
        &self,
        _: Request<Streaming<v1::RegisterRequest>>,
    ) -> Result<Response<v1::RegisterResponse>, Status> {
        Err(Status::unimplemented("as a controller of before"))
    }

    async fn heartbeat(
        &self,
        request: Request<Streaming<v1::HeartbeatRequest>>,
    ) -> Result<Response<Self::HeartbeatStream>, Status> {
        let fake = self.clone();
        let answers = request.into_inner().map(move |beat| {
            let beat = beat?;
            let error = fake.check(&beat.cluster_id, beat.incarnation).err();
            Ok(v1::HeartbeatResponse { sequence: beat.sequence, error, ..v1::HeartbeatResponse::default() })
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn change_in_sync(
        &self,
        _: Request<v1::ChangeInSyncRequest>,
    ) -> Result<Response<v1::ChangeInSyncResponse>, Status> {
        Ok(Response::new(v1::ChangeInSyncResponse::default()))
    }

    async fn change_backup(
        &self,
        _: Request<v1::ChangeBackupRequest>,
    ) -> Result<Response<v1::ChangeBackupResponse>, Status> {
        Err(Status::unimplemented("these nodes have no object store"))
    }

    async fn change_remote(
        &self,
        _: Request<v1::ChangeRemoteRequest>,
    ) -> Result<Response<v1::ChangeRemoteResponse>, Status> {
        Err(Status::unimplemented("these nodes have no object store"))
    }

    async fn change_volume(
        &self,
        request: Request<v1::ChangeVolumeRequest>,
    ) -> Result<Response<v1::ChangeVolumeResponse>, Status> {
        let request = request.into_inner();
        self.check(&request.cluster_id, request.incarnation)?;
        let version = self.change(|state| {
            let wanted = request.wanted();
            for volume in &mut state.volumes {
                volume.state = wanted.into();
            }
            state.asked.push(Asked::ChangeVolume { wanted });
            state.version
        });
        Ok(Response::new(v1::ChangeVolumeResponse { applied: true, current: request.wanted, version }))
    }

    async fn hand_over(
        &self,
        request: Request<v1::HandOverRequest>,
    ) -> Result<Response<v1::HandOverResponse>, Status> {
        let request = request.into_inner();
        self.check(&request.cluster_id, request.incarnation)?;
        self.change(|state| state.asked.push(Asked::HandOver));
        // The node has the only replica, so it keeps the leadership.
        Ok(Response::new(v1::HandOverResponse { moved: 0, kept: 1 }))
    }
}

#[tonic::async_trait]
impl Metadata for FakeController {
    type WatchStream = Boxed<v1::MetadataUpdate>;

    async fn watch(&self, _: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        if !matches!(self.does, Does::Point(_)) {
            self.react().await?;
        }
        let mut updates = self.updates.subscribe();
        updates.mark_changed();
        let first = (self.clock.clone(), updates, v1::MetadataUpdate::default());
        let updates = stream::unfold(first, |(clock, mut updates, last)| async move {
            let update = match clock.timeout(BOOKMARKS, updates.changed()).await {
                Ok(changed) => changed.ok().map(|()| updates.borrow_and_update().clone())?,
                Err(_) => bookmark(last),
            };
            Some((Ok(update.clone()), (clock, updates, update)))
        });
        Ok(Response::new(updates.boxed()))
    }
}

fn bookmark(last: v1::MetadataUpdate) -> v1::MetadataUpdate {
    v1::MetadataUpdate {
        previous_version: last.version,
        full: false,
        spus: Vec::new(),
        topics: Vec::new(),
        ..last
    }
}
