//! Every call of the protocol with the callers who may make it, as the manual promises it. Nothing here is read
//! from the product's own table.

use bytes::Bytes;
use plimsoll_proto::v1;
use prost::Message;

/// A call and a harmless request. All requests with the name of a topic or group name one that the rules cover.
pub(crate) struct Call {
    pub(crate) path: &'static str,
    /// Names of the callers who may make it.
    pub(crate) who: &'static str,
    /// Makes the request. The argument is the id of the topic.
    pub(crate) request: fn(&Bytes) -> Vec<u8>,
}

const fn call(path: &'static str, who: &'static str, request: fn(&Bytes) -> Vec<u8>) -> Call {
    Call { path, who, request }
}

const EVERYONE: &str = "nobody guest produce consume describe create alter delete group see-group delete-group \
                        watcher transact see-transactions admin server";
const USERS: &str = "guest produce consume describe create alter delete group see-group delete-group watcher \
                     transact see-transactions admin server";
const WITH_TOPIC: &str = "produce consume describe create alter delete admin server";
const WITH_GROUP: &str = "group see-group delete-group admin server";
const WITH_ID: &str = "transact admin server";
const WATCHERS: &str = "watcher admin server";
const ADMINS: &str = "admin server";
const SERVERS: &str = "server";

fn nothing(_: &Bytes) -> Vec<u8> {
    Vec::new()
}

/// Name of a topic that does not exist. The rules cover it like the real one.
fn absent() -> String {
    "t-absent".to_owned()
}

fn group() -> String {
    "g".to_owned()
}

/// A request with only a transactional id, which is the first field of each.
fn transactional_id(_: &Bytes) -> Vec<u8> {
    v1::DescribeTransactionRequest { transactional_id: "x".to_owned() }.encode_to_vec()
}

pub(crate) const CALLS: &[Call] = &[
    call("grpc.health.v1.Health/Check", EVERYONE, nothing),
    call("grpc.health.v1.Health/Watch", EVERYONE, nothing),
    call("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", USERS, nothing),
    call("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", USERS, nothing),
    call("plimsoll.v1.Admin/NoteActions", SERVERS, nothing),
    call("plimsoll.v1.Admin/CreateTopic", "create admin server", |_| {
        v1::CreateTopicRequest { name: "t".to_owned(), config: None, ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/DeleteTopic", "delete admin server", |_| {
        v1::DeleteTopicRequest { name: absent() }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/ListTopics", USERS, nothing),
    call("plimsoll.v1.Admin/DescribeTopic", WITH_TOPIC, |_| {
        v1::DescribeTopicRequest { name: "t".to_owned() }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/ClusterStatus", WATCHERS, nothing),
    call("plimsoll.v1.Admin/AwaitNodes", WATCHERS, nothing),
    call("plimsoll.v1.Admin/ListEvents", WATCHERS, nothing),
    call("plimsoll.v1.Admin/Metrics", WATCHERS, nothing),
    call("plimsoll.v1.Admin/InitProducer", USERS, nothing),
    call("plimsoll.v1.Admin/AlterTopic", "alter admin server", |_| {
        v1::AlterTopicRequest { name: absent(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/AddPartitions", "alter admin server", |_| {
        v1::AddPartitionsRequest { name: absent(), total: 2, ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/AddReplicas", "alter admin server", |_| {
        v1::AddReplicasRequest { name: absent(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/SetSpuDuty", ADMINS, nothing),
    call("plimsoll.v1.Admin/DrainVolume", ADMINS, nothing),
    call("plimsoll.v1.Admin/Reassign", ADMINS, nothing),
    call("plimsoll.v1.Admin/Relieve", ADMINS, |_| {
        v1::RelieveRequest { dry_run: true, cancel: false }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/ListMoves", WATCHERS, nothing),
    call("plimsoll.v1.Admin/PauseMoves", ADMINS, nothing),
    call("plimsoll.v1.Admin/ElectLeader", ADMINS, nothing),
    call("plimsoll.v1.Admin/ChangeController", ADMINS, nothing),
    call("plimsoll.v1.Admin/RemoveSpu", ADMINS, |_| {
        v1::RemoveSpuRequest { spu_id: 9, dry_run: true }.encode_to_vec()
    }),
    call("plimsoll.v1.Admin/RaiseFeatureLevel", ADMINS, nothing),
    call("plimsoll.v1.Admin/ListAlerts", WATCHERS, nothing),
    call("plimsoll.v1.Admin/TestAlert", ADMINS, nothing),
    call("plimsoll.v1.Admin/ChangeMaintenance", ADMINS, nothing),
    call("plimsoll.v1.Admin/ListQuotas", WATCHERS, nothing),
    call("plimsoll.v1.Admin/ChangeQuotas", ADMINS, nothing),
    call("plimsoll.v1.Admin/DescribeTopicDefaults", USERS, nothing),
    call("plimsoll.v1.Admin/DescribeGroupDefaults", USERS, nothing),
    call("plimsoll.v1.Admin/ChangeSettings", ADMINS, nothing),
    call("plimsoll.v1.Admin/ConfigureObjectStore", ADMINS, nothing),
    call("plimsoll.v1.Admin/ChangeAccess", ADMINS, nothing),
    call("plimsoll.v1.Admin/ListDenials", ADMINS, nothing),
    call("plimsoll.v1.Admin/OwnPermissions", USERS, nothing),
    call("plimsoll.v1.Metadata/Watch", USERS, nothing),
    call("plimsoll.v1.Control/Register", SERVERS, nothing),
    call("plimsoll.v1.Control/Heartbeat", SERVERS, nothing),
    call("plimsoll.v1.Control/ChangeInSync", SERVERS, nothing),
    call("plimsoll.v1.Control/ChangeVolume", SERVERS, nothing),
    call("plimsoll.v1.Control/HandOver", SERVERS, nothing),
    call("plimsoll.v1.Control/RegisterInParts", SERVERS, nothing),
    call("plimsoll.v1.Control/ChangeRemote", SERVERS, nothing),
    call("plimsoll.v1.Control/ChangeBackup", SERVERS, nothing),
    call("plimsoll.v1.RaftPeer/Deliver", SERVERS, nothing),
    call("plimsoll.v1.RaftPeer/Probe", SERVERS, nothing),
    call("plimsoll.v1.RaftPeer/Recall", SERVERS, nothing),
    call("plimsoll.v1.Peer/Replicate", SERVERS, nothing),
    call("plimsoll.v1.Peer/Ping", SERVERS, nothing),
    call("plimsoll.v1.Peer/Standing", SERVERS, nothing),
    call("plimsoll.v1.Peer/Logs", SERVERS, nothing),
    call("plimsoll.v1.Peer/ReadCopy", SERVERS, nothing),
    call("plimsoll.v1.Peer/PrepareMoves", SERVERS, nothing),
    // Without a batch, the node refuses the request in another way.
    call("plimsoll.v1.Spu/Produce", "produce admin server", |topic_id| {
        v1::ProduceRequest { topic_id: topic_id.clone(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Spu/Fetch", "consume admin server", |topic_id| {
        let open = v1::FetchOpen {
            topic_id: topic_id.clone(),
            start_at: v1::StartAt::Earliest.into(),
            credit_bytes: 1,
            ..Default::default()
        };
        let request = Some(v1::fetch_request::Request::Open(open));
        v1::FetchRequest { request }.encode_to_vec()
    }),
    call("plimsoll.v1.Spu/ListOffsets", WITH_TOPIC, |topic_id| {
        v1::ListOffsetsRequest { topic_id: topic_id.clone(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Spu/DeleteRecords", "delete admin server", |topic_id| {
        v1::DeleteRecordsRequest { topic_id: topic_id.clone(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Spu/ListReadOffsets", WITH_TOPIC, |topic_id| {
        v1::ListReadOffsetsRequest { topic_id: topic_id.clone() }.encode_to_vec()
    }),
    call("plimsoll.v1.Volumes/SampleCompression", WITH_TOPIC, |topic_id| {
        v1::SampleCompressionRequest { topic_id: topic_id.clone(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Volumes/PlanReclaim", WATCHERS, nothing),
    call("plimsoll.v1.Volumes/PlanRetention", WITH_TOPIC, |topic_id| {
        v1::PlanRetentionRequest { topic_id: topic_id.clone(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Volumes/Reclaim", ADMINS, nothing),
    call("plimsoll.v1.Volumes/Borrow", ADMINS, nothing),
    call("plimsoll.v1.Volumes/Drill", ADMINS, nothing),
    call("plimsoll.v1.Volumes/Replace", ADMINS, nothing),
    call("plimsoll.v1.Volumes/Scrub", ADMINS, nothing),
    call("plimsoll.v1.Volumes/ListLogs", USERS, nothing),
    call("plimsoll.v1.Volumes/ListDenials", ADMINS, nothing),
    call("plimsoll.v1.Volumes/AbortOpenTransaction", ADMINS, nothing),
    call("plimsoll.v1.Volumes/CheckObjectStore", ADMINS, nothing),
    call("plimsoll.v1.Volumes/Recover", ADMINS, nothing),
    call("plimsoll.v1.Volumes/ListFreeSpace", WATCHERS, nothing),
    call("plimsoll.v1.Volumes/ListGroupLags", WATCHERS, nothing),
    call("plimsoll.v1.Volumes/ListTimeline", WATCHERS, nothing),
    call("plimsoll.v1.Group/GroupHeartbeat", "group admin server", |_| {
        v1::GroupHeartbeatRequest {
            group: group(),
            member_id: "m".to_owned(),
            session_timeout_ms: 1000,
            ..Default::default()
        }
        .encode_to_vec()
    }),
    call("plimsoll.v1.Group/CommitOffsets", "group admin server", |_| {
        v1::CommitOffsetsRequest { group: group(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Group/FetchOffsets", WITH_GROUP, |_| {
        v1::FetchOffsetsRequest { group: group(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Group/ListGroups", USERS, nothing),
    call("plimsoll.v1.Group/DescribeGroup", WITH_GROUP, |_| {
        v1::DescribeGroupRequest { group: group() }.encode_to_vec()
    }),
    call("plimsoll.v1.Group/DeleteGroup", "delete-group admin server", |_| {
        v1::DeleteGroupRequest { group: "g-absent".to_owned() }.encode_to_vec()
    }),
    call("plimsoll.v1.Group/DeleteOffsets", "delete-group admin server", |_| {
        v1::DeleteOffsetsRequest { group: "g-absent".to_owned(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Group/GroupCommits", SERVERS, nothing),
    call("plimsoll.v1.Group/GroupFloors", SERVERS, nothing),
    call("plimsoll.v1.Group/LowerFloors", SERVERS, nothing),
    call("plimsoll.v1.Admin/ListMirrors", WATCHERS, nothing),
    call("plimsoll.v1.Admin/ChangeMirrors", ADMINS, nothing),
    call("plimsoll.v1.MirrorLog/AppendCopies", ADMINS, nothing),
    call("plimsoll.v1.Queue/QueueHeartbeat", "group admin server", |_| {
        v1::QueueHeartbeatRequest { group: group(), ..Default::default() }.encode_to_vec()
    }),
    // No user has permissions on both the group and the topic.
    call("plimsoll.v1.Queue/TakeRecords", ADMINS, |topic_id| {
        let partitions = vec![v1::TopicPartitions { topic_id: topic_id.clone(), partitions: vec![9] }];
        v1::TakeRecordsRequest { group: group(), partitions, ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Queue/SettleRecords", ADMINS, |topic_id| {
        let (topic_id, ranges) = (topic_id.clone(), vec![Default::default()]);
        v1::SettleRecordsRequest { group: group(), topic_id, ranges, ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Queue/DescribeQueue", WITH_GROUP, |_| {
        v1::DescribeQueueRequest { group: group() }.encode_to_vec()
    }),
    call("plimsoll.v1.Queue/BeginQueue", SERVERS, nothing),
    call("plimsoll.v1.Queue/ResumeQueues", SERVERS, nothing),
    call("plimsoll.v1.Queue/SaveQueue", SERVERS, nothing),
    call("plimsoll.v1.Queue/AppendLetters", SERVERS, nothing),
    call("plimsoll.v1.Transaction/InitTransactions", WITH_ID, transactional_id),
    call("plimsoll.v1.Transaction/AddToTransaction", WITH_ID, transactional_id),
    // No user has permissions on both the id and the group.
    call("plimsoll.v1.Transaction/CommitTransactionOffsets", ADMINS, |_| {
        let transactional_id = "x".to_owned();
        v1::CommitTransactionOffsetsRequest { transactional_id, group: group(), ..Default::default() }
            .encode_to_vec()
    }),
    call("plimsoll.v1.Transaction/EndTransaction", WITH_ID, transactional_id),
    call("plimsoll.v1.Transaction/FetchStableOffsets", WITH_GROUP, |_| {
        v1::FetchOffsetsRequest { group: group(), ..Default::default() }.encode_to_vec()
    }),
    call("plimsoll.v1.Transaction/ListTransactions", USERS, nothing),
    call(
        "plimsoll.v1.Transaction/DescribeTransaction",
        "transact see-transactions admin server",
        transactional_id,
    ),
    call("plimsoll.v1.Transaction/AbortTransaction", WITH_ID, transactional_id),
    call("plimsoll.v1.Transaction/VerifyTransaction", SERVERS, nothing),
    call("plimsoll.v1.Transaction/WriteMarkers", SERVERS, nothing),
];
