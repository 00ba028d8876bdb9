//! Types that describe disks: free space, and the tools of operators.

/// The level of free space on a volume. Part of [`VolumeHealth`](crate::VolumeHealth),
/// [`VolumeFacts`](crate::VolumeFacts) and [`DiskDetail`](crate::DiskDetail).
///
/// ```
/// use plimsoll_client::{DiskLevel, VolumeFacts};
///
/// let facts = VolumeFacts { level: DiskLevel::ReadOnly.into(), ..VolumeFacts::default() };
/// assert_eq!(facts.level(), DiskLevel::ReadOnly);
/// assert!(!facts.level().known().is_some_and(|level| level.accepts_produce()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::DiskLevel;

/// The resource that a volume is short of. It always comes together with a [`DiskLevel`](crate::DiskLevel).
///
/// ```
/// use plimsoll_client::{DiskCause, DiskDetail};
///
/// let disk = DiskDetail { cause: DiskCause::Inodes.into(), free_bytes: 9 << 30, ..DiskDetail::default() };
/// assert_eq!(disk.cause(), DiskCause::Inodes); // bytes would have been enough
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::DiskCause;

/// The full disk and its node, returned by [`ProduceError::disk`](crate::ProduceError::disk) and
/// [`Refusal::disk`](crate::Refusal::disk).
///
/// ```
/// use plimsoll_client::{DiskDetail, ProduceError};
///
/// fn missing_bytes(error: &ProduceError) -> Option<u64> {
///     error.disk().map(|disk: &DiskDetail| disk.needed_bytes.saturating_sub(disk.free_bytes))
/// }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::DiskDetail;

/// The state of a volume, which its node reports twice a second. Part of [`SpuStatus`](crate::SpuStatus).
///
/// ```
/// use plimsoll_client::VolumeFacts;
///
/// /// What must become free before it takes records again.
/// fn bytes_to_free(volume: &VolumeFacts) -> u64 {
///     volume.read_only_exit_bytes.saturating_sub(volume.free_bytes)
/// }
/// let volume = VolumeFacts { free_bytes: 10, read_only_exit_bytes: 25, ..VolumeFacts::default() };
/// assert_eq!(bytes_to_free(&volume), 15);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::VolumeFacts;

/// A volume in the metadata. Part of [`SpuInfo`](crate::SpuInfo).
///
/// ```
/// use plimsoll_client::{MetadataImage, SpuId, VolumeInfo};
///
/// fn volumes(image: &MetadataImage, spu: SpuId) -> &[VolumeInfo] {
///     image.spus.get(&spu).map_or(&[], |info| &info.volumes)
/// }
/// assert!(volumes(&MetadataImage::empty(), SpuId(1)).is_empty());
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::VolumeInfo;

/// Tells whether the cluster writes to a volume. Part of [`VolumeHealth`](crate::VolumeHealth) and
/// [`VolumeInfo`](crate::VolumeInfo).
///
/// ```
/// use plimsoll_client::{VolumeInfo, VolumeState};
///
/// let full = VolumeInfo { state: VolumeState::WriteOffline.into(), ..VolumeInfo::default() };
/// assert_ne!(full.state(), VolumeState::Failed); // full is not failed
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::VolumeState;

/// The work that a drain has left, returned by [`Admin::drain_volume`](crate::Admin::drain_volume).
///
/// ```
/// let drain = plimsoll_client::DrainVolumeResponse { was_drained: true, ..Default::default() };
/// let may_be_removed = drain.was_drained && drain.replicas == 0;
/// assert!(may_be_removed);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::DrainVolumeResponse;

/// The records to delete on a volume, returned by [`Node::plan_reclaim`](crate::Node::plan_reclaim) and
/// [`Node::reclaim`](crate::Node::reclaim).
///
/// ```
/// use plimsoll_client::PlanReclaimResponse;
///
/// fn is_enough(plan: &PlanReclaimResponse) -> bool {
///     plan.missing_bytes == 0
/// }
/// assert!(!is_enough(&PlanReclaimResponse { bytes: 1 << 20, missing_bytes: 5 << 20, ..Default::default() }));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::PlanReclaimResponse;

/// The records to delete from one log. Part of a [`PlanReclaimResponse`](crate::PlanReclaimResponse).
///
/// ```
/// use plimsoll_client::{PlanReclaimResponse, ReclaimOfLog};
///
/// fn offsets_to_go(plan: &PlanReclaimResponse) -> u64 {
///     plan.logs.iter().map(|log: &ReclaimOfLog| log.log_start_after - log.log_start_before).sum()
/// }
/// let log = ReclaimOfLog { log_start_before: 100, log_start_after: 350, ..ReclaimOfLog::default() };
/// assert_eq!(offsets_to_go(&PlanReclaimResponse { logs: vec![log], ..Default::default() }), 250);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ReclaimOfLog;

/// The reason why records are deleted. Part of a [`ReclaimOfLog`](crate::ReclaimOfLog).
///
/// ```
/// use plimsoll_client::{ReclaimOfLog, ReclaimReason};
///
/// fn is_unexpired(log: &ReclaimOfLog) -> bool {
///     log.reason() == ReclaimReason::Pressure
/// }
/// assert!(!is_unexpired(&ReclaimOfLog { reason: ReclaimReason::Age.into(), ..Default::default() }));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ReclaimReason;

/// The sizes of one topic's logs on one volume, returned by [`Node::logs`](crate::Node::logs).
///
/// ```
/// use plimsoll_client::{LogSize, LogsOfTopic};
///
/// fn bytes(topic: &LogsOfTopic) -> u64 {
///     topic.logs.iter().map(|log| log.bytes + log.preallocated_bytes).sum()
/// }
/// let log = |bytes| LogSize { bytes, preallocated_bytes: 1, ..LogSize::default() };
/// assert_eq!(bytes(&LogsOfTopic { logs: vec![log(10), log(20)], ..Default::default() }), 32);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::LogsOfTopic;

/// The size of one replica's log. Part of [`LogsOfTopic`](crate::LogsOfTopic).
///
/// ```
/// use plimsoll_client::LogSize;
///
/// /// What consumers may read of it.
/// fn records(log: &LogSize) -> u64 {
///     log.high_watermark - log.log_start
/// }
/// assert_eq!(records(&LogSize { log_start: 5, high_watermark: 9, ..LogSize::default() }), 4);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::LogSize;

/// The free space of a volume at one time, returned by [`Node::free_space`](crate::Node::free_space).
///
/// ```
/// use plimsoll_client::FreeSpace;
///
/// let hour = [FreeSpace { age_ms: 10_000, free_bytes: 3 }, FreeSpace { age_ms: 5_000, free_bytes: 8 }];
/// assert_eq!(hour.iter().map(|sample| sample.free_bytes).min(), Some(3));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::FreeSpace;

/// The request of [`Node::borrow`](crate::Node::borrow).
///
/// ```no_run
/// use std::time::Duration;
///
/// use plimsoll_client::{BorrowRequest, Client, SpuId};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let image = client.metadata();
/// let volume = image.spus.get(&SpuId(3)).and_then(|spu| spu.volumes.first()).ok_or("no such node")?;
/// let request = BorrowRequest::new(volume.volume_id.clone(), 1 << 30, Duration::from_secs(3600));
/// let borrowed = client.node(SpuId(3)).borrow(request).await?;
/// println!("read-only below {} bytes of free space", borrowed.read_only_enter_bytes);
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::BorrowRequest;

/// The answer of [`Node::borrow`](crate::Node::borrow).
///
/// ```
/// use plimsoll_client::BorrowResponse;
///
/// fn is_lowered(answer: &BorrowResponse) -> bool {
///     answer.read_only_enter_bytes < answer.read_only_enter_bytes_configured
/// }
/// assert!(!is_lowered(&BorrowResponse::default()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::BorrowResponse;

/// The request of [`Node::drill`](crate::Node::drill).
///
/// ```no_run
/// use std::time::Duration;
///
/// use plimsoll_client::{Client, DiskLevel, DrillRequest, SpuId};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let image = client.metadata();
/// let volume = image.spus.get(&SpuId(3)).and_then(|spu| spu.volumes.first()).ok_or("no such node")?;
/// let request = DrillRequest::new(volume.volume_id.clone(), DiskLevel::ReadOnly, Duration::from_secs(60));
/// let drill = client.node(SpuId(3)).drill(request).await?;
/// println!("pretends to have {} bytes free for {} ms", drill.pretended_free_bytes, drill.ttl_ms);
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::DrillRequest;

/// The answer of [`Node::drill`](crate::Node::drill).
///
/// ```
/// use plimsoll_client::DrillResponse;
///
/// fn is_pretended(answer: &DrillResponse) -> bool {
///     answer.ttl_ms > 0
/// }
/// assert!(!is_pretended(&DrillResponse::default()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::DrillResponse;

/// The request of [`Node::replace_volume`](crate::Node::replace_volume).
///
/// ```no_run
/// use plimsoll_client::{Client, ReplaceRequest, SpuId};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let image = client.metadata();
/// let volume = image.spus.get(&SpuId(3)).and_then(|spu| spu.volumes.first()).ok_or("no such node")?;
/// let request = ReplaceRequest::new(volume.volume_id.clone()).dry_run();
/// let disk = client.node(SpuId(3)).replace_volume(request).await?;
/// println!("an empty directory on a filesystem of {} bytes is in its place", disk.capacity_bytes);
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ReplaceRequest;

/// The answer of [`Node::replace_volume`](crate::Node::replace_volume).
///
/// ```
/// use plimsoll_client::ReplaceResponse;
///
/// fn has_room(answer: &ReplaceResponse, bytes: u64) -> bool {
///     answer.free_bytes >= bytes
/// }
/// assert!(!has_room(&ReplaceResponse::default(), 1));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ReplaceResponse;

/// The progress and findings of a scrub, returned by [`Node::scrub`](crate::Node::scrub).
///
/// ```
/// use plimsoll_client::ScrubResponse;
///
/// fn is_clean(answer: &ScrubResponse) -> bool {
///     !answer.running && answer.found_total == 0
/// }
/// assert!(!is_clean(&ScrubResponse { running: true, ..Default::default() }));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ScrubResponse;

/// Damage that a scrub found. Part of a [`ScrubResponse`](crate::ScrubResponse).
///
/// ```
/// use plimsoll_client::{ScrubFinding, ScrubbedState};
///
/// fn is_repaired(finding: &ScrubFinding) -> bool {
///     finding.state() == ScrubbedState::Mended
/// }
/// assert!(!is_repaired(&ScrubFinding { state: ScrubbedState::Lost.into(), ..Default::default() }));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ScrubFinding;

/// The kind of file with the damage. Part of a [`ScrubFinding`](crate::ScrubFinding).
///
/// ```
/// use plimsoll_client::{ScrubFinding, ScrubbedFile};
///
/// fn concerns_records(finding: &ScrubFinding) -> bool {
///     finding.file() == ScrubbedFile::Segment
/// }
/// assert!(!concerns_records(&ScrubFinding { file: ScrubbedFile::Index.into(), ..Default::default() }));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ScrubbedFile;

/// The current state of the damage. Part of a [`ScrubFinding`](crate::ScrubFinding).
///
/// ```
/// use plimsoll_client::ScrubbedState;
///
/// fn word(state: ScrubbedState) -> &'static str {
///     match state {
///         ScrubbedState::Unspecified => "unknown",
///         ScrubbedState::Mended => "whole again",
///         ScrubbedState::Damaged => "waits for another replica",
///         ScrubbedState::Lost => "lost",
///     }
/// }
/// assert_eq!(word(ScrubbedState::Mended), "whole again");
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ScrubbedState;

/// The state of cleaning in one replica of a compacted topic. Part of a [`LogSize`](crate::LogSize).
///
/// ```
/// use plimsoll_client::{Cleaning, LogSize};
///
/// let cleaning = Cleaning { cleanable_bytes: 30, ..Cleaning::default() };
/// let log = LogSize { bytes: 100, cleaning: Some(cleaning), ..LogSize::default() };
/// assert_eq!(log.bytes - log.cleaning.map_or(0, |cleaning| cleaning.cleanable_bytes), 70);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::Cleaning;

/// The reason why a log is not being cleaned. Part of a [`Cleaning`](crate::Cleaning).
///
/// ```
/// use plimsoll_client::{Cleaning, CleaningWait};
///
/// let cleaning = Cleaning { waits_for: CleaningWait::MinLag.into(), ..Cleaning::default() };
/// assert_eq!(cleaning.waits_for(), CleaningWait::MinLag);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::CleaningWait;

/// A [`Cleaning`](crate::Cleaning) with its partition. Part of a [`PlanReclaimResponse`](crate::PlanReclaimResponse).
///
/// ```
/// use plimsoll_client::{CleaningOfLog, PlanReclaimResponse};
///
/// let freed = |log: &CleaningOfLog| log.cleaning.unwrap_or_default().cleanable_bytes;
/// assert_eq!(PlanReclaimResponse::default().cleanings.iter().map(freed).sum::<u64>(), 0);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::CleaningOfLog;

/// All compacted logs of a volume together. Part of [`VolumeFacts`](crate::VolumeFacts).
///
/// ```
/// use plimsoll_client::VolumeCleaning;
///
/// let cleaning = VolumeCleaning { bytes: 100, cleanable_bytes: 30, ..VolumeCleaning::default() };
/// assert_eq!(cleaning.bytes - cleaning.cleanable_bytes, 70);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::VolumeCleaning;

/// The part of one log that is in the object store. Part of a [`LogSize`](crate::LogSize).
///
/// ```
/// use plimsoll_client::{LogSize, RemoteSize};
///
/// let remote = RemoteSize { evicted_bytes: 900, ..RemoteSize::default() };
/// let log = LogSize { bytes: 100, remote: Some(remote), ..LogSize::default() };
/// assert_eq!(log.bytes + log.remote.map_or(0, |remote| remote.evicted_bytes), 1000);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::RemoteSize;

/// All logs with remote storage on a volume together. Part of [`VolumeFacts`](crate::VolumeFacts).
///
/// ```
/// use plimsoll_client::VolumeRemote;
///
/// let can_upload = |remote: &VolumeRemote| remote.failure.is_empty();
/// assert!(can_upload(&VolumeRemote::default()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::VolumeRemote;

/// The answer of [`Node::check_object_store`](crate::Node::check_object_store).
///
/// ```
/// use plimsoll_client::CheckObjectStoreResponse;
///
/// let works = |answer: &CheckObjectStoreResponse| !answer.url.is_empty() && answer.failure.is_empty();
/// assert!(!works(&CheckObjectStoreResponse::default()));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::CheckObjectStoreResponse;

/// The request of [`Node::recover`](crate::Node::recover).
///
/// ```
/// use plimsoll_client::RecoverRequest;
///
/// let look = RecoverRequest { take_over: true, dry_run: true, ..RecoverRequest::default() };
/// assert!(look.folder.is_empty(), "the only back-up in the store");
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::RecoverRequest;

/// The back-up that [`Node::recover`](crate::Node::recover) has found.
///
/// ```
/// use plimsoll_client::RecoverResponse;
///
/// let has_all_before = |found: &RecoverResponse, ms: u64| found.complete_ms >= ms;
/// assert!(!has_all_before(&RecoverResponse::default(), 1));
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::RecoverResponse;
