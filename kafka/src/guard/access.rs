//! Permissions for the requests about ACLs and SCRAM credentials. They concern the cluster as a whole.

use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse, ResponseKind,
};

use super::admin::refusal;
use super::{CLUSTER, Check, Guarded, Verdict};
use crate::access::{acls, credentials};
use crate::admin::Refused;

fn whole<R: Into<ResponseKind>>(check: &mut Check<'_>, refuse: impl FnOnce(Refused) -> R) -> Verdict {
    if check.cluster() { Ok(None) } else { Err(refuse(refusal(CLUSTER)).into()) }
}

impl Guarded for DescribeAclsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        whole(check, |why| acls::described(Err(why)))
    }
}

impl Guarded for CreateAclsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        whole(check, |why| acls::created(vec![Err(why); self.creations.len()]))
    }
}

impl Guarded for DeleteAclsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        whole(check, |why| acls::deleted(vec![Err(why); self.filters.len()]))
    }
}

impl Guarded for DescribeUserScramCredentialsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        whole(check, |why| {
            DescribeUserScramCredentialsResponse::default()
                .with_error_code(why.code)
                .with_error_message(why.text())
        })
    }
}

impl Guarded for AlterUserScramCredentialsRequest {
    fn guard(&mut self, check: &mut Check<'_>) -> Verdict {
        whole(check, |why| credentials::refused(self, &why))
    }
}
