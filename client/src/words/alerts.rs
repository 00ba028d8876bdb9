//! Types that describe notifications of alerts.

/// The alerts as the leading controller sends them, returned by
/// [`Admin::list_alerts`](crate::Admin::list_alerts).
///
/// ```
/// use plimsoll_client::{AlertReceiver, ListAlertsResponse};
///
/// fn unheard(listed: &ListAlertsResponse) -> Vec<&str> {
///     let silent = listed.receivers.iter().filter(|receiver| !receiver.failure.is_empty());
///     silent.map(|receiver| receiver.receiver.as_str()).collect()
/// }
/// let receiver = AlertReceiver { receiver: "http://a:9093".to_owned(), ..AlertReceiver::default() };
/// assert!(unheard(&ListAlertsResponse { receivers: vec![receiver], ..Default::default() }).is_empty());
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ListAlertsResponse;

/// One alert in a [`ListAlertsResponse`](crate::ListAlertsResponse).
///
/// ```
/// let status = plimsoll_client::AlertStatus::default();
/// assert!(status.sent.is_empty(), "nobody was told yet");
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AlertStatus;

/// Notifications of one alert to one receiver. Part of an [`AlertStatus`](crate::AlertStatus).
///
/// ```
/// assert_eq!(plimsoll_client::AlertSent::default().resolved_ms, 0);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AlertSent;

/// Progress of an alert. Part of an [`AlertStatus`](crate::AlertStatus).
///
/// ```
/// use plimsoll_client::{AlertState, AlertStatus};
///
/// assert_eq!(AlertStatus::default().state(), AlertState::Unspecified);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AlertState;

/// One receiver in a [`ListAlertsResponse`](crate::ListAlertsResponse).
///
/// ```
/// assert_eq!(plimsoll_client::AlertReceiver::default().waiting, 0);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AlertReceiver;

/// Answer of a receiver to [`Admin::test_alert`](crate::Admin::test_alert).
///
/// ```
/// assert!(!plimsoll_client::TestAnswer::default().taken);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::TestAnswer;

/// A planned time without notifications of new faults, returned by
/// [`Admin::maintenance`](crate::Admin::maintenance).
///
/// ```
/// let window = plimsoll_client::MaintenanceWindow { spu_id: 3, ..Default::default() };
/// assert!(window.topic.is_empty());
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::MaintenanceWindow;

/// A window to add with [`Admin::add_maintenance`](crate::Admin::add_maintenance).
///
/// ```
/// use std::time::Duration;
///
/// use plimsoll_client::{AddMaintenance, SpuId};
///
/// let window = AddMaintenance::lasting(Duration::from_secs(3600), "new disks").on_node(SpuId(3));
/// assert_eq!(window.in_ms, 0, "it begins at once");
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::AddMaintenance;
