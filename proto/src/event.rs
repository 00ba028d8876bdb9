//! The two classes of cluster events: changes, which tell who changed what, and routine events.

/// The kinds of events that tell who changed what. Every other kind is routine: the cluster or programs make such events in
/// large numbers. Kafka Streams deletes records all the time, and Flink commits exactly as a reset of offsets does.
///
/// The controllers keep events by this list, so an edit needs a new feature level.
pub const CHANGE_KINDS: [&str; 24] = [
    "access_changed",
    "cluster_restored",
    "controllers_changed",
    "feature_level_raised",
    "group_deleted",
    "maintenance_changed",
    "moves_state",
    "offsets_deleted",
    "partitions_added",
    "quotas_changed",
    "recovery_ordered",
    "settings_changed",
    "spu_duty",
    "spu_removed",
    "topic_altered",
    "topic_created",
    "topic_deleted",
    "topic_promoted",
    "transaction_aborted",
    "transfer_ordered",
    "unclean_election",
    "volume_drain",
    "volume_ordered",
    "volume_removed",
];

/// True if events of this kind tell who changed what.
pub fn is_change(kind: &str) -> bool {
    CHANGE_KINDS.contains(&kind)
}
