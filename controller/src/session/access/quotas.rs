//! Requests to list and change quotas.

use plimsoll_proto::v1::{self, ErrorDetail, entry::Change};

use crate::session::shared::Shared;

pub(crate) async fn list(shared: &Shared) -> Result<v1::ListQuotasResponse, ErrorDetail> {
    Ok(v1::ListQuotasResponse { quotas: shared.read().await?.state.quotas().all().to_vec() })
}

pub(crate) async fn change(
    shared: &Shared,
    request: v1::ChangeQuotasRequest,
) -> Result<v1::ChangeQuotasResponse, ErrorDetail> {
    let state = &shared.current().await?.state;
    let changed = state.quotas().changed(&request.changes)?;
    if request.dry_run || changed == **state.quotas() {
        return Ok(v1::ChangeQuotasResponse { version: state.version().0 });
    }
    let (version, _) = shared.change(Change::ChangeQuotas(v1::QuotaList { quotas: request.changes })).await?;
    Ok(v1::ChangeQuotasResponse { version })
}
