//! The permission that each call needs. A call that is not here is refused, and a test fails.

use crate::v1::Operation::{self, Admin, Alter, Consume, Create, Delete, Describe, Group, Produce};
use crate::v1::Operation::{AddPartitions, AlterConfigs, DescribeConfigs};

/// Condition of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Nothing: health checks and logging in.
    Nothing,
    /// A login. The answer contains only what the caller may describe.
    Login,
    /// This permission on the topic or group that the request names, which the handler checks.
    On(Operation),
    /// This permission on the cluster.
    Cluster(Operation),
    /// A certificate of a server of this cluster. No user has it.
    Server,
}

/// Condition of a gRPC method, such as `/plimsoll.v1.Admin/CreateTopic`.
pub fn grpc(path: &str) -> Option<Needs> {
    let path = path.strip_prefix('/')?;
    GRPC.iter().find(|(call, _)| *call == path).map(|(_, needs)| *needs)
}

/// Condition of a Kafka API, such as `Produce`.
pub fn kafka(api: &str) -> Option<Needs> {
    KAFKA.iter().find(|(call, _)| *call == api).map(|(_, needs)| *needs)
}

/// All gRPC methods.
pub const GRPC: &[(&str, Needs)] = &[
    ("grpc.health.v1.Health/Check", Needs::Nothing),
    ("grpc.health.v1.Health/Watch", Needs::Nothing),
    ("grpc.reflection.v1.ServerReflection/ServerReflectionInfo", Needs::Login),
    ("grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo", Needs::Login),
    ("plimsoll.v1.Admin/CreateTopic", Needs::On(Create)),
    ("plimsoll.v1.Admin/DeleteTopic", Needs::On(Delete)),
    ("plimsoll.v1.Admin/ListTopics", Needs::Login),
    ("plimsoll.v1.Admin/DescribeTopic", Needs::On(Describe)),
    ("plimsoll.v1.Admin/ClusterStatus", Needs::Cluster(Describe)),
    ("plimsoll.v1.Admin/ListEvents", Needs::Cluster(Describe)),
    ("plimsoll.v1.Admin/Metrics", Needs::Cluster(Describe)),
    ("plimsoll.v1.Admin/InitProducer", Needs::Login),
    ("plimsoll.v1.Admin/AlterTopic", Needs::On(Alter)),
    ("plimsoll.v1.Admin/AddPartitions", Needs::On(Alter)),
    ("plimsoll.v1.Admin/AddReplicas", Needs::On(Alter)),
    ("plimsoll.v1.Admin/SetSpuDuty", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/Reassign", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/Relieve", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ListMoves", Needs::Cluster(Describe)),
    ("plimsoll.v1.Admin/PauseMoves", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ElectLeader", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ChangeController", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/RemoveSpu", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/RaiseFeatureLevel", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ListAlerts", Needs::Cluster(Describe)),
    ("plimsoll.v1.Admin/TestAlert", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ChangeMaintenance", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ListQuotas", Needs::Cluster(Describe)),
    ("plimsoll.v1.Admin/ChangeQuotas", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ChangeAccess", Needs::Cluster(Admin)),
    ("plimsoll.v1.Admin/ListDenials", Needs::Cluster(Admin)),
    ("plimsoll.v1.Metadata/Watch", Needs::Login),
    ("plimsoll.v1.Control/Register", Needs::Server),
    ("plimsoll.v1.Control/Heartbeat", Needs::Server),
    ("plimsoll.v1.Control/ChangeInSync", Needs::Server),
    ("plimsoll.v1.Control/ChangeVolume", Needs::Server),
    ("plimsoll.v1.Control/HandOver", Needs::Server),
    ("plimsoll.v1.Control/RegisterInParts", Needs::Server),
    ("plimsoll.v1.Control/ChangeRemote", Needs::Server),
    ("plimsoll.v1.RaftPeer/Deliver", Needs::Server),
    ("plimsoll.v1.RaftPeer/Probe", Needs::Server),
    ("plimsoll.v1.RaftPeer/Recall", Needs::Server),
    ("plimsoll.v1.Peer/Replicate", Needs::Server),
    ("plimsoll.v1.Peer/Ping", Needs::Server),
    ("plimsoll.v1.Peer/Standing", Needs::Server),
    ("plimsoll.v1.Peer/ReadCopy", Needs::Server),
    ("plimsoll.v1.Peer/PrepareMoves", Needs::Server),
    ("plimsoll.v1.Spu/Produce", Needs::On(Produce)),
    ("plimsoll.v1.Spu/Fetch", Needs::On(Consume)),
    ("plimsoll.v1.Spu/ListOffsets", Needs::On(Describe)),
    ("plimsoll.v1.Volumes/PlanReclaim", Needs::Cluster(Describe)),
    ("plimsoll.v1.Volumes/Reclaim", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/Borrow", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/Drill", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/Replace", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/Scrub", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/ListLogs", Needs::Login),
    ("plimsoll.v1.Volumes/ListDenials", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/AbortOpenTransaction", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/CheckObjectStore", Needs::Cluster(Admin)),
    ("plimsoll.v1.Volumes/ListFreeSpace", Needs::Cluster(Describe)),
    ("plimsoll.v1.Volumes/ListGroupLags", Needs::Cluster(Describe)),
    ("plimsoll.v1.Group/GroupHeartbeat", Needs::On(Group)),
    ("plimsoll.v1.Group/CommitOffsets", Needs::On(Group)),
    ("plimsoll.v1.Group/FetchOffsets", Needs::On(Describe)),
    ("plimsoll.v1.Group/ListGroups", Needs::Login),
    ("plimsoll.v1.Group/DescribeGroup", Needs::On(Describe)),
    ("plimsoll.v1.Group/DeleteGroup", Needs::On(Delete)),
    ("plimsoll.v1.Group/GroupCommits", Needs::Server),
    ("plimsoll.v1.Group/GroupFloors", Needs::Server),
    ("plimsoll.v1.Transaction/InitTransactions", Needs::On(Produce)),
    ("plimsoll.v1.Transaction/AddToTransaction", Needs::On(Produce)),
    ("plimsoll.v1.Transaction/CommitTransactionOffsets", Needs::On(Produce)),
    ("plimsoll.v1.Transaction/EndTransaction", Needs::On(Produce)),
    ("plimsoll.v1.Transaction/FetchStableOffsets", Needs::On(Describe)),
    ("plimsoll.v1.Transaction/ListTransactions", Needs::Login),
    ("plimsoll.v1.Transaction/DescribeTransaction", Needs::On(Describe)),
    ("plimsoll.v1.Transaction/AbortTransaction", Needs::On(Produce)),
    ("plimsoll.v1.Transaction/VerifyTransaction", Needs::Server),
    ("plimsoll.v1.Transaction/WriteMarkers", Needs::Server),
];

/// All APIs of Kafka's protocol that the server offers.
pub const KAFKA: &[(&str, Needs)] = &[
    ("ApiVersions", Needs::Nothing),
    ("SaslHandshake", Needs::Nothing),
    ("SaslAuthenticate", Needs::Nothing),
    ("Metadata", Needs::Login),
    ("Produce", Needs::On(Produce)),
    ("Fetch", Needs::On(Consume)),
    ("ListOffsets", Needs::On(Describe)),
    ("OffsetForLeaderEpoch", Needs::On(Describe)),
    ("DeleteRecords", Needs::On(Delete)),
    ("DescribeProducers", Needs::On(Consume)),
    ("WriteTxnMarkers", Needs::Cluster(Admin)),
    ("FindCoordinator", Needs::On(Describe)),
    ("JoinGroup", Needs::On(Group)),
    ("SyncGroup", Needs::On(Group)),
    ("Heartbeat", Needs::On(Group)),
    ("LeaveGroup", Needs::On(Group)),
    ("ConsumerGroupHeartbeat", Needs::On(Group)),
    ("OffsetCommit", Needs::On(Group)),
    ("OffsetFetch", Needs::On(Describe)),
    ("OffsetDelete", Needs::On(Delete)),
    ("ListGroups", Needs::Login),
    ("DescribeGroups", Needs::On(Describe)),
    ("ConsumerGroupDescribe", Needs::On(Describe)),
    ("DeleteGroups", Needs::On(Delete)),
    ("InitProducerId", Needs::Login),
    ("AddPartitionsToTxn", Needs::On(Produce)),
    ("AddOffsetsToTxn", Needs::On(Produce)),
    ("TxnOffsetCommit", Needs::On(Produce)),
    ("EndTxn", Needs::On(Produce)),
    ("DescribeTransactions", Needs::On(Describe)),
    ("ListTransactions", Needs::Login),
    ("DescribeClientQuotas", Needs::Cluster(Describe)),
    ("AlterClientQuotas", Needs::Cluster(Admin)),
    ("CreateTopics", Needs::On(Create)),
    ("DeleteTopics", Needs::On(Delete)),
    ("CreatePartitions", Needs::On(AddPartitions)),
    ("DescribeConfigs", Needs::On(DescribeConfigs)),
    ("AlterConfigs", Needs::On(AlterConfigs)),
    ("IncrementalAlterConfigs", Needs::On(AlterConfigs)),
    ("DescribeCluster", Needs::Login),
    ("DescribeQuorum", Needs::Cluster(Describe)),
    ("DescribeLogDirs", Needs::Cluster(Describe)),
    ("DescribeAcls", Needs::Cluster(Describe)),
    ("CreateAcls", Needs::Cluster(Alter)),
    ("DeleteAcls", Needs::Cluster(Alter)),
    ("DescribeUserScramCredentials", Needs::Cluster(Describe)),
    ("AlterUserScramCredentials", Needs::Cluster(Alter)),
    ("ElectLeaders", Needs::Cluster(Alter)),
    ("AlterPartitionReassignments", Needs::Cluster(Alter)),
    ("AlterReplicaLogDirs", Needs::Cluster(Alter)),
    ("ListPartitionReassignments", Needs::Cluster(Describe)),
];
