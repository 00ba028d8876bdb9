//! Errors, one type for each kind of operation. Each variant stands for something the caller can do; the
//! typed refusal of the server is inside.
//!
//! All error types give the [`Reason`](crate::Reason) of the server, the free space of a full disk
//! ([`Space`](crate::Space)), advice on retries ([`RetryAdvice`](crate::RetryAdvice)), and whether the
//! request had an effect ([`Outcome`](crate::Outcome)).

mod admin;
mod consume;
mod controllers;
mod last_cause;
mod produce;

use std::time::Duration;

pub use self::admin::AdminError;
pub use self::consume::ConsumeError;
pub(crate) use self::controllers::Hindrances;
use self::controllers::listed;
pub use self::controllers::{ControllerAttempt, ControllerFailure};
pub use self::last_cause::LastCause;
pub(crate) use self::last_cause::told;
pub use self::produce::{ProduceError, ProduceErrorKind};

/// The client could not connect to any controller.
///
/// ```
/// use plimsoll_client::{Client, ConnectError, ControllerFailure};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// let nowhere = Client::builder().controllers(["not an address"]).build().await;
/// assert!(matches!(nowhere, Err(ConnectError::Settings(_))));
///
/// let refused = std::time::Duration::from_millis(200);
/// let nobody = Client::builder().controllers(["127.0.0.1:1"]).refused_timeout(refused).build().await;
/// let Err(ConnectError::NoController { attempts, .. }) = nobody else { panic!("{nobody:?}") };
/// assert_eq!(attempts[0].failure, ControllerFailure::NotListening);
/// # }
/// ```
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectError {
    /// The settings are invalid. The client has not tried to connect.
    #[error("{0}")]
    Settings(String),
    /// None of the controllers answered in time, or they refused the login.
    #[error("{}: {}", summary(*waited, attempts), listed(attempts))]
    NoController {
        /// Time until the client gave up.
        waited: Duration,
        /// The controllers in the order in which the application named them, each with the reason of its
        /// failure.
        attempts: Vec<ControllerAttempt>,
    },
}

/// A controller that refuses a login has answered.
fn summary(waited: Duration, attempts: &[ControllerAttempt]) -> String {
    let mut refusals = attempts.iter().filter_map(|attempt| attempt.failure.refusal());
    if refusals.any(|refusal| refusal.reason() == crate::Reason::NotLoggedIn) {
        return "the login was refused".to_owned();
    }
    format!("no controller answered within {} ms", waited.as_millis())
}
