//! The plan of moves.

/// The moves that run or are planned, returned by [`Moves::list`](crate::Moves::list).
///
/// ```no_run
/// use plimsoll_client::{Client, ListMovesResponse};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let plan: ListMovesResponse = client.admin().moves().list().await?;
/// println!("{} bytes are left", plan.summary.unwrap_or_default().left_bytes);
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::ListMovesResponse;

/// One move of a [`ListMovesResponse`](crate::ListMovesResponse).
///
/// ```
/// let stuck = plimsoll_client::MoveStatus { obstacle: "its target has no room".to_owned(), ..Default::default() };
/// assert!(!stuck.obstacle.is_empty());
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::MoveStatus;

/// All moves together. Part of a [`ListMovesResponse`](crate::ListMovesResponse) and of the status of the cluster.
///
/// ```
/// let idle = plimsoll_client::MoveSummary::default();
/// assert_eq!(idle.running + idle.planned, 0);
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::MoveSummary;
