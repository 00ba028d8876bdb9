//! The translation of ACLs and credentials. `tests/kafka/oracle/access.py` compares whole requests with Apache Kafka.

use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{self as m, ApiKey, RequestKind};
use plimsoll_proto::v1::{AccessRule, Operation};

use super::*;
use crate::wire::text::text;
use plimsoll_kafka_terms::binding::{
    ALLOW, ANY, Binding, CLUSTER, DENY, Filter, GROUP, LITERAL, MATCH, PREFIXED, TOPIC,
};

const READ: i8 = 3;

fn acl(resource_type: i8, name: &str, pattern_type: i8, operation: i8) -> AclCreation {
    AclCreation::default()
        .with_resource_type(resource_type)
        .with_resource_name(text(name))
        .with_resource_pattern_type(pattern_type)
        .with_principal(text("User:Jane Doe"))
        .with_host(text("*"))
        .with_operation(operation)
        .with_permission_type(ALLOW)
}

fn upsertion(user: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    ScramCredentialUpsertion::default()
        .with_name(text(user))
        .with_mechanism(mechanism)
        .with_iterations(iterations)
        .with_salt(vec![1; 20].into())
        .with_salted_password(vec![2; if mechanism == 1 { 32 } else { 64 }].into())
}

/// A request of this module, for the tests that send every API.
pub(crate) fn sample(api: ApiKey) -> Option<RequestKind> {
    Some(match api {
        ApiKey::DescribeAcls => m::DescribeAclsRequest::default().into(),
        ApiKey::CreateAcls => {
            m::CreateAclsRequest::default().with_creations(vec![acl(TOPIC, "t", LITERAL, READ)]).into()
        }
        ApiKey::DeleteAcls => {
            m::DeleteAclsRequest::default().with_filters(vec![DeleteAclsFilter::default()]).into()
        }
        ApiKey::DescribeUserScramCredentials => m::DescribeUserScramCredentialsRequest::default().into(),
        ApiKey::AlterUserScramCredentials => m::AlterUserScramCredentialsRequest::default()
            .with_upsertions(vec![upsertion("app", 1, 4096)])
            .into(),
        _ => return None,
    })
}

#[test]
fn every_acl_is_refused_or_reads_back_as_it_was_created() {
    let mut accepted = 0;
    for (resource_type, pattern_type) in (0..9).flat_map(|kind| (0..6).map(move |pattern| (kind, pattern))) {
        for name in ["", "*", "orders", "orders*", "*orders", "a\nb", "kafka-cluster", "transactional-id:a"] {
            for operation in 0..17 {
                let Ok(binding) = Binding::of_creation(&acl(resource_type, name, pattern_type, operation))
                else {
                    continue;
                };
                let read = Binding::of_rules(&[binding.rule()]);
                let [Binding { pattern, principal, operation: found, .. }] = &read[..] else {
                    panic!("{read:?}")
                };
                assert_eq!(
                    (pattern.resource_type, &*pattern.name, pattern.pattern_type),
                    (resource_type, name, pattern_type)
                );
                assert_eq!((principal.as_str(), *found), ("User:Jane Doe", operation));
                accepted += 1;
            }
        }
    }
    // Five patterns with 9 operations on topics, seven with 6 on groups and 3 on transactional ids, and 7 on the cluster.
    assert_eq!(accepted, 5 * 9 + 7 * (6 + 3) + 7);
}

#[test]
fn an_acl_that_would_mean_more_is_refused() {
    let good = || acl(TOPIC, "orders", LITERAL, READ);
    for (bad, words) in [
        (good().with_permission_type(ANY), "allow or deny"),
        (good().with_host(text("db.example")), "an IP address"),
        (good().with_host(text("")), "a host"),
        (good().with_principal(text("Role:ops")), "User:NAME"),
        (good().with_principal(text("User:O=x, CN=app")), "common name"),
        (good().with_principal(text("User:")), "a user name"),
        (good().with_resource_name(text("orders*")), "prefixed pattern"),
        (good().with_resource_type(6), "only for topics"),
    ] {
        let refused = acls::checked(&[bad], v1::CertificateName::CommonName).remove(0).expect_err(words);
        assert!(refused.message.contains(words), "{}", refused.message);
    }
    let with = |other| {
        acls::checked(&[good(), other], v1::CertificateName::CommonName)
            .iter()
            .map(Result::is_ok)
            .collect::<Vec<_>>()
    };
    assert_eq!(with(good().with_principal(text("User:CN=alice,CN=Users,DC=example"))), [true, true]);
    assert_eq!(with(good().with_host(text("db.example"))), [true, false]);
    assert_eq!(
        with(good().with_permission_type(DENY).with_host(text("db.example"))),
        [false, false],
        "it may be an exception to the first"
    );
}

#[test]
fn filters_find_the_rules_of_the_command_line_and_no_administrator() {
    let rule = |topic: &str, group: &str, allow: Operation| AccessRule {
        user: "app".to_owned(),
        topic: topic.to_owned(),
        group: group.to_owned(),
        allow: vec![allow.into()],
    };
    let all = Binding::of_rules(
        &[
            rule("", "", Operation::Admin),
            rule("*", "", Operation::Describe),
            rule("ord*", "", Operation::Produce),
            rule("orders", "", Operation::Alter),
            rule("", "orders", Operation::Group),
        ]
        .map(v1::Acl::from),
    );
    for (resource_type, name, pattern_type, expected) in [
        (ANY, None, ANY, "* 8, ord 4, orders 7, orders 11, orders 3"),
        (TOPIC, Some("orders-eu"), MATCH, "* 8, ord 4"),
        (TOPIC, Some("orders"), LITERAL, "orders 7, orders 11"),
        (TOPIC, Some("ord"), LITERAL, ""),
        (ANY, None, PREFIXED, "ord 4"),
        (GROUP, Some("orders"), ANY, "orders 3"),
        (CLUSTER, None, ANY, ""),
    ] {
        let name = name.map(text);
        let filter = Filter {
            resource_type,
            name: name.as_ref(),
            pattern_type,
            principal: None,
            host: None,
            operation: ANY,
            permission_type: ANY,
        };
        let found = filter.choose(&all).expect("a good filter");
        let found: Vec<_> =
            found.iter().map(|acl| format!("{} {}", acl.pattern.name, acl.operation)).collect();
        assert_eq!(found.join(", "), expected);
        assert_eq!(Filter { permission_type: DENY, ..filter }.choose(&all), Ok(Vec::new()));
    }
}

#[test]
fn a_mistake_in_one_credential_stops_only_the_changes_of_that_user() {
    let admin =
        AccessRule { user: "root".to_owned(), allow: vec![Operation::Admin.into()], ..AccessRule::default() };
    let now = v1::ChangeAccessResponse { rules: vec![admin], ..v1::ChangeAccessResponse::default() };
    let request = m::AlterUserScramCredentialsRequest::default()
        .with_deletions(vec![ScramCredentialDeletion::default().with_name(text("absent")).with_mechanism(1)])
        .with_upsertions(vec![
            upsertion("both", 1, 4096),
            upsertion("both", 2, 16384),
            upsertion("half", 1, 4096),
            upsertion("half", 2, 4095),
            upsertion("root", 1, 4096),
            upsertion("twice", 1, 4096),
            upsertion("twice", 1, 4096),
        ]);
    for (by_admin, of_root) in [(true, 0), (false, Code::ClusterAuthorizationFailed.code())] {
        let planned = credentials::planned(&request, &now, by_admin);
        let codes: Vec<_> = planned.iter().map(|(user, changes)| (*user, outcome(changes).0)).collect();
        assert_eq!(codes, [("absent", 91), ("both", 0), ("half", 93), ("root", of_root), ("twice", 92)]);
    }
}
