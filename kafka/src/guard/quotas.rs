//! Permissions for quotas. They belong to the cluster.

use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::admin::refusal;
use super::{CLUSTER, Check, Guarded, Verdict};
use crate::admin::quotas;

impl Guarded for DescribeClientQuotasRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() { Ok(None) } else { Err(quotas::not_described(refusal(CLUSTER)).into()) }
    }
}

impl Guarded for AlterClientQuotasRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        if check.cluster() {
            return Ok(None);
        }
        Err(quotas::altered(self.entries.drain(..).map(|entry| (entry, Some(refusal(CLUSTER))))).into())
    }
}
