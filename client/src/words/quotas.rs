//! The type that describes a quota.

/// Limits for the bytes per second of a user, a client id, or both, on each storage node. The name `*` is the default for
/// all others. See [`Admin::change_quotas`](crate::Admin::change_quotas).
///
/// ```no_run
/// # async fn example(client: plimsoll_client::Client) -> Result<(), plimsoll_client::AdminError> {
/// let quota = plimsoll_client::Quota::default().for_user("importer").produce_rate(Some(10 << 20));
/// client.admin().change_quotas(vec![quota], false).await?;
/// # Ok(())
/// # }
/// ```
#[doc(inline)]
pub use plimsoll_proto::v1::Quota;
