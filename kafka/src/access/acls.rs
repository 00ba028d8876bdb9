//! DescribeAcls, CreateAcls and DeleteAcls.

use std::collections::BTreeSet;

use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::messages::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use plimsoll_host::Permit;
use plimsoll_kafka_terms::binding::{Binding, DENY, Filter, check_subject};
use plimsoll_proto::access::{Access, Resource, Scope, split_rules};
use plimsoll_proto::v1::{AccessEdits, CertificateName, Operation};

use super::{Editor, outcome, security_disabled};
use crate::admin::Refused;
use crate::broker::Broker;
use crate::wire::text::text;

/// Most ACLs in the answer to a deletion. Each counts once for each filter that it matches.
const MATCHES_MAX: usize = 10_000;

/// The ACLs that one filter matches.
pub(crate) type Matches = Result<Vec<Binding>, Refused>;

pub(crate) fn describe(
    access: &Access,
    scope: &Scope,
    request: &DescribeAclsRequest,
) -> DescribeAclsResponse {
    let filter = Filter {
        resource_type: request.resource_type_filter,
        name: request.resource_name_filter.as_ref(),
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter.as_ref(),
        host: request.host_filter.as_ref(),
        operation: request.operation,
        permission_type: request.permission_type,
    };
    described(if access.is_off() {
        Err(security_disabled())
    } else {
        let matches = filter.choose(&Binding::of_rules(access.rules().iter()));
        matches.map(|all| all.into_iter().filter(|binding| is_shown(binding, scope)).collect())
    })
}

/// True unless the ACL has a name that the client may not see. A client that may change ACLs needs all of them.
fn is_shown(binding: &Binding, scope: &Scope) -> bool {
    let rule = binding.rule();
    binding.pattern.name == "*"
        || scope.allows(Operation::Alter, Resource::Cluster)
        || scope.allows(Operation::Describe, Resource::from_fields(&rule.topic, &rule.group))
}

pub(crate) fn described(matches: Matches) -> DescribeAclsResponse {
    let (code, message) = outcome(&matches);
    let acl = |binding: &Binding| {
        AclDescription::default()
            .with_principal(text(binding.principal.clone()))
            .with_host(text(binding.host.clone()))
            .with_operation(binding.operation)
            .with_permission_type(binding.permission_type)
    };
    let resource = |bindings: &[Binding]| {
        let pattern = &bindings[0].pattern;
        DescribeAclsResource::default()
            .with_resource_type(pattern.resource_type)
            .with_resource_name(text(pattern.name.clone()))
            .with_pattern_type(pattern.pattern_type)
            .with_acls(bindings.iter().map(acl).collect())
    };
    let resources =
        matches.unwrap_or_default().chunk_by(|a, b| a.pattern == b.pattern).map(resource).collect();
    DescribeAclsResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_resources(resources)
}

pub(crate) async fn create(
    broker: &Broker,
    permit: &Permit,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    let editor = match Editor::new(broker, permit, request.creations.len()) {
        Ok(editor) => editor,
        Err(why) => return created(vec![Err(why); request.creations.len()]),
    };
    let bindings = checked(&request.creations, broker.image().access.logins().certificate_name());
    let rules: Vec<_> = bindings.iter().flatten().map(Binding::rule).collect();
    let (grant, add_acls) = split_rules(&rules);
    let applied = editor.apply(AccessEdits { grant, add_acls, ..AccessEdits::default() }).await;
    if applied.is_ok() {
        rules.iter().for_each(|rule| permit.note_change(&format!("added the rule: {rule}")));
    }
    created(bindings.into_iter().map(|binding| binding.and(applied.clone())).collect())
}

/// Reads the ACLs of a request. An ACL that denies can be an exception to the others, which would allow too much without it.
pub(super) fn checked(creations: &[AclCreation], part: CertificateName) -> Vec<Result<Binding, Refused>> {
    let read = |acl| check_subject(acl, part).and_then(|()| Binding::of_creation(acl));
    let lacks_denial = creations.iter().any(|acl| acl.permission_type == DENY && read(acl).is_err());
    let why = "an ACL of this request that denies was refused, so nothing was created";
    let check = |acl| {
        let binding = read(acl)?;
        if lacks_denial { Err(Refused::new(Code::InvalidRequest, why)) } else { Ok(binding) }
    };
    creations.iter().map(check).collect()
}

pub(crate) fn created(results: Vec<Result<(), Refused>>) -> CreateAclsResponse {
    let one =
        |(code, message)| AclCreationResult::default().with_error_code(code).with_error_message(message);
    CreateAclsResponse::default().with_results(results.iter().map(outcome).map(one).collect())
}

pub(crate) async fn delete(
    broker: &Broker,
    permit: &Permit,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    let filters = &request.filters;
    let done = async {
        let editor = Editor::new(broker, permit, filters.len())?;
        let matches = matching(&Binding::of_rules(&editor.current().await?.all_rules()), filters)?;
        let gone: BTreeSet<&Binding> = matches.iter().flatten().flatten().collect();
        let rules: Vec<_> = gone.into_iter().map(Binding::rule).collect();
        let (revoke, remove_acls) = split_rules(&rules);
        editor.apply(AccessEdits { revoke, remove_acls, ..AccessEdits::default() }).await?;
        rules.iter().for_each(|rule| permit.note_change(&format!("removed the rule: {rule}")));
        Ok::<_, Refused>(matches)
    };
    deleted(done.await.unwrap_or_else(|why| vec![Err(why); filters.len()]))
}

fn matching(all: &[Binding], filters: &[DeleteAclsFilter]) -> Result<Vec<Matches>, Refused> {
    let (mut found, mut count) = (Vec::new(), 0);
    for filter in filters {
        let filter = Filter {
            resource_type: filter.resource_type_filter,
            name: filter.resource_name_filter.as_ref(),
            pattern_type: filter.pattern_type_filter,
            principal: filter.principal_filter.as_ref(),
            host: filter.host_filter.as_ref(),
            operation: filter.operation,
            permission_type: filter.permission_type,
        };
        let matches = filter.choose(all);
        count += matches.as_ref().map_or(0, Vec::len);
        if count > MATCHES_MAX {
            let why = format!("the filters match more than {MATCHES_MAX} times; send fewer at once");
            return Err(Refused::new(Code::PolicyViolation, why));
        }
        found.push(matches);
    }
    Ok(found)
}

pub(crate) fn deleted(results: Vec<Matches>) -> DeleteAclsResponse {
    let acl = |binding: Binding| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(binding.pattern.resource_type)
            .with_resource_name(text(binding.pattern.name))
            .with_pattern_type(binding.pattern.pattern_type)
            .with_principal(text(binding.principal))
            .with_host(text(binding.host.clone()))
            .with_operation(binding.operation)
            .with_permission_type(binding.permission_type)
    };
    let one = |matches: Matches| {
        let (code, message) = outcome(&matches);
        let acls = matches.into_iter().flatten().map(acl).collect();
        DeleteAclsFilterResult::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_matching_acls(acls)
    };
    DeleteAclsResponse::default().with_filter_results(results.into_iter().map(one).collect())
}
