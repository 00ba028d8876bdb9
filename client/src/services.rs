//! The short calls of each gRPC service, compiled once.
//!
//! The body of an `async fn` is compiled in each crate that awaits it, with everything that it awaits. For a call of tonic
//! that is much code. These functions are not generic and return a boxed future, so their code stays in this crate.

use futures::future::BoxFuture;
use plimsoll_proto::v1;
use tonic::{Response, Status};

use crate::connections::MESSAGE_BYTES_MAX;
use crate::login::Channel;

/// One attempt of a call.
pub(crate) type Attempt<'a, T> = BoxFuture<'a, Result<Response<T>, Status>>;

macro_rules! service {
    ($name:ident($client:ty) { $($call:ident($request:ident) -> $answer:ident;)+ }) => {
        pub(crate) struct $name($client);

        impl $name {
            pub(crate) fn new(channel: Channel) -> Self {
                Self(<$client>::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
            }

            $(pub(crate) fn $call(&mut self, request: v1::$request) -> Attempt<'_, v1::$answer> {
                Box::pin(self.0.$call(request))
            })+
        }
    };
}

service!(AdminService(v1::admin_client::AdminClient<Channel>) {
    create_topic(CreateTopicRequest) -> CreateTopicResponse;
    delete_topic(DeleteTopicRequest) -> DeleteTopicResponse;
    list_topics(ListTopicsRequest) -> ListTopicsResponse;
    describe_topic(DescribeTopicRequest) -> DescribeTopicResponse;
    cluster_status(ClusterStatusRequest) -> ClusterStatusResponse;
    await_nodes(AwaitNodesRequest) -> AwaitNodesResponse;
    list_events(ListEventsRequest) -> ListEventsResponse;
    metrics(MetricsRequest) -> MetricsResponse;
    init_producer(InitProducerRequest) -> InitProducerResponse;
    alter_topic(AlterTopicRequest) -> AlterTopicResponse;
    add_partitions(AddPartitionsRequest) -> AddPartitionsResponse;
    add_replicas(AddReplicasRequest) -> AddReplicasResponse;
    set_spu_duty(SetSpuDutyRequest) -> SetSpuDutyResponse;
    drain_volume(DrainVolumeRequest) -> DrainVolumeResponse;
    reassign(ReassignRequest) -> ReassignResponse;
    relieve(RelieveRequest) -> RelieveResponse;
    list_moves(ListMovesRequest) -> ListMovesResponse;
    pause_moves(PauseMovesRequest) -> PauseMovesResponse;
    elect_leader(ElectLeaderRequest) -> ElectLeaderResponse;
    change_controller(ChangeControllerRequest) -> ChangeControllerResponse;
    remove_spu(RemoveSpuRequest) -> RemoveSpuResponse;
    list_alerts(ListAlertsRequest) -> ListAlertsResponse;
    test_alert(TestAlertRequest) -> TestAlertResponse;
    change_maintenance(ChangeMaintenanceRequest) -> ChangeMaintenanceResponse;
    list_quotas(ListQuotasRequest) -> ListQuotasResponse;
    change_quotas(ChangeQuotasRequest) -> ChangeQuotasResponse;
    describe_topic_defaults(DescribeTopicDefaultsRequest) -> TopicDefaults;
    describe_group_defaults(DescribeGroupDefaultsRequest) -> GroupSettings;
    change_settings(ChangeSettingsRequest) -> ChangeSettingsResponse;
    configure_object_store(ConfigureObjectStoreRequest) -> ConfigureObjectStoreResponse;
    change_access(ChangeAccessRequest) -> ChangeAccessResponse;
    list_mirrors(ListMirrorsRequest) -> ListMirrorsResponse;
    change_mirrors(ChangeMirrorsRequest) -> ChangeMirrorsResponse;
    own_permissions(OwnPermissionsRequest) -> OwnPermissionsResponse;
    list_denials(ListDenialsRequest) -> ListDenialsResponse;
    raise_feature_level(RaiseFeatureLevelRequest) -> RaiseFeatureLevelResponse;
});

service!(GroupService(v1::group_client::GroupClient<Channel>) {
    group_heartbeat(GroupHeartbeatRequest) -> GroupHeartbeatResponse;
    commit_offsets(CommitOffsetsRequest) -> CommitOffsetsResponse;
    fetch_offsets(FetchOffsetsRequest) -> FetchOffsetsResponse;
    list_groups(ListGroupsRequest) -> ListGroupsResponse;
    describe_group(DescribeGroupRequest) -> DescribeGroupResponse;
    delete_group(DeleteGroupRequest) -> DeleteGroupResponse;
    delete_offsets(DeleteOffsetsRequest) -> DeleteOffsetsResponse;
});

service!(MirrorService(v1::mirror_log_client::MirrorLogClient<Channel>) {
    append_copies(AppendCopiesRequest) -> AppendCopiesResponse;
});

service!(QueueService(v1::queue_client::QueueClient<Channel>) {
    queue_heartbeat(QueueHeartbeatRequest) -> QueueHeartbeatResponse;
    describe_queue(DescribeQueueRequest) -> DescribeQueueResponse;
    take_records(TakeRecordsRequest) -> TakeRecordsResponse;
    settle_records(SettleRecordsRequest) -> SettleRecordsResponse;
});

service!(SpuService(v1::spu_client::SpuClient<Channel>) {
    list_offsets(ListOffsetsRequest) -> ListOffsetsResponse;
    delete_records(DeleteRecordsRequest) -> DeleteRecordsResponse;
    list_read_offsets(ListReadOffsetsRequest) -> ListReadOffsetsResponse;
});

service!(TransactionService(v1::transaction_client::TransactionClient<Channel>) {
    init_transactions(InitTransactionsRequest) -> InitTransactionsResponse;
    commit_transaction_offsets(CommitTransactionOffsetsRequest) -> CommitTransactionOffsetsResponse;
    end_transaction(EndTransactionRequest) -> EndTransactionResponse;
    fetch_stable_offsets(FetchOffsetsRequest) -> FetchOffsetsResponse;
    list_transactions(ListTransactionsRequest) -> ListTransactionsResponse;
    describe_transaction(DescribeTransactionRequest) -> TransactionInfo;
    abort_transaction(AbortTransactionRequest) -> AbortTransactionResponse;
});

service!(VolumesService(v1::volumes_client::VolumesClient<Channel>) {
    plan_reclaim(PlanReclaimRequest) -> PlanReclaimResponse;
    reclaim(PlanReclaimRequest) -> PlanReclaimResponse;
    plan_retention(PlanRetentionRequest) -> PlanRetentionResponse;
    sample_compression(SampleCompressionRequest) -> SampleCompressionResponse;
    borrow(BorrowRequest) -> BorrowResponse;
    drill(DrillRequest) -> DrillResponse;
    replace(ReplaceRequest) -> ReplaceResponse;
    scrub(ScrubRequest) -> ScrubResponse;
    list_logs(ListLogsRequest) -> ListLogsResponse;
    list_group_lags(ListGroupLagsRequest) -> ListGroupLagsResponse;
    list_free_space(ListFreeSpaceRequest) -> ListFreeSpaceResponse;
    list_timeline(ListTimelineRequest) -> ListTimelineResponse;
    list_denials(ListDenialsRequest) -> ListDenialsResponse;
    abort_open_transaction(AbortOpenTransactionRequest) -> AbortOpenTransactionResponse;
    check_object_store(CheckObjectStoreRequest) -> CheckObjectStoreResponse;
    recover(RecoverRequest) -> RecoverResponse;
});
