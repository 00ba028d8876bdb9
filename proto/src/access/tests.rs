//! Tests of users and rules, and of the table's completeness.

use std::collections::BTreeSet;

use prost::Message as _;

use super::*;

fn rule(user: &str, topic: &str, group: &str, allow: &[Operation]) -> v1::AccessRule {
    v1::AccessRule {
        user: user.to_owned(),
        topic: topic.to_owned(),
        group: group.to_owned(),
        allow: allow.iter().map(|operation| (*operation).into()).collect(),
    }
}

fn with(rules: Vec<v1::AccessRule>) -> Access {
    Access::from_wire(v1::Access { since_index: 1, rules, ..v1::Access::default() }).expect("sound rules")
}

fn user(name: &str) -> Caller {
    Caller::user(name)
}

#[test]
fn only_what_a_rule_allows_is_allowed() {
    use Operation::{Admin, Alter, Consume, Delete, Describe, Group, Produce};
    use Resource::{Cluster, Group as InGroup, Topic};
    let access = with(vec![
        rule("app", "orders*", "", &[Produce, Consume]),
        rule("app", "", "billing", &[Group]),
        rule("*", "public", "", &[Consume]),
        rule("ops", "", "", &[Admin]),
        rule("eye", "", "", &[Describe]),
        rule("all", "*", "", &[Consume]),
        rule("own", "__*", "", &[Consume]),
    ]);
    for (caller, operation, resource, allowed) in [
        (user("app"), Produce, Topic("orders-eu"), true),
        (user("app"), Describe, Topic("orders"), true),
        (user("app"), Alter, Topic("orders"), false),
        (user("app"), Produce, Topic("order"), false),
        (user("app"), Group, InGroup("billing"), true),
        (user("app"), Group, InGroup("billing2"), false),
        (user("app"), Group, Topic("billing"), false),
        (user("app"), Describe, Cluster, false),
        (user("other"), Consume, Topic("public"), true),
        (user("other"), Produce, Topic("public"), false),
        (user("ops"), Delete, Topic("anything"), true),
        (user("ops"), Admin, Cluster, true),
        (user("eye"), Describe, Cluster, true),
        (user("eye"), Describe, Topic("orders"), false),
        (user("eye"), Describe, Topic("__offsets"), true),
        (user("eye"), Consume, Topic("__offsets"), false),
        (user("all"), Consume, Topic("orders"), true),
        (user("all"), Consume, Topic("__offsets"), false),
        (user("own"), Consume, Topic("__offsets"), true),
        (user("all"), Consume, Topic("__debezium-heartbeat"), true),
        (user("stranger"), Describe, Topic("__debezium-heartbeat"), false),
        (user("ops"), Consume, Topic("__offsets"), true),
        (Caller::Server("1".to_owned()), Delete, Topic("orders"), true),
        (Caller::Nobody, Consume, Topic("public"), false),
        (Caller::Trusted, Consume, Topic("public"), false),
    ] {
        assert_eq!(access.allows(&caller, operation, resource), allowed, "{caller} {operation:?} {resource}");
        assert_eq!(access.check(&caller, operation, resource).is_ok(), allowed);
        assert_eq!(access.scope(&caller).allows(operation, resource), allowed, "{caller} {resource}");
    }
    let denied = access.check(&user("app"), Delete, Topic("x")).expect_err("not allowed");
    assert_eq!(denied.to_string(), "user 'app' lacks the permission 'delete' on topic 'x'");
}

#[test]
fn the_operations_of_kafka_allow_no_more_than_their_names_say() {
    use Operation::{AddPartitions, All, Alter, AlterConfigs, Create, DescribeConfigs, IdempotentWrite};
    let on_topic =
        "produce consume describe create alter delete add-partitions describe-configs alter-configs";
    let on_cluster = "describe alter admin describe-configs alter-configs";
    for (topic, held, of_topic, of_cluster) in [
        ("t", All, on_topic, ""),
        ("t", Alter, "describe alter add-partitions describe-configs alter-configs", ""),
        ("t", AddPartitions, "describe add-partitions describe-configs", ""),
        ("t", AlterConfigs, "describe-configs alter-configs", ""),
        ("t", DescribeConfigs, "describe-configs", ""),
        ("", All, "create", "describe alter describe-configs alter-configs"),
        ("", Create, "create", ""),
        ("", Alter, "", "describe alter describe-configs"),
        ("", AlterConfigs, "", "describe-configs alter-configs"),
        ("", IdempotentWrite, "", ""),
    ] {
        let access = with(vec![rule("app", topic, "", &[held])]);
        let allowed = |asked: &str, resource| {
            let asked = OPERATIONS.iter().filter(|(name, _)| asked.split(' ').any(|word| word == *name));
            let allowed = asked.filter(|(_, operation)| access.allows(&user("app"), *operation, resource));
            allowed.map(|(name, _)| *name).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(allowed(on_topic, Resource::Topic("t")), of_topic, "{held:?} on '{topic}'");
        assert_eq!(allowed(on_cluster, Resource::Cluster), of_cluster, "{held:?} on '{topic}'");
        assert_eq!(allowed("create consume", Resource::Topic("__offsets")), "", "{held:?} on '{topic}'");
        assert_eq!(allowed("describe group delete", Resource::Group("t")), "", "{held:?} on '{topic}'");
    }
}

#[test]
fn only_the_audit_mode_keeps_rules_from_being_enforced() {
    let enforced = with(vec![rule("app", "t", "", &[Operation::Consume])]);
    assert_eq!(enforced.enforcement(), Enforcement::On, "as earlier versions have stored it");
    let audit = Access::from_wire(v1::Access { audit: true, ..enforced.to_wire() }).expect("sound");
    assert_eq!(
        (audit.enforcement(), Access::default().enforcement()),
        (Enforcement::Audit, Enforcement::Off)
    );
    for (caller, allowed, would) in [
        (user("app"), true, true),
        (user("x"), true, false),
        (Caller::Trusted, true, false),
        (Caller::Nobody, false, false),
    ] {
        let (consume, topic) = (Operation::Consume, Resource::Topic("t"));
        assert_eq!(audit.allows(&caller, consume, topic), allowed, "{caller}");
        assert_eq!(audit.scope(&caller).allows(consume, topic), allowed, "{caller}");
        assert_eq!(audit.would_allow(&caller, consume, topic), would, "{caller}");
        assert_eq!(enforced.allows(&caller, consume, topic), would, "{caller}");
    }
}

#[test]
fn without_users_and_rules_whoever_is_let_in_may_do_everything() {
    let access = Access::default();
    for (caller, allowed) in [(user("x"), true), (Caller::Trusted, true), (Caller::Nobody, false)] {
        assert_eq!(access.allows(&caller, Operation::Delete, Resource::Topic("t")), allowed, "{caller}");
    }
}

#[test]
fn a_server_that_knows_no_users_yet_lets_no_user_in() {
    let access = Access::pending();
    assert!(access.is_pending() && !access.is_on() && !with(Vec::new()).is_pending());
    let server = Caller::Server("1".to_owned());
    for (caller, allowed) in
        [(user("x"), false), (Caller::Trusted, true), (Caller::Nobody, false), (server, true)]
    {
        let topic = Resource::Topic("t");
        assert_eq!(access.allows(&caller, Operation::Consume, topic), allowed, "{caller}");
        assert_eq!(access.scope(&caller).allows(Operation::Consume, topic), allowed, "{caller}");
    }
}

#[test]
fn a_change_of_rules_concerns_those_whom_they_name() {
    let rules = vec![rule("a", "t", "", &[Operation::Consume]), rule("b", "t", "", &[Operation::Consume])];
    let (before, after) = (with(rules.clone()), with(rules[..1].to_vec()));
    for (name, changed) in [("a", false), ("b", true), ("c", false)] {
        assert_eq!(before.scope(&user(name)) != after.scope(&user(name)), changed, "{name}");
    }
    assert!(before.scope(&user("b")).sees("t") && !after.scope(&user("b")).sees("t"));
    assert!(before.scope(&Caller::Server("1".to_owned())).is_everything());
    // Without any rule nobody is limited, so this change concerns everyone.
    assert_ne!(with(Vec::new()).scope(&user("c")), before.scope(&user("c")));
}

#[test]
fn rules_that_could_mean_something_else_are_refused() {
    use Operation::{Admin, Group, Produce};
    for bad in [
        rule("a\nb", "t", "", &[Produce]),
        rule("a", "t*x", "", &[Produce]),
        rule("a", "t", "g", &[Produce]),
        rule("a", "", "", &[Produce]),
        rule("a", "t", "", &[Group]),
        rule("a", "t", "", &[Admin]),
        rule("*", "", "", &[Admin]),
        rule("a", "t", "", &[]),
        v1::AccessRule { allow: vec![99], ..rule("a", "t", "", &[]) },
    ] {
        assert!(check(&bad).is_err(), "{bad:?}");
    }
}

#[test]
fn users_and_rules_survive_the_wire() {
    let verifier = Verifier::new("correct horse", [1; 16]).expect("a good password");
    let wire = v1::Access {
        since_index: 7,
        users: vec![verifier.to_wire("app")],
        rules: vec![rule("app", "t", "", &[Operation::Produce])],
        decoy_secret: vec![b'Z'; 32].into(),
        audit: false,
        ..Default::default()
    };
    let access = Access::from_wire(wire.clone()).expect("sound");
    assert!(access.is_on() && access.users()["app"].find("correct horse").is_some());
    assert_eq!(access.to_wire(), wire);
    assert!(format!("{wire:?}").contains(r#"User { name: "app", .. }"#), "no key is shown: {wire:?}");
    let shown = format!("{wire:?} {access:?}");
    assert!(!shown.contains("ZZ") && !shown.contains("90"), "no secret is shown: {shown}");
    let short = v1::Access { decoy_secret: vec![b'Z'; 31].into(), ..wire.clone() };
    assert!(Access::from_wire(short).is_err());
    let mut broken = wire;
    broken.users[0].stored_key = broken.users[0].stored_key.slice(1..);
    assert!(Access::from_wire(broken).is_err());
}

#[test]
fn every_method_has_one_entry_and_every_entry_a_method() {
    let files = prost_types::FileDescriptorSet::decode(v1::FILE_DESCRIPTOR_SET).expect("descriptors");
    let mut methods = BTreeSet::new();
    for file in &files.file {
        for service in &file.service {
            for method in &service.method {
                methods.insert(format!("{}.{}/{}", file.package(), service.name(), method.name()));
            }
        }
    }
    let own = table::GRPC.iter().map(|(call, _)| *call).filter(|call| call.starts_with("plimsoll."));
    let listed: Vec<_> = own.map(str::to_owned).collect();
    assert_eq!(
        listed.iter().cloned().collect::<BTreeSet<_>>().len(),
        listed.len(),
        "a method is listed twice"
    );
    assert_eq!(listed.into_iter().collect::<BTreeSet<_>>(), methods);
    assert_eq!(table::grpc("/plimsoll.v1.Admin/CreateTopic"), Some(table::Needs::On(Operation::Create)));
    assert_eq!(table::grpc("/plimsoll.v1.Admin/Nothing"), None);
}

/// Condition of a call, as the manual puts it.
fn words(needs: table::Needs) -> String {
    use table::Needs::{Cluster, Login, Nothing, On, Server};
    match needs {
        Nothing => "none".to_owned(),
        Login => "any user; the answer has only what the user may see".to_owned(),
        On(operation) => format!("`{}` on the topic, group or id", operation_name(operation)),
        Cluster(Operation::Admin) => "`admin`".to_owned(),
        Cluster(operation) => format!("`{}` on the cluster", operation_name(operation)),
        Server => "a certificate of a server".to_owned(),
    }
}

/// Returns the table of the manual, generated from [`table`].
fn page() -> String {
    let mut rows = vec!["| permission | gRPC | Kafka |".to_owned(), "|---|---|---|".to_owned()];
    let mut conditions = Vec::new();
    for (_, needs) in table::GRPC.iter().chain(table::KAFKA) {
        if !conditions.contains(needs) {
            conditions.push(*needs);
        }
    }
    let calls = |of: &[(&str, table::Needs)], needs| {
        let calls = of.iter().filter(|(_, of_call)| *of_call == needs);
        let names = calls.map(|(call, _)| format!("`{}`", call.trim_start_matches("plimsoll.v1.")));
        names.collect::<Vec<_>>().join(", ")
    };
    for needs in conditions {
        let (grpc, kafka) = (calls(table::GRPC, needs), calls(table::KAFKA, needs));
        rows.push(format!("| {} | {grpc} | {kafka} |", words(needs)));
    }
    rows.join("\n")
}

#[test]
fn the_manual_has_the_table_of_permissions() {
    let manual = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/security.md");
    let manual = std::fs::read_to_string(manual).expect("docs/reference/security.md");
    let table = page();
    assert!(manual.contains(&table), "docs/reference/security.md must have this table:\n\n{table}\n");
}

#[test]
fn rules_for_transactional_ids_and_rules_for_topics_do_not_mix() {
    use Operation::{All, Consume, Describe, Produce};
    use Resource::{Topic, TransactionalId};
    let access = with(vec![
        rule("app", "transactional-id:billing-*", "", &[Produce]),
        rule("eye", "transactional-id:*", "", &[Describe]),
        rule("topics", "*", "", &[All]),
        rule("topics", "transactional*", "", &[All]),
        rule("cluster", "", "", &[All]),
    ]);
    for (name, operation, resource, allowed) in [
        ("app", Produce, TransactionalId("billing-1"), true),
        ("app", Describe, TransactionalId("billing-1"), true),
        ("app", Produce, TransactionalId("other"), false),
        ("app", Produce, Topic("billing-1"), false),
        ("app", Produce, Topic("transactional-id:billing-1"), false),
        ("eye", Describe, TransactionalId("other"), true),
        ("eye", Produce, TransactionalId("other"), false),
        ("topics", Describe, TransactionalId("other"), false),
        ("cluster", Describe, TransactionalId("other"), false),
    ] {
        assert_eq!(access.allows(&user(name), operation, resource), allowed, "{name} {resource}");
    }
    assert!(check(&rule("app", "transactional-id:a", "", &[Consume])).is_err());
    assert!(check(&rule("app", "transactional-id:", "", &[Produce])).is_err());
}

fn check(rule: &v1::AccessRule) -> Result<(), Invalid> {
    check_rule(&rule.clone().into())
}

#[test]
fn a_denial_beats_every_permission_but_that_of_an_administrator() {
    use Operation::{AddPartitions, Admin, All, Alter, Consume, Delete, Describe, Produce};
    let acl =
        |user, topic, operation| v1::Acl::from(v1::AccessRule::allowing(user, [operation]).on_topic(topic));
    let acls = vec![
        acl("*", "*", All).at_host("10.0.0.0/8"),
        acl("*", "o*", Produce).denying(),
        acl("ann", "orders", AddPartitions).denying(),
        acl("ann", "*", Delete).denying().at_host("10.0.0.2"),
        acl("ops", "", Admin).for_user_group(),
        acl("bob", "*", Consume).at_host("2001:db8::/32"),
    ];
    let access = Access::from_wire(v1::Access { acls, ..Default::default() }).expect("sound");
    assert_eq!(access.bytes(), access.to_wire().encoded_len());
    assert!(access.to_wire().rules.is_empty());
    for (name, group, address, operation, expected) in [
        ("ann", "", "10.0.0.1", Produce, false),
        ("ann", "", "10.0.0.1", Describe, true),
        ("ann", "", "10.0.0.1", Alter, false),
        ("bob", "", "10.0.0.1", Alter, true),
        ("ann", "", "::ffff:10.0.0.1", Delete, true),
        ("ann", "", "::ffff:10.0.0.2", Delete, false),
        ("ann", "", "11.0.0.1", Consume, false),
        ("ann", "", "unknown", Consume, false),
        ("bob", "", "2001:db8::7", Consume, true),
        ("ann", "ops", "11.0.0.1", Produce, true),
        ("ops", "", "11.0.0.1", Produce, false),
        ("ann", "bob", "2001:db8::7", Consume, false),
    ] {
        let identity =
            Identity { name: name.into(), groups: vec![group.into()], address: address.parse().ok() };
        let (caller, orders) = (Caller::User(Arc::new(identity)), Resource::Topic("orders"));
        assert_eq!(access.allows(&caller, operation, orders), expected, "{caller:?} {operation:?}");
        assert_eq!(Scope::from(access.scope(&caller).to_wire(&caller)).allows(operation, orders), expected);
    }
    for bad in [
        acl("a", "", Admin).denying(),
        acl("a", "t", All).at_host("db.example"),
        acl("*", "t", All).for_user_group(),
    ] {
        assert!(check_rule(&bad).is_err(), "{bad}");
    }
}
