//! Lets a dry run fail where the servers would refuse the change.

use plimsoll_client::{AdminError, Client, ErrorDetail, Operation, Reason, Refusal};
use plimsoll_proto::access::{Resource, Scope, operation_name};

/// Checks a permission of this client. In the audit mode, everything is allowed.
pub async fn allowed(
    client: &Client,
    operation: Operation,
    resource: Resource<'_>,
) -> Result<(), AdminError> {
    let own = client.admin().own_permissions().await?;
    let why =
        format!("user '{}' lacks the permission '{}' on {resource}", own.user, operation_name(operation));
    if Scope::from(own).allows(operation, resource) {
        return Ok(());
    }
    Err(AdminError::Refused(Refusal::new(ErrorDetail::not_written(Reason::PermissionDenied, why))))
}
