//! Types that describe topics: their configuration, their replicas, and moves of replicas.

/// ```
/// use std::time::Duration;
///
/// use plimsoll_client::{FlushPolicy, TopicSettings};
///
/// // A week, at most 200 GiB in all partitions together, and on disk before anything is acknowledged.
/// let config = TopicSettings::new()
///     .partitions(12)
///     .replicas(3)
///     .retention(Some(Duration::from_secs(7 * 24 * 3600)))
///     .retention_topic_bytes(Some(200 << 30))
///     .flush(FlushPolicy::Ack)
///     .build();
/// assert_eq!(config.flush(), FlushPolicy::Ack);
/// ```
#[doc(inline)]
pub use plimsoll_proto::settings::TopicSettings;

/// The configuration of a topic, as the servers send it. [`TopicSettings`](crate::TopicSettings) makes one for
/// [`Admin::create_topic`](crate::Admin::create_topic).
///
/// ```
/// use plimsoll_client::TopicConfig;
///
/// let has_size_limit = |config: &TopicConfig| config.retention_bytes > 0 || config.retention_topic_bytes > 0;
/// assert!(!has_size_limit(&TopicConfig::default()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::TopicConfig;

/// A change of a topic's configuration, for [`Admin::alter_topic`](crate::Admin::alter_topic).
///
/// ```no_run
/// use plimsoll_client::{Client, TopicSettings};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// // A limit of size instead of a limit of age.
/// let change = TopicSettings::new().retention(None).retention_bytes(Some(1 << 30)).change_of("flights");
/// let config = client.admin().alter_topic(change).await?;
/// assert_eq!(config.retention_bytes, 1 << 30);
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AlterTopicRequest;

/// Tells when the records of a topic are flushed to disk. Part of [`TopicConfig`](crate::TopicConfig).
///
/// `Unspecified` is the default, `auto`: a record is acknowledged when two nodes have it, or when one has synced it.
///
/// ```
/// use std::time::Duration;
///
/// use plimsoll_client::{FlushPolicy, TopicSettings};
///
/// let often = TopicSettings::new().flush(FlushPolicy::Interval).flush_interval(Duration::from_millis(200));
/// assert_eq!(often.build().flush(), FlushPolicy::Interval);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::FlushPolicy;

/// Tells whether a topic keeps the last value of every key. Part of [`TopicConfig`](crate::TopicConfig).
///
/// ```
/// use std::time::Duration;
///
/// use plimsoll_client::{CleanupPolicy, TopicSettings};
///
/// // Every value stays for an hour, and the last value of a key for ever.
/// let state = TopicSettings::new().cleanup_policy(CleanupPolicy::Compact).min_compaction_lag(Duration::from_secs(3600));
/// assert_eq!(state.build().cleanup_policy(), CleanupPolicy::Compact);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::CleanupPolicy;

/// Behaviour of a topic when its disk is short of space. Part of [`TopicConfig`](crate::TopicConfig).
///
/// ```
/// use plimsoll_client::{OnPressure, TopicSettings};
///
/// let trimmed = TopicSettings::new().on_pressure(OnPressure::Trim).build();
/// assert_eq!(trimmed.on_pressure(), OnPressure::Trim);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::OnPressure;

/// The compression with which leaders store the records of a topic. Part of [`TopicConfig`](crate::TopicConfig).
///
/// ```
/// use plimsoll_client::{TopicCompression, TopicSettings};
///
/// let small = TopicSettings::new().compression(TopicCompression::Zstd).build();
/// assert_eq!(small.compression(), TopicCompression::Zstd);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::TopicCompression;

/// A topic with its partitions, returned by [`Admin::describe_topic`](crate::Admin::describe_topic) and part
/// of [`Client::metadata`](crate::Client::metadata).
///
/// ```
/// use plimsoll_client::{PartitionInfo, TopicInfo};
///
/// fn without_leader(topic: &TopicInfo) -> Vec<u32> {
///     let led_by_nobody = topic.partitions.iter().filter(|partition| partition.leader == 0);
///     led_by_nobody.map(|partition| partition.index).collect()
/// }
/// let led = PartitionInfo { index: 0, leader: 2, ..PartitionInfo::default() };
/// let not_led = PartitionInfo { index: 1, leader: 0, ..PartitionInfo::default() };
/// let topic = TopicInfo { partitions: vec![led, not_led], ..TopicInfo::default() };
/// assert_eq!(without_leader(&topic), [1]);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::TopicInfo;

/// One partition of a [`TopicInfo`](crate::TopicInfo).
///
/// ```
/// use plimsoll_client::{PartitionInfo, ReplicaAssignment};
///
/// fn is_under_replicated(partition: &PartitionInfo) -> bool {
///     partition.lacks_copy()
/// }
/// let at = |spu_id| ReplicaAssignment { spu_id, ..ReplicaAssignment::default() };
/// let partition =
///     PartitionInfo { replicas: vec![at(1), at(2)], in_sync: vec![1], ..PartitionInfo::default() };
/// assert!(is_under_replicated(&partition));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::PartitionInfo;

/// The node and volume that hold one replica of a partition.
///
/// ```
/// use plimsoll_client::{PartitionInfo, ReplicaAssignment, SpuId};
///
/// fn nodes(partition: &PartitionInfo) -> Vec<SpuId> {
///     partition.replicas.iter().map(|replica| SpuId(replica.spu_id)).collect()
/// }
/// let replica = ReplicaAssignment { spu_id: 4, volume_id: vec![7; 16].into() };
/// assert_eq!(nodes(&PartitionInfo { replicas: vec![replica], ..Default::default() }), [SpuId(4)]);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ReplicaAssignment;

/// A move of a partition that is in progress. Part of a [`PartitionInfo`](crate::PartitionInfo).
///
/// ```
/// use plimsoll_client::{MoveCause, PartitionInfo, Reassignment};
///
/// fn moves_for(partition: &PartitionInfo) -> Option<MoveCause> {
///     partition.reassignment.as_ref().map(Reassignment::cause)
/// }
/// assert_eq!(moves_for(&PartitionInfo::default()), None);
/// let drained = Reassignment { cause: MoveCause::Drain.into(), ..Reassignment::default() };
/// let partition = PartitionInfo { reassignment: Some(drained), ..PartitionInfo::default() };
/// assert_eq!(moves_for(&partition), Some(MoveCause::Drain));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::Reassignment;

/// The reason why replicas move. Part of a [`PartitionMove`](crate::PartitionMove) and of a
/// [`Reassignment`](crate::Reassignment).
///
/// ```
/// use plimsoll_client::{MoveCause, PartitionMove};
///
/// let relief = PartitionMove { cause: MoveCause::Relief.into(), ..PartitionMove::default() };
/// assert_eq!(relief.cause(), MoveCause::Relief);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::MoveCause;

/// A planned or started move, returned by [`Admin::reassign`](crate::Admin::reassign) and
/// [`Admin::relieve`](crate::Admin::relieve).
///
/// ```no_run
/// use plimsoll_client::{Client, PartitionMove, SpuId};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let to = vec![SpuId(1), SpuId(2), SpuId(4)];
/// let planned: Option<PartitionMove> = client.admin().reassign("flights", 0, to, true).await?;
/// if let Some(planned) = planned {
///     println!("{} copies go, {} come", planned.from.len(), planned.to.len());
/// }
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::PartitionMove;

/// The result of an election, returned by [`Admin::elect_leader`](crate::Admin::elect_leader).
///
/// ```no_run
/// use plimsoll_client::{Client, ElectLeaderResponse};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let dry_run = true;
/// let plan: ElectLeaderResponse = client.admin().elect_leader("flights", 0, None, true, dry_run).await?;
/// if plan.unclean {
///     println!("with spu {} in the lead committed records may be lost", plan.leader);
/// }
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ElectLeaderResponse;

/// A replica that could become the leader. Part of an [`ElectLeaderResponse`](crate::ElectLeaderResponse).
///
/// ```
/// use plimsoll_client::ElectionCandidate;
///
/// fn offsets_at_risk(candidate: &ElectionCandidate) -> u64 {
///     candidate.at_risk_to.saturating_sub(candidate.at_risk_from)
/// }
/// let lags = ElectionCandidate { at_risk_from: 90, at_risk_to: 100, ..ElectionCandidate::default() };
/// assert_eq!(offsets_at_risk(&lags), 10);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ElectionCandidate;

/// The start and end offsets of a partition, returned by [`Node::offsets`](crate::Node::offsets) and
/// [`Client::partition_ends`](crate::Client::partition_ends).
///
/// ```
/// use plimsoll_client::ListOffsetsResponse;
///
/// fn records_to_read(ends: &ListOffsetsResponse) -> u64 {
///     ends.high_watermark.saturating_sub(ends.log_start)
/// }
/// let ends = ListOffsetsResponse { log_start: 40, high_watermark: 100, ..ListOffsetsResponse::default() };
/// assert_eq!(records_to_read(&ends), 60);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ListOffsetsResponse;

/// The number of replicas before and after [`Admin::add_replicas`](crate::Admin::add_replicas).
///
/// ```no_run
/// use plimsoll_client::{AddReplicasResponse, Client};
///
/// # async fn run(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let raised: AddReplicasResponse = client.admin().add_replicas("flights", Some(3), false).await?;
/// println!("{} copies instead of {}", raised.total, raised.before);
/// # Ok(()) }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AddReplicasResponse;
