//! Service for operators and clients.

use plimsoll_host::Permit;
use plimsoll_proto::access::{Resource, Scope};
use plimsoll_proto::group::OFFSETS_TOPIC;
use plimsoll_proto::numbers::saturate;
use plimsoll_proto::v1::{self, ErrorDetail, Operation, admin_server::Admin};
use tonic::{Request, Response, Status};

use super::shared::Shared;
use crate::session::access::actions::{self, Requester};
use crate::session::access::{events, users};
use crate::session::controllers::{feature_level, maintenance, members, metrics, status};
use crate::session::leading::notify;
use crate::session::nodes::{duty, removal, volume_drain};
use crate::session::partitions::{elect, move_plan, requested_moves};
use crate::session::topics::{alter, copies, lifecycle};

/// Most events in one response.
const EVENTS_MAX: u32 = 10_000;

/// Service `plimsoll.v1.Admin`.
#[derive(Clone, Debug)]
pub struct AdminService {
    shared: Shared,
}

impl AdminService {
    /// Creates the service.
    pub fn new(shared: Shared) -> Self {
        Self { shared }
    }

    /// Every call that changes something must use this, so that its events name the caller.
    fn asked_by<T>(&self, request: &Request<T>) -> Result<Shared, ErrorDetail> {
        Ok(self.shared.asked_by(Requester::new(Permit::of(request)?.actor())))
    }

    async fn events(
        &self,
        scope: &Scope,
        request: v1::ListEventsRequest,
    ) -> Result<v1::ListEventsResponse, ErrorDetail> {
        let view = self.shared.read().await?;
        let limit = if request.limit == 0 { EVENTS_MAX } else { request.limit.min(EVENTS_MAX) };
        let limit = saturate::<usize>(limit);
        let events = whole_entries(events::visible(&view.state, scope, request.after_index), limit);
        let dropped = view.state.events().dropped();
        Ok(v1::ListEventsResponse {
            events,
            newest_dropped: dropped.newest,
            newest_dropped_change: dropped.newest_change,
            newest_index: view.state.events().newest_index(),
        })
    }
}

/// Returns about `limit` events, but always all events of an entry: the caller continues after the index of
/// the last entry.
fn whole_entries<'a>(
    events: impl Iterator<Item = &'a v1::ClusterEvent>,
    limit: usize,
) -> Vec<v1::ClusterEvent> {
    let mut listed: Vec<v1::ClusterEvent> = Vec::new();
    for event in events {
        if listed.len() >= limit && listed.last().is_some_and(|last| last.index != event.index) {
            break;
        }
        listed.push(event.clone());
    }
    listed
}

/// Checks a permission on the topic that a request names. `topic` returns the name. The check comes before anything
/// that could tell if the topic exists.
fn allowed<T>(
    request: Request<T>,
    operation: Operation,
    topic: impl FnOnce(&T) -> &str,
) -> Result<T, ErrorDetail> {
    let permit = Permit::of(&request)?;
    let name = lifecycle::name(topic(request.get_ref()))?;
    // Every consumer group needs this topic. The controllers choose its settings.
    if operation != Operation::Create || name.as_str() != OFFSETS_TOPIC {
        permit.check(operation, Resource::Topic(name.as_str()))?;
    }
    Ok(request.into_inner())
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn create_topic(
        &self,
        request: Request<v1::CreateTopicRequest>,
    ) -> Result<Response<v1::CreateTopicResponse>, Status> {
        let shared = self.asked_by(&request)?;
        let request = allowed(request, Operation::Create, |request| &request.name)?;
        crate::session::store::recovery::allow_change(&shared)?;
        Ok(Response::new(lifecycle::create(&shared, request).await?))
    }

    async fn delete_topic(
        &self,
        request: Request<v1::DeleteTopicRequest>,
    ) -> Result<Response<v1::DeleteTopicResponse>, Status> {
        let shared = self.asked_by(&request)?;
        let request = allowed(request, Operation::Delete, |request| &request.name)?;
        crate::session::store::recovery::allow_change(&shared)?;
        Ok(Response::new(lifecycle::delete(&shared, request).await?))
    }

    async fn list_topics(
        &self,
        request: Request<v1::ListTopicsRequest>,
    ) -> Result<Response<v1::ListTopicsResponse>, Status> {
        let permit = Permit::of(&request)?;
        let state = &self.shared.read().await?.state;
        Ok(Response::new(lifecycle::list(state, &permit.scope(), request.get_ref())?))
    }

    async fn describe_topic(
        &self,
        request: Request<v1::DescribeTopicRequest>,
    ) -> Result<Response<v1::DescribeTopicResponse>, Status> {
        let request = allowed(request, Operation::Describe, |request| &request.name)?;
        let name = lifecycle::name(&request.name)?;
        let state = &self.shared.read().await?.state;
        let (id, topic) = state.topic_by_name(name.as_str()).ok_or_else(|| lifecycle::unknown(&name))?;
        let topic = Some(topic.describe(id));
        let version = state.version().0;
        Ok(Response::new(v1::DescribeTopicResponse { topic, version }))
    }

    async fn cluster_status(
        &self,
        request: Request<v1::ClusterStatusRequest>,
    ) -> Result<Response<v1::ClusterStatusResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        let mut answer = match self.shared.current().await {
            Ok(view) => status::status(&self.shared, &view),
            Err(_) if request.get_ref().stale => status::stale(&self.shared, &self.shared.raft.view()),
            Err(detail) => return Err(detail.into()),
        };
        crate::session::access::hidden::filter_status(&mut answer, &self.shared.raft.view().state, &scope);
        Ok(Response::new(answer))
    }

    async fn await_nodes(
        &self,
        _request: Request<v1::AwaitNodesRequest>,
    ) -> Result<Response<v1::AwaitNodesResponse>, Status> {
        let view = self.shared.read().await?;
        let behind = self.shared.propagation.nodes_behind(&view, view.state.version().0).await;
        Ok(Response::new(v1::AwaitNodesResponse {
            spus_behind: behind.into_iter().map(|spu| spu.0).collect(),
        }))
    }

    async fn list_events(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        Ok(Response::new(self.events(&scope, request.into_inner()).await?))
    }

    async fn note_actions(
        &self,
        request: Request<v1::NoteActionsRequest>,
    ) -> Result<Response<v1::NoteActionsResponse>, Status> {
        actions::note(&self.shared, request.into_inner().events).await?;
        Ok(Response::new(v1::NoteActionsResponse {}))
    }

    async fn metrics(
        &self,
        request: Request<v1::MetricsRequest>,
    ) -> Result<Response<v1::MetricsResponse>, Status> {
        let (scope, mut metrics) = (Permit::of(&request)?.scope(), metrics::metrics(&self.shared).await?);
        metrics
            .alerts
            .iter_mut()
            .for_each(|alert| crate::session::access::hidden::filter_alert(alert, &scope));
        Ok(Response::new(metrics))
    }

    async fn init_producer(
        &self,
        _request: Request<v1::InitProducerRequest>,
    ) -> Result<Response<v1::InitProducerResponse>, Status> {
        let producer_id = self.shared.producer_ids.take(&self.shared).await?;
        Ok(Response::new(v1::InitProducerResponse { producer_id, producer_epoch: 0 }))
    }

    async fn alter_topic(
        &self,
        request: Request<v1::AlterTopicRequest>,
    ) -> Result<Response<v1::AlterTopicResponse>, Status> {
        let shared = self.asked_by(&request)?;
        let request = allowed(request, Operation::Alter, |request| &request.name)?;
        crate::session::store::recovery::allow_change(&shared)?;
        Ok(Response::new(alter::alter(&shared, request).await?))
    }

    async fn add_partitions(
        &self,
        request: Request<v1::AddPartitionsRequest>,
    ) -> Result<Response<v1::AddPartitionsResponse>, Status> {
        let shared = self.asked_by(&request)?;
        let request = allowed(request, Operation::Alter, |request| &request.name)?;
        crate::session::store::recovery::allow_change(&shared)?;
        Ok(Response::new(alter::add_partitions(&shared, request).await?))
    }

    async fn add_replicas(
        &self,
        request: Request<v1::AddReplicasRequest>,
    ) -> Result<Response<v1::AddReplicasResponse>, Status> {
        let shared = self.asked_by(&request)?;
        let request = allowed(request, Operation::Alter, |request| &request.name)?;
        crate::session::store::recovery::allow_change(&shared)?;
        Ok(Response::new(copies::add(&shared, request).await?))
    }

    async fn elect_leader(
        &self,
        request: Request<v1::ElectLeaderRequest>,
    ) -> Result<Response<v1::ElectLeaderResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(elect::elect(&shared, request.into_inner()).await?))
    }

    async fn set_spu_duty(
        &self,
        request: Request<v1::SetSpuDutyRequest>,
    ) -> Result<Response<v1::SetSpuDutyResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(duty::set(&shared, request.into_inner()).await?))
    }

    async fn drain_volume(
        &self,
        request: Request<v1::DrainVolumeRequest>,
    ) -> Result<Response<v1::DrainVolumeResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(volume_drain::set(&shared, request.into_inner()).await?))
    }

    async fn reassign(
        &self,
        request: Request<v1::ReassignRequest>,
    ) -> Result<Response<v1::ReassignResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(requested_moves::reassign(&shared, request.into_inner()).await?))
    }

    async fn relieve(
        &self,
        request: Request<v1::RelieveRequest>,
    ) -> Result<Response<v1::RelieveResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(requested_moves::relieve(&shared, request.into_inner()).await?))
    }

    async fn list_moves(
        &self,
        request: Request<v1::ListMovesRequest>,
    ) -> Result<Response<v1::ListMovesResponse>, Status> {
        let scope = Permit::of(&request)?.scope();
        Ok(Response::new(move_plan::list(&self.shared, &scope, request.into_inner()).await?))
    }

    async fn pause_moves(
        &self,
        request: Request<v1::PauseMovesRequest>,
    ) -> Result<Response<v1::PauseMovesResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(move_plan::pause(&shared, request.into_inner()).await?))
    }

    async fn change_controller(
        &self,
        request: Request<v1::ChangeControllerRequest>,
    ) -> Result<Response<v1::ChangeControllerResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(members::change(&shared, request.into_inner()).await?))
    }

    async fn remove_spu(
        &self,
        request: Request<v1::RemoveSpuRequest>,
    ) -> Result<Response<v1::RemoveSpuResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(removal::remove(&shared, request.into_inner()).await?))
    }

    async fn raise_feature_level(
        &self,
        request: Request<v1::RaiseFeatureLevelRequest>,
    ) -> Result<Response<v1::RaiseFeatureLevelResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(feature_level::raise(&shared, request.into_inner()).await?))
    }

    async fn list_alerts(
        &self,
        request: Request<v1::ListAlertsRequest>,
    ) -> Result<Response<v1::ListAlertsResponse>, Status> {
        let (scope, mut listed) = (Permit::of(&request)?.scope(), notify::list(&self.shared)?);
        for alert in listed.alerts.iter_mut().filter_map(|status| status.alert.as_mut()) {
            crate::session::access::hidden::filter_alert(alert, &scope);
        }
        Ok(Response::new(listed))
    }

    async fn test_alert(
        &self,
        _request: Request<v1::TestAlertRequest>,
    ) -> Result<Response<v1::TestAlertResponse>, Status> {
        Ok(Response::new(notify::test(&self.shared).await?))
    }

    async fn describe_topic_defaults(
        &self,
        _request: Request<v1::DescribeTopicDefaultsRequest>,
    ) -> Result<Response<v1::TopicDefaults>, Status> {
        Ok(Response::new(self.shared.read().await?.state.settings().defaults()))
    }

    async fn describe_group_defaults(
        &self,
        _request: Request<v1::DescribeGroupDefaultsRequest>,
    ) -> Result<Response<v1::GroupSettings>, Status> {
        let values = self.shared.read().await?.state.settings().group_defaults.clone();
        Ok(Response::new(v1::GroupSettings { values, ..Default::default() }))
    }

    async fn configure_object_store(
        &self,
        request: Request<v1::ConfigureObjectStoreRequest>,
    ) -> Result<Response<v1::ConfigureObjectStoreResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(crate::session::store::backup::configure(&shared, request.into_inner()).await?))
    }

    async fn list_mirrors(
        &self,
        request: Request<v1::ListMirrorsRequest>,
    ) -> Result<Response<v1::ListMirrorsResponse>, Status> {
        Ok(Response::new(
            crate::session::topics::mirrors::list(&self.shared, &Permit::of(&request)?.scope()).await?,
        ))
    }

    async fn change_mirrors(
        &self,
        request: Request<v1::ChangeMirrorsRequest>,
    ) -> Result<Response<v1::ChangeMirrorsResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(crate::session::topics::mirrors::change(&shared, request.into_inner()).await?))
    }

    async fn change_settings(
        &self,
        request: Request<v1::ChangeSettingsRequest>,
    ) -> Result<Response<v1::ChangeSettingsResponse>, Status> {
        let shared = self.asked_by(&request)?;
        let permit = Permit::of(&request)?;
        Ok(Response::new(
            crate::session::topics::settings::change(&shared, &permit, request.into_inner()).await?,
        ))
    }

    async fn list_quotas(
        &self,
        _request: Request<v1::ListQuotasRequest>,
    ) -> Result<Response<v1::ListQuotasResponse>, Status> {
        Ok(Response::new(crate::session::access::quotas::list(&self.shared).await?))
    }

    async fn change_quotas(
        &self,
        request: Request<v1::ChangeQuotasRequest>,
    ) -> Result<Response<v1::ChangeQuotasResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(crate::session::access::quotas::change(&shared, request.into_inner()).await?))
    }

    async fn change_maintenance(
        &self,
        request: Request<v1::ChangeMaintenanceRequest>,
    ) -> Result<Response<v1::ChangeMaintenanceResponse>, Status> {
        let shared = self.asked_by(&request)?;
        Ok(Response::new(maintenance::change(&shared, request.into_inner()).await?))
    }

    async fn list_denials(
        &self,
        request: Request<v1::ListDenialsRequest>,
    ) -> Result<Response<v1::ListDenialsResponse>, Status> {
        Ok(Response::new(Permit::of(&request)?.denials()))
    }

    async fn own_permissions(
        &self,
        request: Request<v1::OwnPermissionsRequest>,
    ) -> Result<Response<v1::OwnPermissionsResponse>, Status> {
        let permit = Permit::of(&request)?;
        Ok(Response::new(permit.scope().to_wire(&permit.caller)))
    }

    async fn change_access(
        &self,
        request: Request<v1::ChangeAccessRequest>,
    ) -> Result<Response<v1::ChangeAccessResponse>, Status> {
        let permit = Permit::of(&request)?;
        Ok(Response::new(users::change(&self.shared, &permit, request.into_inner()).await?))
    }
}
